//! Reads the broker's counters and adds one sample of each to the statistics.

use std::collections::HashMap;
use std::path::Path;

use broker::Broker;
use broker::admin::{QueueCursor, QueueIdRange, QueueLeader, QueueSample, QueueSelection};
use broker_core::VhostName;
use broker_core::metadata::{ConnectionId, QueueId};
use broker_core::queue::QueueCounts;
use parking_lot::Mutex;
use rustc_hash::FxHashMap;

use super::packed_values::PackedValues;
use super::series::Series;
use super::{Statistics, TRAFFIC_COUNTERS, VhostKey, age_file, churn_values, traffic_values};
use crate::base::process::ProcessStats;
use crate::base::time::now_ms;

/// The sources of a queue's counters, besides the numbers of other nodes.
const THIS_NODE: u32 = 0;
const UNKNOWN_NODE: u32 = u32::MAX;
const ALL_LEADERS: u32 = u32::MAX - 1;

/// Runs one sampling pass. It does not read the broker while it has locked the statistics, so that
/// their readers never wait for the broker's locks.
pub(crate) fn sample(broker: &Broker, data_dir: &Path, statistics: &Mutex<Statistics>) {
    age_file::load(data_dir, statistics);
    let at_ms = now_ms();
    let snapshot = CounterSnapshot::read(broker, data_dir, statistics);
    statistics.lock().record(at_ms, snapshot);
    age_file::save(broker, data_dir, statistics);
}

/// The sums of [`message_values`].
type MessagesByVhost = FxHashMap<VhostName, [u64; 4]>;

/// What a pass leaves for the next one, so that it can be partial.
#[derive(Debug, Default)]
pub(super) struct Carried {
    cursor: QueueCursor,
    messages: MessagesByVhost,
}

/// The values of one queue in a pass. They are packed, because the allocator keeps the memory of a
/// large pass for each thread that has run one.
struct QueueRow {
    id: QueueId,
    /// The leader, as the source of counters.
    leader: u32,
    is_local: bool,
    /// See [`QueueSample::spans_leaders`].
    spans_leaders: bool,
    values: PackedValues<15>,
}

/// The values of one pass.
#[derive(Default)]
pub(super) struct CounterSnapshot {
    is_partial: bool,
    carried: Carried,
    queues: Vec<QueueRow>,
    /// The queues whose values are unknown.
    unknown_queues: Vec<QueueId>,
    /// The total time overfull of each queue that has any or is blocking, and whether it is.
    blocking: FxHashMap<QueueId, (u64, bool)>,
    /// The oldest and newest entry numbers of each queue that has messages.
    entry_ranges: Vec<(QueueId, QueueIdRange)>,
    /// The queues that may have messages, although this node sees none.
    without_range: Vec<QueueId>,
    channels: Vec<(u64, [u64; 15])>,
    connections: Vec<(ConnectionId, VhostName, [u64; 2])>,
    exchanges: Vec<(u64, [u64; 2])>,
    vhosts: Vec<(VhostKey, [u64; 15])>,
    node: [u64; 15],
    churn: [u64; 7],
    process: [u64; 5],
}

impl CounterSnapshot {
    fn read(broker: &Broker, data_dir: &Path, statistics: &Mutex<Statistics>) -> Self {
        // Read before the counters, so that a deleted vhost's counts are never attributed to its
        // successor.
        let generations = broker.vhost_generations();
        let Carried {
            mut cursor,
            mut messages,
        } = std::mem::take(&mut statistics.lock().carried);
        let selection = broker.select_queues(&mut cursor);
        let is_partial = selection != QueueSelection::All;
        if !is_partial {
            messages.clear();
        }
        let mut snapshot = Self {
            is_partial,
            ..Self::default()
        };
        broker.sample_queues(&selection, |vhost, queue| {
            let last_values = || {
                let [.., messages, ready, unacked, bytes] = statistics.lock().last_values(queue.id);
                [messages, ready, unacked, bytes]
            };
            let mut values = if queue.is_known {
                message_values(&queue.counts)
            } else {
                // In the sums it keeps its last known counts, so that it does not seem to be drained.
                last_values()
            };
            if is_partial {
                let last = last_values();
                values = std::array::from_fn(|index| values[index].wrapping_sub(last[index]));
            }
            match messages.get_mut(vhost) {
                Some(sums) => add(sums, &values),
                None => drop(messages.insert(vhost.clone(), values)),
            }
            snapshot.add_queue(&queue);
        });
        snapshot.read_vhosts(broker, &generations, &messages);
        snapshot.carried = Carried { cursor, messages };
        snapshot.read_clients(broker);
        snapshot.churn = churn_values(&broker.churn());
        let process = ProcessStats::read(data_dir);
        snapshot.process = [
            process.resident_bytes,
            process.disk_free_bytes,
            process.open_files,
            process.threads,
            broker.journal().sync_times.syncs.iter().sum(),
        ];
        snapshot
    }

