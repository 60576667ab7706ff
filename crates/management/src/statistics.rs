//! Samples of the broker's counters, from which the API computes rates and short histories.
//!
//! The counters themselves belong to the broker's objects. Every five seconds, a *pass*
//! ([`sample`]) reads all of them and appends one sample to each object's [`Series`], which covers
//! one minute.
//!
//! Only objects that changed within the last minute have a series. An idle queue costs one row with
//! its last values, or without values if they are all zero.

mod ages;
mod collect;
mod series;

use std::collections::{HashMap, HashSet};
use std::hash::Hash;
use std::time::Duration;

use broker::observe::{ChurnCounts, TrafficCounts};
use broker_core::metadata::{ConnectionId, QueueId};
use broker_core::queue::QueueCounts;
use broker_core::{ExchangeName, VhostName};

pub(crate) use ages::MessageAges;
pub(crate) use collect::sample;
pub(crate) use series::{HistoryRange, Series};

/// Time between samples.
pub(crate) const INTERVAL: Duration = Duration::from_secs(5);
/// The number of samples per series: one minute of intervals, plus the sample that starts the
/// first.
const SAMPLES: usize = 13;
/// The maximum number of series for each kind of object. Further active objects show no rates. One
/// series takes about a kilobyte.
const ACTIVE_MAX: usize = 20_000;

/// Message counters in the order of [`traffic_values`], ending with the total, ready and unacked
/// message counts.
pub(crate) type TrafficSeries = Series<14>;
pub(crate) type ExchangeSeries = Series<2>;
/// Bytes received and sent.
pub(crate) type ConnectionSeries = Series<2>;
pub(crate) type ChurnSeries = Series<7>;
/// Memory, free disk, open files and threads.
pub(crate) type ProcessSeries = Series<4>;

/// Indexes into a [`ConnectionSeries`].
pub(crate) const RECEIVED: usize = 0;
pub(crate) const SENT: usize = 1;
/// The index of publishes in a [`TrafficSeries`].
pub(crate) const PUBLISHED: usize = 0;
/// The indexes of deliveries to consumers, with manual and with automatic acknowledgement.
pub(crate) const DELIVERED: [usize; 2] = [4, 5];
/// The indexes of `basic.get` deliveries, with manual and with automatic acknowledgement.
pub(crate) const FETCHED: [usize; 2] = [6, 7];
/// The index of acknowledgements.
pub(crate) const ACKED: usize = 9;
/// The indexes of the total, ready and unacked message counts.
pub(crate) const MESSAGES: usize = 11;
pub(crate) const READY: usize = 12;
pub(crate) const UNACKED: usize = 13;

/// The samples of all objects.
#[derive(Debug, Default)]
pub(crate) struct Statistics {
    queues: SeriesTable<QueueId, 14>,
    channels: SeriesTable<u64, 14>,
    connections: SeriesTable<ConnectionId, 2>,
    exchanges: SeriesTable<(VhostName, ExchangeName), 2>,
    vhosts: SeriesTable<VhostName, 14>,
    /// As of the last pass; see `Broker::vhost_generations`.
    generations: HashMap<VhostName, u64>,
    node: TrafficSeries,
    churn: ChurnSeries,
    process: ProcessSeries,
    ages: MessageAges,
}

impl Statistics {
    pub(crate) fn queue(&self, queue: QueueId) -> Option<&TrafficSeries> {
        self.queues.series(&queue)
    }

    pub(crate) fn queue_idle_since_ms(&self, queue: QueueId) -> Option<u64> {
        self.queues.idle_since_ms(&queue)
    }

    pub(crate) fn channel_idle_since_ms(&self, channel: u64) -> Option<u64> {
        self.channels.idle_since_ms(&channel)
    }

    pub(crate) fn channel(&self, channel: u64) -> Option<&TrafficSeries> {
        self.channels.series(&channel)
    }

    pub(crate) fn connection(&self, connection: ConnectionId) -> Option<&ConnectionSeries> {
        self.connections.series(&connection)
    }

    pub(crate) fn exchange(
        &self,
        vhost: &VhostName,
        name: &ExchangeName,
    ) -> Option<&ExchangeSeries> {
        self.exchanges.series(&(vhost.clone(), name.clone()))
    }

