//! The oracle of the crash test. From what publishers and consumers saw before a crash, it derives
//! which messages may, must and must not be in the queue afterwards.

use std::collections::{BTreeMap, BTreeSet};

/// A message: who published it, and its number there, from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Id {
    pub(super) publisher: u32,
    pub(super) number: u64,
}

/// What is known of one message.
#[derive(Clone, Copy, Debug, Default)]
struct Record {
    confirmed: bool,
    /// An ack or a reject was sent, which the broker may or may not have stored.
    ack_sent: bool,
    /// It was delivered at least once.
    delivered: bool,
    /// A drain after a crash did not find it: it must never come again.
    gone: bool,
    /// It was published as transient.
    transient: bool,
}

/// What one client saw between two crashes.
#[derive(Clone, Debug, Default)]
pub(super) struct Seen {
    pub(super) published: Vec<(Id, bool)>,
    pub(super) confirmed: Vec<Id>,
    pub(super) delivered: Vec<(Id, bool)>,
    pub(super) acked: Vec<Id>,
    pub(super) requeued: Vec<Id>,
}

/// A message found by the drain after a restart.
#[derive(Clone, Copy, Debug)]
pub(super) struct Found {
    pub(super) id: Id,
    pub(super) redelivered: bool,
}

/// All that is known of one queue.
#[derive(Debug, Default)]
pub(super) struct Oracle {
    records: BTreeMap<Id, Record>,
}

impl Oracle {
    /// Records what clients saw between two crashes, and returns the violations in it.
    pub(super) fn record_load(&mut self, seen: &[Seen]) -> Vec<String> {
        let mut violations = Vec::new();
        for (id, transient) in seen.iter().flat_map(|seen| &seen.published) {
            let record = Record {
                transient: *transient,
                ..Record::default()
            };
            self.records.insert(*id, record);
        }
        let mut deliveries: BTreeMap<Id, Vec<bool>> = BTreeMap::new();
        let mut returns: BTreeMap<Id, usize> = BTreeMap::new();
        for seen in seen {
            for id in &seen.requeued {
                *returns.entry(*id).or_default() += 1;
            }
            for (id, redelivered) in &seen.delivered {
                deliveries.entry(*id).or_default().push(*redelivered);
            }
        }
        for (id, flags) in deliveries {
            let Some(record) = self.records.get_mut(&id) else {
                violations.push(format!("{id:?} was delivered and never published"));
                continue;
            };
            let times = 1 + returns.get(&id).copied().unwrap_or_default();
            if flags.len() > times {
                violations.push(format!(
                    "{id:?} was delivered {} times, expected at most {times}",
                    flags.len()
                ));
            }
            let fresh = flags.iter().filter(|redelivered| !**redelivered).count();
            if fresh > 1 || (record.delivered && record.ack_sent && fresh > 0) {
                violations.push(format!(
                    "{id:?} was delivered again without the redelivered flag"
                ));
            }
            if record.gone {
                violations.push(format!("{id:?} was gone and was delivered"));
            }
            record.delivered = true;
        }
        for id in seen.iter().flat_map(|seen| &seen.confirmed) {
            if let Some(record) = self.records.get_mut(id) {
                record.confirmed = true;
            }
        }
        for id in seen.iter().flat_map(|seen| &seen.acked) {
            if let Some(record) = self.records.get_mut(id) {
                record.ack_sent = true;
            }
        }
        violations
    }

