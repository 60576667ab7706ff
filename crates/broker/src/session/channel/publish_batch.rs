//! Batches a channel's publishes within one turn, with one batch for each group.
//!
//! The messages of a [`PublishBatch`] get their sequence numbers, are counted and are staged all at
//! once. A single message therefore takes no lock and touches no memory that another thread uses.
//! Any other publish on the channel flushes the batch first, which preserves the order. Each queue
//! belongs to one group, so the order between groups does not matter.

use std::mem;
use std::ops::Range;
use std::sync::Arc;

use broker_core::channel::ChannelMode;
use broker_core::metadata::{GROUPS_MAX, GroupId};
use smallvec::SmallVec;

use super::Channel;
use crate::format::batch::{self, EncodedPublish, EntryMeta, NewMessage};
use crate::log::completion::{CommitReceipt, Completion};
use crate::log::{self, EncodedPublishes};

/// A larger body is staged separately, because the extra copy would cost more than the locks.
pub(super) const BATCHED_BODY_BYTES_MAX: usize = 4 << 10;
/// A batch is staged at this size, even if the turn has not ended.
const PUBLISH_BATCH_BYTES_MAX: usize = 128 << 10;

/// A new batch reserves the size of the previous one, plus that size divided by this. The extra
/// space is for one more message and for removals that are appended to the batch.
const SPARE_DIVISOR: usize = 8;
/// That size falls by at most itself divided by this. A turn that fills a batch ends with a small one, and
/// the next turn would otherwise copy its batch several times as it grows.
const DECAY_DIVISOR: usize = 16;

/// The publishes that a channel has collected and not yet staged.
#[derive(Default)]
pub(super) struct PublishBatch {
    /// The publishes for the group of the last one.
    current: GroupBatch,
    /// The publishes for other groups. Bounded by the number of groups.
    others: Vec<GroupBatch>,
    /// The number of publishes.
    count: u32,
    /// The position of the first of the latest consecutive publishes for `current`.
    run_start: u32,
    /// Set if the publishes are those of a transaction commit.
    receipt: Option<Arc<CommitReceipt>>,
    /// The largest size among the previous group batches, as an estimate for the next ones.
    last_bytes: usize,
}

/// The publishes for one group.
#[derive(Default)]
struct GroupBatch {
    encoded: EncodedPublishes,
    /// Their positions among all publishes of the [`PublishBatch`].
    runs: SmallVec<Range<u32>, 2>,
}

impl PublishBatch {
    /// Returns the number of publishes in the batch.
    pub(super) fn count(&self) -> u32 {
        self.count
    }

    /// Returns whether another message with a body of this size can be added.
    #[inline]
    pub(super) fn has_capacity_for(&self, body_bytes: usize) -> bool {
        body_bytes <= BATCHED_BODY_BYTES_MAX
            && self.current.encoded.batch.len() < PUBLISH_BATCH_BYTES_MAX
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
        let run = &mut self.current.encoded;
        run.blob_bytes += like.append_similar(&mut run.batch, properties, body);
        run.count += 1;
        self.count += 1;
    }

    /// Makes the publishes in the batch report their outcomes to a transaction commit.
    pub(super) fn report_to(&mut self, receipt: &Arc<CommitReceipt>) {
        self.receipt.get_or_insert_with(|| receipt.clone());
    }

    /// Records the positions of the latest consecutive publishes for the current group.
    fn end_run(&mut self) {
        let start = mem::replace(&mut self.run_start, self.count);
        if start < self.count {
            self.current.runs.push(start..self.count);
        }
    }

    /// Makes the batch of another group the current one.
    fn switch_to(&mut self, group: GroupId) {
        self.end_run();
        let mut others = self.others.iter_mut();
        match others.find(|other| other.encoded.group == group) {
            Some(known) => mem::swap(known, &mut self.current),
            None => self.others.push(mem::take(&mut self.current)),
        }
    }
}

impl Channel {
    #[inline]
    pub(super) fn add_to_batch(
        &mut self,
        (group, queues): (GroupId, &[u64]),
        meta: &EntryMeta,
        message: &NewMessage<'_>,
    ) -> EncodedPublish {
        if self.batch.count > 0 && self.batch.current.encoded.group != group {
            self.batch.switch_to(group);
        }
        if !self.batch.has_capacity_for(message.body.len()) {
            self.flush_batch();
        }
        self.batch.count += 1;
        let run = &mut self.batch.current.encoded;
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
        self.batch.end_run();
        let PublishBatch {
            mut current,
            mut others,
            receipt,
            last_bytes,
            ..
        } = mem::take(&mut self.batch);
        let (channel, node) = (&self.state, &self.node);
        if !others.is_empty() && node.engine.redirects.has_any() {
            // A queue that was converted during this turn has two groups, and its classic one comes first.
            others.push(mem::take(&mut current));
            others.sort_by_key(|batch| (1..=GROUPS_MAX).contains(&batch.encoded.group.0));
            current = others.pop().unwrap_or_default();
        }
        let first = (self.mode == ChannelMode::Confirm).then(|| channel.register_publishes(count));
        channel.connection.submit(count.into());
        let mut bytes_max = last_bytes - last_bytes / DECAY_DIVISOR;
        for GroupBatch { encoded, runs } in others.into_iter().chain([current]) {
            bytes_max = encoded.batch.len().max(bytes_max);
            if receipt.is_some() {
                let part = |_| Completion::publish(channel, None, receipt.as_ref());
                let parts = (0..encoded.count).map(part);
                node.engine.stage_batch(channel, encoded, parts);
                continue;
            }
            let completions = runs.into_iter().map(|run| {
                let first_seq = first.map(|first| first + u64::from(run.start));
                Completion::publishes(channel, first_seq, run.end - run.start)
            });
            node.engine.stage_batch(channel, encoded, completions);
        }
        self.batch.last_bytes = bytes_max;
    }
}