    pub(crate) fn vhost(&self, vhost: &VhostName) -> Option<&TrafficSeries> {
        self.vhosts.series(vhost)
    }

    pub(crate) fn node(&self) -> &TrafficSeries {
        &self.node
    }

    pub(crate) fn churn(&self) -> &ChurnSeries {
        &self.churn
    }

    pub(crate) fn process(&self) -> &ProcessSeries {
        &self.process
    }

    /// Returns the data from which message ages are estimated.
    pub(crate) fn ages(&self) -> &MessageAges {
        &self.ages
    }

    /// Forgets the samples of vhosts that were deleted and created again since the last pass.
    fn forget_replaced_vhosts(&mut self, generations: HashMap<VhostName, u64>) {
        let replaced: HashSet<VhostName> = generations
            .keys()
            .filter(|vhost| self.generations.get(*vhost) != generations.get(*vhost))
            .cloned()
            .collect();
        if !replaced.is_empty() {
            self.vhosts.retain(|vhost, _| !replaced.contains(vhost));
            self.exchanges
                .retain(|(vhost, _), _| !replaced.contains(vhost));
        }
        self.generations = generations;
    }

    /// Discards all samples.
    pub(crate) fn reset(&mut self) {
        *self = Self::default();
    }
}

/// The series of all objects of one kind.
#[derive(Debug)]
struct SeriesTable<K, const N: usize> {
    rows: HashMap<K, SeriesRow<N>>,
    active: usize,
    /// The number of the current pass. A row that a pass did not update belongs to a deleted
    /// object.
    pass: u32,
}

#[derive(Debug)]
struct SeriesRow<const N: usize> {
    /// `None` while all values are zero, which is permanent for most unused queues.
    values: Option<Box<Values<N>>>,
    changed_at_ms: u64,
    pass: u32,
    /// The number of consecutive samples without a change, up to the latest.
    unchanged_samples: u32,
}

#[derive(Debug)]
struct Values<const N: usize> {
    last: [u64; N],
    series: Option<Box<Series<N>>>,
}

impl<const N: usize> Values<N> {
    fn boxed(last: [u64; N]) -> Box<Self> {
        Box::new(Self { last, series: None })
    }
}

impl<const N: usize> SeriesRow<N> {
    fn series(&self) -> Option<&Series<N>> {
        self.values.as_ref()?.series.as_deref()
    }
}

impl<K, const N: usize> Default for SeriesTable<K, N> {
    fn default() -> Self {
        Self {
            rows: HashMap::new(),
            active: 0,
            pass: 0,
        }
    }
}

impl<K: Hash + Eq, const N: usize> SeriesTable<K, N> {
    fn series(&self, key: &K) -> Option<&Series<N>> {
        self.rows.get(key)?.series()
    }

    fn begin_pass(&mut self) {
        self.pass += 1;
    }

    /// Returns when the values last changed; `None` if they changed in the last interval.
    fn idle_since_ms(&self, key: &K) -> Option<u64> {
        let row = self.rows.get(key)?;
        (row.unchanged_samples > 0).then_some(row.changed_at_ms)
    }

    /// Records a sample. An object that appears after the first pass is assumed to have started at
    /// zero. An object found by the first pass has an unknown history, so its values are the
    /// baseline.
    fn sample(&mut self, key: K, at_ms: u64, values: [u64; N]) {
        let Self { rows, active, pass } = self;
        let is_zero = values == [0; N];
        let row = rows.entry(key).or_insert_with(|| SeriesRow {
            values: (*pass == 1 && !is_zero).then(|| Values::boxed(values)),
            changed_at_ms: at_ms,
            pass: 0,
            unchanged_samples: 0,
        });
        row.pass = *pass;
        if row.values.is_none() && is_zero {
            row.unchanged_samples += 1;
            return;
        }
        let own = row.values.get_or_insert_with(|| Values::boxed([0; N]));
        if own.series.is_none() && values != own.last && *active < ACTIVE_MAX {
            *active += 1;
            let mut series = Box::new(Series::default());
            let before_ms = at_ms.saturating_sub(INTERVAL.as_millis() as u64);
            series.push(before_ms, own.last);
            own.series = Some(series);
        }
        if values == own.last {
            row.unchanged_samples += 1;
        } else {
            row.unchanged_samples = 0;
            row.changed_at_ms = at_ms;
        }
        own.last = values;
        let Some(series) = &mut own.series else {
            return;
        };
        if row.unchanged_samples as usize >= SAMPLES {
            own.series = None;
            *active -= 1;
            return;
        }
        series.push(at_ms, values);
    }

