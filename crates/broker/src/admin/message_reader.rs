//! Reads the content of a queue's messages for a scan.

use std::sync::Arc;

use broker_core::metadata::QueueId;
use broker_core::queue::EntryId;

use super::messages::QueuedMessage;
use crate::broker::Broker;
use crate::format::message_ref::LoadedBlob;
use crate::queue::Queue;
use crate::queue::context::QueueContext;
use crate::queue::segments::scan_buffers::ScanBuffers;

/// Reads messages of one queue. It is fastest if they come in the order of their entry ids.
pub struct MessageReader<'a> {
    context: &'a QueueContext,
    queue: Option<Arc<Queue>>,
    buffers: ScanBuffers,
}

impl Broker {
    /// Returns a reader for the messages that [`Broker::list_messages`] lists. Keep it for the
    /// whole scan.
    pub fn message_reader(&self, queue: QueueId) -> MessageReader<'_> {
        let context = self.node().context();
        MessageReader {
            context,
            queue: context.queue(queue),
            buffers: ScanBuffers::new(context),
        }
    }
}

impl MessageReader<'_> {
    /// Adds the content to a listed message. It may be missing if the message has left the queue or is
    /// unreadable. May wait for the disk.
    pub fn load(&mut self, message: QueuedMessage) -> QueuedMessage {
        // A lookup in a deep queue decodes a whole chunk of its index, which costs more than the read.
        let place = message.place.as_ref();
        if let Some(buffered) = place.and_then(|(tier, place)| self.buffers.get(*tier, place)) {
            return message.with_content(Some(buffered));
        }
        let loaded = self.read(EntryId(message.entry));
        message.with_content(loaded)
    }

    fn read(&mut self, id: EntryId) -> Option<LoadedBlob> {
        let (context, queue) = (self.context, self.queue.as_ref()?);
        let content =
            queue.with_state(|state| Some(state.machine.entry(id)?.content.into_owned()))??;
        let read = self.buffers.read(context, queue, &content);
        read.or_else(|| queue.load_entry(context, id)?)
    }
}
