//! Samples of the broker's counters, from which the API computes rates and an hour of history.
//!
//! The counters themselves belong to the broker's objects. Every five seconds, a *pass*
//! ([`sample`]) reads all of them and records what changed in each object's [`Series`]. An object
//! that has not changed for an hour has no samples, only its last values. Among very many queues,
//! most passes are *partial*: they skip those that have not changed.
//!
//! The samples of all objects share a memory limit. Beyond it the oldest ones are dropped, so that
//! all objects keep the same, shorter history. The series of the node itself are exempt.
//!
//! Every node samples all queues of the cluster, from the statistics that their leaders send.
//! Everything else is counted by the node that a client is connected to.

mod age_file;
mod ages;
mod change_log;
mod collect;
mod packed_values;
mod readings;
mod series;
mod table;
mod timeline;

use std::time::Duration;

use broker::admin::{ChurnCounts, TrafficCounts};
use broker_core::VhostName;
use broker_core::metadata::{ConnectionId, QueueId};
use broker_core::queue::QueueCounts;

pub(crate) use ages::MessageAges;
pub(crate) use collect::sample;
pub(crate) use readings::Readings;
pub(crate) use series::Series;
pub(crate) use timeline::{HISTORY_S, HistoryRange, HistoryRequest};

use collect::Carried;
use table::SeriesTable;
use timeline::{INTERVAL_MS, Timeline};

/// Time between samples.
pub(crate) const INTERVAL: Duration = Duration::from_millis(INTERVAL_MS);

/// The memory limit of the samples is the memory watermark divided by this, clamped to the two
/// bounds below. A queue that is always busy takes about 10 KiB for an hour.
const WATERMARK_DIVISOR: u64 = 32;
const SAMPLE_BYTES_MIN: u64 = 4 << 20;
const SAMPLE_BYTES_MAX: u64 = 64 << 20;

/// The values of [`traffic_values`]: message counters, and then message counts.
pub(crate) type TrafficSeries = Series<15>;
/// Messages published to an exchange, and copies routed from it.
pub(crate) type ExchangeSeries = Series<2>;
/// Bytes received and sent.
pub(crate) type DataSeries = Series<2>;
/// The time for which a queue has blocked publishers, and the time for which it has been overfull.
pub(crate) type BlockedSeries = Series<2>;
/// The values of [`churn_values`].
pub(crate) type ChurnSeries = Series<7>;
/// Memory, free disk, open files, threads and journal syncs.
pub(crate) type ProcessSeries = Series<5>;

/// A vhost with its generation; see `Broker::vhost_generations`.
pub(crate) type VhostKey = (VhostName, Option<u64>);

/// Indexes into a [`DataSeries`].
pub(crate) const RECEIVED: usize = 0;
pub(crate) const SENT: usize = 1;
/// The index of the time for which publishers were blocked in a [`BlockedSeries`].
pub(crate) const BLOCKED: usize = 0;
/// The index of publishes in a [`TrafficSeries`].
pub(crate) const PUBLISHED: usize = 0;
/// The indexes of deliveries to consumers, with manual and with automatic acknowledgement.
pub(crate) const DELIVERED: [usize; 2] = [4, 5];
/// The indexes of `basic.get` deliveries, with manual and with automatic acknowledgement.
pub(crate) const FETCHED: [usize; 2] = [6, 7];
/// The index of acknowledgements.
pub(crate) const ACKED: usize = 9;
/// The number of counters at the start of a [`TrafficSeries`].
const TRAFFIC_COUNTERS: usize = 11;
/// The indexes of the total, ready and unacked message counts, and of the messages' bytes.
pub(crate) const MESSAGES: usize = 11;
pub(crate) const READY: usize = 12;
pub(crate) const UNACKED: usize = 13;
pub(crate) const BYTES: usize = 14;
/// The number of counters at the start of a [`ChurnSeries`] that are about connections and
/// channels. The others are about queues, which every node counts.
pub(crate) const CLIENT_CHURN_COUNTERS: usize = 4;

/// The samples of all objects.
#[derive(Debug, Default)]
pub(crate) struct Statistics {
    timeline: Timeline,
    sample_bytes: usize,
    sample_bytes_max: usize,
    queues: SeriesTable<QueueId, 15>,
    /// Only the queues that have blocked publishers or been overfull.
    blocked: SeriesTable<QueueId, 2>,
    /// 1 while a queue's values are unknown. Only the queues whose history has such a gap.
    gaps: SeriesTable<QueueId, 1>,
    channels: SeriesTable<u64, 15>,
    connections: SeriesTable<ConnectionId, 2>,
    /// By the id from `Broker::exchange_traffic_with_id`.
    exchanges: SeriesTable<u64, 2>,
    vhosts: SeriesTable<VhostKey, 15>,
    /// The bytes of each vhost's connections, including those that have closed.
    vhost_data: SeriesTable<VhostKey, 2>,
    node: TrafficSeries,
    churn: ChurnSeries,
    process: ProcessSeries,
    ages: MessageAges,
    /// Taken out during a pass.
    carried: Carried,
}

