//! Enqueues the messages of a batch. A *run* is a sequence of messages that differ only in size as
//! far as the queue is concerned, and is enqueued in one call.

use std::iter;
use std::sync::Arc;

use broker_core::queue::{ArrivalRules, EnqueueRun, EntryId, QueueCounts};
use broker_core::queue_forecast::MessageVolume;
use broker_core::settings::QueueKind;
use broker_core::{Millis, Timestamp};

use super::admission::{Load, QueueSize};
use super::context::QueueContext;
use super::{Deferred, Queue, QueueState, resident};
use crate::base::clock;
use crate::format::batch::{Blob, BlobSpan, EntryMeta};
use crate::format::message_ref::{MessageRef, ResidentBatch};

/// A run of messages to be enqueued.
pub(crate) struct IncomingRun<'a> {
    /// The id of the first message, which the others follow. `None` if the queue assigns the ids.
    pub(crate) first_id: Option<EntryId>,
    pub(crate) meta: &'a EntryMeta,
    /// The rules that were logged with the messages. Without any, the queue's present ones apply.
    pub(crate) rules: Option<ArrivalRules>,
    pub(crate) blobs: &'a [BlobSpan],
}

impl IncomingRun<'_> {
    /// Converts the run for the state machine. Without ids of its own, it takes them from
    /// `next_id`.
    fn to_enqueue_run(&self, next_id: &mut u64) -> EnqueueRun {
        let first_id = self.first_id.unwrap_or_else(|| {
            let first_id = EntryId(*next_id);
            *next_id += self.blobs.len() as u64;
            first_id
        });
        EnqueueRun {
            first_id,
            priority: self.meta.priority,
            persistent: self.meta.persistent,
            expires_at: self.meta.expires_at,
            delivery_count: self.meta.delivery_count,
            acquired_count: self.meta.acquired_count,
            sender: self.meta.sender,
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
        batch: &Arc<ResidentBatch>,
        rows: impl Iterator<Item = IncomingRun<'a>>,
        deferred: &mut Deferred,
    ) -> u64 {
        let Some(mut state) = self.lock() else {
            return 0;
        };
        let first_inline_id = state.next_transient_id;
        let is_starting =
            !state.deleted && self.suspend_if_fenced(context, &mut state) && context.is_starting();
        let mut priority = None;
        for arrivals in rows {
            // A starting node may not have the time of its cluster yet.
            let now = if is_starting && arrivals.meta.published_at.0 > 0 {
                arrivals.meta.published_at
            } else {
                now
            };
            let row = arrivals.to_enqueue_run(&mut state.next_transient_id);
            if context.observer.is_some() && arrivals.first_id.is_none() {
                for (span, id) in arrivals.blobs.iter().zip(row.first_id.0..) {
                    let blob = &batch.bytes[span.at as usize..][..span.len as usize];
                    context.observe_arrival(self.id, EntryId(id), blob);
                }
            }
            if state.is_deleting_if_empty && state.is_deleting(now)
                || context.seals.contains(self.id)
            {
                let ids = (row.first_id.0..).take(arrivals.blobs.len());
                deferred.refused.extend(ids.map(EntryId));
            }
            // Until the queue is deleted, even refused messages are enqueued: the members of a
            // group must agree, and the deletion may still fail.
            if state.deleted {
                continue;
            }
            // Dispatch before the priority changes. Waiting consumers get messages in order of
            // arrival, and priorities order only the backlog.
            let before = priority.replace(row.priority);
            if before.is_some_and(|before| !state.machine.same_priority_level(before, row.priority))
            {
                self.run(context, now, &mut state, deferred);
            }
            let present_ttl = arrivals
                .rules
                .map(|logged| state.machine.replace_ttl(logged.ttl));
            self.count_and_enqueue(context, now, &mut state, (batch, row, &arrivals), deferred);
            if let Some(ttl) = present_ttl {
                state.machine.replace_ttl(ttl);
            }
        }
        if !state.deleted {
            self.run(context, now, &mut state, deferred);
            self.expire_zero_ttl(context, now, &mut state, deferred);
        }
        first_inline_id
    }

    /// Counts a run in the memory accounting and the statistics, and passes it to the machine.
    fn count_and_enqueue(
        self: &Arc<Self>,
        context: &QueueContext,
        now: Timestamp,
        state: &mut QueueState,
        (batch, row, run): (&Arc<ResidentBatch>, EnqueueRun, &IncomingRun<'_>),
        deferred: &mut Deferred,
    ) {
        let blobs = run.blobs;
        let (mut arrived, mut published) = (Load::default(), 0);
        for blob in blobs {
            state.memory.add_at(batch, blob.at, blob.len);
            arrived.add(Load::of(self.logical_bytes(blob.lengths), blob.len.into()));
            // rabbitmq: dead letters do not count as publishes
            published += u64::from(!blob.dead_lettered);
        }
        state.arrived.add(arrived);
        state.record_arrival_time(row.first_id, now);
        state.clients.traffic.publish += published;
        if row.persistent || self.kind == QueueKind::Quorum {
            self.record_stored_arrivals(state, now, arrived);
        }
        if self.reads_attributes(state, run.meta) {
            return self.enqueue_singly(context, now, state, (batch, row, run), deferred);
        }
        let messages = blobs.iter().map(|blob| {
            let bytes = self.logical_bytes(blob.lengths);
            (resident(batch, blob.at, blob.len), bytes)
        });
        if state.machine.is_limited_with_zero_ttl(now, row.expires_at) {
            return self.enqueue_expiring(context, now, state, (row, messages), deferred);
        }
        self.enqueue_run(context, now, state, (row, messages), deferred);
    }

    /// Delivers or expires each message with a TTL of 0 before the next one arrives, so that they do
    /// not add up to the length limit.
    #[inline(never)]
    fn enqueue_expiring(
        self: &Arc<Self>,
        context: &QueueContext,
        now: Timestamp,
        state: &mut QueueState,
        (row, messages): (EnqueueRun, impl Iterator<Item = (MessageRef, u32)>),
        deferred: &mut Deferred,
    ) {
        for (message, id) in messages.zip(row.first_id.0..) {
            let first_id = EntryId(id);
            let alone = (EnqueueRun { first_id, ..row }, iter::once(message));
            self.enqueue_run(context, now, state, alone, deferred);
            self.run(context, now, state, deferred);
            self.expire_zero_ttl(context, now, state, deferred);
        }
    }

    /// Passes the messages of a run to the machine one by one, with their work queue attributes.
    #[inline(never)]
    fn enqueue_singly(
        self: &Arc<Self>,
        context: &QueueContext,
        now: Timestamp,
        state: &mut QueueState,
        (batch, row, run): (&Arc<ResidentBatch>, EnqueueRun, &IncomingRun<'_>),
        deferred: &mut Deferred,
    ) {
        let expiration = row.expires_at.map(|at| at.since(run.meta.published_at));
        for (span, id) in run.blobs.iter().zip(row.first_id.0..) {
            let blob = batch
                .bytes
                .get(span.at as usize..)
                .and_then(|rest| Blob::parse(rest.get(..span.len as usize)?));
            let read = blob
                .map(|blob| Self::attributes_of(state, run.meta, run.rules, &blob))
                .unwrap_or_default();
            if let Some(type_name) = read.invalid_type {
                self.report_invalid_header(context, state, type_name);
            }
            let row = EnqueueRun {
                first_id: EntryId(id),
                expires_at: expiration.map(|span| read.ttl_start(run.meta) + span),
                ..row
            };
            let message = (
                resident(batch, span.at, span.len),
                self.logical_bytes(span.lengths),
            );
            self.enqueue_with_attributes(
                context,
                now,
                state,
                (row, &read.attributes, message),
                deferred,
            );
        }
    }

    /// Reports the messages that a stream has appended to admission control. Returns whether parked
    /// messages may be admitted.
    pub(crate) fn report_stream_size(&self, context: &QueueContext, arrived: Load) -> bool {
        // A stream has no capacity, and its memory is not that of a queue.
        let size = QueueSize {
            counts: &QueueCounts::default(),
            resident_bytes: 0,
        };
        let admission = &self.admission;
        !admission.is_unrestricted()
            && admission.size_changed(context, self, clock::now(), size, arrived)
    }

    /// Counts messages that are written to disk, for the queue's disk forecast. Call it before they
    /// are enqueued.
    #[inline]
    pub(crate) fn record_stored_arrivals(&self, state: &mut QueueState, at: Timestamp, load: Load) {
        let arrived = MessageVolume {
            messages: load.messages,
            bytes: load.bytes,
        };
        let machine = &state.machine;
        let stored = || MessageVolume::stored(self.kind, &machine.counts());
        let arrivals = state.arrivals.get_or_insert_default();
        arrivals.stored.record(at, arrived, stored);
    }

    /// Expires the messages that are due on arrival. Any consumer that was ready has already
    /// received them.
    // rabbitmq: classic queues, a time to live of 0
    fn expire_zero_ttl(
        self: &Arc<Self>,
        context: &QueueContext,
        now: Timestamp,
        state: &mut QueueState,
        deferred: &mut Deferred,
    ) {
        let soon = now + Millis(1);
        let is_due = |next: Timestamp| next <= soon;
        if self.kind == QueueKind::Quorum || !state.machine.next_deadline().is_some_and(is_due) {
            return;
        }
        state.machine.expire(soon, state.scratch.effects());
        self.run(context, now, state, deferred);
    }
}
