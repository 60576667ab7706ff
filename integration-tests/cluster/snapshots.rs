//! A member catches up from a snapshot while its queue is in use.

use integration_tests::{Channel, ConsumerSpec, Publication, QueueSpec, expect_soon};

use crate::local_cluster::{NODES, SMALL, Trio, others};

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

fn confirming(trio: &Trio, node: u64) -> Channel {
    let channel = trio.channel(node);
    channel.confirm_select();
    channel
}

#[test]
fn an_empty_member_catches_up_while_messages_arrive_and_leave() {
    let mut trio = Trio::of_nodes(NODES, &SMALL);
    let channel = confirming(&trio, 1);
    channel.declare(&QueueSpec::quorum(QUEUE).argument("x-max-length", BACKLOG as i32));
    trio.expect_voters(names());
    trio.lose_disk(3);
    fill(&channel, BACKLOG);
    std::thread::scope(|scope| {
        let catching_up = scope.spawn(|| {
            trio.restart(&[3]);
            trio.expect_voters(names());
        });
        while !catching_up.is_finished() {
            fill(&channel, 1);
        }
    });
    trio.expect_equal_members(names());
}

/// A receiver that lacked the messages would not log their removal when it leads, and the other
/// member would deliver them again whenever it leads next.
#[test]
fn members_agree_on_uncommitted_acks_if_the_leader_dies_during_a_snapshot() {
    let mut trio = Trio::of_nodes(NODES, &[SMALL[0], SMALL[1], "log.level=info"]);
    trio.channel(1).declare(&QueueSpec::quorum(QUEUE));
    trio.expect_voters(names());
    trio.expect_led(names());
    let leader = trio.leader(QUEUE, 1);
    let [receiver, other] = others(leader);
    trio.node(receiver).pause();
    trio.expect_missed(leader);
    fill(&confirming(&trio, leader), BACKLOG);

    let consumer = trio.channel(leader);
    consumer.prefetch(20);
    consumer.consume(&ConsumerSpec::of(QUEUE));
    let deliveries = consumer.expect_deliveries(20);
    // The leader takes the acks while its lease lasts, and has no majority to commit them.
    trio.kill(other);
    deliveries
        .iter()
        .for_each(|delivery| consumer.ack(delivery));
    trio.node(receiver).resume();
    expect_soon("the queue's snapshot is being installed", &true, || {
        let log = trio.node(receiver).stderr_tail();
        log.lines()
            .any(|line| line.contains("installing a snapshot") && !line.contains("chunks=1 "))
    });
    trio.kill(leader);

    trio.restart(&[other]);
    fill(&confirming(&trio, other), 1);
    trio.restart(&[leader]);
    trio.expect_equal_members(names());
}
