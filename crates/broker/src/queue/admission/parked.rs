//! Parked messages: publishes that wait, in memory or in their channel's spill file, until a queue
//! admits them.

use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use broker_core::flow::{DiskPass, ParkLocation, ParkRule, ParkingSpace};
use broker_core::{Refusal, Timestamp};
use bytes::Bytes;

use super::Load;
use super::commit_turn::CommitTurn;
use crate::client::ack_barrier::AckBarrier;
use crate::client::channel_state::ChannelState;
use crate::client::parking::PARKED_ENTRY_BYTES;
use crate::client::spill::SpillSpan;
use crate::format::batch::{self, EntryMeta, NewMessage};
use crate::log::completion::Completion;
use crate::queue::context::QueueContext;

/// The content of a parked message, shared by all queues that it waits for. Its bytes are counted
/// until the last of them has taken it.
pub(crate) struct ParkedMessage {
    bytes: ParkedBytes,
    space: ParkingSpace,
    pub(crate) len: u64,
    /// What its entries are charged.
    entry_bytes: u64,
    pub(crate) meta: EntryMeta,
    /// Whether it is mandatory and was routed to only one queue.
    pub(crate) is_returnable: bool,
    /// Whether its connection had consumed before, so that it may be a worker's retry.
    pub(crate) is_of_consumer: bool,
    pub(crate) channel: Arc<ChannelState>,
    context: Weak<QueueContext>,
}

enum ParkedBytes {
    Memory(Bytes),
    Disk(SpillSpan),
}

impl ParkedMessage {
    /// Copies a message that waits for so many queues to memory or to the spill file. Returns `None` if
    /// it must be refused.
    pub(crate) fn new(
        context: &QueueContext,
        channel: &Arc<ChannelState>,
        meta: EntryMeta,
        message: &NewMessage<'_>,
        rule: ParkRule,
        is_returnable: bool,
        queues: usize,
    ) -> Option<Arc<Self>> {
        let (len, flow) = (message.blob_len() as u64, &context.flow);
        let staged_bytes = context.write_backlog.staged_bytes();
        let space = channel.reserve_parking(flow, staged_bytes, len, rule)?;
        let mut blob = Vec::with_capacity(len as usize);
        batch::put_blob(&mut blob, message);
        let on_disk = (space.place == ParkLocation::Disk)
            .then(|| channel.spill.lock().write(&context.publish_spill, &[&blob]));
        let bytes = match on_disk {
            None => {
                channel.connection.memory.parked.add(len);
                ParkedBytes::Memory(blob.into())
            }
            Some(Ok(span)) => {
                flow.parked_disk_bytes.fetch_add(len, Ordering::Relaxed);
                ParkedBytes::Disk(span)
            }
            Some(Err(error)) => {
                tracing::error!(%error, "failed to write a blocked publisher's message to disk");
                channel.unpark(flow, len, space);
                // The disk may have filled before the alarm was raised.
                let may_stay = !matches!(rule, ParkRule::MayRefuse | ParkRule::OfCommit)
                    && flow.memory.parked.used() < flow.options.parked_memory_max_bytes;
                let rule = may_stay.then_some(ParkRule::Unwritable)?;
                return Self::new(context, channel, meta, message, rule, is_returnable, queues);
            }
        };
        let entry_bytes = PARKED_ENTRY_BYTES * queues as u64;
        flow.memory.parked_entries.add(entry_bytes);
        Some(Arc::new(Self {
            bytes,
            space,
            len,
            entry_bytes,
            meta,
            is_returnable,
            is_of_consumer: channel.connection.flow.consumes(),
            channel: channel.clone(),
            context: context.weak_context.clone(),
        }))
    }

    /// Reads the message's blob. A failure has no effect on its publisher.
    pub(crate) fn read(&self) -> io::Result<Bytes> {
        match &self.bytes {
            ParkedBytes::Memory(bytes) => Ok(bytes.clone()),
            ParkedBytes::Disk(span) => self.channel.spill.lock().read(*span).inspect_err(|error| {
                tracing::error!(%error, "failed to read a blocked publisher's message from disk");
            }),
        }
    }

