//! Reads the broker's counters and adds one sample of each to the statistics.

use std::collections::HashMap;
use std::path::Path;

use broker::Broker;
use broker::observe::QueueIdRange;
use broker_core::metadata::{ConnectionId, QueueId};
use broker_core::{ExchangeName, VhostName};
use parking_lot::Mutex;

use super::{Statistics, churn_values, message_values, traffic_values};
use crate::process::ProcessStats;
use crate::time::now_ms;

/// Runs one sampling pass. It reads the broker before it locks the statistics, so that their
/// readers never wait for the broker's locks.
pub(crate) fn sample(broker: &Broker, data_dir: &Path, statistics: &Mutex<Statistics>) {
    let at_ms = now_ms();
    // Read before the counters, so that a deleted vhost's counts are never attributed to its
    // successor.
    let generations = broker.vhost_generations();
    let look = CounterSnapshot::read(broker, data_dir);
    let mut statistics = statistics.lock();
    statistics.forget_replaced_vhosts(generations);
    let Statistics {
        queues,
        channels,
        connections,
        exchanges,
        vhosts,
        node,
        churn,
        process,
        ages,
        ..
    } = &mut *statistics;
    queues.begin_pass();
    for (queue, values) in look.queues {
        queues.sample(queue, at_ms, values);
    }
    for queue in look.unused_queues {
        queues.sample(queue, at_ms, [0; 14]);
    }
    queues.end_pass();
    ages.begin_pass();
    for (queue, ends) in look.entry_ranges {
        ages.record(queue, at_ms, ends);
    }
    ages.end_pass();
    channels.begin_pass();
    for (channel, values) in look.channels {
        channels.sample(channel, at_ms, values);
    }
    channels.end_pass();
    connections.begin_pass();
    for (connection, values) in look.connections {
        connections.sample(connection, at_ms, values);
    }
    connections.end_pass();
    exchanges.begin_pass();
    for (exchange, values) in look.exchanges {
        exchanges.sample(exchange, at_ms, values);
    }
    exchanges.end_pass();
    vhosts.begin_pass();
    for (vhost, values) in look.vhosts {
        vhosts.sample(vhost, at_ms, values);
    }
    vhosts.end_pass();
    node.push(at_ms, look.node);
    churn.push(at_ms, look.churn);
    process.push(at_ms, look.process);
}

/// The values of one pass.
struct CounterSnapshot {
    queues: Vec<(QueueId, [u64; 14])>,
    /// The queues whose values are all zero, of which there may be thousands.
    unused_queues: Vec<QueueId>,
    /// The oldest and newest entry numbers of each queue that has messages.
    entry_ranges: Vec<(QueueId, QueueIdRange)>,
    channels: Vec<(u64, [u64; 14])>,
    connections: Vec<(ConnectionId, [u64; 2])>,
    exchanges: Vec<((VhostName, ExchangeName), [u64; 2])>,
    vhosts: Vec<(VhostName, [u64; 14])>,
    node: [u64; 14],
    churn: [u64; 7],
    process: [u64; 4],
}

impl CounterSnapshot {
    fn read(broker: &Broker, data_dir: &Path) -> Self {
        let (mut queues, mut unused_queues) = (Vec::new(), Vec::new());
        let mut messages: HashMap<QueueId, [u64; 3]> = HashMap::new();
        broker.for_each_queue(|queue, counts, traffic| {
            let held = message_values(counts);
            if held != [0; 3] {
                messages.insert(queue, held);
            }
            match traffic_values(&(*traffic).into(), held) {
                values if values == [0; 14] => unused_queues.push(queue),
                values => queues.push((queue, values)),
            }
        });
        let with_messages = messages.keys();
        let ends = with_messages.filter_map(|queue| Some((*queue, broker.queue_id_range(*queue)?)));
        let ends = ends.collect();
        let (by_vhost, total) = broker.traffic();
        let mut vhosts = Vec::new();
        let mut exchanges = Vec::new();
        let mut all = [0; 3];
        let metadata = broker.metadata();
        for vhost in metadata.vhosts() {
            let mut held = [0; 3];
            for counts in vhost.queues().filter_map(|queue| messages.get(&queue.id)) {
                add(&mut held, *counts);
            }
            add(&mut all, held);
            let traffic = by_vhost.get(vhost.name()).copied().unwrap_or_default();
            vhosts.push((vhost.name().clone(), traffic_values(&traffic, held)));
            for exchange in vhost.exchanges() {
                let name = &exchange.record().name;
                if let Some((into, out)) = broker.exchange_traffic(vhost.name(), name.as_str()) {
                    exchanges.push(((vhost.name().clone(), name.clone()), [into, out]));
                }
            }
        }
        drop(metadata);
        let connections = broker.connections();
        let channels = connections
            .iter()
            .flat_map(|connection| connection.channels());
        let bytes = connections
            .iter()
            .map(|view| (view.id(), [view.received().0, view.sent().bytes]))
            .collect();
        let process = ProcessStats::read(data_dir);
        Self {
            queues,
            unused_queues,
            entry_ranges: ends,
            channels: channels
                .map(|channel| (channel.id(), traffic_values(&channel.traffic(), [0; 3])))
                .collect(),
            connections: bytes,
            exchanges,
            vhosts,
            node: traffic_values(&total, all),
            churn: churn_values(&broker.churn()),
            process: [
                process.resident_bytes,
                process.disk_free_bytes,
                process.open_files,
                process.threads,
            ],
        }
    }
}

fn add(sum: &mut [u64; 3], values: [u64; 3]) {
    for (sum, value) in sum.iter_mut().zip(values) {
        *sum += value;
    }
}
