//! Until a message would be given up, a queue makes the same deliveries in the same order as one
//! with `isolate-poison-messages: false`, whatever its consumers answer.

use std::sync::Arc;

use super::workers::{START, for_each, settings};
use crate::queue::rules::splitmix64;
use crate::queue::*;
use crate::settings::{QueueKind, QueueSettings};
use crate::time::{Millis, Timestamp};
use crate::work_queue::{GroupSettings, KeyHash, KeySource, WorkAttributes, WorkSettings};

const STEPS: u64 = 250;

#[derive(Clone, Copy, Debug)]
struct Case {
    limit: Option<u32>,
    consumers: u64,
    prefetch: u16,
    is_single_active: bool,
    has_groups: bool,
}

/// A queue, and what it has delivered: each message with its two counts.
struct Side {
    queue: QueueMachine<u64>,
    now: Timestamp,
    out: Effects<u64>,
    deliveries: Vec<(EntryId, u32, u32)>,
    has_given_up: bool,
}

impl Side {
    fn new(case: &Case, isolate_poison_messages: bool) -> Self {
        let groups = GroupSettings {
            source: KeySource::AppId,
            max_unacked: Some(1),
            max_length: None,
        };
        let work = WorkSettings {
            groups: Some(groups),
            ..WorkSettings::default()
        };
        let settings = QueueSettings {
            isolate_poison_messages,
            single_active_consumer: case.is_single_active,
            work: case.has_groups.then(|| Arc::new(work)),
            ..settings(case.limit)
        };
        let mut side = Self {
            queue: QueueMachine::new(QueueKind::Quorum, &settings, START),
            now: START,
            out: Vec::new(),
            deliveries: Vec::new(),
            has_given_up: false,
        };
        (1..=case.consumers).for_each(|id| side.consume(id, case.prefetch));
        side
    }

    fn consume(&mut self, id: u64, prefetch: u16) {
        let mut consumer = Consumer::new(ConsumerId(id), ChannelId(id), "tag".into());
        consumer.prefetch = prefetch;
        let added = self.queue.add_consumer(self.now, consumer, &mut self.out);
        added.expect("room for a consumer");
    }

    /// The message is near the beginning of an endless loop, or in one.
    fn publish(&mut self, id: u64, chance: u64) {
        let mut entry = Entry::new(EntryId(id), id, 1);
        entry.acquired_count = [0, 98, 105, 200][chance as usize % 4];
        // A group of a higher priority has its turn first, whether or not another one waits.
        entry.priority = (chance % 7 == 1 && !self.queue.has_groups()).then_some(9);
        self.queue.enqueue(self.now, entry, &mut self.out);
        let attributes = WorkAttributes {
            group: Some(KeyHash([chance % 5, 0])),
            ..WorkAttributes::default()
        };
        if self.queue.has_groups() {
            (self.queue).restore_attributes(EntryId(id), &attributes, self.now);
        }
    }

    fn holder_of(&self, id: EntryId) -> Option<ChannelId> {
        match self.queue.entry(id)?.state {
            EntryState::Unacked { channel, .. } => Some(channel),
            _ => None,
        }
    }

    /// Waits for the delivery first, if it has been put off.
    fn settle(&mut self, id: EntryId, how: Settlement) {
        if self.holder_of(id).is_none() {
            self.advance(1_000);
        }
        let channel = self.holder_of(id).expect("no wait is longer than a second");
        (self.queue).settle(self.now, channel, &[id], how, &mut self.out);
    }

    fn advance(&mut self, ms: u64) {
        self.now = self.now + Millis(ms);
        if self.queue.next_deadline().is_some_and(|at| at <= self.now) {
            self.queue.on_deadline(self.now, &mut self.out);
        }
        let mut budget = DispatchBudget {
            messages: u32::MAX,
            bytes: u64::MAX,
        };
        self.queue.dispatch(self.now, &mut budget, &mut self.out);
        for effect in self.out.drain(..) {
            match effect {
                Effect::Deliver(it) => {
                    (self.deliveries).push((it.entry, it.delivery_count, it.acquired_count));
                }
                Effect::DeadLetter { reason, .. } => {
                    self.has_given_up |= reason == crate::dead_letter::DeathReason::DeliveryLimit;
                }
                _ => {}
            }
        }
    }
}

/// Returns in how many steps a delivery was being put off.
fn play(case: &Case, seed: u64) -> u64 {
    let (mut plain, mut ruled) = (Side::new(case, false), Side::new(case, true));
    let (mut channel, mut steps_behind) = (1, 0);
    for step in 1..=STEPS {
        let chance = splitmix64(seed << 32 | step);
        let (choice, chance) = (chance % 40, chance >> 8);
        let live = plain.queue.live_from(EntryId(0)).map(|entry| entry.id);
        let held = Vec::from_iter(live.filter(|id| plain.holder_of(*id).is_some()));
        let how = match choice {
            0..3 => Settlement::Ack,
            3 => Settlement::Discard(DiscardCause::Nack),
            4..7 => Settlement::requeue(ReturnCause::Reject),
            _ => Settlement::requeue(ReturnCause::Nack),
        };
        for side in [&mut plain, &mut ruled] {
            if choice >= 35 || held.is_empty() {
                side.publish(step, chance);
            } else if choice == 34 && case.consumers == 1 {
                side.advance(1_000);
                let (lost, cause) = (ChannelId(channel), ReturnCause::ConnectionLost);
                side.queue
                    .detach(side.now, lost, cause.into(), &mut side.out);
                side.consume(channel + 1, case.prefetch);
            } else {
                side.settle(held[chance as usize % held.len()], how);
            }
            side.advance(chance % 3);
        }
        channel += u64::from(choice == 34 && case.consumers == 1 && !held.is_empty());
        if plain.has_given_up {
            return steps_behind;
        }
        assert!(!ruled.has_given_up, "step {step}");
        assert!(
            plain.deliveries.starts_with(&ruled.deliveries),
            "step {step}"
        );
        let put_off = &plain.deliveries[ruled.deliveries.len()..];
        let is_in_loop = |(_, _, requeues): &(EntryId, u32, u32)| *requeues > 100;
        assert!(put_off.iter().all(is_in_loop), "step {step}: {put_off:?}");
        steps_behind += u64::from(!put_off.is_empty());
    }
    ruled.advance(1_000);
    assert_eq!(ruled.deliveries, plain.deliveries);
    steps_behind
}

#[test]
fn any_answers_get_the_same_deliveries_in_the_same_order() {
    let cases = (0..120).map(|n: usize| Case {
        limit: [None, None, None, Some(30)][n % 4],
        consumers: [1, 1, 3][n % 3],
        prefetch: [1, 2, 5, 20, 0][n % 5],
        is_single_active: n % 7 == 1,
        has_groups: n % 11 > 7,
    });
    let steps_behind = std::cell::Cell::new(0);
    for_each(cases, |case, seed| {
        steps_behind.set(steps_behind.get() + play(case, seed));
    });
    assert!(steps_behind.get() > 4 * STEPS, "{steps_behind:?}");
}
