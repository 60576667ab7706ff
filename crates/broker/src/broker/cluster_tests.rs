//! Tests of cluster states that are too brief to reach reliably from a client.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use amqp::Value;
use broker_core::dead_letter::DEFAULT_DEAD_LETTER_QUEUE;
use broker_core::metadata::{
    Feature, GroupId, NodeId, QueueDeclaration, QueueDeleteReason, QueueDeletion, QueueRecord,
    initial_changes,
};
use broker_core::queue::{EntryId, Settlement};
use broker_core::{MetadataChange, Refusal};
use cluster::{ReplicaGroup, Secret, SnapshotMachine, TcpNetwork};
use parking_lot::Mutex;
use tempfile::TempDir;
use test_kit::wait::until;

use super::Broker;
use crate::client::connection_state::{OPERATOR_MECHANISM, SessionOptions};
use crate::client::outbox::{Outbox, Outgoing};
use crate::engine::testing::{publish, transient_queue};
use crate::format::delivery_intent::DeliveryIntent;
use crate::options::BrokerOptions;
use crate::queue::Queue;
use crate::queue::dead_letter::waits::DeadLetterWait::{self, DefaultQueue, Lease};
use crate::queue::removal::logged_removal::Selection;
use crate::replication::leader_client::settlements::LastSettlements;
use crate::replication::protocol::{Call, CallResponse};
use crate::replication::{ClusterMember, ClusterOptions};
use crate::session::channel::Publish;
use crate::session::node::Node;

fn declare_quorum_queue(name: &str, mut arguments: Vec<(&str, Value)>) -> MetadataChange {
    arguments.push(("x-queue-type", "quorum".into()));
    MetadataChange::DeclareQueue(QueueDeclaration {
        vhost: "/".into(),
        queue: name.into(),
        server_named: false,
        durable: true,
        exclusive: false,
        auto_delete: false,
        arguments: arguments.into_iter().collect(),
        connection: None,
        user: None,
        node: NodeId(1),
        groups: 1,
        group: None,
    })
}

fn member_options(
    dir: &TempDir,
    node: u64,
    listener: TcpListener,
    members: &[ClusterMember],
) -> BrokerOptions {
    let mut options = BrokerOptions::new(dir.path().join(format!("{node}")));
    options.groups = 1;
    options.cluster = Some(ClusterOptions {
        node,
        members: members.to_vec(),
        secret: Secret::new("secret"),
        network: Arc::new(TcpNetwork::new(listener, None)),
        force_new_cluster: false,
        group_size: members.len(),
        location: Default::default(),
        node_timeout: Duration::from_secs(30),
    });
    options
}

/// Starts a cluster in which every node is a member of group 1, and declares a quorum queue.
async fn cluster_with_a_queue(size: usize) -> (TempDir, Vec<Broker>) {
    let dir = tempfile::tempdir().unwrap();
    let listeners = Vec::from_iter((0..size).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()));
    let members = Vec::from_iter((1..).zip(&listeners).map(|(node, listener)| {
        let address = listener.local_addr().unwrap().to_string();
        ClusterMember { node, address }
    }));
    let opening = (1..)
        .zip(listeners)
        .map(|(node, listener)| Broker::open(member_options(&dir, node, listener, &members)));
    let brokers = futures::future::try_join_all(opening).await.unwrap();
    let is_ready = |broker: &Broker| {
        broker.readiness().is_ok() && broker.metadata().has_feature(Feature::ExactRules)
    };
    until("the nodes are ready", || brokers.iter().all(is_ready)).await;
    let declaration = declare_quorum_queue("q", Vec::new());
    let first_run = initial_changes(&"/".into(), &"guest".into(), "".into(), "".into());
    for change in first_run.into_iter().chain([declaration]) {
        brokers[0].apply(&change).await.unwrap();
    }
    (dir, brokers)
}

