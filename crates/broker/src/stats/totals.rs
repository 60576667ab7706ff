//! The counts of replicated queues over all their leaders.
//!
//! Each *run* (one start of one node) counts what it does as a queue's leader, and
//! `replication::gossip::evidence` copies those counts to the other nodes. A queue's totals are their
//! sum. A new leader therefore takes nothing over, and a late or repeated report counts nothing twice.

use broker_core::metadata::QueueId;
use broker_core::queue::{ConsumerId, RemovalReason};
use broker_core::wait_times::WaitTimes;
use broker_core::{Millis, Timestamp};
use dashmap::DashMap;
use rustc_hash::FxBuildHasher;
use serde::{Deserialize, Serialize};

use super::deaths::QueueDeaths;
use super::history::RunId;
use super::traffic::QueueTraffic;

/// The most runs whose counts are kept for a queue. The one that has been unchanged for longest goes.
const RUNS_MAX: usize = 16;
/// The most consumers of a queue whose ack latency the next leader learns.
pub(crate) const ACK_LATENCIES_MAX: usize = 128;
/// The limits of a run's numbers, which leave room for a later release and for their sums.
const NUMBERS_MAX: usize = 128;
const NUMBER_MAX: u64 = 1 << 56;

/// What has passed through a queue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueTotals {
    /// Its publishes, deliveries and acks.
    pub traffic: QueueTraffic,
    /// The messages that were dead-lettered or dropped.
    pub deaths: QueueDeaths,
    /// The time until the first delivery.
    pub waits: WaitTimes,
    /// The messages that have left, in the order of [`RemovalReason::ALL`].
    pub(crate) removed: [u64; RemovalReason::ALL.len()],
}

impl QueueTotals {
    /// Returns all counts in the order in which nodes exchange them.
    fn numbers(&mut self) -> impl Iterator<Item = &mut u64> {
        let traffic = &mut self.traffic;
        let single = [
            &mut traffic.publish,
            &mut traffic.deliver,
            &mut traffic.deliver_no_ack,
            &mut traffic.get,
            &mut traffic.get_no_ack,
            &mut traffic.get_empty,
            &mut traffic.ack,
            &mut traffic.redeliver,
            &mut self.waits.total_ms,
        ];
        single
            .into_iter()
            .chain(&mut self.waits.messages)
            .chain(&mut self.deaths.dead_lettered)
            .chain(&mut self.deaths.dropped)
            .chain(&mut self.removed)
    }
}

/// What one run has counted for one queue.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RunCounts {
    run: RunId,
    started_at: Timestamp,
    changed_at: Timestamp,
    /// See [`QueueTotals::numbers`]. Zeros at the end are left out.
    numbers: Vec<u64>,
    /// Consumers by their id, which they keep at the next leader.
    ack_latencies: Vec<(u64, Millis)>,
}

impl RunCounts {
    /// Returns `None` if nothing was counted.
    pub(crate) fn new(
        (run, started_at): (RunId, Timestamp),
        now: Timestamp,
        mut own: QueueTotals,
        ack_latencies: Vec<(u64, Millis)>,
    ) -> Option<Self> {
        let mut numbers = Vec::from_iter(own.numbers().map(|number| NUMBER_MAX.min(*number)));
        let last = numbers.iter().rposition(|number| *number > 0)?;
        numbers.truncate(last + 1);
        Some(Self {
            run,
            started_at,
            changed_at: now,
            numbers,
            ack_latencies,
        })
    }

    pub(crate) fn is_valid(&self) -> bool {
        self.numbers.len() <= NUMBERS_MAX
            && self.ack_latencies.len() <= ACK_LATENCIES_MAX
            && self.numbers.iter().all(|number| *number <= NUMBER_MAX)
    }

    /// Orders the reports of one run, whose counts only grow.
    fn progress(&self) -> u64 {
        self.numbers.iter().sum()
    }
}

/// The latest counts of each run, for the replicated queues that have been used. They are kept encoded,
/// which takes about 50 bytes for a run.
#[derive(Default)]
pub(crate) struct TotalsTable(DashMap<QueueId, Box<[u8]>, FxBuildHasher>);

