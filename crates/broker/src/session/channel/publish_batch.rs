//! Batches a channel's consecutive publishes to the same group within one turn.
//!
//! The messages of a [`PublishBatch`] get their sequence numbers, are counted and are staged all at
//! once. A single message therefore takes no lock and touches no memory that another thread uses.
//! Any other publish on the channel flushes the batch first, which preserves the order.

use broker_core::channel::ChannelMode;

use super::Channel;
use crate::format::batch::{self, EncodedPublish, EntryMeta, NewMessage};
use crate::log::completion::Completion;
use crate::log::{self, EncodedPublishes};

/// A larger body is staged separately, because the extra copy would cost more than the locks.
pub(super) const BATCHED_BODY_BYTES_MAX: usize = 4 << 10;
/// A batch is staged at this size, even if the turn has not ended.
const PUBLISH_BATCH_BYTES_MAX: usize = 128 << 10;

/// A new batch reserves the size of the previous one, plus that size divided by this. The extra
/// space is for one more message and for removals that are appended to the batch.
const SPARE_DIVISOR: usize = 8;

/// The publishes that a channel has collected and not yet staged.
#[derive(Default)]
pub(super) struct PublishBatch {
    publications: EncodedPublishes,
    /// The size of the previous batch, as an estimate for the next one.
    last_bytes: usize,
}

impl PublishBatch {
    /// Returns the number of publishes in the batch.
    pub(super) fn count(&self) -> u32 {
        self.publications.count
    }

    /// Returns whether another message with a body of this size can be added.
    #[inline]
    pub(super) fn has_capacity_for(&self, body_bytes: usize) -> bool {
        body_bytes <= BATCHED_BODY_BYTES_MAX
            && self.publications.batch.len() < PUBLISH_BATCH_BYTES_MAX
    }

    /// Adds a message that differs from `like`, an earlier one in this batch, only in its body and,
    /// if they are given, its properties.
    #[inline(always)]
    pub(super) fn add_matching(
        &mut self,
        like: &EncodedPublish,
        properties: Option<&[u8]>,
        body: &[u8],
    ) {
        let run = &mut self.publications;
        run.blob_bytes += like.append_similar(&mut run.batch, properties, body);
        run.count += 1;
    }
}

impl Channel {
    #[inline]
    pub(super) fn add_to_batch(
        &mut self,
        (group, queues): (u32, &[u64]),
        meta: &EntryMeta,
        message: &NewMessage<'_>,
    ) -> EncodedPublish {
        if self.batch.publications.group != group
            || !self.batch.has_capacity_for(message.body.len())
        {
            self.flush_batch();
        }
        let run = &mut self.batch.publications;
        if run.count == 0 {
            run.group = group;
            run.batch
                .reserve(self.batch.last_bytes + self.batch.last_bytes / SPARE_DIVISOR);
            run.batch.push(batch::BATCH_VERSION);
        }
        run.count += 1;
        run.blob_bytes += message.blob_len();
        run.logged |= log::is_logged(group, meta);
        batch::put_publish(&mut run.batch, meta, queues.iter().copied(), message)
    }

    /// Stages the batch. Its buffer is not kept, because the channel may be idle from now on.
    pub(super) fn flush_batch(&mut self) {
        let count = self.batch.count();
        if count == 0 {
            return;
        }
        let run = std::mem::take(&mut self.batch.publications);
        self.batch.last_bytes = run.batch.len();
        let channel = self.state.clone();
        let number = (self.mode == ChannelMode::Confirm).then(|| channel.register_publishes(count));
        let completion = Completion::Channel {
            channel,
            first_seq: number,
            count,
        };
        completion.mark_submitted();
        self.node
            .groups
            .publish_batch(&self.node.write_backlog, run, completion);
    }
}
