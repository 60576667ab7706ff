//! A replicated queue's part in a change of leader: stepping down on the old leader, and
//! reattaching consumers on the new one. `replication::failover` drives this.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use broker_core::queue::{
    ChannelId, Consumer, ConsumerId, Entry, EntryId, EntryState, EntryView, Pause, QueueError,
    QueueMachine, ReturnCause, Settlement,
};
use broker_core::settings::QueueSettings;
use broker_core::{ConsumerTag, Millis};

use super::context::QueueContext;
use super::delivery_log::DeliveryLog;
use super::{AttachKind, Deferred, Queue, QueueState};
use crate::base::clock;
use crate::client::channel_state::ChannelState;
use crate::format::delivery_state::DeliveryState;
use crate::format::message_ref::MessageRef;

/// Converts a live message for another state machine.
pub(super) fn to_entry(entry: EntryView<'_, MessageRef>) -> Entry<MessageRef> {
    Entry {
        id: entry.id,
        content: entry.content.into_owned(),
        bytes: entry.bytes,
        priority: Some(entry.priority),
        persistent: entry.persistent,
        expires_at: entry.expires_at,
        delivery_count: entry.delivery_count,
        acquired_count: entry.acquired_count,
    }
}

impl Queue {
    /// Drops all consumers and deliveries, which now belong to the new leader. The messages stay as
    /// the log has them.
    pub(crate) fn step_down(&self, context: &QueueContext, settings: &QueueSettings) {
        self.with_state(|state| {
            self.withdraw_unused(context, state, |_, _| true);
            let entries = state.machine.live_from(EntryId(0)).map(to_entry);
            let mut machine = super::new_machine(self.kind, settings);
            for entry in entries {
                machine.restore(entry);
            }
            let mut restore = |record| machine.restore_record(record);
            state
                .machine
                .message_records(EntryId(0)..EntryId(u64::MAX), &mut restore);
            state
                .machine
                .remembered_records(0, usize::MAX, &mut restore);
            state.replace_machine(machine);
        });
    }

    /// Returns the limits at which the leader of a replicated queue refuses messages, if it ever does.
    pub(crate) fn rejecting_limits(&self) -> Option<[u64; 3]> {
        let state = self
            .lock_unloaded()
            .filter(|_| self.driver.is_replicated())?;
        state.machine.rejecting_limits()
    }

    /// Returns whether this node has stopped leading since the caller checked. Must be called under
    /// the queue's lock.
    ///
    /// The request is then treated as if it had arrived just before the step-down: the client holds
    /// no messages, and its consumers are attached again. Otherwise its close would reach only the
    /// next leader, and it would hold messages here forever once this node leads again.
    pub(super) fn has_stepped_down(&self, context: &QueueContext, _locked: &QueueState) -> bool {
        !context.leads(self.driver)
    }

    /// Applies a requeue that an earlier leader handled, unless this leader has acted on the
    /// message since.
    pub(crate) fn restore_returned(
        self: &Arc<Self>,
        context: &QueueContext,
        id: EntryId,
        counted: DeliveryState,
        deferred: &mut Deferred,
    ) {
        self.with_state(|state| {
            let is_new = state.machine.entry(id).is_some_and(|entry| {
                matches!(
                    entry.state,
                    EntryState::Ready | EntryState::Delayed { .. } | EntryState::Scheduled { .. }
                ) && entry.acquired_count <= counted.acquired_count
            });
            if is_new && counted.restore(&mut state.machine, id) {
                state.checkpoint.record_return(id, counted);
            }
        });
        self.enforce_rules(context, deferred);
    }

    /// Adds a consumer together with the unacked deliveries that it has from an earlier leader.
    ///
    /// If the consumer already exists, it is kept. Its deliveries that are not in `held` are
    /// requeued, because either the delivery or its ack was lost.
    pub(crate) fn reattach_consumer(
        self: &Arc<Self>,
        context: &QueueContext,
        channel: &Arc<ChannelState>,
        consumer: Consumer,
        held: &[EntryId],
        kind: AttachKind,
        deferred: &mut Deferred,
    ) -> Result<(), QueueError> {
        let now = clock::now();
        let id = consumer.id;
        let Some(mut state) = self.lock() else {
            return Err(QueueError::BeingDeleted);
        };
        if self.has_stepped_down(context, &state) {
            return Ok(());
        }
        let is_ending = state.is_deleting(now);
        let (machine, effects) = state.machine_and_effects();
        let tag = if channel.connection.is_remote() {
            ConsumerTag::new(id.0.to_string())
        } else {
            consumer.tag.clone()
        };
        match machine.unacked_of(id) {
            Some(given) => {
                let kept: BTreeSet<EntryId> = held.iter().copied().collect();
                let given = given.into_iter();
                let unclaimed: Vec<EntryId> = given.filter(|entry| !kept.contains(entry)).collect();
                let back = Settlement::requeue(ReturnCause::NodeDown);
                machine.settle(now, channel.id, &unclaimed, back, effects);
                machine.resume(id, Pause::from_bits(u8::MAX));
                machine.pause(id, consumer.paused);
                machine.set_prefetch(id, consumer.prefetch);
            }
            None if is_ending => return Err(QueueError::BeingDeleted),
            None => {
                if kind == AttachKind::New {
                    machine.check_consumer_limit(context.is_resyncing(self.driver))?;
                }
                machine.add_consumer(now, consumer, effects)?;
                machine.set_connection(id, channel.connection.id.0);
                if channel.connection.is_remote() {
                    machine.require_receipts(id);
                }
            }
        }
        machine.restore_unacked(now, channel.id, Some(id), held);
        state.clients.add_consumer(channel, id, tag);
        self.run(context, now, &mut state, deferred);
        Ok(())
    }