fn decode(bytes: &[u8]) -> Vec<RunCounts> {
    postcard::from_bytes(bytes).unwrap_or_default()
}

impl TotalsTable {
    /// Stores counts unless the same or later ones are known. Returns whether they were new.
    pub(crate) fn merge(&self, queue: QueueId, new: &RunCounts) -> bool {
        let mut row = self.0.entry(queue).or_default();
        let mut runs = decode(row.value());
        if runs
            .iter()
            .any(|own| own.run == new.run && own.progress() >= new.progress())
        {
            return false;
        }
        runs.retain(|own| own.run != new.run);
        runs.push(new.clone());
        runs.sort_by_key(|own| own.changed_at);
        let kept = &runs[runs.len().saturating_sub(RUNS_MAX)..];
        let bytes = postcard::to_vec(kept).expect("integers can be encoded");
        *row = bytes.as_slice().into();
        true
    }

    /// Returns the counts of a queue, with the latest last.
    pub(crate) fn runs(&self, queue: QueueId) -> Vec<RunCounts> {
        self.0
            .get(&queue)
            .map(|row| decode(row.value()))
            .unwrap_or_default()
    }

    pub(crate) fn queues(&self) -> Vec<QueueId> {
        let mut queues = Vec::from_iter(self.0.iter().map(|row| *row.key()));
        queues.sort_unstable();
        queues
    }

    /// Adds the counts of all other runs. Returns since when the sum is complete, if any run has reported.
    pub(crate) fn add_others(
        &self,
        queue: QueueId,
        own: RunId,
        sums: &mut QueueTotals,
    ) -> Option<Timestamp> {
        let runs = self.runs(queue);
        for other in runs.iter().filter(|counts| counts.run != own) {
            for (sum, number) in sums.numbers().zip(&other.numbers) {
                *sum = sum.saturating_add(*number);
            }
        }
        if runs.len() == RUNS_MAX {
            return Some(runs[0].changed_at);
        }
        runs.iter().map(|counts| counts.started_at).min()
    }

    /// Returns the ack latency that a consumer had when it was last reported.
    pub(crate) fn ack_latency(&self, queue: QueueId, consumer: ConsumerId) -> Option<Millis> {
        let mut all = self
            .runs(queue)
            .into_iter()
            .flat_map(|own| own.ack_latencies);
        all.rfind(|(id, _)| *id == consumer.0)
            .map(|(_, latency)| latency)
    }

    /// Calls `exists` without a lock, because the readers of links would wait for it.
    pub(crate) fn retain(&self, exists: impl Fn(QueueId) -> bool) {
        for deleted in self.queues().into_iter().filter(|queue| !exists(*queue)) {
            self.0.remove(&deleted);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUEUE: QueueId = QueueId(1);

    fn acks(run: RunId, count: u64) -> RunCounts {
        let mut own = QueueTotals::default();
        own.traffic.ack = count;
        let start = Timestamp(run.into());
        RunCounts::new(
            (run, start),
            start + Millis(100),
            own,
            vec![(7, Millis(count))],
        )
        .unwrap()
    }

    fn seen_by(table: &TotalsTable, run: RunId) -> (u64, Option<Timestamp>) {
        let mut sums = QueueTotals::default();
        let since = table.add_others(QUEUE, run, &mut sums);
        (sums.traffic.ack, since)
    }

    #[test]
    fn late_and_repeated_reports_count_once() {
        let table = TotalsTable::default();
        let reports = [acks(1, 5), acks(2, 10), acks(1, 7), acks(1, 7), acks(1, 6)];
        let were_new = reports.map(|report| table.merge(QUEUE, &report));
        assert_eq!(were_new, [true, true, true, false, false]);
        assert_eq!(seen_by(&table, 3), (17, Some(Timestamp(1))));
        assert_eq!(seen_by(&table, 2).0, 7);
        assert_eq!(table.ack_latency(QUEUE, ConsumerId(7)), Some(Millis(10)));
    }

    #[test]
    fn the_counts_begin_later_once_the_oldest_runs_are_dropped() {
        let table = TotalsTable::default();
        for run in 1..=20 {
            table.merge(QUEUE, &acks(run, 1));
        }
        assert_eq!(seen_by(&table, 0), (16, Some(Timestamp(105))));
    }
}
