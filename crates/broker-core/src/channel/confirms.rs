//! Publisher confirms: tracks how many targets each publish is still waiting for, and merges
//! confirms into `multiple` frames.
//!
//! Publishes are stored as runs of consecutive sequence numbers in the same state. A batch
//! therefore costs as much as one publish, and a run that completes out of order retains no memory.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// What one target did with a publish.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PublishOutcome {
    /// The target has met its guarantee: the message is stored or replicated, or it expired or was
    /// dropped by a rule.
    Stored,
    /// The target refused the message or lost it.
    Rejected,
}

/// The method that is sent to the publisher.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Confirm {
    /// `basic.ack`
    Ack,
    /// `basic.nack`
    Nack,
}

/// One confirm frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConfirmRun {
    /// The frame's delivery tag.
    pub up_to: u64,
    /// Whether the frame covers all unconfirmed publishes up to that tag.
    pub multiple: bool,
    /// Ack or nack.
    pub confirm: Confirm,
}

/// Consecutive publishes that wait for the same number of targets and have the same outcome so far.
/// Keyed by the first sequence number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct PendingRun {
    last: u64,
    targets: u32,
    rejected: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct CompletedRun {
    first: u64,
    last: u64,
    confirm: Confirm,
}

/// The unconfirmed publishes of a channel in confirm mode, numbered from 1.
///
/// Completing a batch of any length takes amortised O(1) time in order, and O(log n) out of order.
#[derive(Debug, Default)]
pub struct Confirms {
    last_number: u64,
    waiting: BTreeMap<u64, PendingRun>,
    done: Vec<CompletedRun>,
    unconfirmed: u64,
    nacked: u64,
}

impl Confirms {
    /// Creates the state of a channel that has not published yet.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the number of publishes whose confirm [`Self::take`] has not yet returned.
    pub fn unconfirmed(&self) -> u64 {
        self.unconfirmed
    }

    /// Returns the number of publishes so far.
    pub fn published(&self) -> u64 {
        self.last_number
    }

    /// Returns the number of publishes for which [`Self::take`] has returned a nack.
    pub fn nacked(&self) -> u64 {
        self.nacked
    }

    /// Returns the smallest sequence number that is still waiting for a target.
    pub fn oldest_waiting(&self) -> Option<u64> {
        self.waiting.first_key_value().map(|(first, _)| *first)
    }

    /// Registers a publish that goes to this many targets, and returns its sequence number. With no
    /// targets it is complete at once.
    // rabbitmq: confirm.select
    pub fn publish(&mut self, targets: u32) -> u64 {
        self.publish_run(1, targets)
    }

    /// Registers `count` publishes (at least one) that each go to this many targets. Returns the
    /// first sequence number.
    #[inline]
    pub fn publish_run(&mut self, count: u64, targets: u32) -> u64 {
        let (number, last) = (self.last_number + 1, self.last_number + count);
        self.last_number = last;
        self.unconfirmed += count;
        if targets == 0 {
            self.finish(number, last, Confirm::Ack);
            return number;
        }
        if let Some(mut newest) = self.waiting.last_entry() {
            let run = newest.get_mut();
            if run.last + 1 == number && run.targets == targets && !run.rejected {
                run.last = last;
                return number;
            }
        }
        self.waiting.insert(
            number,
            PendingRun {
                last,
                targets,
                rejected: false,
            },
        );
        number
    }

    /// Records the outcome from one target of this publish. Numbers that are not waiting are
    /// ignored.
    pub fn settled(&mut self, number: u64, outcome: PublishOutcome) {
        self.settled_range(number..=number, outcome);
    }

    /// Records the outcome from one target of each of these publishes.
    pub fn settled_range(&mut self, numbers: RangeInclusive<u64>, outcome: PublishOutcome) {
        let (mut from, to) = numbers.into_inner();
        while from <= to {
            let Some((first, run)) = self.run_at_or_after(from) else {
                return;
            };
            if first > to {
                return;
            }
            let part_first = first.max(from);
            let part_last = run.last.min(to);
            self.split_run(first, run, part_first, part_last);
            let rejected = run.rejected || outcome == PublishOutcome::Rejected;
            if run.targets == 1 {
                let confirm = if rejected {
                    Confirm::Nack
                } else {
                    Confirm::Ack
                };
                self.finish(part_first, part_last, confirm);
            } else {
                let targets = run.targets - 1;
                self.reinsert(
                    part_first,
                    PendingRun {
                        last: part_last,
                        targets,
                        rejected,
                    },
                );
            }
            from = part_last + 1;
        }
    }

