//! Every node lists the problems of the whole cluster.

use std::time::Duration;

use integration_tests::{
    Connection, ConsumerSpec, Login, Publication, QueueSpec, Table, expect_after, expect_soon,
};
use serde_json::{Value, json};

use crate::local_cluster::{NODES, TestCluster, name_of};

/// A client has 10 s for its first ack, and the last check may be a second old.
const FOUND_AFTER: Duration = Duration::from_secs(11);
/// The queue's node checks every 5 s, and the others fetch the result as often.
const SHARED_AFTER: Duration = Duration::from_secs(10);

#[test]
fn problems_are_found_on_one_node_and_listed_by_all() {
    let mut cluster = TestCluster::start();
    let home = cluster.channel(1);
    home.declare(&QueueSpec::durable("jobs"));
    home.declare(&QueueSpec::durable("full").argument("x-capacity-messages", 1));
    home.put_all("jobs", ["fetched", "held"]);
    home.get_soon("jobs");
    let login = Login {
        properties: Table::default().with("connection_name", "billing"),
        ..Login::default()
    };
    let connection = Connection::open_as(cluster.node(2).address(), &login);
    let worker = connection.channel(1);
    worker.consume(&ConsumerSpec::of("jobs"));
    worker.expect_delivery();
    let publishers = [cluster.channel(2), cluster.channel(3)];
    for publisher in &publishers {
        publisher.confirm_select();
        for _ in 0..5 {
            publisher.publish(&Publication::to_queue("full", "x"));
        }
    }

    let wanted = json!([
        ["publishers-blocked", "full", 2, false],
        ["consumer-stuck", "jobs", 1, true],
        ["unacked-without-consumer", "jobs", null, false],
    ]);
    for node in 1..=NODES {
        let http = cluster.http(node);
        let what = format!("the problems on node {node}");
        expect_after(FOUND_AFTER, &what, &wanted, || {
            let list = http.get("/api/problems");
            let items = list["items"].as_array().into_iter().flatten();
            let row = |item: &Value| {
                let cause = item["cause"].as_str().unwrap_or_default();
                let names_client = cause.contains("client 'billing' has never acknowledged");
                json!([
                    item["kind"],
                    item["object"]["name"],
                    item["count"],
                    names_client
                ])
            };
            items.map(row).collect::<Value>()
        });
    }
    // Node 3 has neither the queue nor its consumer.
    let http = cluster.http(3);
    let kinds = json!(["consumer-stuck", "unacked-without-consumer"]);
    expect_after(SHARED_AFTER, "the queue's problems", &kinds, || {
        http.get("/api/queues/%2F/jobs")["problems"].clone()
    });

    cluster.channel(3).declare(&QueueSpec::quorum("replicated"));

    cluster.kill(1);
    cluster.kill(2);
    let wanted = [
        ("no-majority", "0".to_owned()),
        ("node-unreachable", name_of(1)),
        ("node-unreachable", name_of(2)),
    ];
    expect_soon("the lost nodes", &[true; 3], || {
        let list = http.get("/api/problems");
        wanted.each_ref().map(|(kind, name)| {
            let mut items = list["items"].as_array().into_iter().flatten();
            items.any(|item| item["kind"] == *kind && item["object"]["name"] == *name)
        })
    });
    expect_soon(
        "one problem for all groups, with the queue",
        &vec![true],
        || {
            let list = http.get("/api/problems");
            let items = list["items"].as_array().into_iter().flatten();
            let groups = items.filter(|item| item["kind"] == "no-majority");
            let names_queue =
                |item: &Value| item["cause"].to_string().contains("1 queue: 'replicated'");
            groups.map(names_queue).collect::<Vec<bool>>()
        },
    );
    let queue = http.get("/api/queues/%2F/replicated");
    assert_eq!(queue["problems"], json!(["no-majority"]));
    let nodes = http.get("/api/cluster/nodes");
    let leads: Value = (0..3).map(|row| nodes[row]["leads"].clone()).collect();
    assert_eq!(leads, json!([0, 0, 0]), "no group has a majority");
}