    /// Handles a report that this consumer was the single active one. After the resync it is too
    /// late, and the nodes are told which consumer is active instead.
    pub(crate) fn restore_active_consumer(
        self: &Arc<Self>,
        context: &QueueContext,
        consumer: ConsumerId,
        deferred: &mut Deferred,
    ) {
        self.with_machine(context, deferred, |machine, _, effects| {
            if context.is_resyncing(self.driver) || machine.awaits_active_consumer() {
                machine.restore_active_consumer(consumer, effects);
            }
        });
        self.with_state(|state| self.announce_active_consumer(context, state));
    }

    /// Prepares the queue for its first deliveries under this leader. Does no harm if repeated.
    pub(super) fn take_over(&self, context: &QueueContext, state: &mut QueueState) {
        // The journal is still being replayed while the groups are closed.
        if state.has_taken_over() || !context.groups.is_open() {
            return;
        }
        state.take_over(self.driver);
        if let Some(peers) = context.peers().filter(|_| self.driver.is_replicated())
            && let Some(has_active_consumer) = peers.absent_clients(self)
        {
            let deliveries = state.recorded_deliveries().into_iter();
            if state
                .machine
                .hold_for_absent(clock::now(), deliveries, has_active_consumer)
            {
                peers.holds_for_absent(self.id);
            }
        }
    }

    /// Requeues what was kept for the nodes that were missing from the resync, and that no channel has
    /// claimed. As for any lost delivery, a transfer counts nothing.
    pub(crate) fn release_absent(
        self: &Arc<Self>,
        context: &QueueContext,
        deferred: &mut Deferred,
    ) {
        let cause = ReturnCause::ConnectionLost.excused_if(context.leads_by_transfer(self.driver));
        self.with_machine(context, deferred, |machine, now, effects| {
            machine.release_absent(now, cause, effects);
        });
    }

    /// Gives a channel's deliveries the ages that they had under the previous leader.
    pub(crate) fn restore_delivery_times(
        self: &Arc<Self>,
        context: &QueueContext,
        channel: ChannelId,
        ages: &BTreeMap<EntryId, Millis>,
        deferred: &mut Deferred,
    ) {
        self.with_machine(context, deferred, |machine, now, _| {
            machine.restore_delivery_times(now, channel, ages);
        });
    }

    /// Tells the nodes which consumer of a replicated queue is the single active one, if any is.
    /// Does nothing during a resync, when the choice is provisional.
    pub(super) fn announce_active_consumer(&self, context: &QueueContext, state: &QueueState) {
        if let Some(consumer) = state.machine.active_consumer() {
            self.announce_activation(context, Some(consumer));
        }
    }

    /// Like `announce_active_consumer`, for a change, after which there may be none.
    pub(super) fn announce_activation(&self, context: &QueueContext, consumer: Option<ConsumerId>) {
        if self.driver.is_replicated()
            && !context.is_resyncing(self.driver)
            && let Some(peers) = context.peers()
        {
            peers.consumer_activated(self.id, consumer);
        }
    }
}

impl QueueState {
    /// Replaces the state machine with one that has no consumers or unacked deliveries, and applies
    /// the recorded delivery states to it.
    pub(crate) fn replace_machine(&mut self, machine: QueueMachine<MessageRef>) {
        self.reset_balance();
        self.machine = machine;
        self.mark_arrival_times_inexact();
        self.machine.empty_token_bucket();
        for (id, counted) in self.checkpoint.delivery_states() {
            counted.restore(&mut self.machine, id);
        }
        self.scratch.effects().clear();
        self.scratch.release();
        self.clients.take_all();
        self.deadline = super::NO_DEADLINE;
        self.read_ahead = None;
        self.delivery_log = DeliveryLog::default();
        self.forget_dead_letters_in_flight();
    }
}
