//! No cost grows faster than its load: twice the messages or consumers take about twice the
//! instructions.

use broker_core::queue::{
    ChannelId, Consumer, ConsumerId, EntryId, QueueMachine, ReturnCause, Settlement,
};
use broker_core::settings::{QueueKind, QueueSettings, QuorumDefaults};
use broker_core::{ConsumerTag, Timestamp};

use crate::case::Case;
use crate::counting::counted;
use crate::queue::Line;

/// How often everything is returned in a storm.
const RETURNS: usize = 3;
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
                come_and_go(consumers, false);
            },
        ),
        Case::doubled(
            "growth: single active consumers come and go",
            2_000,
            |consumers| {
                come_and_go(consumers, true);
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

/// Each message comes back by a nack of its own, the last first, which is the worst order: all
/// that came back is then behind it.
fn requeue_storm(messages: u64, kind: QueueKind) {
    let mut line = Line::new(kind, &settings(kind));
    line.add_consumer(1, u16::MAX, false);
    line.enqueue(messages, |_| None);
    line.dispatch();
    counted(&mut || {
        for _ in 0..RETURNS {
            for (holder, entry) in std::mem::take(&mut line.held).into_iter().rev() {
                line.settle(holder, &[entry], Settlement::Requeue(ReturnCause::Nack));
            }
            line.dispatch();
        }
    });
    assert_eq!(line.held.len() as u64, messages);
}

/// A whole life at levels in turn; acks come one by one.
fn priorities(messages: u64, kind: QueueKind) {
    let settings = QueueSettings {
        max_priority: Some(LEVELS as u8),
        ..settings(kind)
    };
    let mut line = Line::new(kind, &settings);
    line.add_consumer(1, u16::MAX, false);
    counted(&mut || {
        line.enqueue(messages, |place| Some((place % LEVELS) as u8));
        line.dispatch();
        ack_one_by_one(&mut line);
    });
    assert_eq!(line.queue.counts().ready + line.queue.counts().unacked, 0);
}

/// Nobody ever has room for a second message, and there is always one that waits.
fn many_consumers(consumers: u64) {
    let mut line = Line::new(QueueKind::Quorum, &settings(QueueKind::Quorum));
    for number in 1..=consumers {
        line.add_consumer(number, 1, false);
    }
    counted(&mut || {
        line.enqueue(consumers * MESSAGES_PER_CONSUMER, |_| None);
        line.dispatch();
        while !line.held.is_empty() {
            ack_one_by_one(&mut line);
        }
    });
    assert_eq!(line.queue.counts().ready, 0);
}

/// The older half is cancelled, the rest ends with its channel.
fn come_and_go(consumers: u64, single_active_consumer: bool) {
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
        queue.detach(now, holder, ReturnCause::ChannelClosed, &mut out);
    });
    assert_eq!(queue.counts().consumers, 0);
}

/// Acks what is held at the moment; each ack is a call of its own, with a dispatch behind it.
fn ack_one_by_one(line: &mut Line) {
    let held: Vec<(ChannelId, EntryId)> = std::mem::take(&mut line.held);
    for (holder, entry) in held {
        line.settle(holder, &[entry], Settlement::Ack);
        line.dispatch();
    }
}
