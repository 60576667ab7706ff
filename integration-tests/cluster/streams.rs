//! Streams in a cluster: the death of the leader, and a consumer on a node without a replica.

use integration_tests::stream::{expect_from, reader, start_reading, stream};
use integration_tests::{Publication, expect_soon};
use serde_json::{Value, json};

use crate::local_cluster::{NODES, TestCluster, name_of, others};

fn named_offset(cluster: &TestCluster, node: u64) -> Value {
    let offsets = cluster.http(node).get("/api/queues/%2F/s/offsets");
    offsets[0]["next_offset"].clone()
}

#[test]
fn offsets_and_consumers_outlive_the_leader() {
    let mut cluster = TestCluster::start();
    cluster.channel(1).declare(&stream("s"));
    cluster.expect_voters(["s".to_owned()].into_iter());
    let leader = cluster.leader("s", 1);
    let [near, far] = others(leader);
    let publisher = cluster.channel(near);
    publisher.put_all("s", ["a", "b", "c"]);
    let named = reader("s", "first").argument("x-stream-offset-name", "worker");
    let worker = start_reading(cluster.channel(far), 10, &named);
    let got = expect_from(&worker, 0, &["a", "b", "c"]);
    worker.ack(&got[0]);
    expect_soon("the named offset", &json!(1), || {
        named_offset(&cluster, near)
    });

    cluster.kill(leader);
    // A publish that was on its way to the dead leader would be nacked.
    for node in [near, far] {
        expect_soon("a new leader", &true, || {
            let shown = cluster.http(node).get("/api/queues/%2F/s");
            let name = shown["leader"].as_str();
            name.is_some_and(|name| name != name_of(leader))
        });
    }
    assert!(publisher.publish_confirmed(&Publication::to_queue("s", "d")));
    expect_from(&worker, 3, &["d"]);
    worker.ack(&got[1]);

    cluster.restart(&[leader]);
    expect_soon("the named offset", &json!(2), || {
        named_offset(&cluster, leader)
    });
    let returned = start_reading(cluster.channel(leader), 10, &reader("s", "first"));
    expect_from(&returned, 0, &["a", "b", "c", "d"]);
}

#[test]
fn a_node_without_a_replica_serves_publishers_consumers_and_browsing() {
    let cluster = TestCluster::start();
    let single = stream("s").argument("x-initial-cluster-size", 1);
    cluster.channel(1).declare(&single);
    let members = || cluster.http(1).get("/api/queues/%2F/s")["members"].clone();
    expect_soon("the number of members", &Some(1), || {
        members().as_array().map(Vec::len)
    });
    let member = members()[0].clone();
    let outside = (1..=NODES).find(|node| member != name_of(*node).as_str());
    let outside = outside.expect("Two nodes have no replica.");

    let publisher = cluster.channel(outside);
    publisher.put_all("s", ["a", "b", "c"]);
    let named = reader("s", 1).argument("x-stream-offset-name", "worker");
    let worker = start_reading(cluster.channel(outside), 2, &named);
    let got = expect_from(&worker, 1, &["b", "c"]);
    publisher.put_all("s", ["d"]);
    worker.ack(&got[0]);
    expect_from(&worker, 3, &["d"]);
    expect_soon("the named offset", &json!(2), || {
        named_offset(&cluster, outside)
    });
    let path = "/api/queues/%2F/s/peek?offset=2&count=1";
    let browsed = cluster.http(outside).get(path);
    assert_eq!(browsed[0]["message"]["payload"], "c");
}

#[test]
fn retention_frees_the_copy_of_a_node_that_has_left_the_group() {
    let cluster = TestCluster::start();
    cluster.channel(1).declare(&stream("s"));
    cluster.expect_voters(["s".to_owned()].into_iter());
    let leader = cluster.leader("s", 1);
    let [former, _] = others(leader);
    cluster.channel(leader).put_all("s", ["a", "b", "c"]);
    let has_copy = || {
        let disk = cluster.http(former).get("/api/queues/%2F/s/disk");
        disk["journal_bytes"] != 0 || disk["live_bytes"] != 0
    };
    expect_soon("a copy of the messages", &true, has_copy);

    let http = cluster.http(leader);
    let member = json!({"node": name_of(former)});
    let path = "/api/queues/quorum/%2F/s/replicas/delete";
    http.ok("DELETE", path, Some(&member));
    expect_soon("the number of members", &Some(2), || {
        let shown = http.get("/api/queues/%2F/s");
        shown["members"].as_array().map(Vec::len)
    });
    let policy = json!({"pattern": "^s$", "definition": {"max-age": "1s"}});
    http.put("/api/policies/%2F/short", &policy);
    expect_soon("a copy of the messages", &false, has_copy);
}
