//! Reads the content of a queue's messages for a scan.
//!
//! One checksum in a former journal file covers a whole record, which may hold thousands of messages.
//! A scan therefore keeps what it has read and verified, and takes the following messages from there.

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
    /// Each tier has a buffer, because persistent and transient messages can alternate.
    stored: Option<SegmentBuffer>,
    paged: Option<SegmentBuffer>,
    charge: BufferCharge,
}

impl Broker {
    /// Returns a reader for the messages that [`Broker::list_messages`] lists. Keep it for the
    /// whole scan.
    pub fn message_reader(&self, queue: QueueId) -> MessageReader<'_> {
        let context = self.node().context();
        MessageReader {
            context,
            queue: context.queue(queue),
            stored: None,
            paged: None,
            charge: context.flow.memory.read_ahead.empty_charge(),
        }
    }
}

impl MessageReader<'_> {
    /// Adds the content to a listed message, unless it has left the queue or is unreadable. May wait
    /// for the disk.
    pub fn load(&mut self, message: QueuedMessage) -> QueuedMessage {
        let loaded = self.read(EntryId(message.entry));
        let buffers = self.stored.iter().chain(&self.paged);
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
        let buffer = match tier {
            Tier::Durable => &mut self.stored,
            Tier::Paged => &mut self.paged,
        };
        // The second attempt follows a message that a compaction has moved, and reports damage.
        context
            .read_ahead(queue.store(), tier, place, buffer)
            .or_else(|| queue.load_entry(context, id)?)
    }
}
