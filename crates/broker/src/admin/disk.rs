//! Reports disk usage, and which messages and consumers prevent space from being freed.
//!
//! A segment is deleted when it has no live messages, and compacted when it has few. Until then it
//! is *pinned*, and the report names its oldest live message. The report scans each queue's live
//! messages once, in slices. A queue that has not been loaded since the start is loaded first,
//! because its size is unknown until then.

use std::collections::BTreeMap;

use broker_core::metadata::QueueId;
use broker_core::queue::EntryId;
use broker_core::queue_forecast::QueueForecast;
use broker_core::{QueueName, VhostName};
use storage::{SegmentUsage, Tier};

use super::messages::{MessageState, state_of};
use crate::base::clock;
use crate::broker::Broker;
use crate::format::ids::{index_of, stream_of};
use crate::format::message_ref::MessageRef;
use crate::queue::{Queue, QueueRole, QueueState};
use crate::resources::disk_space::Forecast;
use crate::session::node::Node;

/// The number of messages scanned each time the queue is locked.
const SLICE: usize = 4_096;
/// The maximum number of segments listed for one queue. Those with the most dead bytes come first.
const PINS_MAX: usize = 64;

/// The disk usage of the data directory.
#[derive(Clone, Debug)]
pub struct DiskReport {
    /// Bytes of journal files, including those kept for recycling.
    pub journal_bytes: u64,
    /// Bytes of segments that survive a restart.
    pub segment_bytes: u64,
    /// Bytes of paged-out messages that do not survive a restart.
    pub paged_bytes: u64,
    /// Bytes of checkpoints.
    pub checkpoint_bytes: u64,
    /// Bytes free on the file system.
    pub free_bytes: u64,
    /// Publishers are blocked when the free space falls below this limit plus the reserve for acks.
    pub free_limit_bytes: u64,
    /// The reserve for acks, which must be written before they free any space.
    pub reserve_bytes: u64,
    /// Whether publishers are blocked for lack of disk space.
    pub is_low: bool,
    /// The projected growth, or `None` in the first seconds after startup.
    pub forecast: Option<Forecast>,
    /// The queues that have data on disk, or have recently written some.
    pub queues: Vec<QueueDiskUsage>,
}

/// The disk usage of one queue.
#[derive(Clone, Debug)]
pub struct QueueDiskUsage {
    /// The queue's id.
    pub queue: QueueId,
    /// The queue's vhost.
    pub vhost: VhostName,
    /// The queue's name.
    pub name: QueueName,
    /// Whether this is the store of the delayed exchange with that name.
    pub is_delayed_exchange: bool,
    /// The number of segment files.
    pub segments: u64,
    /// Bytes of live messages in segments.
    pub live_bytes: u64,
    /// Bytes of removed messages whose segments still exist.
    pub dead_bytes: u64,
    /// Bytes of live messages that are on disk only in the journal.
    pub journal_bytes: u64,
    /// Bytes of the files with paged-out messages that do not survive a restart.
    pub paged_bytes: u64,
    /// The expected growth and the worst case. `None` unless this node stores the queue durably.
    pub forecast: Option<QueueForecast>,
    /// The segments and the messages that pin them, those with the most dead bytes first.
    pub pins: Vec<PinnedSegment>,
}

/// A segment and its oldest live message, which prevents it from being deleted.
#[derive(Clone)]
pub struct PinnedSegment {
    /// Whether the segment survives a restart.
    pub tier: Tier,
    /// The segment and its usage.
    pub usage: SegmentUsage,
    /// The message's entry id in its queue.
    pub entry: u64,
    /// The approximate publish time, in milliseconds since the epoch. `None` if the message is
    /// older than the node's record of publish times.
    pub published_ms: Option<u64>,
    /// The message's state, including the consumer that holds it and since when.
    pub state: MessageState,
}

impl std::fmt::Debug for PinnedSegment {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pin")
            .field("tier", &self.tier)
            .field("usage", &self.usage)
            .field("entry", &self.entry)
            .field("published_ms", &self.published_ms)
            .finish_non_exhaustive()
    }
}

/// A queue's oldest message, which is stored in a segment.
pub struct OldestStoredMessage {
    /// The message's entry id in its queue.
    pub entry: u64,
    /// The message's state.
    pub state: MessageState,
    /// Bytes of the queue's removed messages whose segments still exist, in the message's tier.
    pub dead_bytes: u64,
}

impl Broker {
    /// Recounts the accounting of the segments, for a simulation.
    ///
    /// # Panics
    /// The counts disagree.
    pub fn check_storage_invariants(&self) {
        let storage = &self.node().context().storage;
        storage.segments().check_invariants();
        storage.paged().check_invariants();
    }

