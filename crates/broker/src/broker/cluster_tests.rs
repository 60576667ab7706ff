//! Tests of moments that a real cluster passes too quickly. They use a cluster of one node.

use std::sync::Arc;

use broker_core::MetadataChange;
use broker_core::metadata::{Feature, NodeId, QueueDeclaration, initial_changes};
use broker_core::queue::{EntryId, Settlement};
use cluster::{ReplicaGroup, Secret, SnapshotMachine, TcpNetwork};
use tempfile::TempDir;
use test_kit::wait::until;

use super::Broker;
use crate::options::BrokerOptions;
use crate::queue::Queue;
use crate::replication::failover::settle_replay::LastSettlements;
use crate::replication::{ClusterMember, ClusterOptions};

/// Starts a node, and returns it with a quorum queue that it leads in group 1.
async fn leader_of_a_queue() -> (TempDir, Broker, Arc<Queue>) {
    let dir = tempfile::tempdir().unwrap();
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let mut options = BrokerOptions::new(dir.path());
    options.groups = 1;
    options.cluster = Some(ClusterOptions {
        node: 1,
        members: vec![ClusterMember { node: 1, address }],
        secret: Secret::new("secret"),
        network: Arc::new(TcpNetwork::new(listener, None)),
        force_new_cluster: false,
        group_size: 1,
    });
    let broker = Broker::open(options).await.unwrap();
    let has_feature = || broker.metadata().has_feature(Feature::MessageAccounting);
    until("the node is ready", || {
        broker.readiness().is_ok() && has_feature()
    })
    .await;
    let declaration = MetadataChange::DeclareQueue(QueueDeclaration {
        vhost: "/".into(),
        queue: "q".into(),
        server_named: false,
        durable: true,
        exclusive: false,
        auto_delete: false,
        arguments: [("x-queue-type", "quorum")].into_iter().collect(),
        connection: None,
        user: None,
        node: NodeId(1),
        groups: 1,
        group: None,
    });
    let first_run = initial_changes(&"/".into(), &"guest".into(), "".into(), "".into());
    for change in first_run.into_iter().chain([declaration]) {
        broker.apply(&change).await.unwrap();
    }
    let queue = broker.node().context().all_queues().remove(0);
    until("the node leads", || broker.leads_queue(queue.id)).await;
    (dir, broker, queue)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_ignores_settlements_because_it_stops_confirms_no_barrier() {
    let (_dir, broker, queue) = leader_of_a_queue().await;
    let replication = broker.node().replication.clone().unwrap();
    let ack = || {
        let ticket = replication.buffer_settlement(&queue, &[EntryId(1)], Settlement::Ack);
        let mut last = LastSettlements::default();
        last.record(ticket.as_ref().unwrap());
        replication.mark_settlement_sent(ticket);
        last
    };
    let accepted = ack();
    until("a barrier is confirmed", || {
        !replication.has_buffered_settlements(&accepted)
    })
    .await;

    replication.begin_shutdown();
    let ignored = ack();
    replication.wait_for_settlements(&ignored).await;
    assert!(
        replication.has_buffered_settlements(&ignored),
        "the next leader must get it"
    );
    broker.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_carries_the_delivery_watermark() {
    let (_dir, broker, queue) = leader_of_a_queue().await;
    let replication = broker.node().replication.clone().unwrap();
    let (group, mut chunks) = (replication.group(1).unwrap(), Vec::new());
    queue.with_state(|state| state.checkpoint.raise_watermark(500));
    let keep = &mut |chunk| {
        chunks.push(Ok(chunk));
        true
    };
    group.machine().snapshot(keep).unwrap();

    queue.with_state(|state| state.checkpoint.restore_watermark(0));
    let index = group.status().applied_index;
    group
        .machine()
        .install(index, &mut chunks.into_iter())
        .unwrap();
    assert_eq!(
        queue.with_state(|state| state.checkpoint.watermark()),
        Some(500)
    );
    broker.shutdown().await.unwrap();
}
