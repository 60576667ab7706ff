//! Reads stored messages for their delivery, without making the queue wait for the disk.
//!
//! A queue reads only from the page cache. On a miss it declines the delivery, a blocking thread fetches
//! the data, and the queue runs again. Publishes and acks pass meanwhile. If the message still cannot be
//! read then, it is read in place, which also finds out whether it is damaged.
//!
//! Each read takes twice the bytes that were used of the last one. So a queue that is drained in order
//! reaches large reads, and groups or delivery times, which are not, read little that they do not need.

use std::collections::VecDeque;
use std::sync::Arc;

use broker_core::queue::EntryId;
use bytes::Bytes;
use storage::{Location, SegmentBuffer, StoreId, Tier};
use tokio::sync::{Semaphore, SetOnce};

use super::Queue;
use super::context::{QueueContext, READ_AHEAD_BYTES};
use crate::base::clock;
use crate::format::message_ref::{LoadedBlob, MessageRef};

/// The most fetches at a time, in which each started MiB counts as one.
const FETCHES_MAX: u32 = 32;
/// More than a segment stores beside a message, so that twice one message has room for the next.
const FRAMING_BYTES: usize = 64;
/// After this many fetches for messages that were then no longer next, the next one is read in place.
const FETCHES_IN_VAIN_MAX: u8 = 2;

/// Is set when a fetch has ended.
pub(crate) type FetchEnd = Arc<SetOnce<()>>;

/// Bounds the threads and the memory of a node's fetches.
pub(super) struct ColdReads(Arc<Semaphore>);

impl Default for ColdReads {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(FETCHES_MAX as usize)))
    }
}

/// What a queue has read, or is waiting for.
#[derive(Debug, Default)]
pub(crate) struct ReadAhead {
    stored: Window,
    paged: Window,
    fetch: Option<Fetch>,
    /// The messages that have been read for the current dispatch slice, in order.
    pub(super) offered: VecDeque<(EntryId, LoadedBlob)>,
}

#[derive(Debug, Default)]
struct Window {
    buffer: Option<SegmentBuffer>,
    used_bytes: usize,
}

#[derive(Debug)]
struct Fetch {
    of: (Tier, Location),
    end: FetchEnd,
    in_vain: u8,
}

/// The result of reading a stored message.
pub(super) enum Read {
    Loaded(LoadedBlob),
    /// It is being fetched, and the queue will run again.
    Pending(FetchEnd),
    Unreadable,
}

impl Window {
    fn next_read_bytes(&self) -> usize {
        (2 * self.used_bytes).min(READ_AHEAD_BYTES)
    }

    fn take(&mut self, place: &Location) -> Option<Bytes> {
        let bytes = self.buffer.as_ref()?.get(place)?;
        self.used_bytes += bytes.len() + FRAMING_BYTES;
        Some(bytes)
    }

    /// Takes a message from the buffer, or else from what `read` returns for a number of bytes.
    fn take_or_read(
        &mut self,
        place: &Location,
        read: impl FnOnce(usize) -> Option<SegmentBuffer>,
    ) -> Option<LoadedBlob> {
        let bytes = self.take(place).or_else(|| {
            let buffer = read(self.next_read_bytes())?;
            let bytes = buffer.get(place)?;
            // Nothing follows a larger message in its buffer.
            self.buffer = (bytes.len() <= READ_AHEAD_BYTES).then_some(buffer);
            self.used_bytes = bytes.len() + FRAMING_BYTES;
            Some(bytes)
        });
        bytes.map(LoadedBlob::read)
    }
}

impl ReadAhead {
    fn window(&mut self, tier: Tier) -> &mut Window {
        match tier {
            Tier::Durable => &mut self.stored,
            Tier::Paged => &mut self.paged,
        }
    }

    /// Takes a message that was read when it was offered, and drops the earlier ones, which were declined.
    pub(super) fn take_offered(&mut self, entry: EntryId) -> Option<LoadedBlob> {
        let mut offered = std::iter::from_fn(|| self.offered.pop_front());
        offered.find_map(|(id, loaded)| (id == entry).then_some(loaded))
    }

    /// Frees the buffers of a queue without consumers. Returns whether nothing else is left: the next
    /// `basic.get` must still know of a fetch.
    pub(super) fn release(&mut self) -> bool {
        (self.stored, self.paged) = Default::default();
        self.fetch.is_none()
    }

    /// Reads a message whose delivery can no longer be declined.
    pub(super) fn read_in_place(
        &mut self,
        context: &QueueContext,
        store: StoreId,
        tier: Tier,
        place: &Location,
    ) -> Option<LoadedBlob> {
        self.window(tier).take_or_read(place, |bytes| {
            context.read_segment(store, tier, place, bytes).ok()
        })
    }
}

impl Queue {
    /// Reads a stored message unless that would wait for the disk. The queue must be locked.
    pub(super) fn read_or_fetch(
        &self,
        context: &QueueContext,
        ahead: &mut ReadAhead,
        (tier, place): (Tier, Location),
    ) -> Read {
        let (store, segments) = (self.store(), context.storage.tier(tier));
        let is_fetching = |fetch: &&Fetch| !fetch.end.initialized() && fetch.of == (tier, place);
        if let Some(fetch) = ahead.fetch.as_ref().filter(is_fetching) {
            return Read::Pending(fetch.end.clone());
        }
        let window = ahead.window(tier);
        let bytes = window.next_read_bytes();
        if let Some(loaded) =
            window.take_or_read(&place, |bytes| segments.read_cached(store, &place, bytes))
        {
            ahead.fetch.take_if(|fetch| fetch.end.initialized());
            return Read::Loaded(loaded);
        }
        let in_vain = match &ahead.fetch {
            None => Some(0),
            Some(fetch) if !fetch.end.initialized() => return Read::Pending(fetch.end.clone()),
            Some(fetch) if fetch.of == (tier, place) => None,
            Some(fetch) => Some(fetch.in_vain + 1).filter(|count| *count < FETCHES_IN_VAIN_MAX),
        };
        ahead.fetch = in_vain.and_then(|in_vain| {
            let end = self.start_fetch(context, (tier, place), bytes)?;
            Some(Fetch {
                of: (tier, place),
                end,
                in_vain,
            })
        });
        if let Some(fetch) = &ahead.fetch {
            return Read::Pending(fetch.end.clone());
        }
        // The failure of a read-ahead may concern only the messages that follow.
        let read = ahead.read_in_place(context, store, tier, &place);
        let read = read.or_else(|| self.load_or_mark(context, &MessageRef::on_disk(tier, place)));
        read.map_or(Read::Unreadable, Read::Loaded)
    }

    fn start_fetch(
        &self,
        context: &QueueContext,
        (tier, place): (Tier, Location),
        bytes: usize,
    ) -> Option<FetchEnd> {
        let (segments, timers) = (
            Arc::clone(context.storage.tier(tier)),
            Arc::clone(&context.timers),
        );
        let (permits, end) = (Arc::clone(&context.cold_reads.0), FetchEnd::default());
        let (queue, store, ended) = (self.id, self.store(), end.clone());
        context.runtime.as_ref()?.spawn(async move {
            let _permits = permits
                .acquire_many((1 + (place.len >> 20)).min(FETCHES_MAX))
                .await;
            // If the fetch fails or panics, the queue's own read reports why.
            let _ = tokio::task::spawn_blocking(move || segments.fetch(store, &place, bytes)).await;
            let _ = ended.set(());
            timers.schedule(clock::now(), queue);
        });
        Some(end)
    }
}
