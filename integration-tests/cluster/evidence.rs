//! The counts, publishers and removals of a queue outlive its leaders and its clients.

use integration_tests::{
    Channel, Connection, ConsumerSpec, Login, Properties, Publication, QueueSpec, Table,
    expect_soon,
};
use serde_json::{Value, json};

use crate::classic_queues::sluicectl;
use crate::local_cluster::{TestCluster, others};

const WHY: &str = "/api/queues/%2F/q/why";

fn named_client(cluster: &TestCluster, node: u64, name: &str) -> Channel {
    let login = Login {
        properties: Table::default().with("connection_name", name),
        ..Login::default()
    };
    Connection::open_as(cluster.node(node).address(), &login).channel(1)
}

fn evidence(cluster: &TestCluster, node: u64) -> Value {
    let http = cluster.http(node);
    let (why, queue) = (http.get(WHY), http.get("/api/queues/%2F/q"));
    let search = http.get("/api/search/%2F?queue=q");
    let (publisher, removal) = (&why["publishers"][0], &search["removals"][0]);
    json!({
        "balance": why["message_balance"],
        "traffic": [queue["message_stats"]["publish"], queue["message_stats"]["ack"]],
        "waits": why["wait_times"]["messages"],
        "publisher": [publisher["user"], publisher["client"], publisher["messages"]],
        "removal": [removal["message_id"], removal["rule"], removal["client"], removal["destinations"]],
    })
}

fn expect_names_to_need_monitoring(cluster: &TestCluster, node: u64) {
    let http = cluster.http(node);
    for (tag, expected) in [
        ("management", json!(["(hidden)", "(hidden)", 3])),
        ("monitoring", json!(["guest", "shop", 3])),
    ] {
        let user = json!({"password": "secret", "tags": tag});
        http.put(&format!("/api/users/{tag}"), &user);
        let nothing = json!({"configure": "^$", "write": "^$", "read": "^$"});
        http.put(&format!("/api/permissions/%2F/{tag}"), &nothing);
        let why = http.request("GET", WHY).as_user(tag, "secret").send();
        let row = &why.body["publishers"][0];
        let shown = json!([row["user"], row["client"], row["messages"]]);
        assert_eq!(shown, expected);
    }
}

#[test]
fn evidence_survives_a_transfer_a_crash_and_a_restart() {
    let mut cluster = TestCluster::start();
    let spec = QueueSpec::quorum("q")
        .argument("x-delivery-limit", 0)
        .argument("x-dead-letter-exchange", "")
        .argument("x-dead-letter-routing-key", "dead");
    cluster.channel(1).declare(&spec);
    cluster.channel(1).declare(&QueueSpec::quorum("dead"));
    let first = cluster.leader("q", 1);
    let [second, third] = others(first);

    let shop = named_client(&cluster, second, "shop");
    shop.confirm_select();
    for id in ["poison", "a", "b"] {
        let properties = Properties {
            message_id: Some(id.to_owned()),
            ..Properties::persistent()
        };
        assert!(shop.publish_confirmed(&Publication::to_queue("q", id).with(properties)));
    }
    shop.connection().close();
    let failing = named_client(&cluster, third, "billing");
    failing.get_soon("q");
    expect_soon("the holder", &json!("billing"), || {
        let path = "/api/search/%2F?queue=q&message_id=poison";
        cluster.http(second).get(path)["messages"][0]["client"].clone()
    });
    failing.close();
    let letter = cluster.channel(third).get_soon("dead");
    let client = letter.properties.get("x-death-client");
    assert_eq!(client.and_then(|own| own.as_text()), Some("billing"));
    let worker = cluster.channel(third);
    worker.consume(&ConsumerSpec::of("q"));
    let held = worker.expect_deliveries(2);
    worker.ack(&held[0]);

    let expect_acks = |cluster: &TestCluster, nodes: &[u64], acks: u64| {
        let wanted = json!({
            "balance": {"entered": 3, "present": 2 - acks, "removed": {"acked": acks, "dead_lettered": 1}},
            "traffic": [3, acks],
            "waits": 3,
            "publisher": ["guest", "shop", 3],
            "removal": ["poison", "delivery-limit", "billing", ["dead"]],
        });
        for node in nodes {
            expect_soon(&format!("the evidence on node {node}"), &wanted, || {
                evidence(cluster, *node)
            });
        }
    };
    expect_acks(&cluster, &[first, second, third], 1);
    expect_names_to_need_monitoring(&cluster, second);
    let (_, csv) = sluicectl(&cluster, "find q --output csv");
    let start = "where,message_id,state,details\nqueue 'q',poison,removed,";
    assert!(csv.starts_with(start), "{csv}");
    cluster.expect_equal_members(std::iter::once("q".to_owned()));
    let why = cluster.http(first).get(WHY);
    let since = why["counted_since_ms"].as_u64().expect("A time.");

    cluster.move_leader("q", second, first);
    expect_soon("the leader", &second, || cluster.leader("q", third));
    expect_acks(&cluster, &[third], 1);
    expect_soon("the consumer's earlier ack", &true, || {
        cluster.http(second).get(WHY)["consumers"][0]["ack_latency_ms"].is_u64()
    });
    worker.ack(&held[1]);
    expect_acks(&cluster, &[first, third], 2);
    cluster.expect_equal_members(std::iter::once("q".to_owned()));

    cluster.kill(second);
    expect_acks(&cluster, &[first, third], 2);
    cluster.restart(&[second]);
    expect_acks(&cluster, &[second], 2);
    expect_soon("the start of the counts", &true, || {
        let now = cluster.http(second).get(WHY)["counted_since_ms"].as_u64();
        now.is_some_and(|ms| ms <= since)
    });
}
