//! Reads the indexes of a queue's segments after a start, in the order of their first ids.
//!
//! [`IndexReader`] knows nothing of the queue's state, so `lazy_load` can run it without the queue's lock.

use std::cmp::Reverse;
use std::sync::{Arc, Weak};

use broker_core::metadata::QueueId;
use broker_core::queue::RemovalReason;
use storage::{RecoveredItem, SegmentSpan, SegmentStore, StorageError, StoreId};

use crate::queue::context::QueueContext;
use crate::queue::{Queue, QueueDriver};

/// Where a queue's segments are, and whom to tell about loading them.
#[derive(Clone)]
pub(super) struct SegmentSource {
    pub(super) context: Weak<QueueContext>,
    pub(super) store: StoreId,
    pub(super) driver: QueueDriver,
    pub(super) segments: Arc<SegmentStore>,
}

#[derive(Default)]
pub(super) struct IndexReader {
    /// A reusable buffer for reading segments.
    table: Vec<u8>,
    /// The unread segments, with the lowest first id last. `None` until they have been listed.
    unread: Option<Vec<SegmentSpan>>,
}

impl IndexReader {
    /// Returns the id below which all items have been read.
    pub(super) fn first_unread_id(&self) -> u64 {
        self.unread.as_ref().map_or(0, |spans| {
            spans.last().map_or(u64::MAX, |span| span.first_id)
        })
    }

    /// Returns all items without any I/O, if there are none or the start has kept them from its verification.
    pub(super) fn take_known(&mut self, source: &SegmentSource) -> Option<Vec<RecoveredItem>> {
        if self.unread.is_some() {
            return None;
        }
        let mut items = Vec::new();
        if source.segments.has_segments(source.store) {
            items = source.segments.recover_verified(source.store)?;
            source.count_loaded_segment();
        }
        self.unread = Some(Vec::new());
        Some(items)
    }

    /// Appends the items of the next segment if it may contain an id less than `below`, and then of
    /// further ones until there are `count_min`. Blocks. After an error, `items` still has those of
    /// the segments that were read.
    pub(super) fn read(
        &mut self,
        source: &SegmentSource,
        below: u64,
        count_min: usize,
        items: &mut Vec<RecoveredItem>,
    ) -> Result<(), StorageError> {
        if self.unread.is_none() {
            let mut spans = source.read_spans()?;
            spans.sort_unstable_by_key(|span| Reverse(span.first_id));
            self.unread = Some(spans);
        }
        if self.first_unread_id() >= below {
            return Ok(());
        }
        self.read_segment(source, items)?;
        while items.len() < count_min && self.first_unread_id() < u64::MAX {
            self.read_segment(source, items)?;
        }
        Ok(())
    }

    /// Appends the items of the next segment. An unreadable one stays unread, so that later calls cannot
    /// skip it and treat the queue as complete.
    fn read_segment(
        &mut self,
        source: &SegmentSource,
        items: &mut Vec<RecoveredItem>,
    ) -> Result<(), StorageError> {
        let (Some(unread), known) = (&mut self.unread, items.len()) else {
            return Ok(());
        };
        let next = &unread[unread.len().saturating_sub(1)..];
        let mut found =
            source
                .segments
                .items_of_spans(source.store, next, std::mem::take(&mut self.table));
        let read = found.try_for_each(|item| {
            items.push(item?);
            Ok(())
        });
        self.table = found.into_table();
        if read.is_err() {
            items.truncate(known);
            return read;
        }
        unread.pop();
        source.count_loaded_segment();
        Ok(())
    }
}

impl SegmentSource {
    pub(super) fn new(context: &QueueContext, queue: &Queue) -> Self {
        Self {
            context: context.weak_context.clone(),
            store: queue.store(),
            driver: queue.driver,
            segments: Arc::clone(context.storage.segments()),
        }
    }

    /// Returns whether `IndexReader::take_known` is expected to fail.
    pub(super) fn needs_read(&self) -> bool {
        self.segments.has_segments(self.store) && !self.segments.has_verified_index(self.store)
    }

    fn count_loaded_segment(&self) {
        if let Some(context) = self.context.upgrade() {
            context.preload.add_loaded(1);
        }
    }

    /// After damage, a queue without replicas continues with its intact messages. A replica must fail
    /// instead: it could lead, and its snapshots would delete the missing messages everywhere.
    fn read_spans(&self) -> Result<Vec<SegmentSpan>, StorageError> {
        match self.segments.spans(self.store) {
            Err(StorageError::Corrupt { .. }) if !self.driver.is_replicated() => {}
            spans => return spans,
        }
        let damaged_ranges = self.segments.load_intact(self.store)?.len() as u64;
        if damaged_ranges > 0
            && let Some(context) = self.context.upgrade()
            && let Some(queue) = context.queue(QueueId(self.store.0))
        {
            queue.count_outside_balance(&context, RemovalReason::Unreadable, damaged_ranges);
        }
        self.segments.spans(self.store)
    }
}