impl Statistics {
    /// Returns empty statistics for a node with this memory watermark.
    pub(crate) fn new(watermark_bytes: Option<u64>) -> Self {
        let bytes = watermark_bytes.unwrap_or(u64::MAX) / WATERMARK_DIVISOR;
        Self {
            sample_bytes_max: bytes.clamp(SAMPLE_BYTES_MIN, SAMPLE_BYTES_MAX) as usize,
            ..Self::default()
        }
    }

    pub(crate) fn queue(&self, queue: QueueId) -> Option<&TrafficSeries> {
        self.queues.series(&queue)
    }

    /// Reads a queue's series, without samples for the times at which its values were unknown.
    pub(crate) fn queue_readings(&self, queue: QueueId, range: Option<HistoryRange>) -> Readings {
        let readings = Readings::of(self.queue(queue), range);
        match self.gaps.series(&queue).zip(range) {
            Some((gaps, range)) => readings.with_gaps(gaps, range),
            None => readings,
        }
    }

    /// Returns the time for which a queue has blocked publishers while this node led it.
    pub(crate) fn blocked(&self, queue: QueueId) -> Option<&BlockedSeries> {
        self.blocked.series(&queue)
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

    pub(crate) fn connection(&self, connection: ConnectionId) -> Option<&DataSeries> {
        self.connections.series(&connection)
    }

    pub(crate) fn exchange(&self, traffic_id: u64) -> Option<&ExchangeSeries> {
        self.exchanges.series(&traffic_id)
    }

    pub(crate) fn vhost(&self, vhost: &VhostKey) -> Option<&TrafficSeries> {
        self.vhosts.series(vhost)
    }

    pub(crate) fn vhost_data(&self, vhost: &VhostKey) -> Option<&DataSeries> {
        self.vhost_data.series(vhost)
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

    /// Returns the samples of an object that answer a request.
    pub(crate) fn range(&self, request: HistoryRequest) -> HistoryRange {
        self.timeline.range(request, self.timeline.oldest_slot())
    }

    /// Like [`Statistics::range`], for the series of the node itself.
    pub(crate) fn node_range(&self, request: HistoryRequest) -> HistoryRange {
        self.timeline
            .range(request, self.timeline.hour_start_slot())
    }

    /// Returns the memory that the samples of the objects take, and its limit.
    pub(crate) fn sample_bytes(&self) -> (u64, u64) {
        (self.sample_bytes as u64, self.sample_bytes_max as u64)
    }

    /// Discards all samples.
    pub(crate) fn reset(&mut self) {
        *self = Self {
            sample_bytes_max: self.sample_bytes_max,
            ..Self::default()
        };
    }

    /// Removes the objects that the pass did not find, and the samples that are too old or exceed
    /// the memory limit. The last interval is always kept, because it gives the rates.
    fn end_pass(&mut self, is_partial: bool) {
        if !is_partial {
            self.queues.remove_unsampled();
            self.blocked.remove_unsampled();
            self.gaps.remove_unsampled();
            self.ages.remove_unrecorded();
        }
        self.channels.remove_unsampled();
        self.connections.remove_unsampled();
        self.exchanges.remove_unsampled();
        self.vhosts.remove_unsampled();
        self.vhost_data.remove_unsampled();
        let hour_start = self.timeline.hour_start_slot();
        self.node.forget_until(hour_start);
        self.churn.forget_until(hour_start);
        self.process.forget_until(hour_start);
        let mut skips_queues = is_partial;
        loop {
            let slot = self.timeline.oldest_slot();
            if !skips_queues {
                self.queues.forget_until(slot);
            }
            self.sample_bytes = self.queues.sample_bytes()
                + self.blocked.forget_until(slot)
                + self.gaps.forget_until(slot)
                + self.channels.forget_until(slot)
                + self.connections.forget_until(slot)
                + self.exchanges.forget_until(slot)
                + self.vhosts.forget_until(slot)
                + self.vhost_data.forget_until(slot);
            if self.sample_bytes <= self.sample_bytes_max
                || !(std::mem::take(&mut skips_queues) || self.timeline.shorten())
            {
                break;
            }
        }
    }
}

/// Returns the values of a [`TrafficSeries`]. Channels have default `counts`.
pub(crate) fn traffic_values(traffic: &TrafficCounts, counts: &QueueCounts) -> [u64; 15] {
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
        counts.messages(),
        counts.ready,
        counts.unacked,
        counts.bytes(),
    ]
}

/// Returns the values of a [`ChurnSeries`].
pub(crate) fn churn_values(churn: &ChurnCounts) -> [u64; 7] {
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
mod tests;