    pub(super) fn add_queue(&mut self, queue: &QueueSample) {
        if queue.overfull_ms > 0 || queue.is_blocking {
            let blocking = (queue.overfull_ms, queue.is_blocking);
            self.blocking.insert(queue.id, blocking);
        }
        match queue.id_range {
            Some(range) => self.entry_ranges.push((queue.id, range)),
            None if queue.is_known && queue.counts.messages() == 0 => {}
            None => self.without_range.push(queue.id),
        }
        if !queue.is_known {
            return self.unknown_queues.push(queue.id);
        }
        let mut values = PackedValues::default();
        values.set(&traffic_values(&queue.traffic.into(), &queue.counts));
        self.queues.push(QueueRow {
            id: queue.id,
            leader: match queue.leader {
                QueueLeader::Local => THIS_NODE,
                QueueLeader::Remote(node) => node as u32,
                QueueLeader::Unknown => UNKNOWN_NODE,
            },
            is_local: queue.leader == QueueLeader::Local,
            spans_leaders: queue.spans_leaders,
            values,
        });
    }

    /// Reads the values of the vhosts and their exchanges, and the totals of the node.
    fn read_vhosts(
        &mut self,
        broker: &Broker,
        generations: &HashMap<VhostName, u64>,
        messages: &MessagesByVhost,
    ) {
        let (by_vhost, total) = broker.traffic();
        self.node = traffic_values(&total, &QueueCounts::default());
        let metadata = broker.metadata();
        for vhost in metadata.vhosts() {
            let name = vhost.name();
            let traffic = by_vhost.get(name).copied().unwrap_or_default();
            let mut values = traffic_values(&traffic, &QueueCounts::default());
            if let Some(counts) = messages.get(name) {
                add(&mut values[TRAFFIC_COUNTERS..], counts);
                add(&mut self.node[TRAFFIC_COUNTERS..], counts);
            }
            let key = (name.clone(), generations.get(name).copied());
            self.vhosts.push((key, values));
            for exchange in vhost.exchanges() {
                let exchange = exchange.record().name.as_str();
                if let Some((id, (into, out))) = broker.exchange_traffic_with_id(name, exchange) {
                    self.exchanges.push((id, [into, out]));
                }
            }
        }
    }

    fn read_clients(&mut self, broker: &Broker) {
        for connection in broker.connections() {
            let bytes = [connection.received().0, connection.sent().bytes];
            let vhost = connection.vhost().clone();
            self.connections.push((connection.id(), vhost, bytes));
            for channel in connection.channels() {
                let values = traffic_values(&channel.traffic(), &QueueCounts::default());
                self.channels.push((channel.id(), values));
            }
        }
    }
}

/// Returns the values that follow the counters in [`traffic_values`].
fn message_values(counts: &QueueCounts) -> [u64; 4] {
    [
        counts.messages(),
        counts.ready,
        counts.unacked,
        counts.bytes(),
    ]
}

/// A value may be the two's complement of a decrease.
fn add(sums: &mut [u64], values: &[u64]) {
    for (sum, value) in sums.iter_mut().zip(values) {
        *sum = sum.wrapping_add(*value);
    }
}

