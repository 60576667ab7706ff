//! The driver's part in work queues: it reads delivery times and keys from messages, logs the
//! leader's decisions about keys, and saves the records that a start needs.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use amqp::Properties;
use broker_core::Timestamp;
use broker_core::queue::{ArrivalRules, EntryId, KeyDecisions, WorkNote, WorkRecord};
use broker_core::work_queue::{WorkAttributes, delivery_time};
use storage::{AppendixUpdate, StorageError};

use super::context::QueueContext;
use super::{Deferred, Queue, QueueState};
use crate::base::clock;
use crate::format::batch::{Blob, EntryMeta, IdList};
use crate::format::work_records;
use crate::stats::incidents::IncidentKind;

/// The version of the next update of any appendix.
static APPENDIX_VERSION: AtomicU64 = AtomicU64::new(1);

/// What a queue has read from a message.
#[derive(Default)]
pub(crate) struct ReadAttributes {
    pub(crate) attributes: WorkAttributes,
    /// The type of a delivery time that is not an integer.
    pub(super) invalid_type: Option<&'static str>,
}

/// Returns the time from which the TTLs of a message count that is read from the log again. Once the clock has
/// been set, that may have made it due at any time until now.
pub(crate) fn restored_ttl_start(due: Option<Timestamp>, published_at: Timestamp) -> Timestamp {
    let start = due
        .map(clock::from_wall)
        .unwrap_or_default()
        .max(published_at);
    if due.is_some() && clock::wall_ahead_ms() != 0 {
        return start.max(clock::now());
    }
    start
}

impl ReadAttributes {
    /// Returns the time from which the TTLs of a message with this meta count.
    pub(crate) fn ttl_start(&self, meta: &EntryMeta) -> Timestamp {
        self.attributes
            .due
            .map(clock::from_wall)
            .unwrap_or_default()
            .max(meta.published_at)
    }
}

impl Queue {
    /// Returns whether messages with this meta may have attributes in this queue.
    #[inline]
    pub(crate) fn reads_attributes(&self, state: &QueueState, meta: &EntryMeta) -> bool {
        // The header applies when a delayed exchange has released the message.
        state.machine.work_settings().is_some() || meta.has_delivery_time && !self.is_delay_store()
    }

    /// Reads a message's attributes. Call it only if [`Queue::reads_attributes`].
    pub(crate) fn attributes_of(
        state: &QueueState,
        meta: &EntryMeta,
        logged: Option<ArrivalRules>,
        blob: &Blob<'_>,
    ) -> ReadAttributes {
        let properties = Properties::trusted(blob.properties);
        let keys = state.machine.work_settings().map(|settings| {
            let mut keys = WorkAttributes::keys_of(settings, properties, &blob.routing_key.bytes());
            if keys.key.is_some() && logged.is_some_and(|own| !state.machine.reads_keys_like(own)) {
                keys.key = None;
            }
            keys
        });
        let due = if meta.has_delivery_time {
            delivery_time(properties)
        } else {
            Ok(None)
        };
        ReadAttributes {
            attributes: WorkAttributes {
                due: due.unwrap_or_default(),
                is_moved: meta.is_moved,
                ..keys.unwrap_or_default()
            },
            invalid_type: due.err(),
        }
    }

    pub(super) fn report_invalid_header(
        &self,
        context: &QueueContext,
        state: &mut QueueState,
        type_name: &'static str,
    ) {
        let throttle = &mut state.throttles.get_or_insert_default().invalid_headers;
        if let Some(messages) = throttle.add(clock::now(), 1) {
            context.report_incident(
                self,
                IncidentKind::InvalidHeader {
                    type_name,
                    messages,
                },
            );
        }
    }

    /// Keeps the records of removed messages with their removals, and logs the decisions about keys with
    /// the removals collected so far.
    #[inline(never)]
    pub(super) fn log_work_changes(&self, context: &QueueContext, state: &mut QueueState) {
        let is_replicated = self.driver.is_replicated();
        state.machine.take_departed_records(|record| {
            if is_replicated {
                state
                    .delivery_log
                    .removals_or_default()
                    .records
                    .push(record);
            }
        });
        let has_removals = !state.scratch.removed().is_empty();
        if !(has_removals || context.leads(self.driver) && context.groups.is_open()) {
            return;
        }
        if let Some(decisions) = state.machine.take_key_decisions()
            && let Some(group) = self.driver.group()
        {
            let mut gone = std::mem::take(state.scratch.removed());
            let ended = state.delivery_log.removals_mut().filter(|_| has_removals);
            // The driver may not have handled the removal of a duplicate yet. Logging it twice is harmless.
            let removed = decisions
                .forgotten
                .iter()
                .filter(|id| state.machine.entry(**id).is_none());
            gone.extend(removed);
            gone.sort_unstable();
            gone.dedup();
            context
                .groups
                .log_key_decisions(group, self.id, decisions, &gone, ended);
        }
        let keys = state.machine.take_overflowed_keys();
        if keys > 0
            && let Some(keys) = state
                .throttles
                .get_or_insert_default()
                .forgotten_keys
                .add(clock::now(), keys)
        {
            context.report_incident(self, IncidentKind::DeduplicationOverflow { keys });
        }
    }

