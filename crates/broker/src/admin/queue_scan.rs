//! One pass over all queues that reads what the metrics need of each. With very many queues, the
//! cache misses of a pass cost far more than the values that it reads.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use broker_core::Millis;
use broker_core::metadata::{QueueId, QueueRecord};
use broker_core::settings::QueueKind;
use broker_core::wait_times::WaitTimes;
use rustc_hash::FxHashSet;

use super::QueueSelection;
use super::queue::QueueIdRange;
use crate::base::clock;
use crate::broker::Broker;
use crate::queue::{QueueDriver, QueueRole};
use crate::stats::traffic::QueueTraffic;

/// The sums over this node's queues and replicas, and the queues that have more to report. The lists
/// are in the order of the ids.
#[derive(Clone, Debug, Default)]
pub struct QueueScan {
    /// The number of queues that this node leads, so that a sum over all nodes counts each once.
    pub queues: u64,
    /// The consumers that this node knows.
    pub consumers: u64,
    /// The traffic of each type, in the order of [`QueueKind::ALL`]. It includes deleted queues, so
    /// that it does not decrease.
    pub traffic: [QueueTraffic; QueueKind::ALL.len()],
    /// The time that queues have spent at prefetch while this node led them, also deleted ones.
    pub time_at_prefetch: Millis,
    /// The time until the first delivery by this node, also in deleted queues.
    pub waits: WaitTimes,
    /// The bytes of the messages in memory.
    pub resident_bytes: u64,
    /// The messages that are on disk only.
    pub paged_messages: u64,
    /// The queues that have had a limit, or have held a channel.
    pub flow_controlled: Vec<QueueId>,
    /// The queues that have messages, each with their ids, or `None` for a stream.
    pub oldest_entries: Vec<(QueueId, Option<QueueIdRange>)>,
}

impl Broker {
    /// Passes over all queues, locking each briefly.
    pub fn scan_queues(&self) -> QueueScan {
        let (stats, now) = (&self.node().context().stats, clock::now());
        let mut scan = QueueScan {
            traffic: QueueKind::ALL.map(|kind| self.traffic_of_deleted_queues(kind)),
            time_at_prefetch: Millis(stats.deleted_at_prefetch_ms.load(Ordering::Relaxed)),
            waits: *stats.deleted_waits.lock(),
            ..QueueScan::default()
        };
        let led = self.led_drivers();
        self.visit_queues(&QueueSelection::All, |queue| {
            let ((counts, traffic), range) = match &queue.role {
                QueueRole::Stream(stream) => (stream.local_stats(), None),
                QueueRole::Queue(state) | QueueRole::DelayStore(state, _) => {
                    let state = state.lock();
                    if !state.is_deleted() {
                        scan.time_at_prefetch.0 += state.clients.at_prefetch.total(now).0;
                        scan.waits += state.waits();
                    }
                    scan.resident_bytes += state.memory.resident_bytes();
                    scan.paged_messages += state.paged_messages();
                    let stats = (state.machine.counts(), state.clients.traffic);
                    (stats, QueueIdRange::of_state(&state))
                }
            };
            scan.queues += u64::from(led.contains(&queue.driver));
            scan.consumers += counts.consumers;
            let mut sums = QueueKind::ALL.iter().zip(&mut scan.traffic);
            if let Some((_, sum)) = sums.find(|(kind, _)| **kind == queue.kind) {
                *sum += traffic;
            }
            if queue.admission.has_state() {
                scan.flow_controlled.push(queue.id);
            }
            if counts.messages() > 0 {
                scan.oldest_entries.push((queue.id, range));
            }
        });
        scan
    }

    /// Returns all queues, in the order of their ids. Unlike a pass over the metadata, it does not hold
    /// up a change, and with that every later reader.
    pub fn queue_records(&self) -> Vec<Arc<QueueRecord>> {
        self.records_of(self.node().context().queues.drivers().map(|(id, _)| id))
    }

    /// Returns the queues that this node leads with a majority, in the order of their ids. It does not
    /// touch the others.
    pub fn led_queues(&self) -> Vec<Arc<QueueRecord>> {
        let drivers = self.led_drivers();
        let queues = &self.node().context().queues;
        let led = queues
            .drivers()
            .filter(|(_, driver)| drivers.contains(driver));
        self.records_of(led.map(|(id, _)| id))
    }

    /// Returns the drivers whose queues this node leads with a majority.
    fn led_drivers(&self) -> FxHashSet<QueueDriver> {
        let queues = self.node().context().queues.one_of_each_driver();
        let led = queues.filter(|queue| self.stats_source(queue).is_led_here());
        led.map(|queue| queue.driver).collect()
    }

    /// Returns the streams, in no particular order.
    pub fn streams(&self) -> Vec<Arc<QueueRecord>> {
        let streams = self.node().engine.all_streams().into_iter();
        self.records_of(streams.map(|(queue, _)| queue.id))
    }

    /// Returns the records of those of the queues that still exist. A change of the metadata waits
    /// only for one lookup.
    pub fn records_of(&self, queues: impl IntoIterator<Item = QueueId>) -> Vec<Arc<QueueRecord>> {
        let record = |id| self.metadata().queue_by_id(id).cloned();
        queues.into_iter().filter_map(record).collect()
    }
}
