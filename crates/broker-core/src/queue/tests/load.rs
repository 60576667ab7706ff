//! Checks what a queue reports about the load of its consumers.

use crate::names::ConsumerTag;
use crate::queue::*;
use crate::settings::{QueueKind, QueueSettings};
use crate::time::{Millis, Timestamp};

const NOW: Timestamp = Timestamp(1_000_000);
const CHANNEL: ChannelId = ChannelId(1);

/// Returns a queue with the messages 1 to 10.
fn filled(kind: QueueKind, settings: &QueueSettings) -> QueueMachine<u64> {
    let mut queue = QueueMachine::new(kind, settings, NOW);
    for id in 1..=10 {
        queue.enqueue(NOW, Entry::new(EntryId(id), id, 10), &mut Vec::new());
    }
    queue
}

fn consume(queue: &mut QueueMachine<u64>, id: u64, prefetch: u16, paused: Pause) {
    let consumer = Consumer {
        prefetch,
        paused,
        ..Consumer::new(ConsumerId(id), CHANNEL, ConsumerTag::new(id.to_string()))
    };
    queue.add_consumer(NOW, consumer, &mut Vec::new()).unwrap();
}

/// Dispatches, and returns whether the queue is then limited by prefetch.
fn dispatch(queue: &mut QueueMachine<u64>, now: Timestamp) -> bool {
    let mut budget = DispatchBudget {
        messages: u32::MAX,
        bytes: u64::MAX,
    };
    queue.dispatch(now, &mut budget, &mut Vec::new());
    queue.is_limited_by_prefetch()
}

fn ack(queue: &mut QueueMachine<u64>, now: Timestamp, id: u64) {
    let held = queue.settle(
        now,
        CHANNEL,
        &[EntryId(id)],
        Settlement::Ack,
        &mut Vec::new(),
    );
    assert_eq!(held, 1);
}

#[test]
fn prefetch_is_the_limit_only_with_ready_messages_and_every_consumer_at_it() {
    for kind in [QueueKind::Classic, QueueKind::Quorum] {
        let queue = &mut filled(kind, &QueueSettings::default());
        assert!(!dispatch(queue, NOW), "there is no consumer");
        consume(queue, 1, 1, Pause::NONE);
        assert!(dispatch(queue, NOW));

        consume(queue, 2, 1, Pause::WINDOW);
        assert!(!dispatch(queue, NOW), "the second is below its prefetch");
        queue.resume(ConsumerId(2), Pause::WINDOW);
        assert!(dispatch(queue, NOW));

        queue.pause(ConsumerId(2), Pause::CHANNEL_FLOW);
        assert!(dispatch(queue, NOW), "it is paused, but at its prefetch");
        ack(queue, NOW, 2);
        assert!(!dispatch(queue, NOW));
        queue.remove_consumer(NOW, ConsumerId(2), &mut Vec::new());
        assert!(dispatch(queue, NOW));

        queue.purge(100, &mut Vec::new());
        assert!(!dispatch(queue, NOW), "no message is ready");
    }
}

#[test]
fn a_paused_queue_is_not_limited_by_prefetch() {
    let mut settings = QueueSettings::default();
    let queue = &mut filled(QueueKind::Classic, &settings);
    consume(queue, 1, 1, Pause::NONE);
    for paused in [false, true, false] {
        settings.paused = paused;
        queue.set_rules(NOW, &settings);
        assert_eq!(dispatch(queue, NOW), !paused);
    }
}

#[test]
fn a_consumer_at_its_byte_limit_is_not_at_its_prefetch() {
    for kind in [QueueKind::Classic, QueueKind::Quorum] {
        let queue = &mut filled(kind, &QueueSettings::default());
        queue.set_byte_credit(Some(10));
        consume(queue, 1, 5, Pause::NONE);
        assert!(!dispatch(queue, NOW));
        queue.set_byte_credit(None);
        assert!(dispatch(queue, NOW));
    }
}

#[test]
fn consumers_that_wait_to_become_the_single_active_one_do_not_count() {
    let settings = QueueSettings {
        single_active_consumer: true,
        ..QueueSettings::default()
    };
    let queue = &mut filled(QueueKind::Classic, &settings);
    consume(queue, 1, 1, Pause::NONE);
    consume(queue, 2, 1, Pause::NONE);
    assert!(dispatch(queue, NOW));
    queue.pause(ConsumerId(1), Pause::WINDOW);
    ack(queue, NOW, 1);
    assert!(!dispatch(queue, NOW));
}

#[test]
fn each_consumer_has_its_own_oldest_delivery_and_ack_latency() {
    let queue = &mut filled(QueueKind::Classic, &QueueSettings::default());
    consume(queue, 1, 2, Pause::NONE);
    consume(queue, 2, 1, Pause::NONE);
    dispatch(queue, NOW);
    // The first consumer has the messages 1 and 3.
    ack(queue, NOW + Millis(100), 3);
    dispatch(queue, NOW + Millis(100));
    ack(queue, NOW + Millis(300), 1);
    let views = queue.consumers();
    let seen = Vec::from_iter(views.map(|view| (view.oldest_unacked, view.ack_latency)));
    let first = (Some(NOW + Millis(100)), Some(Millis(200)));
    assert_eq!(seen, [first, (Some(NOW), None)]);
}
