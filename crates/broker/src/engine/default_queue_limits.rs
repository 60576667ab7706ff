//! Keeps the default dead-letter queues within their sizes, and measures what clients have published
//! to them for the disk limits.
//!
//! Both need the source of each message, which only the message records. A *scan* reads it on the
//! queue's leader, on a blocking thread and without the queue's lock. It takes from the previous scan
//! what that has read. Nothing is stored, so after a restart or a failover the first scan reads all.
//! Meanwhile the queue is bounded by its size plus `QueueSettings::margin_bytes`.

use std::collections::BTreeMap;
use std::sync::Arc;

use amqp::Properties;
use broker_core::dead_letter::{Source, SourceIndex};
use broker_core::metadata::QueueId;
use broker_core::queue::{EntryId, EntryState, QueueCounts};
use parking_lot::Mutex;
use storage::SegmentBuffer;
use tokio::task::JoinHandle;

use super::Engine;
use crate::format::message_ref::MessageRef;
use crate::queue::Queue;
use crate::resources::disk_limits::DiskScope;

/// The most messages that are listed or dropped while a queue is locked once.
const SLICE: usize = 1_024;

/// The scans of the default dead-letter queues that this node leads.
#[derive(Default)]
pub(super) struct DefaultQueueScans {
    latest: Mutex<BTreeMap<QueueId, Arc<Scan>>>,
    task: Mutex<Option<JoinHandle<()>>>,
}

#[derive(Default)]
struct Scan {
    /// The result of [`status_of`] when the scan began.
    status: (u64, QueueCounts),
    sources: SourceIndex,
    published_bytes: u64,
}

/// A message of a queue that is no longer locked.
struct Listed {
    id: u64,
    content: MessageRef,
    /// The bytes that the size limit counts. `None` if a consumer has the message.
    waiting_bytes: Option<u64>,
}

impl DefaultQueueScans {
    fn of(&self, queue: QueueId) -> Option<Arc<Scan>> {
        self.latest.lock().get(&queue).cloned()
    }

    /// Returns the stored size of a queue's messages that are not dead letters.
    pub(super) fn published_bytes(&self, queue: QueueId) -> u64 {
        self.of(queue).map_or(0, |scan| scan.published_bytes)
    }
}

impl Engine {
    /// Starts the scans that are due, unless earlier ones still run. `size_of` returns the bytes in a
    /// queue, wherever it is led.
    pub(crate) fn enforce_default_queue_limits(self: &Arc<Self>, size_of: impl Fn(&Queue) -> u64) {
        let mut task = self.default_queue_scans.task.lock();
        if task.as_ref().is_some_and(|task| !task.is_finished()) {
            return;
        }
        let metadata = self.metadata.read();
        let limits = metadata.defaults().default_dead_letter_queues;
        let ids = Vec::from_iter(metadata.default_dead_letter_queues());
        drop(metadata);
        let mut queues = Vec::from_iter(ids.into_iter().filter_map(|id| self.context.queue(id)));
        let share = limits.share_of_total(queues.iter().map(|queue| size_of(queue)).collect());
        let bytes_max = limits.queue_bytes_max().min(share.unwrap_or(u64::MAX));
        queues
            .retain(|queue| self.context.leads(queue.driver) && status_of(queue).1.messages() > 0);
        // The queues are in the order of their ids.
        let is_listed = |id: &QueueId| queues.binary_search_by_key(id, |queue| queue.id).is_ok();
        self.default_queue_scans
            .latest
            .lock()
            .retain(|id, _| is_listed(id));
        queues.retain(|queue| self.needs_scan(queue, bytes_max));
        if queues.is_empty() {
            return;
        }
        let engine = Arc::clone(self);
        *task = Some(tokio::task::spawn_blocking(move || {
            for queue in queues {
                let scan = Arc::new(engine.scan_default_queue(&queue));
                engine.drop_from_largest_sources(&queue, &scan.sources, bytes_max);
                engine
                    .default_queue_scans
                    .latest
                    .lock()
                    .insert(queue.id, scan);
            }
        }));
    }