    /// Compares the queue after a crash, in its order, with what may, must and must not be there;
    /// `transient_kept` for a queue that keeps every message.
    pub(super) fn check_queue(&mut self, found: &[Found], transient_kept: bool) -> Vec<String> {
        let mut violations = Vec::new();
        let mut present = BTreeSet::new();
        let mut last: BTreeMap<u32, u64> = BTreeMap::new();
        for Found { id, redelivered } in found {
            if !present.insert(*id) {
                violations.push(format!("{id:?} is there twice"));
            }
            let Some(record) = self.records.get(id) else {
                violations.push(format!("{id:?} was never published"));
                continue;
            };
            if record.gone {
                violations.push(format!("{id:?} was gone and is back"));
            }
            if record.transient && !transient_kept {
                violations.push(format!("{id:?} is transient and is still there"));
            }
            if record.ack_sent && !redelivered {
                violations.push(format!(
                    "{id:?} was acked and is back without the redelivered flag"
                ));
            }
            if !record.delivered {
                let before = last.insert(id.publisher, id.number);
                if before.is_some_and(|before| before > id.number) {
                    violations.push(format!("{id:?} comes after {before:?} of its publisher"));
                }
            }
        }
        for (id, record) in &mut self.records {
            if present.contains(id) {
                // It survived a crash, so from now on it counts as confirmed.
                record.confirmed = true;
                record.ack_sent = false;
                continue;
            }
            let must_be = record.confirmed && !record.ack_sent && !record.gone;
            if must_be && (transient_kept || !record.transient) {
                violations.push(format!("{id:?} was confirmed and never acked, and is lost"));
            }
            record.gone = true;
        }
        violations
    }

    /// Messages published, and confirmed, so far.
    pub(super) fn totals(&self) -> (usize, usize) {
        let confirmed = self
            .records
            .values()
            .filter(|record| record.confirmed)
            .count();
        (self.records.len(), confirmed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: Id = Id {
        publisher: 1,
        number: 0,
    };
    const TWO: Id = Id {
        publisher: 1,
        number: 1,
    };

    fn oracle(confirmed: &[Id], acked: &[Id]) -> Oracle {
        let mut oracle = Oracle::default();
        let seen = Seen {
            published: vec![(ONE, false), (TWO, false)],
            confirmed: confirmed.to_vec(),
            acked: acked.to_vec(),
            delivered: acked.iter().map(|id| (*id, false)).collect(),
            ..Seen::default()
        };
        assert_eq!(oracle.record_load(&[seen]), [""; 0]);
        oracle
    }

    fn found(id: Id, redelivered: bool) -> Found {
        Found { id, redelivered }
    }

    #[test]
    fn a_lost_confirmed_message_is_noticed() {
        let violations = oracle(&[ONE, TWO], &[]).check_queue(&[found(ONE, false)], false);
        assert_eq!(violations.len(), 1, "{violations:?}");
    }

    #[test]
    fn an_unconfirmed_message_may_be_lost_or_kept() {
        assert_eq!(
            oracle(&[ONE], &[]).check_queue(&[found(ONE, false)], false),
            [""; 0]
        );
        let both = [found(ONE, false), found(TWO, false)];
        assert_eq!(oracle(&[ONE], &[]).check_queue(&both, false), [""; 0]);
    }

    #[test]
    fn an_acked_message_may_come_back_as_redelivered_only() {
        let come_back = |redelivered| [found(ONE, redelivered), found(TWO, false)];
        assert_eq!(
            oracle(&[ONE, TWO], &[ONE]).check_queue(&come_back(true), false),
            [""; 0]
        );
        assert_eq!(
            oracle(&[ONE, TWO], &[ONE])
                .check_queue(&come_back(false), false)
                .len(),
            1
        );
    }

    #[test]
    fn duplicate_reordered_and_unknown_messages_are_noticed() {
        let twice = [found(ONE, false), found(ONE, false), found(TWO, false)];
        assert_eq!(oracle(&[ONE, TWO], &[]).check_queue(&twice, false).len(), 1);
        let reordered = [found(TWO, false), found(ONE, false)];
        assert_eq!(
            oracle(&[ONE, TWO], &[])
                .check_queue(&reordered, false)
                .len(),
            1
        );
        let invented = [found(
            Id {
                publisher: 9,
                number: 0,
            },
            false,
        )];
        assert_eq!(oracle(&[], &[]).check_queue(&invented, false).len(), 1);
    }

    #[test]
    fn a_message_that_was_gone_must_not_come_back() {
        let mut oracle = oracle(&[ONE, TWO], &[ONE]);
        assert_eq!(oracle.check_queue(&[found(TWO, false)], false), [""; 0]);
        let back = [found(ONE, true), found(TWO, false)];
        assert_eq!(oracle.check_queue(&back, false).len(), 1);
    }
}
