//! Reads the content of a queue's messages for a scan.
//!
//! One checksum in a former journal file covers a whole record, which may hold thousands of messages.
//! A scan therefore keeps what it has read and verified, and takes the following messages from there.
//! It finds them by the place in their listing, because a lookup in a deep queue decodes a whole chunk
//! of its index, which costs more than the read.

use std::sync::Arc;

use broker_core::metadata::QueueId;
use broker_core::queue::EntryId;
use storage::{SegmentBuffer, Tier};

use super::messages::QueuedMessage;
use crate::broker::Broker;
use crate::format::message_ref::LoadedBlob;
use crate::queue::Queue;
use crate::queue::context::QueueContext;
use crate::resources::buffers::BufferCharge;

/// Reads messages of one queue. It is fastest if they come in the order of their entry ids.
pub struct MessageReader<'a> {
    context: &'a QueueContext,
    queue: Option<Arc<Queue>>,
    buffers: Buffers,
    charge: BufferCharge,
}

/// Each tier has a buffer, because persistent and transient messages can alternate.
#[derive(Default)]
struct Buffers {
    stored: Option<SegmentBuffer>,
    paged: Option<SegmentBuffer>,
}

impl Buffers {
    fn of(&mut self, tier: Tier) -> &mut Option<SegmentBuffer> {
        match tier {
            Tier::Durable => &mut self.stored,
            Tier::Paged => &mut self.paged,
        }
    }
}

impl Broker {
    /// Returns a reader for the messages that [`Broker::list_messages`] lists. Keep it for the
    /// whole scan.
    pub fn message_reader(&self, queue: QueueId) -> MessageReader<'_> {
        let context = self.node().context();
        MessageReader {
            context,
            queue: context.queue(queue),
            buffers: Buffers::default(),
            charge: context.flow.memory.read_ahead.empty_charge(),
        }
    }
}

impl MessageReader<'_> {
    /// Adds the content to a listed message. It may be missing if the message has left the queue or is
    /// unreadable. May wait for the disk.
    pub fn load(&mut self, message: QueuedMessage) -> QueuedMessage {
        if let Some((tier, place)) = &message.place
            && let Some(buffer) = self.buffers.of(*tier)
            && let Some(bytes) = buffer.get(place)
        {
            return message.with_content(Some(LoadedBlob::read(bytes)));
        }
        let loaded = self.read(EntryId(message.entry));
        let buffers = self.buffers.stored.iter().chain(&self.buffers.paged);
        self.charge.set(buffers.map(SegmentBuffer::bytes).sum());
        message.with_content(loaded)
    }

    fn read(&mut self, id: EntryId) -> Option<LoadedBlob> {
        let (context, queue) = (self.context, self.queue.as_ref()?);
        let content =
            queue.with_state(|state| Some(state.machine.entry(id)?.content.into_owned()))??;
        let Some((tier, place)) = content.segment_location() else {
            return context.load_blob(queue.store(), &content);
        };
        // The second attempt follows a message that a compaction has moved, and reports damage.
        context
            .read_ahead(queue.store(), tier, place, self.buffers.of(tier))
            .or_else(|| queue.load_entry(context, id)?)
    }
}
