//! Tracks every message of a soak test and detects violations of the delivery guarantees.
//!
//! For each message the oracle records whether it was confirmed, kept by a consumer, and *settled*.
//! A message is settled if its ack is known to be stored, because the channel closed cleanly and
//! promptly after the ack.
//!
//! | The broker may | It must not |
//! |---|---|
//! | redeliver an unsettled message with the redelivered flag | deliver a message twice without the flag |
//! | deliver or lose an unconfirmed message | lose a confirmed message |
//! | | redeliver a settled message |
//! | | deliver a message that was never published |
//!
//! A delivery is checked when it arrives, and the other facts may be recorded in any order. After a
//! leader change, two consumers may hold the same message, and the first may be the slower one.

use std::sync::{Mutex, MutexGuard, PoisonError};

use serde::Serialize;

use crate::roles::publisher::PublishRecord;
use crate::verify::{DeliveryObserver, Observation};

const CONFIRMED: u8 = 1;
const KEPT: u8 = 2;
const SETTLED: u8 = 4;
const DELIVERED_UNFLAGGED: u8 = 8;

/// The most messages that are tracked per producer. A producer stops when it reaches this number.
pub(crate) const MESSAGES_PER_PRODUCER_MAX: u64 = 100_000_000;
const EXAMPLES_MAX: usize = 8;

/// The state of one producer's messages.
#[derive(Debug, Default)]
struct ProducerHistory {
    /// The first sequence number of each of its channels.
    channels: std::collections::BTreeSet<u64>,
    /// The state flags of each message, indexed by sequence number.
    flags: Vec<u8>,
    /// Sequence numbers below this were published.
    published: u64,
}

#[derive(Debug, Default)]
struct Violations {
    settled_again: u64,
    unmarked_again: u64,
    examples: Vec<String>,
}

#[derive(Debug)]
pub(crate) struct Oracle {
    histories: Vec<Mutex<ProducerHistory>>,
    violations: Mutex<Violations>,
}

/// The violations found by the end of the test.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct SoakFindings {
    /// Confirmed but never consumed.
    pub(crate) lost: u64,
    /// Delivered again after being settled.
    pub(crate) settled_again: u64,
    /// Delivered again without the redelivered flag.
    pub(crate) unmarked_again: u64,
    /// Delivered but never published.
    pub(crate) invented: u64,
    /// Descriptions of the first violations.
    pub(crate) examples: Vec<String>,
}

impl SoakFindings {
    pub(crate) fn is_clean(&self) -> bool {
        self.lost + self.settled_again + self.unmarked_again + self.invented == 0
    }
}

impl Oracle {
    pub(crate) fn new(producers: usize) -> Self {
        Self {
            histories: (0..producers).map(|_| Mutex::default()).collect(),
            violations: Mutex::default(),
        }
    }

    /// Records which messages a finished publisher session published and which were confirmed.
    pub(crate) fn published(&self, record: &PublishRecord) {
        let Some(mut account) = self.history(record.producer) else {
            return;
        };
        let end = record.first_sequence + record.published.count;
        account.published = account.published.max(end);
        for sequence in record.first_sequence..end {
            if !record.published.exempt.contains(sequence) {
                *account.flags(sequence) |= CONFIRMED;
            }
        }
    }

    /// Returns the number of confirmed messages that no consumer has kept yet.
    pub(crate) fn missing(&self) -> u64 {
        self.count(|known| known & (CONFIRMED | KEPT) == CONFIRMED)
    }

    pub(crate) fn findings(&self) -> SoakFindings {
        let violations = lock(&self.violations);
        let mut findings = SoakFindings {
            lost: self.missing(),
            settled_again: violations.settled_again,
            unmarked_again: violations.unmarked_again,
            invented: 0,
            examples: violations.examples.clone(),
        };
        for producer in 0..self.histories.len() as u16 {
            let Some(account) = self.history(producer) else {
                continue;
            };
            for (sequence, known) in (0_u64..).zip(&account.flags) {
                let wrong = if known & (CONFIRMED | KEPT) == CONFIRMED {
                    "lost"
                } else if known & KEPT != 0 && sequence >= account.published {
                    findings.invented += 1;
                    "never published"
                } else {
                    continue;
                };
                if findings.examples.len() < EXAMPLES_MAX {
                    findings
                        .examples
                        .push(format!("{wrong} {producer}/{sequence}"));
                }
            }
        }
        findings
    }

    /// Records that a producer's new channel starts at `sequence`. Order is not checked across
    /// channels, because the broker may still read earlier messages from the dropped connection.
    pub(crate) fn channel_begins(&self, producer: u16, sequence: u64) {
        if let Some(mut account) = self.history(producer) {
            account.channels.insert(sequence);
        }
    }

    fn count(&self, wanted: impl Fn(u8) -> bool) -> u64 {
        let of_account = |account: &Mutex<ProducerHistory>| {
            let account = lock(account);
            account.flags.iter().filter(|known| wanted(**known)).count() as u64
        };
        self.histories.iter().map(of_account).sum()
    }

    fn history(&self, producer: u16) -> Option<MutexGuard<'_, ProducerHistory>> {
        self.histories.get(usize::from(producer)).map(lock)
    }
}

impl ProducerHistory {
    fn flags(&mut self, sequence: u64) -> &mut u8 {
        let index = sequence as usize;
        if index >= self.flags.len() {
            self.flags.resize(index + 1, 0);
        }
        &mut self.flags[index]
    }
}

impl DeliveryObserver for Oracle {
    fn record_kept(&self, kept: &[Observation]) -> u64 {
        let known = kept
            .iter()
            .filter_map(|observation| self.add_flags(observation, KEPT));
        known.filter(|before| before & KEPT == 0).count() as u64
    }

