//! A member catches up from a snapshot while its queue is in use.

use integration_tests::{Channel, ConsumerSpec, Publication, QueueSpec, expect_soon};
use serde_json::Value;

use crate::delivery_counts::count;
use crate::local_cluster::{NODES, SMALL, TestCluster, others};

const QUEUE: &str = "q";
const BODY_BYTES: usize = 20_000;
/// Ten times a small journal, so that installing them takes a while.
const BACKLOG: usize = 2_000;

fn names() -> impl Iterator<Item = String> {
    std::iter::once(QUEUE.to_owned())
}

/// Publishes until at least so many messages are confirmed.
fn fill(channel: &Channel, count: usize) {
    let message = || Publication::to_queue(QUEUE, "m".repeat(BODY_BYTES));
    let messages = Vec::from_iter(std::iter::repeat_with(message).take(50));
    let mut confirmed = 0;
    while confirmed < count {
        channel.publish_at_once(&messages);
        confirmed += channel.outcomes().iter().filter(|(_, ack)| *ack).count();
    }
}

fn confirming(cluster: &TestCluster, node: u64) -> Channel {
    let channel = cluster.channel(node);
    channel.confirm_select();
    channel
}

#[test]
fn an_empty_member_catches_up_while_messages_arrive_and_leave() {
    let mut cluster = TestCluster::of_nodes(NODES, &SMALL);
    let channel = confirming(&cluster, 1);
    channel.declare(&QueueSpec::quorum(QUEUE).argument("x-max-length", BACKLOG as i32));
    cluster.expect_voters(names());
    cluster.lose_disk(3);
    fill(&channel, BACKLOG);
    std::thread::scope(|scope| {
        let catching_up = scope.spawn(|| {
            cluster.restart(&[3]);
            cluster.expect_voters(names());
        });
        while !catching_up.is_finished() {
            fill(&channel, 1);
        }
    });
    cluster.expect_equal_members(names());
}

/// Returns a cluster with the queue, and its leader, a paused member and the third member.
fn start_with_paused_member(queue: &QueueSpec) -> (TestCluster, [u64; 3]) {
    let cluster = TestCluster::of_nodes(NODES, &[SMALL[0], SMALL[1], "log.level=info"]);
    cluster.channel(1).declare(queue);
    cluster.expect_voters(names());
    cluster.expect_led(names());
    let leader = cluster.leader(QUEUE, 1);
    let [paused, other] = others(leader);
    cluster.node(paused).pause();
    cluster.expect_missed(leader);
    (cluster, [leader, paused, other])
}

fn expect_installing(cluster: &TestCluster, node: u64) {
    expect_soon("the queue's snapshot is being installed", &true, || {
        let log = cluster.node(node).stderr_tail();
        log.lines()
            .any(|line| line.contains("installing a snapshot") && !line.contains("chunks=1 "))
    });
}

/// Returns the queue's first messages, as this node has them once it leads.
fn first_messages(cluster: &TestCluster, node: u64, count: usize) -> Vec<Value> {
    cluster.move_leader(QUEUE, node, node);
    expect_soon("the leader", &node, || cluster.leader(QUEUE, node));
    let path = format!("/api/queues/%2F/{QUEUE}/peek?count={count}");
    let messages = cluster.http(node).get(&path);
    messages.as_array().expect("It is a list.").clone()
}

/// A receiver that lacked the messages would not log their removal when it leads, and the other
/// member would deliver them again whenever it leads next.
#[test]
fn members_agree_on_uncommitted_acks_if_the_leader_dies_during_a_snapshot() {
    let queue = QueueSpec::quorum(QUEUE).argument("x-message-ttl", 3_600_000);
    let (mut cluster, [leader, receiver, other]) = start_with_paused_member(&queue);
    fill(&confirming(&cluster, leader), BACKLOG);

    let consumer = cluster.channel(leader);
    consumer.prefetch(20);
    consumer.consume(&ConsumerSpec::of(QUEUE));
    let deliveries = consumer.expect_deliveries(20);
    // The leader takes the acks while its lease lasts, and has no majority to commit them.
    cluster.kill(other);
    deliveries
        .iter()
        .for_each(|delivery| consumer.ack(delivery));
    cluster.node(receiver).resume();
    expect_installing(&cluster, receiver);
    cluster.kill(leader);

    cluster.restart(&[other]);
    fill(&confirming(&cluster, other), 1);
    cluster.restart(&[leader]);
    cluster.expect_equal_members(names());
    let messages = first_messages(&cluster, receiver, 40);
    let with_ttl = messages.iter().filter(|one| one["expires_at"].is_u64());
    assert_eq!(with_ttl.count(), 40);
}

#[test]
fn a_member_that_had_a_snapshot_counts_a_delivery_that_is_lost_with_the_leader() {
    let (mut cluster, [leader, receiver, other]) =
        start_with_paused_member(&QueueSpec::quorum(QUEUE));
    let publisher = confirming(&cluster, leader);
    fill(&publisher, 1);
    let consumer = cluster.channel(leader);
    consumer.get_soon(QUEUE);
    // The log entry that records the delivery is purged meanwhile.
    fill(&publisher, BACKLOG);
    cluster.node(receiver).resume();
    expect_installing(&cluster, receiver);
    cluster.expect_equal_members(names());

    // The receiver gets the longer log, so that it is the next leader.
    cluster.kill(other);
    fill(&publisher, 1);
    let ready = publisher.ready(QUEUE);
    cluster.kill(leader);
    cluster.restart(&[other]);
    let next = cluster.channel(receiver);
    // The held message is requeued when the epoch of its node ends.
    next.expect_ready(QUEUE, ready + 1);
    let again = next.get_soon(QUEUE);
    assert_eq!(count(&again), 1);
}