    /// Removes the rows that this pass did not update.
    fn end_pass(&mut self) {
        let pass = self.pass;
        self.retain(|_, row| row.pass == pass);
    }

    fn retain(&mut self, stays: impl Fn(&K, &SeriesRow<N>) -> bool) {
        let Self { rows, active, .. } = self;
        rows.retain(|key, row| {
            let is_kept = stays(key, row);
            if !is_kept && row.series().is_some() {
                *active -= 1;
            }
            is_kept
        });
    }
}

fn traffic_values(traffic: &TrafficCounts, messages: [u64; 3]) -> [u64; 14] {
    let [all, ready, unacked] = messages;
    [
        traffic.publish,
        traffic.confirm,
        traffic.return_unroutable,
        traffic.drop_unroutable,
        traffic.deliver,
        traffic.deliver_no_ack,
        traffic.get,
        traffic.get_no_ack,
        traffic.get_empty,
        traffic.ack,
        traffic.redeliver,
        all,
        ready,
        unacked,
    ]
}

fn message_values(counts: &QueueCounts) -> [u64; 3] {
    [counts.messages(), counts.ready, counts.unacked]
}

fn churn_values(churn: &ChurnCounts) -> [u64; 7] {
    [
        churn.connections_opened,
        churn.connections_closed,
        churn.channels_opened,
        churn.channels_closed,
        churn.queues_declared,
        churn.queues_created,
        churn.queues_deleted,
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pass(table: &mut SeriesTable<u8, 1>, at_s: u64, rows: &[(u8, u64)]) {
        table.begin_pass();
        for (key, value) in rows {
            table.sample(*key, at_s * 1000, [*value]);
        }
        table.end_pass();
    }

    #[test]
    fn a_vhost_that_is_created_again_loses_the_samples_of_its_name() {
        let vhost = VhostName::new("v");
        let generation = |number: u64| HashMap::from([(vhost.clone(), number)]);
        let mut statistics = Statistics::default();
        statistics.forget_replaced_vhosts(generation(1));
        statistics.vhosts.sample(vhost.clone(), 5_000, [1; 14]);
        statistics.forget_replaced_vhosts(generation(1));
        assert!(statistics.vhost(&vhost).is_some());
        statistics.forget_replaced_vhosts(generation(2));
        assert!(statistics.vhost(&vhost).is_none());
        assert_eq!(statistics.vhosts.active, 0);
    }

    #[test]
    fn a_rate_shows_with_the_first_sample_after_a_change() {
        let mut table = SeriesTable::default();
        pass(&mut table, 5, &[(1, 0)]);
        assert!(table.series(&1).is_none());
        pass(&mut table, 10, &[(1, 20)]);
        assert_eq!(table.series(&1).map(|series| series.rate(0)), Some(4.0));
        pass(&mut table, 15, &[(1, 20)]);
        assert_eq!(table.series(&1).map(|series| series.rate(0)), Some(0.0));
    }

    #[test]
    fn what_the_first_pass_finds_has_no_rate_and_is_idle_from_the_second_on() {
        let mut table = SeriesTable::default();
        pass(&mut table, 5, &[(1, 700)]);
        pass(&mut table, 10, &[(1, 700)]);
        assert!(table.series(&1).is_none());
        assert_eq!(table.idle_since_ms(&1), Some(5_000));
        pass(&mut table, 15, &[(1, 701)]);
        assert_eq!(table.idle_since_ms(&1), None);
    }

    #[test]
    fn what_is_still_for_a_minute_keeps_no_samples_and_what_is_gone_no_row() {
        let mut table = SeriesTable::default();
        pass(&mut table, 0, &[]);
        pass(&mut table, 5, &[(1, 7), (2, 9)]);
        assert_eq!((table.rows.len(), table.active), (2, 2));
        for tick in 2..=15 {
            pass(&mut table, tick * 5, &[(1, 7)]);
        }
        assert_eq!((table.rows.len(), table.active), (1, 0));
    }
}