    fn arrived(&self, delivery: &Observation) {
        let flag = if delivery.redelivered {
            0
        } else {
            DELIVERED_UNFLAGGED
        };
        if let Some(before) = self.add_flags(delivery, flag) {
            self.check_redelivery(delivery, before);
        }
    }

    fn shares_channel(&self, earlier: &Observation, later: u64) -> bool {
        let account = self.history(earlier.producer);
        account.is_none_or(|own| {
            own.channels
                .range(earlier.sequence + 1..=later)
                .next()
                .is_none()
        })
    }

    fn tracks_acks(&self) -> bool {
        true
    }

    fn settled(&self, kept: &[Observation]) {
        for observation in kept {
            self.add_flags(observation, SETTLED);
        }
    }
}

impl Oracle {
    /// Adds flags to a message's state and returns its previous state.
    fn add_flags(&self, observation: &Observation, flags: u8) -> Option<u8> {
        // Such a large number can only come from a corrupted body, which is counted separately.
        if observation.sequence >= MESSAGES_PER_PRODUCER_MAX {
            return None;
        }
        let mut account = self.history(observation.producer)?;
        let known = account.flags(observation.sequence);
        Some(std::mem::replace(known, *known | flags))
    }

    fn check_redelivery(&self, observation: &Observation, before: u8) {
        let wrong = if before & SETTLED != 0 {
            "acknowledged and delivered again"
        } else if before & DELIVERED_UNFLAGGED != 0 && !observation.redelivered {
            "delivered again without the redelivered flag"
        } else {
            return;
        };
        let mut violations = lock(&self.violations);
        if before & SETTLED != 0 {
            violations.settled_again += 1;
        } else {
            violations.unmarked_again += 1;
        }
        if violations.examples.len() < EXAMPLES_MAX {
            let (producer, sequence) = (observation.producer, observation.sequence);
            let example = format!("{wrong} {producer}/{sequence}");
            violations.examples.push(example);
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verify::{PublishedMessages, SequenceSet};

    fn record(first_sequence: u64, count: u64, exempt: &[u64]) -> PublishRecord {
        let mut set = SequenceSet::default();
        for sequence in exempt {
            set.insert(*sequence);
        }
        PublishRecord {
            producer: 0,
            first_sequence,
            published: PublishedMessages { count, exempt: set },
            unanswered: exempt.len() as u64,
        }
    }

    fn observation(sequence: u64, redelivered: bool) -> Observation {
        Observation {
            queue: 0,
            producer: 0,
            redelivered,
            sequence,
        }
    }

    #[test]
    fn order_is_checked_within_a_channel_and_not_across_channels() {
        let (oracle, mut order) = (Oracle::new(2), crate::verify::OrderCheck::default());
        oracle.channel_begins(observation(0, false).producer, 5);
        for (sequence, reordered) in [(6, 0), (4, 0), (5, 1)] {
            order.record(&observation(sequence, false), &oracle);
            assert_eq!(order.reordered(), reordered);
        }
    }

    #[test]
    fn everything_confirmed_and_kept_is_clean() {
        let oracle = Oracle::new(1);
        oracle.published(&record(0, 2, &[]));
        oracle.published(&record(2, 2, &[3]));
        assert_eq!(oracle.missing(), 3);
        let kept: Vec<Observation> = (0..3).map(|n| observation(n, false)).collect();
        assert_eq!(oracle.record_kept(&kept), 3);
        assert_eq!(oracle.findings(), SoakFindings::default());
        assert!(oracle.findings().is_clean());
    }

    #[test]
    fn a_confirmed_message_that_never_came_is_lost() {
        let oracle = Oracle::new(1);
        oracle.published(&record(0, 3, &[2]));
        oracle.record_kept(&[observation(0, false)]);
        let findings = oracle.findings();
        assert_eq!((findings.lost, findings.is_clean()), (1, false));
        assert_eq!(findings.examples, ["lost 0/1"]);
    }

    #[test]
    fn a_marked_redelivery_is_fine_until_the_ack_was_certain() {
        let oracle = Oracle::new(1);
        oracle.published(&record(0, 1, &[]));
        oracle.arrived(&observation(0, false));
        oracle.record_kept(&[observation(0, false)]);
        oracle.arrived(&observation(0, true));
        assert!(oracle.findings().is_clean());
        oracle.settled(&[observation(0, true)]);
        oracle.arrived(&observation(0, true));
        assert_eq!(oracle.findings().settled_again, 1);
    }

    #[test]
    fn message_unacked_at_two_consumers_may_be_kept_by_both_in_any_order() {
        let oracle = Oracle::new(1);
        let (first, second) = (observation(0, false), observation(0, true));
        oracle.published(&record(0, 1, &[]));
        oracle.arrived(&first);
        oracle.arrived(&second);
        oracle.record_kept(&[second]);
        oracle.settled(&[second]);
        oracle.record_kept(&[first]);
        assert!(oracle.findings().is_clean());
    }

    #[test]
    fn redelivery_without_the_redelivered_flag_is_a_violation() {
        let oracle = Oracle::new(1);
        oracle.published(&record(0, 1, &[]));
        oracle.arrived(&observation(0, false));
        oracle.arrived(&observation(0, false));
        assert_eq!(oracle.findings().unmarked_again, 1);
    }

    #[test]
    fn unpublished_message_counts_as_invented() {
        let oracle = Oracle::new(1);
        oracle.published(&record(0, 1, &[]));
        oracle.record_kept(&[observation(0, false), observation(5, false)]);
        assert_eq!(oracle.findings().invented, 1);
    }
}
