//! Parked messages: publishes that wait, in memory or in their channel's spill file, until a queue
//! admits them.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use broker_core::Timestamp;
use broker_core::flow::Place;
use bytes::Bytes;

use super::admission::Load;
use super::context::QueueContext;
use crate::client::channel_state::Holder;
use crate::client::spill::Spot;
use crate::format::batch::{self, EntryMeta, NewMessage};
use crate::log::completion::Origin;

/// The content of a parked message, shared by all queues that it waits for. Its bytes are counted
/// until the last of them has taken it.
pub(crate) struct ParkedMessage {
    bytes: ParkedBytes,
    len: u64,
    pub(crate) meta: EntryMeta,
    holder: Arc<Holder>,
    context: Weak<QueueContext>,
}

enum ParkedBytes {
    Memory(Bytes),
    Disk(Spot),
}

impl ParkedMessage {
    /// Copies a message to memory or to the spill file. Returns `None` if neither has capacity. A
    /// message of a transaction commit may exceed the bounds, because the commit's other messages
    /// may already be enqueued.
    pub(crate) fn new(
        context: &QueueContext,
        holder: &Arc<Holder>,
        meta: EntryMeta,
        message: &NewMessage<'_>,
        is_of_commit: bool,
    ) -> Option<Arc<Self>> {
        let len = message.blob_len() as u64;
        let place = holder.find_place(&context.flow, &context.pressure, len, is_of_commit);
        let mut blob = Vec::with_capacity(len as usize);
        let bytes = match place {
            Place::Nowhere => return None,
            Place::Memory => {
                batch::put_blob(&mut blob, message);
                holder.session.memory.parked.add(len);
                ParkedBytes::Memory(blob.into())
            }
            Place::Disk => {
                batch::put_blob(&mut blob, message);
                match holder.spill.lock().write(&context.data_dir, &[&blob]) {
                    Ok(spot) => {
                        context
                            .flow
                            .parked_disk_bytes
                            .fetch_add(len, Ordering::Relaxed);
                        ParkedBytes::Disk(spot)
                    }
                    Err(error) => {
                        tracing::error!(%error, "failed to write a blocked publisher's message to disk");
                        holder.unpark(&context.flow, len, Place::Disk);
                        return None;
                    }
                }
            }
        };
        Some(Arc::new(Self {
            bytes,
            len,
            meta,
            holder: holder.clone(),
            context: context.weak_context.clone(),
        }))
    }

    /// Returns the message's blob, or `None` if it cannot be read from the spill file.
    pub(crate) fn blob(&self) -> Option<Bytes> {
        match &self.bytes {
            ParkedBytes::Memory(bytes) => Some(bytes.clone()),
            ParkedBytes::Disk(spot) => match self.holder.spill.lock().read(*spot) {
                Ok(bytes) => Some(bytes),
                Err(error) => {
                    tracing::error!(%error, "failed to read a blocked publisher's message from disk");
                    None
                }
            },
        }
    }
}

impl Drop for ParkedMessage {
    fn drop(&mut self) {
        // The node has shut down, so there are no counters to update.
        let Some(context) = self.context.upgrade() else {
            return;
        };
        let place = match &self.bytes {
            ParkedBytes::Memory(_) => {
                self.holder.session.memory.parked.sub(self.len);
                Place::Memory
            }
            ParkedBytes::Disk(spot) => {
                let parked = &context.flow.parked_disk_bytes;
                parked.fetch_sub(self.len, Ordering::Relaxed);
                self.holder.spill.lock().release(*spot);
                Place::Disk
            }
        };
        self.holder.unpark(&context.flow, self.len, place);
    }
}

/// A message that is parked for one queue.
pub(crate) struct Parked {
    pub(crate) message: Arc<ParkedMessage>,
    /// The bytes that the queue's limits count.
    pub(crate) bytes: u32,
    pub(crate) origin: Origin,
    pub(crate) since: Timestamp,
    /// The message's sequence number among those parked for the queue on this node. Admission
    /// control assigns it.
    pub(crate) ticket: u64,
}

impl Parked {
    /// Returns whether the message belongs to a transaction that is being committed.
    pub(crate) fn is_of_commit(&self) -> bool {
        matches!(self.origin, Origin::Commit { .. })
    }

    pub(crate) fn load(&self) -> Load {
        Load::of(self.bytes, self.message.len)
    }
}
