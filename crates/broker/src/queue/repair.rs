//! A queue's part in the repair of a damaged segment: it marks the segment, lists its
//! live messages and writes them again. `lifecycle::repair` drives this.

use broker_core::queue::EntryId;
use bytes::Bytes;
use storage::{Item, Location, StorageError, Tier};

use super::Queue;
use super::context::QueueContext;
use crate::format::attributes::{Attributes, uncounted};
use crate::format::message_ref::{LoadedBlob, MessageRef};

/// The most messages in one step of a repair.
const BATCH_MESSAGES_MAX: usize = 4_096;
/// A step ends with the message that reaches this size.
pub(crate) const BATCH_BYTES: u64 = 1 << 20;

/// A live message in a damaged segment.
pub(crate) struct RepairItem {
    pub(crate) id: EntryId,
    pub(crate) from: Location,
    /// `None` until an intact copy is found.
    pub(crate) bytes: Option<Bytes>,
}

impl Queue {
    /// Returns whether damaged messages are repaired from other nodes.
    #[inline]
    pub(crate) fn has_other_copies(&self) -> bool {
        self.driver.is_replicated()
    }

    /// Loads a message, and has it repaired if that fails. The queue must be locked.
    pub(crate) fn load_or_mark(
        &self,
        context: &QueueContext,
        content: &MessageRef,
    ) -> Option<LoadedBlob> {
        let MessageRef::Stored(place) = content else {
            return context.load_blob(self.store(), content);
        };
        let read = context.read_message(self.store(), Tier::Durable, place);
        if let Err(error) = &read {
            context
                .storage
                .segments()
                .mark_damaged(self.store(), place.segment, error);
        }
        read.ok().map(LoadedBlob::read)
    }

    /// Returns one batch of this node's intact copies of these messages, for another node. Blocks.
    pub(crate) fn read_copies(&self, context: &QueueContext, ids: &[u64]) -> Vec<(u64, Bytes)> {
        let (mut copies, mut bytes) = (Vec::new(), 0);
        for id in ids.iter().take(BATCH_MESSAGES_MAX) {
            let loaded = self.with_state(|state| {
                self.load_or_mark(context, &state.machine.entry(EntryId(*id))?.content)
            });
            if let Some(copy) = loaded.flatten().map(|loaded| loaded.bytes()) {
                bytes += copy.len() as u64;
                copies.push((*id, copy));
            }
            if bytes >= BATCH_BYTES {
                break;
            }
        }
        copies
    }

    /// Reads the next batch of a segment's live messages, which may be empty, and advances `next`
    /// beyond them. Returns `None` at the end of the queue. Blocks.
    pub(crate) fn next_to_repair(
        &self,
        context: &QueueContext,
        segment: u32,
        next: &mut EntryId,
    ) -> Option<Vec<RepairItem>> {
        let (first, mut listed, mut bytes) = (*next, Vec::new(), 0);
        self.with_state(|state| {
            for entry in state.machine.live_from(first).take(BATCH_MESSAGES_MAX) {
                *next = EntryId(entry.id.0 + 1);
                if let MessageRef::Stored(from) = *entry.content
                    && from.segment == segment
                {
                    bytes += u64::from(from.len);
                    listed.push((entry.id, from));
                }
                if bytes >= BATCH_BYTES {
                    break;
                }
            }
        });
        let mut ahead = None;
        let items = listed.into_iter().map(|(id, from)| {
            let read = context.read_ahead(self.store(), Tier::Durable, &from, &mut ahead);
            let alone = || context.storage.segments().read(self.store(), &from).ok();
            let bytes = read.map(|loaded| loaded.bytes()).or_else(alone);
            RepairItem { id, from, bytes }
        });
        (*next > first).then(|| items.collect())
    }

    /// Moves the items that have bytes to another segment, in the same order of steps as a
    /// compaction: append, sync, relocate, release. Blocks.
    pub(crate) fn rewrite(
        &self,
        context: &QueueContext,
        items: &[RepairItem],
    ) -> Result<(), StorageError> {
        let (store, segments) = (self.store(), context.storage.segments());
        segments.as_compaction(|| {
            let mut moved = Vec::new();
            for item in items {
                if let Some(bytes) = &item.bytes
                    && let Some(attributes) = self.attributes_if_unmoved(item)
                {
                    let copy = Item {
                        id: item.id.0,
                        attributes: attributes.pack(),
                        parts: &[bytes],
                    };
                    moved.extend(segments.append(store, &[copy])?.pop().map(|to| (item, to)));
                }
            }
            segments.sync(&[store])?;
            self.with_state(|state| {
                for (item, to) in moved {
                    // A removal in the meantime has released the old location, and recorded the id.
                    let is_live = state.relocate(Tier::Durable, item.id, to);
                    segments.release(store, &[if is_live { item.from } else { to }]);
                }
            });
            Ok(())
        })
    }

    fn attributes_if_unmoved(&self, item: &RepairItem) -> Option<Attributes> {
        let state = self.lock().filter(|state| !state.deleted)?;
        let entry = state.machine.entry(item.id)?;
        (entry.content.segment_location() == Some((Tier::Durable, &item.from))).then(|| {
            Attributes {
                expires_at: entry.expires_at,
                priority: Some(entry.priority),
                uncounted_bytes: uncounted(item.from.len as usize, entry.bytes),
            }
        })
    }
}