    fn run_at_or_after(&self, number: u64) -> Option<(u64, PendingRun)> {
        let before = self.waiting.range(..=number).next_back();
        if let Some((first, run)) = before.filter(|(_, run)| run.last >= number) {
            return Some((*first, *run));
        }
        self.waiting
            .range(number..)
            .next()
            .map(|(first, run)| (*first, *run))
    }

    /// Removes a subrange from a run and keeps the parts before and after it.
    fn split_run(&mut self, first: u64, run: PendingRun, part_first: u64, part_last: u64) {
        if part_first == first {
            self.waiting.remove(&first);
        } else {
            self.waiting.insert(
                first,
                PendingRun {
                    last: part_first - 1,
                    ..run
                },
            );
        }
        if part_last < run.last {
            self.waiting.insert(part_last + 1, run);
        }
    }

    /// Inserts a run, merging it with the preceding run if they are adjacent and in the same state.
    fn reinsert(&mut self, first: u64, run: PendingRun) {
        let previous = self.waiting.range_mut(..first).next_back();
        if let Some((_, previous)) = previous
            && previous.last + 1 == first
            && (previous.targets, previous.rejected) == (run.targets, run.rejected)
        {
            previous.last = run.last;
            return;
        }
        self.waiting.insert(first, run);
    }

    fn finish(&mut self, first: u64, last: u64, confirm: Confirm) {
        if let Some(previous) = self.done.last_mut()
            && previous.last + 1 == first
            && previous.confirm == confirm
        {
            previous.last = last;
            return;
        }
        self.done.push(CompletedRun {
            first,
            last,
            confirm,
        });
    }

    /// Appends the confirms that can be sent, in the order in which to send them.
    ///
    /// Below the smallest waiting number, one `multiple` frame covers neighbouring publishes with
    /// the same outcome. Above it, each publish needs its own frame.
    // rabbitmq: confirms, multiple
    pub fn take(&mut self, runs: &mut Vec<ConfirmRun>) {
        if self.done.is_empty() {
            return;
        }
        self.done.sort_unstable_by_key(|done| done.first);
        let cutoff = self.oldest_waiting().unwrap_or(u64::MAX);
        let mut group: Option<CompletedRun> = None;
        let mut grouped = 0;
        for done in self.done.drain(..) {
            let count = done.last - done.first + 1;
            self.unconfirmed -= count;
            self.nacked += u64::from(done.confirm == Confirm::Nack) * count;
            if done.first > cutoff {
                flush(&mut group, &mut grouped, runs);
                runs.extend((done.first..=done.last).map(|number| single(number, done.confirm)));
                continue;
            }
            match &mut group {
                Some(current) if current.confirm == done.confirm => current.last = done.last,
                _ => {
                    flush(&mut group, &mut grouped, runs);
                    group = Some(done);
                }
            }
            grouped += done.last - done.first + 1;
        }
        flush(&mut group, &mut grouped, runs);
        self.done.shrink_to(1024);
    }

    /// Returns the number of stored runs.
    #[cfg(test)]
    pub(super) fn runs(&self) -> usize {
        self.waiting.len() + self.done.len()
    }
}

fn flush(group: &mut Option<CompletedRun>, grouped: &mut u64, runs: &mut Vec<ConfirmRun>) {
    if let Some(done) = group.take() {
        let multiple = *grouped > 1;
        runs.push(ConfirmRun {
            up_to: done.last,
            multiple,
            confirm: done.confirm,
        });
    }
    *grouped = 0;
}

fn single(number: u64, confirm: Confirm) -> ConfirmRun {
    ConfirmRun {
        up_to: number,
        multiple: false,
        confirm,
    }
}
