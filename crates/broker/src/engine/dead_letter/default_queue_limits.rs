//! Lets dead letters give way to those of other vhosts and to the disk alarm, and measures what clients
//! have published to the default dead-letter queues for the disk limits. Each queue makes room for its
//! own arrivals (`queue::removal::source_limit`).
//!
//! All of that needs the source of each message, which only the message records. A *scan* reads the
//! sources that a queue does not know, as after a restart, on a blocking thread and without the
//! queue's lock. Every replica does so before any has to give way, so that a new leader knows them.

use std::collections::BTreeMap;
use std::sync::Arc;

use broker_core::dead_letter::{DefaultQueueSpace, Source, SourceIndex};
use broker_core::metadata::QueueId;
use broker_core::queue::{EntryId, QueueCounts};
use parking_lot::Mutex;
use storage::SegmentBuffer;
use tokio::task::JoinHandle;

use crate::engine::Engine;
use crate::format::message_ref::MessageRef;
use crate::queue::Queue;
use crate::queue::removal::source_limit::source_of;
use crate::resources::disk_limits::DiskScope;

/// The most messages that are listed while a queue is locked once.
const SLICE: usize = 1_024;

/// The scans of the default dead-letter queues that this node leads.
#[derive(Default)]
pub(in crate::engine) struct DefaultQueueScans {
    latest: Mutex<BTreeMap<QueueId, Scan>>,
    task: Mutex<Option<JoinHandle<()>>>,
}

#[derive(Clone, Copy, Default)]
struct Scan {
    /// The result of [`status_of`] when the scan began.
    status: (u64, QueueCounts),
    published_bytes: u64,
}

/// A message of a queue that is no longer locked.
struct Listed {
    id: u64,
    content: MessageRef,
}

impl DefaultQueueScans {
    fn of(&self, queue: QueueId) -> Option<Scan> {
        self.latest.lock().get(&queue).copied()
    }

    /// Returns the stored size of a queue's messages that are not dead letters.
    pub(in crate::engine) fn published_bytes(&self, queue: QueueId) -> u64 {
        self.of(queue).map_or(0, |scan| scan.published_bytes)
    }
}

impl Engine {
    /// Starts the scans that are due, unless earlier ones still run. Each queue comes with its space,
    /// and with the bytes that are needed elsewhere.
    pub(super) fn enforce_default_queue_limits(
        self: &Arc<Self>,
        mut queues: Vec<(Arc<Queue>, DefaultQueueSpace, u64)>,
    ) {
        let mut task = self.default_queue_scans.task.lock();
        if task.as_ref().is_some_and(|task| !task.is_finished()) {
            return;
        }
        queues.retain(|(queue, ..)| status_of(queue).1.messages() > 0);
        let is_led = |id: &QueueId| {
            // The queues are in the order of their ids.
            let found = queues.binary_search_by_key(id, |(queue, ..)| queue.id);
            found.is_ok_and(|at| self.context.leads(queues[at].0.driver))
        };
        self.default_queue_scans
            .latest
            .lock()
            .retain(|id, _| is_led(id));
        queues.retain(|(queue, space, _)| {
            waiting_bytes(queue) > space.giving_way_bytes_max / 2 || self.needs_measuring(queue)
        });
        if queues.is_empty() {
            return;
        }
        let engine = Arc::clone(self);
        *task = Some(tokio::task::spawn_blocking(move || {
            for (queue, space, mut demand_bytes) in queues {
                if queue.unread_source_bytes() > 0 || engine.needs_measuring(&queue) {
                    engine.scan_default_queue(&queue);
                }
                let has_arrivals =
                    queue.with_sources(|limit, _| limit.has_arrivals()) == Some(true);
                let mut has_excess = (has_arrivals || demand_bytes > 0)
                    && waiting_bytes(&queue) > space.giving_way_bytes_max;
                while has_excess {
                    let bytes = std::mem::take(&mut demand_bytes);
                    has_excess = engine.with_queue(&queue, |deferred| {
                        queue.give_way(&engine.context, bytes, deferred)
                    });
                }
            }
        }));
    }

    /// Returns whether a queue that this node leads has changed while a disk limit is near.
    fn needs_measuring(&self, queue: &Queue) -> bool {
        if self.context.is_remote(queue) {
            return false;
        }
        let status = status_of(queue);
        let disk = self.context.flow.disk.status();
        let scopes = [DiskScope::Store, DiskScope::Vhost(queue.vhost.clone())];
        let latest = self.default_queue_scans.of(queue.id);
        scopes.iter().any(|scope| disk.pools.contains_key(scope))
            && latest.is_none_or(|scan| scan.status != status)
    }

    fn scan_default_queue(&self, queue: &Queue) {
        let previous = queue
            .with_sources(|limit, _| limit.index().clone())
            .unwrap_or_default();
        let mut sources = SourceIndex::default();
        let mut scan = Scan {
            status: status_of(queue),
            ..Scan::default()
        };
        let mut ahead = None;
        // Arrivals must not prolong the scan.
        for message in messages_of(queue).take(queue.counts().messages() as usize) {
            let known = previous.source_of(message.id);
            let source = known
                .filter(|source| ![Source::UNREAD, Source::UNREADABLE].contains(source))
                .or_else(|| self.read_source(queue, &message.content, &mut ahead))
                .unwrap_or(Source::UNREADABLE);
            sources.push(message.id, source);
            if source == Source::PUBLISHERS {
                scan.published_bytes += match message.content.segment_location() {
                    Some((_, location)) => u64::from(location.len),
                    None => message.content.resident_len(),
                };
            }
        }
        if queue.unread_source_bytes() > 0 {
            queue.with_sources(|limit, machine| limit.recount(machine, &sources));
        }
        if self.context.leads(queue.driver) {
            self.default_queue_scans
                .latest
                .lock()
                .insert(queue.id, scan);
        }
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
        Some(source_of(&loaded))
    }
}

/// Returns the bytes that a queue's size limit counts.
fn waiting_bytes(queue: &Queue) -> u64 {
    let (_, counts) = status_of(queue);
    counts.ready_bytes + counts.delayed_bytes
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
            let listed = state
                .machine
                .live_from(next)
                .take(SLICE)
                .map(|entry| Listed {
                    id: entry.id.0,
                    content: entry.content.into_owned(),
                });
            Vec::from_iter(listed)
        })?;
        next = EntryId(slice.last()?.id + 1);
        Some(slice)
    });
    slices.flatten()
}