    /// Returns the node's disk usage. Scans the live messages of all queues, in slices.
    pub fn disk_report(&self) -> DiskReport {
        let node = self.node();
        let queues = node.context().all_queues();
        let queues = queues.iter().map(|queue| QueueDiskUsage::of(node, queue));
        let queues = queues.filter(QueueDiskUsage::uses_disk).collect();
        // The totals count only loaded segments, so they are read after the queues.
        let usage = node.context().storage.disk_usage();
        DiskReport {
            journal_bytes: usage.journal_bytes,
            segment_bytes: usage.segment_bytes,
            paged_bytes: usage.paged_bytes,
            checkpoint_bytes: usage.checkpoint_bytes,
            free_bytes: node.engine.disk_space.free_bytes(),
            free_limit_bytes: node.context().flow.alarms.disk_free_limit(),
            reserve_bytes: node.context().storage.reserve_bytes(),
            is_low: node.context().flow.alarms.is_low_on_disk(),
            forecast: self.disk_forecast(),
            queues,
        }
    }

    /// Returns the projected growth, or `None` in the first seconds after startup.
    pub fn disk_forecast(&self) -> Option<Forecast> {
        self.node().engine.disk_space.forecast()
    }

    /// Returns the size of the node's data files. Unlike the reports, this scans no messages.
    pub fn disk_file_bytes(&self) -> u64 {
        self.node().context().storage.disk_usage().total_bytes()
    }

    /// Returns one queue's disk usage, or `None` if the queue no longer exists.
    pub fn disk_report_of(&self, queue: QueueId) -> Option<QueueDiskUsage> {
        let node = self.node();
        Some(QueueDiskUsage::of(node, &*node.context().queue(queue)?))
    }

    /// Returns a queue's oldest message if it is in a segment. Unlike the reports, this scans no
    /// messages.
    pub fn oldest_stored_message(&self, queue: QueueId) -> Option<OldestStoredMessage> {
        let node = self.node();
        let queue = node.context().queue(queue)?;
        let (tier, entry, state) = queue.with_state(|state| {
            let entry = state.machine.live_from(EntryId(0)).next()?;
            let (tier, _) = entry.content.segment_location()?;
            Some((tier, entry.id.0, state_of(&node.engine, state, &entry)))
        })??;
        let dead_bytes = node
            .context()
            .storage
            .tier(tier)
            .usage(queue.store())
            .dead_bytes;
        Some(OldestStoredMessage {
            entry,
            state,
            dead_bytes,
        })
    }

    /// Returns whether publishers are blocked because the disk is almost full.
    pub fn is_disk_low(&self) -> bool {
        self.node().context().flow.alarms.is_low_on_disk()
    }
}

/// The results of a scan over a queue's live messages.
#[derive(Default)]
struct QueueScan {
    journal_bytes: u64,
    /// The oldest live message of each segment.
    oldest: BTreeMap<(Tier, u32), (u64, MessageState)>,
}

impl QueueDiskUsage {
    fn of(node: &Node, queue: &Queue) -> Self {
        // Load in pieces, so that the lock is free in between. The scan completes the loading.
        while queue.load_some() {}
        let mut walk = QueueScan::default();
        let mut from = Some(EntryId(0));
        while let Some(first) = from {
            from = queue
                .with_state(|state| walk.scan_slice(node, state, first))
                .flatten();
        }
        if let Some(stream) = queue.as_stream() {
            walk.journal_bytes = stream.tail_bytes();
        }
        let store = queue.store();
        let usage = node.context().storage.segments().usage(store);
        let mut pins: Vec<PinnedSegment> = Vec::new();
        for tier in [Tier::Durable, Tier::Paged] {
            for usage in node.context().storage.tier(tier).segments_of(store) {
                let oldest = walk.oldest.remove(&(tier, usage.segment));
                pins.extend(oldest.map(|(entry, state)| PinnedSegment {
                    tier,
                    usage,
                    entry,
                    published_ms: published_ms(node, queue, entry),
                    state,
                }));
            }
        }
        pins.sort_by_key(|pin| std::cmp::Reverse(pin.usage.dead_bytes));
        pins.truncate(PINS_MAX);
        Self {
            queue: queue.id,
            vhost: queue.vhost.clone(),
            name: queue.name.clone(),
            is_delayed_exchange: queue.is_delay_store(),
            segments: usage.segments,
            live_bytes: usage.live_bytes,
            dead_bytes: usage.dead_bytes,
            journal_bytes: walk.journal_bytes,
            paged_bytes: node.context().storage.paged().usage(store).file_bytes,
            forecast: forecast_of(node, queue),
            pins,
        }
    }