    /// Returns whether a queue is too large, or has changed while a disk limit is near.
    fn needs_scan(&self, queue: &Queue, bytes_max: u64) -> bool {
        let status = status_of(queue);
        if status.1.ready_bytes + status.1.delayed_bytes > bytes_max {
            return true;
        }
        let disk = self.context.flow.disk.status();
        let scopes = [DiskScope::Store, DiskScope::Vhost(queue.vhost.clone())];
        let latest = self.default_queue_scans.of(queue.id);
        scopes.iter().any(|scope| disk.pools.contains_key(scope))
            && latest.is_none_or(|scan| scan.status != status)
    }

    fn scan_default_queue(&self, queue: &Queue) -> Scan {
        let previous = self.default_queue_scans.of(queue.id).unwrap_or_default();
        let mut scan = Scan {
            status: status_of(queue),
            ..Scan::default()
        };
        let mut ahead = None;
        // Arrivals must not prolong the scan.
        for message in messages_of(queue).take(queue.counts().messages() as usize) {
            let known = previous.sources.source_of(message.id);
            let source = known
                .filter(|source| *source != Source::UNREADABLE)
                .or_else(|| self.read_source(queue, &message.content, &mut ahead))
                .unwrap_or(Source::UNREADABLE);
            scan.sources
                .push(message.id, source, message.waiting_bytes.unwrap_or(0));
            if source == Source::PUBLISHERS {
                scan.published_bytes += match message.content.segment_location() {
                    Some((_, location)) => u64::from(location.len),
                    None => message.content.resident_len(),
                };
            }
        }
        scan
    }

    fn read_source(
        &self,
        queue: &Queue,
        content: &MessageRef,
        ahead: &mut Option<SegmentBuffer>,
    ) -> Option<Source> {
        let loaded = match content.segment_location() {
            Some((tier, location)) => {
                self.context
                    .read_ahead(queue.store(), tier, location, ahead)?
            }
            None => self.context.load_blob(queue.store(), content)?,
        };
        let blob = loaded.blob()?;
        Some(Source::of(
            Properties::trusted(blob.properties),
            blob.dead_lettered,
        ))
    }

    fn drop_from_largest_sources(&self, queue: &Arc<Queue>, sources: &SourceIndex, bytes_max: u64) {
        let waiting = messages_of(queue).filter_map(|own| Some((own.id, own.waiting_bytes?)));
        let mut excess = sources.excess(bytes_max, waiting).map(EntryId).fuse();
        loop {
            let entries = Vec::from_iter(excess.by_ref().take(SLICE));
            if entries.is_empty() {
                return;
            }
            self.with_queue(queue, |deferred| {
                queue.drop_above(&self.context, bytes_max, &entries, deferred)
            });
        }
    }
}

/// Returns the number of messages that have entered a queue, and its counts, without loading it.
fn status_of(queue: &Queue) -> (u64, QueueCounts) {
    let status =
        queue.with_state_unloaded(|state| (state.machine.entered(), state.machine.counts()));
    status.unwrap_or_default()
}

/// Returns the messages of a queue, oldest first.
fn messages_of(queue: &Queue) -> impl Iterator<Item = Listed> {
    let mut next = EntryId(0);
    let slices = std::iter::from_fn(move || {
        let slice: Vec<Listed> = queue.with_state(|state| {
            let listed = state.machine.live_from(next).take(SLICE).map(|entry| {
                let is_waiting = !matches!(entry.state, EntryState::Unacked { .. });
                Listed {
                    id: entry.id.0,
                    waiting_bytes: is_waiting.then_some(u64::from(entry.bytes)),
                    content: entry.content.into_owned(),
                }
            });
            Vec::from_iter(listed)
        })?;
        next = EntryId(slice.last()?.id + 1);
        Some(slice)
    });
    slices.flatten()
}
