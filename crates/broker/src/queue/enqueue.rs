//! Messages of a batch enter a queue, in rows of those that the queue cannot tell apart but by their size.

use std::sync::Arc;

use broker_core::queue::{EntryId, Row};
use broker_core::settings::QueueKind;
use broker_core::{Millis, Timestamp};

use super::admission::Load;
use super::context::QueueContext;
use super::{After, Queue, QueueState, resident};
use crate::format::batch::{BlobPlace, EntryMeta};
use crate::format::message_ref::Batch;

/// Messages that are about to enter, one after the other.
pub(crate) struct Arrivals<'a> {
    /// The others have the ids behind it. None where the queue gives them.
    pub(crate) first_id: Option<EntryId>,
    pub(crate) meta: &'a EntryMeta,
    pub(crate) blobs: &'a [BlobPlace],
}

impl Arrivals<'_> {
    /// Takes its ids from `next_id` on, unless it has its own.
    fn row(&self, next_id: &mut u64) -> Row {
        let first_id = self.first_id.unwrap_or_else(|| {
            let first_id = EntryId(*next_id);
            *next_id += self.blobs.len() as u64;
            first_id
        });
        Row {
            first_id,
            priority: self.meta.priority,
            persistent: self.meta.persistent,
            expires_at: self.meta.expires_at,
            delivery_count: self.meta.delivery_count,
            acquired_count: self.meta.acquired_count,
        }
    }
}

impl Queue {
    /// Messages enter, in order, and are dispatched. Answers the id of the first one that came
    /// without its own.
    pub(crate) fn enqueue<'a>(
        self: &Arc<Self>,
        context: &QueueContext,
        now: Timestamp,
        batch: &Arc<Batch>,
        rows: impl Iterator<Item = Arrivals<'a>>,
        after: &mut After,
    ) -> u64 {
        let mut state = self.state.lock();
        let first_inline_id = state.next_inline_id;
        if !state.deleted {
            self.suspend_if_unsure(context, &mut state);
        }
        let mut priority = None;
        for arrivals in rows {
            let row = arrivals.row(&mut state.next_inline_id);
            if state.ends_empty && state.is_ending(now) {
                let ids = (row.first_id.0..).take(arrivals.blobs.len());
                after.refused.extend(ids.map(EntryId));
            }
            // Until then they go in all the same: members of a group must agree, and the deletion may yet be refused.
            if state.deleted {
                continue;
            }
            // Whoever waits gets messages as they come: priorities order what has to wait.
            let before = priority.replace(row.priority);
            if before.is_some_and(|before| !state.machine.rank_alike(before, row.priority)) {
                self.run(context, now, &mut state, after);
            }
            self.enter_row(
                context,
                now,
                &mut state,
                (batch, row, arrivals.blobs),
                after,
            );
        }
        if !state.deleted {
            self.run(context, now, &mut state, after);
            self.end_at_once(context, now, &mut state, after);
        }
        first_inline_id
    }

    /// Counts the messages of a row and gives them to the machine.
    fn enter_row(
        self: &Arc<Self>,
        context: &QueueContext,
        now: Timestamp,
        state: &mut QueueState,
        (batch, row, blobs): (&Arc<Batch>, Row, &[BlobPlace]),
        after: &mut After,
    ) {
        let (mut arrived, mut published) = (Load::default(), 0);
        for blob in blobs {
            state.memory.enters_at(batch, blob.at, blob.len);
            arrived.add(Load::of(self.logical_bytes(blob.lengths), blob.len.into()));
            // rabbitmq: nobody has published a dead letter
            published += u64::from(!blob.dead_lettered);
        }
        state.arrived.add(arrived);
        state.clients.traffic.publish += published;
        let messages = blobs.iter().map(|blob| {
            let bytes = self.logical_bytes(blob.lengths);
            (resident(batch, blob.at, blob.len), bytes)
        });
        self.take_in(context, now, state, (row, messages), after);
    }

    /// What ends as it arrives had its chance: a consumer that was ready has taken it.
    // rabbitmq: classic queues, a time to live of 0
    fn end_at_once(
        self: &Arc<Self>,
        context: &QueueContext,
        now: Timestamp,
        state: &mut QueueState,
        after: &mut After,
    ) {
        let soon = now + Millis(1);
        let is_due = |next: Timestamp| next <= soon;
        if self.kind == QueueKind::Quorum || !state.machine.next_deadline().is_some_and(is_due) {
            return;
        }
        state.machine.expire(soon, state.scratch.effects());
        self.run(context, now, state, after);
    }
}
