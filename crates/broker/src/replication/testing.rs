//! A cluster of one node, for the unit tests that need its replica groups.

use std::path::Path;
use std::sync::Arc;

use test_kit::wait::until;

use crate::{Broker, BrokerOptions, ClusterMember, ClusterOptions, ClusterSecret};

/// Starts node 1, and waits until it leads its only queue group.
pub(super) async fn leading_node(dir: &Path) -> Broker {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let mut options = BrokerOptions::new(dir);
    options.groups = 1;
    options.cluster = Some(ClusterOptions {
        node: 1,
        members: vec![ClusterMember { node: 1, address }],
        secret: ClusterSecret::new("secret"),
        network: Arc::new(cluster::TcpNetwork::new(listener, None)),
        force_new_cluster: false,
        group_size: 1,
    });
    let broker = Broker::open(options).await.unwrap();
    until("the node is ready", || broker.readiness().is_ok()).await;
    broker
}
