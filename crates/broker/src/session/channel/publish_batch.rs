//! Publishes of one turn that go to the same group: gathered by their channel, and numbered, counted and staged as
//! one. So a message takes no lock and touches nothing that another thread does.
//!
//! Whatever else the channel publishes ends the run first, which keeps the order. Must not know routing or gates.

use broker_core::channel::ChannelMode;

use super::Channel;
use crate::format::batch::{self, EntryMeta, NewMessage, PutPublish};
use crate::log::completion::Origin;
use crate::log::{self, Publications};

/// A larger body is staged by itself: one more copy of it would cost more than its locks.
pub(super) const RUN_BODY_BYTES_MAX: usize = 4 << 10;
/// Bytes after which a run is staged, whether the turn ends or not.
const RUN_BYTES_MAX: usize = 128 << 10;

/// This part more than the last run took is reserved: for one more message, and for ends that ride along.
const SPARE_PART: usize = 8;

/// What a channel has gathered.
#[derive(Default)]
pub(super) struct Run {
    gathered: Publications,
    /// Length of the last one: the next may be as long.
    last_bytes: usize,
}

impl Run {
    /// Publishes that are not staged yet.
    pub(super) fn count(&self) -> u32 {
        self.gathered.count
    }

    /// Whether it goes on with one more message, of so many bytes.
    #[inline]
    pub(super) fn takes(&self, body_bytes: usize) -> bool {
        body_bytes <= RUN_BODY_BYTES_MAX && self.gathered.batch.len() < RUN_BYTES_MAX
    }

    /// One more, that differs from one of this run in its body, and in these properties if any.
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

    /// Stages what was gathered. No memory is kept: the channel may be idle from here on.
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
