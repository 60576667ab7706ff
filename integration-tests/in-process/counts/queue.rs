//! The queue state machine, and a channel's tracking of deliveries and confirms. In the case names,
//! "a life" is one message's enqueue, delivery and ack, in an empty or a deep queue.

use std::hint::black_box;

use broker_core::channel::{Confirms, PublishOutcome, SettledTags, Unacked};
use broker_core::names::ConsumerTag;
use broker_core::queue::{
    ChannelId, Consumer, ConsumerId, DispatchBudget, Effect, Effects, Entry, EntryId, QueueMachine,
    Settlement,
};
use broker_core::settings::{QueueKind, QueueSettings, QuorumDefaults};
use broker_core::time::Timestamp;

use crate::case::Case;
use crate::counting::counted;

const BATCH: u64 = 64;
const ROUNDS: u64 = 100;
const DEEP: u64 = 100_000;
const MULTIPLE: u64 = 1_000;

pub(crate) fn cases() -> Vec<Case> {
    vec![
        Case::new("queue: a life, classic", ROUNDS, BATCH, |rounds| {
            message_lifecycles(rounds, QueueKind::Classic, 0, false);
        }),
        Case::new("queue: a life, quorum", ROUNDS, BATCH, |rounds| {
            message_lifecycles(rounds, QueueKind::Quorum, 0, false);
        }),
        Case::new(
            "queue: a life, quorum, 100,000 deep",
            ROUNDS,
            BATCH,
            |rounds| {
                message_lifecycles(rounds, QueueKind::Quorum, DEEP, false);
            },
        ),
        Case::new(
            "queue: a life without acks, classic",
            ROUNDS,
            BATCH,
            |rounds| {
                message_lifecycles(rounds, QueueKind::Classic, 0, true);
            },
        ),
        Case::new("queue: settle 1,000 at once", 10, MULTIPLE, settle_multiple),
        Case::new("channel: confirm, in batches of 64", ROUNDS, BATCH, confirm),
        Case::new("channel: ack 1,000 at once", 10, MULTIPLE, ack_multiple),
        Case::new("channel: ack one by one", 10, MULTIPLE, ack_single),
    ]
}

/// Drives a queue. The message content is a number, so that only the state machine is measured.
pub(crate) struct QueueHarness {
    pub(crate) queue: QueueMachine<u64>,
    pub(crate) held: Vec<(ChannelId, EntryId)>,
    out: Effects<u64>,
    next_id: u64,
    now: Timestamp,
}

impl QueueHarness {
    pub(crate) fn new(kind: QueueKind, settings: &QueueSettings) -> Self {
        let now = Timestamp(1);
        Self {
            queue: QueueMachine::new(kind, settings, now),
            held: Vec::new(),
            out: Vec::new(),
            next_id: 1,
            now,
        }
    }

    pub(crate) fn add_consumer(&mut self, number: u64, prefetch: u16, no_ack: bool) {
        let (id, holder) = (ConsumerId(number), ChannelId(number));
        let mut consumer = Consumer::new(id, holder, ConsumerTag::new("c"));
        (consumer.no_ack, consumer.prefetch) = (no_ack, prefetch);
        self.queue
            .add_consumer(self.now, consumer, &mut self.out)
            .expect("a consumer that is not there yet");
    }

    pub(crate) fn enqueue(&mut self, count: u64, priority_of: impl Fn(u64) -> Option<u8>) {
        self.now = Timestamp(self.now.0 + 1);
        for place in 0..count {
            let id = EntryId(self.next_id << 20 | place);
            let mut entry = Entry::new(id, 7, 16);
            entry.priority = priority_of(place);
            self.queue.enqueue(self.now, entry, &mut self.out);
        }
        self.next_id += 1;
    }

    /// Delivers in batches, as the broker does, until no more is possible. Records what is unacked.
    pub(crate) fn dispatch(&mut self) {
        loop {
            let mut budget = DispatchBudget {
                messages: BATCH as u32,
                bytes: u64::MAX,
            };
            self.queue.dispatch(self.now, &mut budget, &mut self.out);
            self.perform();
            if budget.messages > 0 {
                return;
            }
        }
    }

    fn perform(&mut self) {
        for effect in self.out.drain(..) {
            match effect {
                Effect::Deliver(delivery) if !delivery.no_ack => {
                    self.held.push((delivery.channel, delivery.entry));
                }
                effect => drop(black_box(effect)),
            }
        }
    }

    pub(crate) fn settle(&mut self, holder: ChannelId, entries: &[EntryId], how: Settlement) {
        self.queue
            .settle(self.now, holder, entries, how, &mut self.out);
        self.perform();
    }

    fn settle_held(&mut self) {
        let held: Vec<EntryId> = self.held.drain(..).map(|(_, entry)| entry).collect();
        self.settle(ChannelId(1), &held, Settlement::Ack);
    }
}

fn message_lifecycles(rounds: u64, kind: QueueKind, depth: u64, no_ack: bool) {
    let settings = QueueSettings::of_kind(kind, &QuorumDefaults::default());
    let mut harness = QueueHarness::new(kind, &settings);
    harness.enqueue(depth, |_| None);
    harness.add_consumer(1, BATCH as u16, no_ack);
    let mut round = || {
        harness.enqueue(BATCH, |_| None);
        harness.dispatch();
        harness.settle_held();
    };
    round();
    counted(&mut || (0..rounds).for_each(|_| round()));
}

fn settle_multiple(rounds: u64) {
    let settings = QueueSettings::of_kind(QueueKind::Quorum, &QuorumDefaults::default());
    let mut harness = QueueHarness::new(QueueKind::Quorum, &settings);
    harness.add_consumer(1, MULTIPLE as u16, false);
    for _ in 0..rounds {
        harness.enqueue(MULTIPLE, |_| None);
        harness.dispatch();
        counted(&mut || harness.settle_held());
    }
}

fn confirm(rounds: u64) {
    let (mut confirms, mut runs) = (Confirms::new(), Vec::new());
    counted(&mut || {
        for _ in 0..rounds {
            let first = confirms.publish(1);
            let last = (1..BATCH).map(|_| confirms.publish(1)).last();
            confirms.settled_range(first..=last.unwrap_or(first), PublishOutcome::Stored);
            runs.clear();
            confirms.take(&mut runs);
            black_box(&runs);
        }
    });
}

/// Deliveries of one queue on a channel.
fn unacked() -> Unacked<u64> {
    let mut unacked = Unacked::new();
    for entry in 0..MULTIPLE {
        unacked.push(1, EntryId(entry), Some(ConsumerId(1)));
    }
    unacked
}

fn ack_multiple(rounds: u64) {
    let mut resolved = SettledTags::new();
    for _ in 0..rounds {
        let mut unacked = unacked();
        counted(&mut || {
            resolved.clear();
            let settled = unacked.settle(MULTIPLE, true, &mut resolved);
            settled.expect("known tags");
        });
    }
}

fn ack_single(rounds: u64) {
    let mut resolved = SettledTags::new();
    for _ in 0..rounds {
        let mut unacked = unacked();
        counted(&mut || {
            for tag in 1..=MULTIPLE {
                resolved.clear();
                let settled = unacked.settle(tag, false, &mut resolved);
                settled.expect("a known tag");
            }
        });
    }
}