    fn uses_disk(&self) -> bool {
        let is_receiving = |forecast: QueueForecast| forecast.incoming_bytes_per_s > 0;
        self.segments > 0
            || self.journal_bytes > 0
            || self.paged_bytes > 0
            || self.forecast.is_some_and(is_receiving)
    }
}

fn forecast_of(node: &Node, queue: &Queue) -> Option<QueueForecast> {
    // The store of a delayed exchange has no consumers that could stall it.
    if queue.driver.group().is_none() || queue.is_delay_store() {
        return None;
    }
    let settings = node.engine.settings_of(queue);
    let arrivals = match &queue.role {
        QueueRole::Stream(stream) => stream.arrivals(),
        QueueRole::Queue(state) | QueueRole::DelayStore(state, _) => state
            .lock()
            .arrivals
            .as_deref()
            .map(|own| own.stored)
            .unwrap_or_default(),
    };
    let counts = queue.counts();
    Some(arrivals.forecast(clock::now(), queue.kind, &settings, &counts))
}

fn published_ms(node: &Node, queue: &Queue, entry: u64) -> Option<u64> {
    let group = queue.driver.group()?;
    let index = index_of(EntryId(entry));
    node.engine
        .age_index
        .written_at(stream_of(group), index)
        .map(|at| at.0)
}

impl QueueScan {
    /// Scans one slice. Returns the start of the next one, or `None` at the end of the queue.
    fn scan_slice(&mut self, node: &Node, state: &QueueState, from: EntryId) -> Option<EntryId> {
        let mut seen = 0;
        let mut last = None;
        for entry in state.machine.live_from(from).take(SLICE) {
            seen += 1;
            last = Some(entry.id);
            if let MessageRef::Resident { len, .. } = &*entry.content {
                self.journal_bytes += if entry.content.is_logged() {
                    u64::from(*len)
                } else {
                    0
                };
            }
            if let Some((tier, location)) = entry.content.segment_location() {
                let key = (tier, location.segment);
                self.oldest
                    .entry(key)
                    .or_insert_with(|| (entry.id.0, state_of(&node.engine, state, &entry)));
            }
        }
        last.filter(|_| seen == SLICE).map(|id| EntryId(id.0 + 1))
    }
}

#[cfg(test)]
mod tests {
    use amqp::Table;
    use broker_core::metadata::{MetadataChange, NodeId, QueueDeclaration, VhostRecord};

    use super::*;
    use crate::options::BrokerOptions;

    /// Reopens a directory without the thread that loads the queues in the background.
    async fn reopen_unloaded(broker: Broker, options: BrokerOptions) -> Broker {
        broker.shutdown().await.unwrap();
        drop(broker);
        Broker::open_without_timers(options).await.unwrap()
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_queue_that_is_not_loaded_yet_is_reported_with_its_messages() {
        let dir = tempfile::tempdir().unwrap();
        let options = BrokerOptions::new(dir.path());
        let broker = Broker::open(options.clone()).await.unwrap();
        let vhost = VhostName::new("/");
        let put_vhost = MetadataChange::PutVhost {
            vhost: vhost.clone(),
            record: VhostRecord::default(),
        };
        let declare = MetadataChange::DeclareQueue(QueueDeclaration {
            vhost,
            queue: QueueName::new("q"),
            server_named: false,
            durable: true,
            exclusive: false,
            auto_delete: false,
            arguments: Table::new(),
            connection: None,
            user: None,
            node: NodeId::default(),
            groups: 1,
            group: None,
        });
        for change in [put_vhost, declare] {
            broker.apply(&change).await.unwrap();
        }
        let store = broker.node().context().all_queues()[0].store();
        let item = storage::Item {
            id: 1,
            attributes: 0,
            parts: &[&[0; 500]],
        };
        let segments = broker.node().context().storage.segments().clone();
        segments.append(store, &[item]).unwrap();
        segments.sync(&[store]).unwrap();
        drop(segments);

        let broker = reopen_unloaded(broker, options).await;
        let queue = broker.node().context().all_queues().remove(0);
        assert_eq!(
            queue.with_state_unloaded(|state| state.is_unloaded()),
            Some(true)
        );
        let report = broker.disk_report();
        assert_eq!(report.queues[0].live_bytes, 500);
        assert!(report.segment_bytes >= 500, "{report:?}");
        broker.shutdown().await.unwrap();
    }
}
