//! A queue's part in the repair of a damaged segment: it marks the segment, lists its
//! live messages and writes them again. `lifecycle::repair` drives this.

use broker_core::queue::EntryId;
use bytes::Bytes;
use storage::{Item, Location, StorageError, Tier};

use crate::format::attributes::{Attributes, uncounted};
use crate::format::message_ref::{LoadedBlob, MessageRef};
use crate::queue::context::QueueContext;
use crate::queue::{Queue, QueueState};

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

    /// Loads the message that `find` returns, and has it repaired if that fails. Returns `None` if it is
    /// not found, and `Some(None)` if it is unreadable. Blocks, and the queue must not be locked.
    pub(crate) fn load_or_mark(
        &self,
        context: &QueueContext,
        find: impl Fn(&mut QueueState) -> Option<MessageRef>,
    ) -> Option<Option<LoadedBlob>> {
        let (store, mut content) = (self.store(), self.with_state(&find)??);
        while let Some((tier, &place)) = content.segment_location() {
            let read = context.read_message(store, tier, &place);
            // A compaction may have moved it meanwhile.
            content = self.with_state(&find)??;
            if content.segment_location() != Some((tier, &place)) {
                continue;
            }
            match (&read, tier) {
                (Ok(_), _) => {}
                (Err(error), Tier::Durable) => {
                    context
                        .storage
                        .segments()
                        .mark_damaged(store, place.segment, error)
                }
                (Err(error), Tier::Paged) => {
                    tracing::error!(%store, %error, "failed to read a message from its segment file");
                }
            }
            return Some(read.ok().map(LoadedBlob::read));
        }
        Some(context.load_blob(store, &content))
    }

    /// Like `load_or_mark`, for the live message with this id.
    pub(crate) fn load_entry(
        &self,
        context: &QueueContext,
        id: EntryId,
    ) -> Option<Option<LoadedBlob>> {
        self.load_or_mark(context, |state| {
            Some(state.machine.entry(id)?.content.into_owned())
        })
    }

    /// Returns one batch of this node's intact copies of these messages, for another node. Blocks.
    pub(crate) fn read_copies(&self, context: &QueueContext, ids: &[u64]) -> Vec<(u64, Bytes)> {
        let (mut copies, mut bytes) = (Vec::new(), 0);
        for id in ids.iter().take(BATCH_MESSAGES_MAX) {
            let loaded = self.load_entry(context, EntryId(*id));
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
