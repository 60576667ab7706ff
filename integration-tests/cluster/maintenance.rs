//! Maintenance mode: draining a node and reviving it.

use std::net::TcpStream;

use integration_tests::expect_soon;
use serde_json::json;

use crate::local_cluster::{TestCluster, name_of};
use crate::{declare_all, publish_all, queues};

#[test]
fn a_drained_node_closes_its_connections_and_leads_nothing_until_it_is_revived() {
    let cluster = TestCluster::start();
    declare_all(&cluster.channel(1));
    let publisher = cluster.channel(2);
    publisher.confirm_select();
    let client = cluster.channel(1);
    let http = cluster.http(1);
    let own = format!("/api/nodes/{}", name_of(1));
    let act = |action: &str| {
        let actions = format!("{own}/actions");
        http.post(&actions, &json!({"action": action}));
    };
    act("drain");
    let close = client.connection().expect_close(0);
    let reason = "CONNECTION_FORCED - Node was put into maintenance mode";
    assert_eq!((close.code, close.text.as_str()), (320, reason));
    let is_listening = || TcpStream::connect(cluster.node(1).address()).is_ok();
    expect_soon("whether it accepts connections", &false, is_listening);
    let led = || {
        queues()
            .iter()
            .filter(|queue| cluster.leader(queue, 2) == 1)
            .count()
    };
    expect_soon("queues that it leads", &0, led);
    assert_eq!(http.get(&own)["being_drained"], true);
    let service = "/api/health/checks/is-in-service";
    assert_eq!(http.status(service), 503);
    assert_eq!(publish_all(&publisher, "meanwhile ", 80).len(), 80);
    act("revive");
    expect_soon("whether it accepts connections", &true, is_listening);
    assert_eq!(http.status(service), 200);
    let back = cluster.channel(1);
    back.expect_ready("cluster.0", 10);
}

#[test]
fn a_node_that_is_in_service_keeps_listening_when_it_is_revived_or_resumed() {
    let cluster = TestCluster::start();
    let actions = format!("/api/nodes/{}/actions", name_of(1));
    for action in ["resume_listeners", "revive", "resume_listeners"] {
        let body = json!({"action": action});
        cluster.http(1).post(&actions, &body);
        declare_all(&cluster.channel(1));
    }
}

#[test]
fn a_node_is_drained_and_revived_through_another_node() {
    let cluster = TestCluster::start();
    let http = cluster.http(2);
    let actions = format!("/api/nodes/{}/actions", name_of(1));
    let is_drained = |node| {
        let own = format!("/api/nodes/{}", name_of(node));
        http.get(&own)["being_drained"] == true
    };
    http.post(&actions, &json!({"action": "drain"}));
    assert!(is_drained(1) && !is_drained(2));
    http.post(&actions, &json!({"action": "revive"}));
    assert!(!is_drained(1));
    let unknown = json!({"action": "restart"});
    assert_eq!(http.send("POST", &actions, Some(&unknown)).status, 400);
}
