//! Enqueues the messages of a batch. A *run* is a sequence of messages that differ only in size as
//! far as the queue is concerned, and is enqueued in one call.

use std::sync::Arc;

use broker_core::queue::{EntryId, Row};
use broker_core::settings::QueueKind;
use broker_core::{Millis, Timestamp};

use super::admission::Load;
use super::context::QueueContext;
use super::{After, Queue, QueueState, resident};
use crate::format::batch::{BlobPlace, EntryMeta};
use crate::format::message_ref::Batch;

/// A run of messages to be enqueued.
pub(crate) struct Arrivals<'a> {
    /// The id of the first message, which the others follow. `None` if the queue assigns the ids.
    pub(crate) first_id: Option<EntryId>,
    pub(crate) meta: &'a EntryMeta,
    pub(crate) blobs: &'a [BlobPlace],
}

impl Arrivals<'_> {
    /// Converts the run for the state machine. Without ids of its own, it takes them from
    /// `next_id`.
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
    /// Enqueues the runs in order and dispatches. Returns the first id that the queue assigned
    /// itself.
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
            // Until the queue is deleted, even refused messages are enqueued: the members of a
            // group must agree, and the deletion may still fail.
            if state.deleted {
                continue;
            }
            // Dispatch before the priority changes. Waiting consumers get messages in order of
            // arrival, and priorities order only the backlog.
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

    /// Counts a run in the memory accounting and the statistics, and passes it to the machine.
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
            // rabbitmq: dead letters do not count as publishes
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

    /// Expires the messages that are due on arrival. Any consumer that was ready has already
    /// received them.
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
