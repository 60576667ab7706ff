//! Batches a channel's consecutive publishes to the same group within one turn.
//!
//! The messages of a [`PublishBatch`] get their sequence numbers, are counted and are staged all at
//! once. A single message therefore takes no lock and touches no memory that another thread uses.
//! Any other publish on the channel flushes the batch first, which preserves the order.

use broker_core::channel::ChannelMode;

use super::Channel;
use crate::format::batch::{self, EntryMeta, NewMessage, PutPublish};
use crate::log::completion::Origin;
use crate::log::{self, Publications};

/// A larger body is staged separately, because the extra copy would cost more than the locks.
pub(super) const RUN_BODY_BYTES_MAX: usize = 4 << 10;
/// A batch is staged at this size, even if the turn has not ended.
const RUN_BYTES_MAX: usize = 128 << 10;

/// A new batch reserves the size of the previous one, plus that size divided by this. The extra
/// space is for one more message and for removals that are appended to the batch.
const SPARE_PART: usize = 8;

/// The publishes that a channel has collected and not yet staged.
#[derive(Default)]
pub(super) struct Run {
    gathered: Publications,
    /// The size of the previous batch, as an estimate for the next one.
    last_bytes: usize,
}

impl Run {
    /// Returns the number of publishes in the batch.
    pub(super) fn count(&self) -> u32 {
        self.gathered.count
    }

    /// Returns whether another message with a body of this size can be added.
    #[inline]
    pub(super) fn takes(&self, body_bytes: usize) -> bool {
        body_bytes <= RUN_BODY_BYTES_MAX && self.gathered.batch.len() < RUN_BYTES_MAX
    }

    /// Adds a message that differs from `like`, an earlier one in this batch, only in its body and,
    /// if they are given, its properties.
    #[inline(always)]
    pub(super) fn add_alike(&mut self, like: &PutPublish, properties: Option<&[u8]>, body: &[u8]) {
        let run = &mut self.gathered;
        run.blob_bytes += like.again(&mut run.batch, properties, body);
        run.count += 1;
    }
}

impl Channel {
    #[inline]
    pub(super) fn add_to_run(
        &mut self,
        (group, queues): (u32, &[u64]),
        meta: &EntryMeta,
        message: &NewMessage<'_>,
    ) -> PutPublish {
        if self.run.gathered.group != group || !self.run.takes(message.body.len()) {
            self.end_run();
        }
        let run = &mut self.run.gathered;
        if run.count == 0 {
            run.group = group;
            run.batch
                .reserve(self.run.last_bytes + self.run.last_bytes / SPARE_PART);
            run.batch.push(batch::BATCH_VERSION);
        }
        run.count += 1;
        run.blob_bytes += message.blob_len();
        run.logged |= log::is_logged(group, meta);
        batch::put_publish(&mut run.batch, meta, queues.iter().copied(), message)
    }

    /// Stages the batch. Its buffer is not kept, because the channel may be idle from now on.
    pub(super) fn end_run(&mut self) {
        let count = self.run.count();
        if count == 0 {
            return;
        }
        let run = std::mem::take(&mut self.run.gathered);
        self.run.last_bytes = run.batch.len();
        let holder = self.holder.clone();
        let number = (self.mode == ChannelMode::Confirm).then(|| holder.number_run(count));
        let origin = Origin::Channel {
            holder,
            number,
            count,
        };
        origin.departs();
        self.node
            .groups
            .publish_run(&self.node.pressure, run, origin);
    }
}