/// Starts a single node, and returns it with a quorum queue that it leads in group 1.
async fn leader_of_a_queue() -> (TempDir, Broker, Arc<Queue>) {
    let (dir, mut brokers) = cluster_with_a_queue(1).await;
    let broker = brokers.remove(0);
    let queue = broker.node().context().all_queues().remove(0);
    until("the node leads", || broker.leads_queue(queue.id)).await;
    (dir, broker, queue)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_ignores_settlements_because_it_stops_confirms_no_barrier() {
    let (_dir, broker, queue) = leader_of_a_queue().await;
    let replication = broker.node().replication.clone().unwrap();
    let ack = || {
        let ticket =
            replication
                .leader_client
                .buffer_settlement(&queue, &[EntryId(1)], Settlement::Ack);
        let mut last = LastSettlements::default();
        last.record(ticket.as_ref().unwrap());
        replication.leader_client.mark_settlement_sent(ticket);
        last
    };
    let accepted = ack();
    until("a barrier is confirmed", || {
        !replication
            .leader_client
            .has_buffered_settlements(&accepted)
    })
    .await;

    replication.begin_shutdown();
    let ignored = ack();
    replication
        .leader_client
        .wait_for_settlements(&ignored)
        .await;
    assert!(
        replication.leader_client.has_buffered_settlements(&ignored),
        "the next leader must get it"
    );
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_starting_home_serves_no_other_node_before_its_log_is_open() {
    let dir = tempfile::tempdir().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let options = member_options(&dir, 1, listener, &[ClusterMember { node: 1, address }]);
    let (storage, _) = storage::Storage::open(dir.path(), Default::default()).unwrap();
    let node = Node::new(options.engine_options(), options.cluster, storage);
    let record = QueueRecord {
        durable: true,
        home: NodeId(1),
        ..transient_queue()
    };
    node.engine
        .add_declared_queue(node.engine.new_queue(&record));
    let replication = node.replication.as_ref().unwrap();
    let is_served = || replication.local.led_queue(record.id).is_some();

    assert!(!is_served(), "its first intent would never be logged");
    node.context().groups.open(Vec::new(), |_| false);
    assert!(is_served());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_carries_the_delivery_watermark_and_intent() {
    let (_dir, broker, queue) = leader_of_a_queue().await;
    let replication = broker.node().replication.clone().unwrap();
    let (group, mut chunks) = (replication.local.group(GroupId(1)).unwrap(), Vec::new());
    let intent = DeliveryIntent {
        arrivals: 3,
        ..DeliveryIntent::default()
    };
    queue.with_state(|state| {
        state.checkpoint.set_intent(intent.clone());
        state.checkpoint.restore_watermark(500);
    });
    let keep = &mut |chunk| {
        chunks.push(Ok(chunk));
        true
    };
    group.machine().snapshot(keep).unwrap();

    queue.with_state(|state| state.checkpoint.set_intent(DeliveryIntent::default()));
    let index = group.status().applied_index;
    group
        .machine()
        .install(index, &mut chunks.into_iter())
        .unwrap();
    assert_eq!(
        queue.with_state(|state| (
            state.checkpoint.watermark(),
            state.checkpoint.intent().cloned()
        )),
        Some((500, Some(intent)))
    );
    broker.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_no_longer_leads_does_not_pass_on_the_purge_of_another_node() {
    let (_dir, brokers) = cluster_with_a_queue(3).await;
    let queue_of = |broker: &Broker| broker.node().context().all_queues().pop();
    let leads = |broker: &Broker| queue_of(broker).map(|queue| broker.leads_queue(queue.id));
    let roles = || Vec::from_iter(brokers.iter().filter_map(leads));
    until("the queue is on all nodes and has a leader", || {
        roles().len() == 3 && roles().contains(&true)
    })
    .await;
    let mut purged = Vec::new();
    for broker in &brokers {
        let (replication, queue) = (broker.node().replication.clone(), queue_of(broker));
        let call = Call::LoggedPurge {
            request: 1,
            unanswered_ms: None,
        };
        let replication = replication.unwrap();
        let response = replication
            .queue_calls
            .serve_purge(queue.unwrap(), call)
            .await;
        purged.extend(matches!(response, CallResponse::Purged { .. }).then_some(()));
    }
    assert!(purged.len() < brokers.len(), "a follower has passed it on");
    for broker in brokers {
        broker.shutdown().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_without_a_lease_postpones_its_dead_letters_and_keeps_their_order() {
    assert_dead_letters_wait_for_a_lease("at-least-once").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn at_most_once_dead_letters_of_a_quorum_queue_also_wait_for_a_lease() {
    assert_dead_letters_wait_for_a_lease("at-most-once").await;
}

async fn assert_dead_letters_wait_for_a_lease(strategy: &str) {
    let (_dir, broker, target) = leader_of_a_queue().await;
    let (engine, context) = (&broker.node().engine, broker.node().context());
    let replication = broker.node().replication.clone().unwrap();
    let arguments = vec![
        ("x-message-ttl", Value::I32(1)),
        ("x-overflow", "reject-publish".into()),
        ("x-dead-letter-strategy", strategy.into()),
        ("x-dead-letter-exchange", "".into()),
        ("x-dead-letter-routing-key", "q".into()),
    ];
    let declaration = declare_quorum_queue("source", arguments);
    broker.apply(&declaration).await.unwrap();
    let mut queues = context.all_queues().into_iter();
    let source = queues.find(|queue| queue.id != target.id).unwrap();
    let pending = || source.with_state(|state| state.machine.counts().dead_lettering);
    let arrived = || {
        let bodies = target.with_state(|state| {
            Vec::from_iter(state.machine.live_from(EntryId(0)).map(|entry| {
                let loaded = context.load_blob(target.store(), &entry.content).unwrap();
                loaded.blob().unwrap().body[0]
            }))
        });
        bodies.unwrap()
    };
    until("the leader may remove messages", || {
        !context.is_fenced(source.driver)
    })
    .await;

    replication.lease.set_withheld(true);
    for body in 1..=3 {
        publish(engine, "source", &[body]);
    }
    until("the messages expire", || {
        pending() == Some(3) || !arrived().is_empty()
    })
    .await;
    context.dead_letters_in_flight.wait_all_completed().await;
    // Any dead letter that was routed precedes this message in the log.
    publish(engine, "q", &[0]);
    until("a later message arrives", || arrived().contains(&0)).await;
    assert_eq!(arrived(), [0]);
    let all = Selection::Purge {
        from: EntryId(0),
        bound: None,
        count_max: 10,
    };
    let begun = engine.with_queue(&source, |deferred| {
        source.begin_removal(context, 1, all, deferred)
    });
    assert!(begun.unwrap().1.is_empty(), "a purge would remove them");
    engine.with_queue(&source, |deferred| source.end_removal(context, deferred));

    replication.lease.set_withheld(false);
    until("the dead letters are confirmed", || pending() == Some(0)).await;
    assert_eq!(arrived(), [0, 1, 2, 3]);
    broker.shutdown().await.unwrap();
}

/// Declares a quorum queue on its leader. Its messages expire at once, and are routed to `target`.
async fn expiring_source(leader: &Broker, name: &str, target: &str) -> Arc<Queue> {
    let arguments = vec![
        ("x-message-ttl", Value::I32(1)),
        ("x-dead-letter-exchange", "".into()),
        ("x-dead-letter-routing-key", target.into()),
    ];
    let declaration = declare_quorum_queue(name, arguments);
    leader.apply(&declaration).await.unwrap();
    let source = queue_named(leader, name).unwrap();
    until("the leader may remove messages", || {
        !leader.node().context().is_fenced(source.driver)
    })
    .await;
    source
}

/// Returns a new queue whose dead letter for `q` waits, because `leader` has lost its lease.
async fn source_that_waits_for_a_lease(leader: &Broker) -> Arc<Queue> {
    let source = expiring_source(leader, "source", "q").await;
    withhold_lease(leader, true);
    publish(&leader.node().engine, "source", &[1]);
    until("the dead letter waits", || {
        is_waiting(leader, &source, Lease)
    })
    .await;
    source
}

/// Returns a new queue whose dead letter has no route, and waits for [`full_default_queue`].
async fn source_that_waits_for_the_default_queue(leader: &Broker, name: &str) -> Arc<Queue> {
    let source = expiring_source(leader, name, "missing").await;
    publish(&leader.node().engine, name, &[1]);
    until("the dead letter waits", || {
        is_waiting(leader, &source, DefaultQueue)
    })
    .await;
    source
}

/// Declares an ordinary queue with the default queue's name, as an earlier release could. It refuses
/// messages until it is purged.
async fn full_default_queue(leader: &Broker) -> Arc<Queue> {
    let (engine, name) = (&leader.node().engine, DEFAULT_DEAD_LETTER_QUEUE);
    let arguments = vec![
        ("x-max-length", Value::I32(1)),
        ("x-overflow", "reject-publish".into()),
    ];
    let declared = engine.propose(&declare_quorum_queue(name, arguments)).await;
    declared.unwrap().1.unwrap();
    let queue = queue_named(leader, name).unwrap();
    publish(engine, name, &[0]);
    until("the queue is full", || queue.counts().ready == 1).await;
    queue
}

/// Returns the leader of `q` and the number of another node.
async fn leader_and_successor(brokers: &[Broker]) -> (&Broker, u64) {
    let leads =
        |broker: &Broker| queue_named(broker, "q").is_some_and(|q| broker.leads_queue(q.id));
    until("the queue has a leader", || brokers.iter().any(leads)).await;
    let at = brokers.iter().position(leads).unwrap();
    (&brokers[at], ((at + 1) % brokers.len()) as u64 + 1)
}

async fn delete(broker: &Broker, queue: &Queue) {
    let deletion = QueueDeletion {
        vhost: queue.vhost.clone(),
        queue: queue.name.clone(),
        connection: None,
        if_unused: false,
        if_empty: false,
        consumers: 0,
        ready: 0,
        id: None,
        round: None,
    };
    broker
        .delete_queue(
            queue.id,
            deletion,
            crate::base::consent::LossConsent::Withheld,
        )
        .await
        .unwrap();
}

fn queue_named(broker: &Broker, name: &str) -> Option<Arc<Queue>> {
    let mut queues = broker.node().context().all_queues().into_iter();
    queues.find(|queue| queue.name.as_str() == name)
}

fn withhold_lease(broker: &Broker, is_withheld: bool) {
    let replication = broker.node().replication.as_ref().unwrap();
    replication.lease.set_withheld(is_withheld);
}

fn is_waiting(broker: &Broker, source: &Queue, wait: DeadLetterWait) -> bool {
    let sources = broker.node().context().waiting_sources.of(wait);
    sources.iter().any(|(id, _)| *id == source.id)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_waits_for_a_dead_letter_that_waits_for_a_lease() {
    let (_dir, broker, target) = leader_of_a_queue().await;
    let source = source_that_waits_for_a_lease(&broker).await;
    let mut deletion = Box::pin(delete(&broker, &source));
    // This is longer than a deletion waits for dead letters that are stuck for other reasons.
    let early = tokio::time::timeout(Duration::from_millis(1_500), &mut deletion).await;
    assert!(early.is_err(), "{early:?}");
    assert_eq!(target.counts().ready, 0);

    withhold_lease(&broker, false);
    deletion.await;
    assert!(queue_named(&broker, "source").is_none());
    until("the dead letter arrives", || target.counts().ready == 1).await;
    assert!(!is_waiting(&broker, &source, Lease));
    broker.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_leader_sends_a_dead_letter_that_waited_for_a_lease() {
    let (_dir, brokers) = cluster_with_a_queue(3).await;
    let (leader, successor) = leader_and_successor(&brokers).await;
    let source = source_that_waits_for_a_lease(leader).await;
    let target = queue_named(leader, "q").unwrap();
    assert_eq!(target.counts().ready, 0);

    leader.transfer_leader(1, successor).await.unwrap();
    until("the dead letter has moved", || {
        (source.counts().messages(), target.counts().ready) == (0, 1)
    })
    .await;
    withhold_lease(leader, false);
    until("the old leader forgets it", || {
        !is_waiting(leader, &source, Lease)
    })
    .await;
    assert_eq!(target.counts().ready, 1);
    for broker in brokers {
        broker.shutdown().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_keeps_the_dead_letters_that_wait_for_the_default_queue() {
    let (_dir, broker, _) = leader_of_a_queue().await;
    let target = full_default_queue(&broker).await;
    let source = source_that_waits_for_the_default_queue(&broker, "source").await;
    let other = source_that_waits_for_the_default_queue(&broker, "other").await;

    delete(&broker, &source).await;
    for _ in [&source, &other] {
        broker.node().purge(&target).await.unwrap();
        until("a dead letter arrives", || target.counts().ready == 1).await;
    }
    until("nothing waits", || {
        other.counts().messages() == 0 && !is_waiting(&broker, &source, DefaultQueue)
    })
    .await;
    assert_eq!(target.counts().ready, 1);
    broker.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_leader_sends_a_dead_letter_that_waited_for_the_default_queue() {
    let (_dir, brokers) = cluster_with_a_queue(3).await;
    let (leader, successor) = leader_and_successor(&brokers).await;
    let target = full_default_queue(leader).await;
    let source = source_that_waits_for_the_default_queue(leader, "source").await;

    leader.transfer_leader(1, successor).await.unwrap();
    let successor = &brokers[successor as usize - 1];
    until("only the new leader waits", || {
        is_waiting(successor, &source, DefaultQueue) && !is_waiting(leader, &source, DefaultQueue)
    })
    .await;
    leader.node().purge(&target).await.unwrap();
    until("the dead letter has left", || {
        source.counts().messages() == 0
    })
    .await;
    assert_eq!(target.counts().ready, 1);
    for broker in brokers {
        broker.shutdown().await.unwrap();
    }
}

/// Records whether each confirm is positive.
#[derive(Default)]
struct Confirms(Mutex<Vec<bool>>);

impl Outbox for Confirms {
    fn push(&self, _: u16, out: &[Outgoing<'_>]) -> usize {
        let is_ack = |item: &Outgoing<'_>| matches!(item, Outgoing::Ack { .. });
        self.0.lock().extend(out.iter().map(is_ack));
        0
    }
}

fn session_options(outbox: Arc<Confirms>) -> SessionOptions {
    let address = SocketAddr::from(([127, 0, 0, 1], 0));
    SessionOptions {
        user: "guest".into(),
        vhost: "/".into(),
        peer: address,
        local: address,
        client_properties: Default::default(),
        outbox,
        channel_max: 2,
        frame_max: 1 << 17,
        heartbeat_s: 0,
        mechanism: OPERATOR_MECHANISM.into(),
        tls: None,
    }
}

fn empty_message_to(queue: &str) -> Publish<'_> {
    Publish {
        exchange: "",
        routing_key: queue.as_bytes(),
        mandatory: false,
        immediate: false,
        properties: &[0, 0],
        body: b"",
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_answers_a_redeclaration_itself_only_under_its_lease() {
    let (_dir, brokers) = cluster_with_a_queue(3).await;
    let (node, declaration) = (brokers[1].node(), declare_quorum_queue("q", Vec::new()));
    let is_answered = || node.engine.answer_redeclaration(&declaration).is_some();
    // This one tells the node that all others have the queue.
    node.apply(&declaration).await.unwrap();
    until("the node answers", is_answered).await;
    let replication = node.replication.clone().unwrap();
    until("the node has no lease", || {
        replication.lease.set_withheld(true);
        replication.lease.is_cut_off()
    })
    .await;
    assert!(!is_answered());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cut_off_leader_confirms_only_once_it_knows_that_the_queue_exists() {
    let (_dir, broker, deleted) = leader_of_a_queue().await;
    let replication = broker.node().replication.clone().unwrap();
    let declaration = declare_quorum_queue("kept", Vec::new());
    broker.apply(&declaration).await.unwrap();
    let confirms = Arc::new(Confirms::default());
    let session = broker
        .open_session(session_options(confirms.clone()))
        .unwrap();
    let mut channel = session.open_channel(1).unwrap();
    channel.confirm_select().unwrap();
    until("the node is cut off", || {
        replication.lease.set_withheld(true);
        replication.lease.is_cut_off()
    })
    .await;
    for queue in ["q", "kept"] {
        channel.publish(empty_message_to(queue)).unwrap();
    }
    channel.end_turn();
    let queues = broker.node().context().all_queues();
    until("the messages are committed", || {
        let has_one = |queue: &Arc<Queue>| queue.declare_ok_counts().0 == 1;
        queues.iter().all(has_one)
    })
    .await;

    broker
        .remove_queue(deleted.id, QueueDeleteReason::Deleted)
        .await
        .unwrap();
    assert!(confirms.0.lock().is_empty());
    replication.lease.set_withheld(false);
    until("both are answered", || confirms.0.lock().len() == 2).await;
    assert_eq!(*confirms.0.lock(), [false, true]);
    drop((channel, session));
    broker.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_refuses_what_it_routed_to_a_deleted_queue_while_it_was_cut_off() {
    let (_dir, broker, queue) = leader_of_a_queue().await;
    let replication = broker.node().replication.clone().unwrap();
    let confirms = Arc::new(Confirms::default());
    let session = broker
        .open_session(session_options(confirms.clone()))
        .unwrap();
    let [mut confirming, mut transactional] =
        [1, 2].map(|number| session.open_channel(number).unwrap());
    confirming.confirm_select().unwrap();
    transactional.tx_select().unwrap();
    until("the node is cut off", || {
        replication.lease.set_withheld(true);
        replication.lease.is_cut_off()
    })
    .await;
    let message = empty_message_to("q");
    confirming.publish(message).unwrap();
    transactional.publish(message).unwrap();

    // Both messages are routed, and neither is logged before the node learns of the deletion.
    replication.lease.set_withheld(false);
    until("the node has a lease", || !replication.lease.is_cut_off()).await;
    broker
        .remove_queue(queue.id, QueueDeleteReason::Deleted)
        .await
        .unwrap();
    confirming.end_turn();
    until("the publish is answered", || !confirms.0.lock().is_empty()).await;
    let committed = transactional.tx_commit().await;
    let is_confirmed = confirms.0.lock()[0];
    assert_eq!(
        (is_confirmed, committed),
        (false, Err(Refusal::PartialTransaction))
    );
    drop((confirming, transactional, session));
    broker.shutdown().await.unwrap();
}

/// A crash can come after a metadata snapshot is stored, and before the log records that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_continues_alone_although_its_metadata_is_ahead_of_its_log() {
    let (dir, broker, queue) = leader_of_a_queue().await;
    let replication = broker.node().replication.clone().unwrap();
    let members = replication.local.cluster_members();
    let mut blob = Vec::new();
    let ahead = replication
        .local
        .engine
        .metadata
        .checkpoint(&mut blob)
        .unwrap()
        + 1_000;
    let mut snapshot: serde_json::Value = serde_json::from_slice(&blob).unwrap();
    snapshot["applied"] = ahead.into();
    let mut chunks = std::iter::once(Ok(snapshot.to_string().into()));
    let machine = replication.local.metadata_group().unwrap().machine();
    machine.install(ahead, &mut chunks).unwrap();
    broker.shutdown().await.unwrap();
    drop((broker, replication, queue));

    // The second start shows that the log has kept its new position.
    for (is_forced, name, queues) in [(true, "second", 2), (false, "third", 3)] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut options = member_options(&dir, 1, listener, &members);
        options.cluster.as_mut().unwrap().force_new_cluster = is_forced;
        let opened = tokio::time::timeout(Duration::from_secs(60), Broker::open(options)).await;
        let broker = opened.expect("the node applies its own changes").unwrap();
        broker
            .apply(&declare_quorum_queue(name, Vec::new()))
            .await
            .unwrap();
        assert_eq!(broker.metadata().queues().count(), queues);
        broker.shutdown().await.unwrap();
    }
}
