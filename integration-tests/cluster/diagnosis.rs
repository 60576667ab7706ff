//! Every node gives the same diagnosis of a queue, a publisher and the cluster.

use std::time::Duration;

use integration_tests::{
    Channel, Connection, Login, Publication, QueueSpec, Table, expect_after, expect_soon,
};
use serde_json::{Value, json};

use crate::local_cluster::{NODES, TestCluster, name_of, others};

/// A link has 10 s to make progress.
const STALLED_AFTER: Duration = Duration::from_secs(10);

/// Opens a connection with this `connection_name`, with an idle channel and one with confirms.
fn named_publisher(cluster: &TestCluster, node: u64, name: &str) -> (Channel, Channel) {
    let login = Login {
        properties: Table::default().with("connection_name", name),
        ..Login::default()
    };
    let connection = Connection::open_as(cluster.node(node).address(), &login);
    let (idle, publisher) = (connection.channel(1), connection.channel(2));
    publisher.confirm_select();
    (idle, publisher)
}

fn publish(publisher: &Channel, queue: &str, count: usize) {
    for _ in 0..count {
        publisher.publish(&Publication::to_queue(queue, "x"));
    }
}

/// Waits until the response of every node contains all of these texts.
#[track_caller]
fn expect_everywhere(cluster: &TestCluster, path: &str, texts: &[&str]) {
    for node in 1..=NODES {
        let http = cluster.http(node);
        expect_soon(&format!("{path} on node {node}"), &None, || {
            let shown = http.send("GET", path, None).text;
            let is_complete = texts.iter().all(|text| shown.contains(*text));
            (!is_complete).then_some(shown)
        });
    }
}

/// Returns the severity, the object and the count of each problem of this kind.
fn problems(cluster: &TestCluster, node: u64, kind: &str) -> Value {
    let problems = cluster.http(node).problems(kind);
    problems
        .iter()
        .map(|item| json!([item["severity"], item["object"]["name"], item["count"]]))
        .collect()
}

#[test]
fn every_node_finds_the_publishers_that_a_queue_blocks_on_other_nodes() {
    let cluster = TestCluster::start();
    let spec = QueueSpec::quorum("orders").argument("x-capacity-messages", 1);
    cluster.channel(1).declare(&spec);
    let [first, second] = others(cluster.leader("orders", 1));
    let (_idle, billing) = named_publisher(&cluster, first, "billing");
    let (_other, shop) = named_publisher(&cluster, second, "shop");
    publish(&billing, "orders", 5);
    publish(&shop, "orders", 5);
    let queue = [
        "over capacity: 2 publishers blocked",
        "capacity of 1 message",
    ];
    expect_everywhere(&cluster, "/api/queues/%2F/orders/why", &queue);
    let publisher = ["by Queue orders", "(2)", "1 of the 2 channels"];
    expect_everywhere(&cluster, "/api/publishers/billing/why", &publisher);

    for node in 1..=NODES {
        let http = cluster.http(node);
        let several = http.send("GET", "/api/publishers/127.0.0.1/why", None);
        assert_eq!(several.status, 400);
        let unknown = http.send("GET", "/api/publishers/nobody/why", None);
        assert_eq!(unknown.status, 404);
    }

    // Another user's publisher stays hidden, whichever node it is on.
    let user = json!({"password": "secret", "tags": "management"});
    let http = cluster.http(second);
    http.put("/api/users/ann", &user);
    let hidden = http.request("GET", "/api/publishers/billing/why");
    assert_eq!(hidden.as_user("ann", "secret").send().status, 404);
}

#[test]
fn every_node_counts_the_refused_messages() {
    let cluster = TestCluster::start();
    let spec = QueueSpec::durable("full").argument("x-capacity-messages", 1);
    cluster
        .channel(1)
        .declare(&spec.argument("x-hold-timeout", 300));
    let (_idle, billing) = named_publisher(&cluster, 2, "billing");
    // The first round ends with the timeout, and the second is refused at once.
    let mut refused = 0;
    for _ in 0..2 {
        publish(&billing, "full", 5);
        refused += billing
            .outcomes()
            .iter()
            .filter(|(_, is_ack)| !is_ack)
            .count();
    }
    assert!(refused > 5, "{refused}");
    let queue = format!("over capacity: 1 publisher refused, {refused} messages so far");
    expect_everywhere(&cluster, "/api/queues/%2F/full/why", &[queue.as_str()]);
    let publisher = format!("refused: {refused} messages so far");
    expect_everywhere(
        &cluster,
        "/api/publishers/billing/why",
        &[publisher.as_str()],
    );
    let wanted = json!([["critical", "full", refused]]);
    for node in 1..=NODES {
        expect_soon("the problem", &wanted, || {
            problems(&cluster, node, "publishers-refused")
        });
    }
}

#[test]
fn every_node_names_a_drained_node_and_a_link_without_progress() {
    let cluster = TestCluster::start();
    let actions = format!("/api/nodes/{}/actions", name_of(3));
    let act = |action: &str| cluster.http(3).post(&actions, &json!({"action": action}));
    act("drain");
    let home = cluster.channel(1);
    home.declare(&QueueSpec::durable("in"));
    home.declare(&QueueSpec::durable("out").argument("x-capacity-messages", 1));
    home.put_all("in", ["a", "b", "c", "d", "e"]);
    cluster.http(1).add_shovel("s", &json!({}));

    let wanted = json!([["critical", "s", null]]);
    expect_after(STALLED_AFTER, "the link", &wanted, || {
        problems(&cluster, 1, "link-down")
    });
    let drained = format!("node {} is drained", name_of(3));
    let texts = [drained.as_str(), "it makes no progress"];
    expect_everywhere(&cluster, "/api/diagnosis", &texts);
    expect_everywhere(&cluster, "/api/queues/%2F/in/why", &["is held up"]);
    expect_everywhere(&cluster, "/api/cluster/nodes", &[r#""being_drained":true"#]);
    act("revive");
    for node in 1..=NODES {
        expect_soon("the drained nodes", &json!([]), || {
            problems(&cluster, node, "node-drained")
        });
    }
}
