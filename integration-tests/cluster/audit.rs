//! A cluster records each action once, on whichever node it was requested, and every node lists all
//! records.

use integration_tests::{ConsumerSpec, QueueSpec, expect_soon};
use serde_json::{Value, json};

use crate::local_cluster::{NODES, TestCluster, name_of};

#[test]
fn each_action_is_recorded_once_and_listed_by_every_node() {
    let mut cluster = TestCluster::start();
    let listener = cluster.channel(1);
    listener.declare(&QueueSpec::durable("events"));
    listener.bind("events", "amq.rabbitmq.event", "queue.#");
    listener.consume(&ConsumerSpec::of("events").no_ack());

    // The queue is on node 2, which runs the move for node 3.
    let home = cluster.channel(2);
    home.declare(&QueueSpec::durable("jobs"));
    assert_eq!(listener.expect_delivery().routing_key, "queue.created");
    home.put("jobs", "x");
    home.expect_ready("jobs", 1);
    let other = cluster.http(3);
    let to = json!({"to": {"queue": "jobs"}, "limit": 1});
    other.post("/api/queues/%2F/jobs/move", &to);
    assert_eq!(
        listener.expect_delivery().routing_key,
        "queue.messages.moved"
    );
    other.delete("/api/queues/%2F/jobs/contents");
    assert_eq!(listener.expect_delivery().routing_key, "queue.purged");
    other.delete("/api/queues/%2F/jobs");
    assert_eq!(listener.expect_delivery().routing_key, "queue.deleted");

    let listed = |cluster: &TestCluster, node: u64, filter: &str| -> Value {
        let path = format!("/api/audit?sort=event&filter={filter}");
        let list = cluster.http(node).get(&path);
        let records = list.as_array().into_iter().flatten();
        let row = |record: &Value| json!([record["event"], record["user"], record["node"]]);
        records.map(row).collect()
    };
    let wanted = json!([
        ["queue.created", "guest", name_of(2)],
        ["queue.deleted", "guest", name_of(3)],
        ["queue.messages.moved", "guest", name_of(2)],
        ["queue.purged", "guest", name_of(3)],
    ]);
    for node in 1..=NODES {
        expect_soon("the records", &wanted, || {
            listed(&cluster, node, "object%3Djobs")
        });
    }

    cluster.kill(3);
    let missing = json!([["audit.incomplete", null, name_of(3)]]);
    expect_soon("the missing node", &missing, || {
        listed(&cluster, 1, "event%3Daudit.incomplete")
    });
}