impl Statistics {
    pub(super) fn record(&mut self, at_ms: u64, snapshot: CounterSnapshot) {
        if snapshot.is_partial && self.timeline.slot == 0 {
            // The statistics were reset during the pass. The next one visits all queues.
            return;
        }
        self.carried = snapshot.carried;
        self.timeline.begin_pass(at_ms);
        let timeline = self.timeline;
        for row in snapshot.queues {
            let (queue, values) = (row.id, row.values.get());
            let source = if row.spans_leaders && !timeline.is_first_pass() {
                ALL_LEADERS
            } else if !row.is_local && timeline.is_first_pass() {
                // At the first pass, the leader's statistics may not have arrived yet.
                UNKNOWN_NODE
            } else {
                row.leader
            };
            self.queues
                .sample_from(queue, source, TRAFFIC_COUNTERS, &timeline, values);
            let blocking = snapshot.blocking.get(&queue).copied();
            self.record_blocking(queue, row.is_local, blocking);
            // Its rates return to zero only with another sample.
            if blocking.is_some() || self.queues.idle_since_ms(&queue).is_none() {
                self.carried.cursor.revisit(queue);
            }
            if self.gaps.series(&queue).is_some_and(|gaps| !gaps.is_zero()) {
                self.gaps.sample(queue, &timeline, [0]);
            }
        }
        for queue in snapshot.unknown_queues {
            let values = self.last_values(queue);
            self.queues
                .sample_from(queue, UNKNOWN_NODE, TRAFFIC_COUNTERS, &timeline, values);
            let blocking = snapshot.blocking.get(&queue).copied();
            self.record_blocking(queue, false, blocking);
            self.gaps.sample(queue, &timeline, [1]);
            self.carried.cursor.revisit(queue);
        }
        self.ages.begin_pass();
        for (queue, ends) in snapshot.entry_ranges {
            self.ages.record(queue, at_ms, ends);
        }
        for queue in snapshot.without_range {
            self.ages.keep(queue);
        }
        for (channel, values) in snapshot.channels {
            self.channels.sample(channel, &timeline, values);
        }
        let mut data_growth: HashMap<VhostName, [u64; 2]> = HashMap::new();
        for (connection, vhost, values) in snapshot.connections {
            self.connections.sample(connection, &timeline, values);
            let series = self.connections.series(&connection);
            let change = series.map_or([0; 2], Series::last_change);
            let growth = change.map(|by| u64::try_from(by).unwrap_or(0));
            add(data_growth.entry(vhost).or_default(), &growth);
        }
        for (exchange, values) in snapshot.exchanges {
            self.exchanges.sample(exchange, &timeline, values);
        }
        for (vhost, values) in snapshot.vhosts {
            let growth = data_growth.get(&vhost.0).copied().unwrap_or_default();
            self.vhost_data
                .sample_growth(vhost.clone(), &timeline, growth);
            self.vhosts.sample(vhost, &timeline, values);
        }
        self.node.record(&timeline, snapshot.node);
        self.churn.record(&timeline, snapshot.churn);
        self.process.record(&timeline, snapshot.process);
        self.end_pass(snapshot.is_partial);
    }

    fn last_values(&self, queue: QueueId) -> [u64; 15] {
        self.queue(queue).map_or([0; 15], Series::last)
    }

    /// Adds the part of the last interval for which a queue blocked publishers. Only its leader
    /// counts it, so that the nodes' times can be added up.
    fn record_blocking(&mut self, queue: QueueId, is_local: bool, blocking: Option<(u64, bool)>) {
        let last = self.blocked.series(&queue).map(Series::last);
        if last.is_none() && blocking.is_none() {
            return;
        }
        let [total_ms, overfull_before_ms] = last.unwrap_or_default();
        let (overfull_ms, is_blocking) = blocking.unwrap_or_default();
        let interval_ms = self.timeline.interval_ms;
        let blocked_ms = match overfull_ms.saturating_sub(overfull_before_ms) {
            _ if !is_local || self.timeline.is_first_pass() => 0,
            // The other causes have no clock, so they count for the whole interval.
            0 if is_blocking => interval_ms,
            overfull_ms => overfull_ms.min(interval_ms),
        };
        let values = [total_ms + blocked_ms, overfull_ms];
        self.blocked.sample(queue, &self.timeline, values);
    }
}