    /// Returns the message's blob. If it cannot be read from the spill file, records it as lost.
    pub(crate) fn blob(&self) -> Option<Bytes> {
        let (blob, publishes) = (self.read().ok(), &self.channel.plain_publishes);
        if blob.is_none() && publishes.has_pending() {
            let what = "failed to read a parked message from disk".into();
            publishes.record_loss(|| Refusal::Broken { what });
        }
        blob
    }
}

impl Drop for ParkedMessage {
    fn drop(&mut self) {
        // The node has shut down, so there are no counters to update.
        let Some(context) = self.context.upgrade() else {
            return;
        };
        match &self.bytes {
            ParkedBytes::Memory(_) => self.channel.connection.memory.parked.sub(self.len),
            ParkedBytes::Disk(span) => {
                let parked = &context.flow.parked_disk_bytes;
                parked.fetch_sub(self.len, Ordering::Relaxed);
                self.channel.spill.lock().release(*span);
            }
        }
        context.flow.memory.parked_entries.sub(self.entry_bytes);
        self.channel.unpark(&context.flow, self.len, self.space);
    }
}

/// A message or a commit that is parked for one queue.
pub(crate) struct ParkedPublish {
    pub(crate) content: ParkedContent,
    /// The bytes that the queue's limits count.
    pub(crate) bytes: u32,
    pub(crate) since: Timestamp,
    /// The message's sequence number among those parked for the queue on this node. Admission
    /// control assigns it.
    pub(crate) ticket: u64,
    pub(crate) disk_pass: DiskPass,
}

/// What waits for the queue.
pub(crate) enum ParkedContent {
    Message {
        message: Arc<ParkedMessage>,
        completion: Completion,
        /// The message's delay, if the queue is the store of a delayed exchange.
        delay_ms: Option<u64>,
        /// Defers the acks that follow a message without a confirm.
        barrier: Option<AckBarrier>,
    },
    /// A commit that waits for admission. None of its messages is enqueued yet.
    Commit(Arc<CommitTurn>),
}

impl ParkedPublish {
    /// Returns the entry that stands for a waiting commit.
    pub(crate) fn of_commit(turn: Arc<CommitTurn>, now: Timestamp, disk_pass: DiskPass) -> Self {
        Self {
            bytes: u32::try_from(turn.load.bytes).unwrap_or(u32::MAX),
            content: ParkedContent::Commit(turn),
            since: now,
            ticket: 0,
            disk_pass,
        }
    }

    /// Returns the channel, if this is a message without a confirm or a transaction.
    pub(crate) fn plain_publisher(&self) -> Option<&Arc<ChannelState>> {
        match &self.content {
            ParkedContent::Message { completion, .. } => completion.plain_publisher(),
            ParkedContent::Commit(_) => None,
        }
    }

    /// Returns whether this is a commit that waits for admission.
    pub(crate) fn is_waiting_commit(&self) -> bool {
        matches!(self.content, ParkedContent::Commit(_))
    }

    /// Returns whether this is a message of a commit that has been admitted. Other messages of that
    /// commit may already be enqueued.
    pub(crate) fn is_commit_part(&self) -> bool {
        matches!(
            self.content,
            ParkedContent::Message {
                completion: Completion::Commit { .. },
                ..
            }
        )
    }

    /// Returns whether this is a message that was published as persistent.
    pub(crate) fn is_persistent(&self) -> bool {
        matches!(&self.content, ParkedContent::Message { message, .. } if message.meta.persistent)
    }

    pub(crate) fn load(&self) -> Load {
        match &self.content {
            ParkedContent::Message { message, .. } => Load::of(self.bytes, message.len),
            ParkedContent::Commit(turn) => turn.load,
        }
    }
}