    /// Returns the deduplication keys of those of the messages that are live and have one.
    pub(crate) fn deduplication_keys(
        &self,
        entries: &[u64],
    ) -> Vec<broker_core::work_queue::KeyHash> {
        let keys = self.with_state(|state| {
            let ids = entries.iter().copied().map(EntryId);
            Vec::from_iter(ids.filter_map(|id| state.machine.deduplication_key_of(id)))
        });
        keys.unwrap_or_default()
    }

    /// Applies the decisions that are in the log.
    pub(crate) fn restore_key_decisions(
        &self,
        decisions: &KeyDecisions,
    ) -> Result<(), StorageError> {
        let noted = decisions.notes.iter().map(WorkNote::id);
        let ids = decisions.forgotten.iter().copied().chain(noted);
        let last = ids.fold(decisions.decided_up_to, EntryId::max);
        let restored = self.with_state_unloaded(|state| {
            state.load_below(last.0.saturating_add(1))?;
            state.machine.restore_key_decisions(decisions);
            Ok(())
        });
        restored.unwrap_or(Ok(()))
    }

    /// Dispatches the messages of the ordered groups that have waited for these removals.
    pub(crate) fn on_removals_committed(
        self: &Arc<Self>,
        context: &QueueContext,
        entries: IdList<'_>,
        deferred: &mut Deferred,
    ) {
        let has_released = self.with_state_unloaded(|state| {
            let ids = entries.iter().map(EntryId);
            state.machine.has_groups() && state.machine.on_removals_committed(clock::now(), ids)
        });
        if has_released == Some(true) {
            self.with_machine(context, deferred, |_, _, _| {});
        }
    }

    /// Empties the token bucket, unless this node runs the queue now and so knows its deliveries.
    pub(crate) fn limit_first_deliveries(&self, context: &QueueContext) {
        if context.is_starting()
            || !context.groups.is_open()
            || !context.leads(self.driver)
            || context.is_resyncing(self.driver)
        {
            self.with_state_unloaded(|state| state.machine.empty_token_bucket());
        }
    }

    /// Returns the records of the messages whose removals are not committed.
    pub(crate) fn uncommitted_records(&self, context: &QueueContext) -> Vec<WorkRecord> {
        let mut records = Vec::new();
        if let Some(group) = self.driver.group() {
            context
                .groups
                .for_each_pending_removal(group, self.id, |removed| {
                    records.extend(&removed.records)
                });
        }
        records
    }

    /// Returns the change of the checkpoint's appendix. See `storage::Owner::appendix`.
    pub(crate) fn appendix_update(
        &self,
        context: &QueueContext,
        stored: Option<Option<u64>>,
    ) -> Option<AppendixUpdate> {
        self.with_state(|state| {
            let uncommitted = self.uncommitted_records(context);
            let is_needed =
                state.machine.has_work_state() || stored.is_some() || !uncommitted.is_empty();
            // No update has version 0.
            is_needed
                .then(|| state.save_records(stored.map(Option::unwrap_or_default), &uncommitted))
        })?
    }

    /// Removes those of the messages that no consumer has, and returns their number. Returns `None`
    /// if this node cannot know that, because it does not lead the queue or has only just begun to, or
    /// because a conversion would no longer follow the removal.
    pub(crate) fn discard(
        self: &Arc<Self>,
        context: &QueueContext,
        entries: &[EntryId],
        deferred: &mut Deferred,
    ) -> Option<u64> {
        let mut removed = None;
        self.with_machine(context, deferred, |machine, now, effects| {
            if !context.is_fenced(self.driver) && !context.seals.is_cut(self.id) {
                machine.catch_up(now, effects);
                removed = Some(machine.discard_waiting(entries, effects));
            }
        });
        removed
    }
}

impl QueueState {
    /// Returns the update for an appendix of this version, or for none.
    pub(crate) fn save_records(
        &mut self,
        saved: Option<u64>,
        uncommitted: &[WorkRecord],
    ) -> AppendixUpdate {
        let version = APPENDIX_VERSION.fetch_add(1, Ordering::Relaxed);
        let mut bytes = Vec::new();
        let put = |record| work_records::put(&mut bytes, record);
        let replaces = self
            .machine
            .save_records((saved, version), uncommitted, put);
        AppendixUpdate {
            replaces,
            bytes,
            version,
        }
    }
}
