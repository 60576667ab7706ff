//! Reads many messages of one queue in the order of their ids.
//!
//! One checksum in a former journal file covers a whole record, which may hold thousands of messages.
//! A scan therefore keeps what it has read and verified, and takes the following messages from there.

use storage::{Location, SegmentBuffer, Tier};

use crate::format::message_ref::{LoadedBlob, MessageRef};
use crate::queue::Queue;
use crate::queue::context::QueueContext;
use crate::resources::buffers::BufferCharge;

/// What follows the last messages that a scan has read. It counts in the read-ahead pool.
pub(crate) struct ScanBuffers {
    /// Each tier has a buffer, because persistent and transient messages can alternate.
    durable: Option<SegmentBuffer>,
    paged: Option<SegmentBuffer>,
    charge: BufferCharge,
}

impl ScanBuffers {
    pub(crate) fn new(context: &QueueContext) -> Self {
        Self {
            durable: None,
            paged: None,
            charge: context.flow.memory.read_ahead.empty_charge(),
        }
    }

    fn buffer_of(&mut self, tier: Tier) -> &mut Option<SegmentBuffer> {
        match tier {
            Tier::Durable => &mut self.durable,
            Tier::Paged => &mut self.paged,
        }
    }

    /// Returns the message at this place if an earlier read has included it.
    pub(crate) fn get(&mut self, tier: Tier, place: &Location) -> Option<LoadedBlob> {
        let buffer = self.buffer_of(tier).as_mut()?;
        buffer.get(place).map(LoadedBlob::read)
    }

    /// Reads a message of the queue, and may wait for the disk. If that fails, [`Queue::load_entry`] follows a
    /// message that a compaction has moved, and reports damage.
    pub(crate) fn read(
        &mut self,
        context: &QueueContext,
        queue: &Queue,
        content: &MessageRef,
    ) -> Option<LoadedBlob> {
        let Some((tier, place)) = content.segment_location() else {
            return context.load_blob(queue.store(), content);
        };
        let read = context.read_ahead(queue.store(), tier, place, self.buffer_of(tier));
        let buffers = self.durable.iter().chain(&self.paged);
        self.charge.set(buffers.map(SegmentBuffer::bytes).sum());
        read
    }
}
