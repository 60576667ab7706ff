//! What the cluster shows about a consumer whose client is not connected to its queue's node.

use integration_tests::{Connection, ConsumerSpec, Login, QueueSpec, Table, expect_soon};
use serde_json::{Value, json};

use crate::local_cluster::{NODES, TestCluster};

#[test]
fn a_client_of_another_node_is_named_and_measured() {
    let cluster = TestCluster::start();
    // Classic queues stay on node 1, whereas a quorum queue's leader may move to the client's node.
    let home = cluster.channel(1);
    home.declare(&QueueSpec::durable("jobs").argument("x-poison-loop-returns", 1));
    home.declare(&QueueSpec::durable("slow"));
    home.put_all("jobs", ["done", "poison", "waiting"]);
    home.put_all("slow", ["late"]);
    let login = Login {
        properties: Table::default().with("connection_name", "billing"),
        ..Login::default()
    };
    let connection = Connection::open_as(cluster.node(2).address(), &login);
    let worker = connection.channel(1);
    worker.prefetch(1);
    worker.consume(&ConsumerSpec::of("jobs"));
    worker.ack(&worker.expect_delivery());
    for _ in 0..2 {
        worker.requeue(&worker.expect_delivery());
    }
    worker.expect_delivery();
    for node in 1..=NODES {
        let wanted = json!(["billing", 1, true, true, true, true]);
        expect_soon(&format!("the load on node {node}"), &wanted, || {
            let queue = cluster.http(node).get("/api/queues/%2F/jobs");
            let consumer = &queue["consumer_details"][0];
            json!([
                consumer["client_name"],
                consumer["messages_unacknowledged"],
                consumer["oldest_unacked_ms"].is_u64(),
                consumer["ack_latency_ms"].is_u64(),
                queue["at_prefetch"],
                queue["at_prefetch_ms"].as_u64().is_some_and(|ms| ms > 0),
            ])
        });
    }

    let getter = connection.channel(7);
    getter.get_soon("slow");
    // A round trip to node 1, so that it has the name before the delivery can time out.
    assert_eq!(getter.ready("slow"), 0);
    let http = cluster.http(1);
    http.add_policy("slow", &json!({"consumer-timeout": 1}));
    let wanted = json!([
        ["delivery-timed-out", "billing", 7],
        ["poison-loop", "billing", null],
    ]);
    expect_soon("the incidents", &wanted, || {
        let listed = http.get("/api/incidents");
        let rows = listed.as_array().into_iter().flatten();
        rows.map(|row| json!([row["kind"], row["client"], row["channel"]]))
            .collect::<Value>()
    });
}
