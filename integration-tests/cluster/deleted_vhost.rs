//! A new virtual host inherits nothing from a deleted one of the same name, on any node.

use integration_tests::{
    Channel, Connection, ExchangeSpec, Login, Properties, Publication, QueueSpec,
};
use serde_json::json;

use crate::local_cluster::TestCluster;

/// Creates the virtual host with a delayed exchange that leads to `q`, and publishes to it, all through one node.
fn create_and_delay(cluster: &TestCluster, node: u64, text: &str) -> Channel {
    let http = cluster.http(node);
    http.put("/api/vhosts/tenant", &json!({}));
    let all = json!({"configure": ".*", "write": ".*", "read": ".*"});
    http.put("/api/permissions/tenant/guest", &all);
    let login = Login::in_vhost("tenant");
    let channel = Connection::open_as(cluster.node(node).address(), &login).channel(1);
    let exchange = ExchangeSpec::durable("x", "x-delayed-message");
    channel.declare_exchange(&exchange.argument("x-delayed-type", "fanout"));
    channel.declare(&QueueSpec::quorum("q"));
    channel.bind("q", "x", "");
    let properties = Properties::persistent().header("x-delay", 3_000);
    assert!(channel.publish_confirmed(&Publication::new("x", "", text).with(properties)));
    channel
}

#[test]
fn delayed_messages_are_deleted_with_their_vhost_on_every_node() {
    let cluster = TestCluster::start();
    let _old = create_and_delay(&cluster, 1, "old");
    cluster.http(2).delete("/api/vhosts/tenant");
    let new = create_and_delay(&cluster, 3, "new");
    assert_eq!(new.get_soon("q").text(), "new");
}
