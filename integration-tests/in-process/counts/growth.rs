//! No cost grows faster than its load: twice the messages or consumers take about twice the
//! instructions.

use broker_core::channel::{SettledTags, Unacked};
use broker_core::queue::{
    ChannelId, Consumer, ConsumerId, EntryId, QueueMachine, ReturnCause, Settlement,
};
use broker_core::settings::{QueueKind, QueueSettings, QuorumDefaults};
use broker_core::{ConsumerTag, Timestamp};

use crate::case::Case;
use crate::counting::counted;
use crate::queue::QueueHarness;

/// How often `requeue_storm` requeues every message.
const REQUEUES: usize = 3;
const MESSAGES_PER_CONSUMER: u64 = 10;
const LEVELS: u64 = 10;

pub(crate) fn cases() -> Vec<Case> {
    vec![
        Case::doubled("growth: requeue storm, classic", 4_000, |messages| {
            requeue_storm(messages, QueueKind::Classic);
        }),
        Case::doubled("growth: requeue storm, quorum", 4_000, |messages| {
            requeue_storm(messages, QueueKind::Quorum);
        }),
        Case::doubled("growth: rollbacks", 2_000, rollbacks),
        Case::doubled("growth: outage", 16_000, outage),
        Case::doubled("growth: priorities, classic", 10_000, |messages| {
            priorities(messages, QueueKind::Classic);
        }),
        Case::doubled("growth: priorities, quorum", 10_000, |messages| {
            priorities(messages, QueueKind::Quorum);
        }),
        Case::doubled("growth: consumers with prefetch 1", 1_000, many_consumers),
        Case::doubled(
            "growth: consumers of one channel come and go",
            2_000,
            |consumers| {
                add_and_remove_consumers(consumers, false);
            },
        ),
        Case::doubled(
            "growth: single active consumers come and go",
            2_000,
            |consumers| {
                add_and_remove_consumers(consumers, true);
            },
        ),
    ]
}

fn settings(kind: QueueKind) -> QueueSettings {
    QueueSettings {
        delivery_limit: None,
        ..QueueSettings::of_kind(kind, &QuorumDefaults::default())
    }
}

/// Nacks each message separately, newest first. This is the worst order, because each one belongs
/// before all that were already requeued.
fn requeue_storm(messages: u64, kind: QueueKind) {
    let mut harness = QueueHarness::new(kind, &settings(kind));
    harness.add_consumer(1, u16::MAX, false);
    harness.enqueue(messages, |_| None);
    harness.dispatch();
    counted(&mut || {
        for _ in 0..REQUEUES {
            for (holder, entry) in std::mem::take(&mut harness.held).into_iter().rev() {
                harness.settle(holder, &[entry], Settlement::requeue(ReturnCause::Nack));
            }
            harness.dispatch();
        }
    });
    assert_eq!(harness.held.len() as u64, messages);
}

/// Nacks each message separately, in a loop that the queue slows.
fn outage(messages: u64) {
    let mut harness = QueueHarness::new(QueueKind::Quorum, &settings(QueueKind::Quorum));
    harness.add_consumer(1, u16::MAX, false);
    harness.enqueue(messages, |_| None);
    let ids = Vec::from_iter(harness.queue.live_from(EntryId(0)).map(|entry| entry.id));
    for id in ids {
        harness.queue.restore_returned(id, 0, 200, None);
    }
    harness.dispatch();
    counted(&mut || {
        for (holder, entry) in std::mem::take(&mut harness.held) {
            harness.settle(holder, &[entry], Settlement::requeue(ReturnCause::Nack));
            harness.dispatch();
        }
    });
    assert_eq!(harness.queue.counts().ready, messages);
}

/// Enqueues messages with rotating priorities, delivers them and acks them one by one.
fn priorities(messages: u64, kind: QueueKind) {
    let settings = QueueSettings {
        max_priority: Some(LEVELS as u8),
        ..settings(kind)
    };
    let mut harness = QueueHarness::new(kind, &settings);
    harness.add_consumer(1, u16::MAX, false);
    counted(&mut || {
        harness.enqueue(messages, |place| Some((place % LEVELS) as u8));
        harness.dispatch();
        ack_one_by_one(&mut harness);
    });
    assert_eq!(
        harness.queue.counts().ready + harness.queue.counts().unacked,
        0
    );
}

/// Every consumer has a prefetch of 1, and the queue has a backlog.
fn many_consumers(consumers: u64) {
    let mut harness = QueueHarness::new(QueueKind::Quorum, &settings(QueueKind::Quorum));
    for number in 1..=consumers {
        harness.add_consumer(number, 1, false);
    }
    counted(&mut || {
        harness.enqueue(consumers * MESSAGES_PER_CONSUMER, |_| None);
        harness.dispatch();
        while !harness.held.is_empty() {
            ack_one_by_one(&mut harness);
        }
    });
    assert_eq!(harness.queue.counts().ready, 0);
}

/// The older half is cancelled, the rest ends with its channel.
fn add_and_remove_consumers(consumers: u64, single_active_consumer: bool) {
    let settings = QueueSettings {
        single_active_consumer,
        ..settings(QueueKind::Quorum)
    };
    let (now, holder, mut out) = (Timestamp(1), ChannelId(1), Vec::new());
    let mut queue = QueueMachine::<u64>::new(QueueKind::Quorum, &settings, now);
    counted(&mut || {
        for number in 0..consumers {
            let tag = ConsumerTag::new(number.to_string());
            let consumer = Consumer::new(ConsumerId(number), holder, tag);
            let added = queue.add_consumer(now, consumer, &mut out);
            added.expect("a consumer that is not there yet");
        }
        for number in 0..consumers / 2 {
            assert!(queue.remove_consumer(now, ConsumerId(number), &mut out));
        }
        queue.detach(now, holder, ReturnCause::ChannelClosed.into(), &mut out);
    });
    assert_eq!(queue.counts().consumers, 0);
}

/// Settles each of a channel's deliveries in a transaction of its own, and rolls that back.
fn rollbacks(deliveries: u64) {
    let (mut unacked, mut settled) = (Unacked::new(), SettledTags::new());
    for entry in 0..deliveries {
        unacked.push(0_u8, EntryId(entry), None);
    }
    counted(&mut || {
        for tag in (1..=deliveries).flat_map(|tag| [1, tag]) {
            let outcome = unacked.settle(tag, false, &mut settled);
            outcome.expect("an outstanding tag");
            unacked.restore(settled.take());
        }
    });
    assert_eq!(unacked.len() as u64, deliveries);
}

/// Acks each unacked message separately, and dispatches after each ack.
fn ack_one_by_one(harness: &mut QueueHarness) {
    let held: Vec<(ChannelId, EntryId)> = std::mem::take(&mut harness.held);
    for (holder, entry) in held {
        harness.settle(holder, &[entry], Settlement::Ack);
        harness.dispatch();
    }
}
