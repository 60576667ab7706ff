//! Executes the effects that the state machine of a queue returns.

use std::sync::Arc;

use broker_core::dead_letter::{DeadLetterCause, DeadLetterWay, DeathReason};
use broker_core::metadata::QueueDeleteReason;
use broker_core::queue::{ChannelId, Effect, EnqueueRefusal, EntryId, RemovalReason};
use broker_core::settings::QueueKind;
use broker_core::{ConsumerTag, Timestamp};

use super::context::QueueContext;
use super::dead_letter::DeadLetterEffect;
use super::deliver::deliver;
use super::observer::QueueEvent;
use super::{Deferred, Queue, QueueState, UnreadableDelivery};
use crate::base::clock;
use crate::format::delivery_state::RequeueState;
use crate::format::message_ref::MessageRef;
use crate::stats::deaths::DeathStrategy;
use crate::stats::incidents::IncidentKind;

impl Queue {
    /// Executes the pending effects in order, with the deliveries first and batched by channel.
    /// Returns the deliveries whose message cannot be read.
    pub(super) fn execute_effects(
        self: &Arc<Self>,
        context: &QueueContext,
        now: Timestamp,
        state: &mut QueueState,
        deferred: &mut Deferred,
    ) -> Vec<UnreadableDelivery> {
        if state.scratch.effects().is_empty() {
            return Vec::new();
        }
        let mut effects = std::mem::take(state.scratch.effects());
        let are_routine = effects.iter().all(is_delivery_or_ack);
        if !are_routine || state.machine.records_acks() {
            self.add_effects_to_history(context, state, &mut effects, (now, deferred.initiator));
        }
        if !are_routine && effects.iter().any(|one| matches!(one, Effect::TimedOut(_))) {
            deferred
                .timed_out
                .extend(self.timeout_incidents(state, &effects));
            self.withdraw_timed_out(context, state, &effects);
        }
        if !are_routine && context.is_observed() {
            self.observe_overflows(context, &effects);
        }
        let unreadable = deliver(
            self,
            context,
            now,
            state,
            &effects,
            &mut deferred.trace_copies,
        );
        let acked_before = state.clients.traffic.ack;
        for effect in effects.drain(..) {
            self.execute_effect(context, state, effect, deferred);
        }
        context
            .stats
            .counters
            .acked(state.clients.traffic.ack - acked_before);
        // Put the list back to keep its capacity.
        *state.scratch.effects() = effects;
        if state.checkpoint.needs_merge() {
            state.merge_removed_ranges();
        }
        unreadable
    }

    #[inline(always)]
    pub(super) fn execute_effect(
        &self,
        context: &QueueContext,
        state: &mut QueueState,
        effect: Effect<MessageRef>,
        deferred: &mut Deferred,
    ) {
        match effect {
            // `deliver` has already sent it.
            Effect::Deliver(delivery) => drop(delivery),
            Effect::Refused {
                id,
                content,
                expiry,
                why,
            } => {
                let is_dead_lettered = !state.memory.remove_refused(id, &content);
                if why == EnqueueRefusal::Overflow {
                    if !is_dead_lettered {
                        self.count_removal(context, state, id, RemovalReason::Refused);
                    }
                    self.record_removal(context, state, id, &content, expiry);
                    let throttle = &mut state.throttles.get_or_insert_default().refusals;
                    if let Some(messages) = throttle.add(clock::now(), 1) {
                        context.report_incident(self, IncidentKind::PublishesRefused { messages });
                    }
                }
                deferred.refused.push(id);
            }
            Effect::Removed {
                id,
                content,
                expiry,
                why,
            } => {
                state.memory.remove(&content);
                self.count_removal(context, state, id, why);
                state.clients.traffic.ack += u64::from(why == RemovalReason::Acked);
                if let Some(reason) = death_reason(why) {
                    self.record_death(context, state, reason, DeathStrategy::Disabled, why);
                }
                self.record_removal(context, state, id, &content, expiry);
            }
            Effect::DeadLetter {
                id,
                content,
                expiry,
                reason,
                delivery_count,
                acquired_count,
                kept,
                history,
            } => {
                let letter = DeadLetterEffect {
                    id,
                    content,
                    expiry,
                    reason,
                    delivery_count,
                    acquired_count,
                    kept,
                    history,
                };
                self.enqueue_dead_letter(context, state, letter, deferred);
            }
            Effect::ReadDeadLetter(id) => self.record_unread_dead_letter(context, state, id),
            Effect::DeadLetterPending {
                id,
                reason,
                delivery_count,
                acquired_count,
            } => {
                context.observe(self.id, || QueueEvent::Died(id, reason));
                // Any other death is recorded when its outcome is known.
                let way = state.machine.way_of(DeadLetterCause::Pending(reason));
                if way == DeadLetterWay::KeepUntilConfirmed {
                    let (strategy, outcome) =
                        (DeathStrategy::AtLeastOnce, RemovalReason::DeadLettered);
                    self.record_death(context, state, reason, strategy, outcome);
                }
                let counts = (delivery_count, acquired_count);
                self.record_requeue(
                    context,
                    state,
                    id,
                    counts,
                    RequeueState::DeadLetterPending(reason),
                );
            }
            Effect::PoisonLoop {
                id,
                channel,
                consumer,
                returns,
            } => self.report_poison_loop(context, state, id, (channel, consumer), returns),
            Effect::Returned {
                id,
                delivery_count,
                acquired_count,
                until,
            } => {
                let requeue_state = until.map_or(RequeueState::Ready, RequeueState::Delayed);
                let counts = (delivery_count, acquired_count);
                let record = self.record_requeue(context, state, id, counts, requeue_state);
                let is_awaited = self.driver.is_replicated() || self.kind == QueueKind::Quorum;
                if let Some(record) = record.filter(|_| is_awaited) {
                    state.await_record(id, record);
                }
            }
            Effect::ConsumerCancelled {
                consumer, channel, ..
            } => {
                if let Some(peers) = context.peers() {
                    peers.consumer_removed(consumer);
                }
                let tag = state.clients.remove_consumer(consumer);
                if let (Some(tag), Some(channel)) = (tag, state.clients.channels.get(&channel)) {
                    channel.consumer_cancelled(&tag);
                }
            }
            Effect::TimedOut(_) => {}
            Effect::ActiveConsumer { .. } => {
                self.announce_activation(context, state.machine.active_consumer())
            }
            Effect::QueueExpired => {
                state.mark_deleting(clock::now());
                deferred.delete_reason = Some(QueueDeleteReason::Expired);
            }
        }
    }

    /// Reports what the length limit has chosen before the first delivery among `effects`.
    #[cold]
    fn observe_overflows(&self, context: &QueueContext, effects: &[Effect<MessageRef>]) {
        for effect in effects {
            match effect {
                Effect::Deliver(_) => break,
                Effect::Removed {
                    id,
                    why: RemovalReason::MaxLength,
                    ..
                }
                | Effect::DeadLetter {
                    id,
                    reason: DeathReason::MaxLength,
                    kept: false,
                    ..
                }
                | Effect::DeadLetterPending {
                    id,
                    reason: DeathReason::MaxLength,
                    ..
                } => context.observe(self.id, || QueueEvent::Overflowed(*id)),
                _ => {}
            }
        }
    }

    fn report_poison_loop(
        &self,
        context: &QueueContext,
        state: &QueueState,
        id: EntryId,
        giver: (ChannelId, Option<ConsumerTag>),
        returns: u32,
    ) {
        let channel = state.clients.channels.get(&giver.0);
        let client = channel.map_or_else(String::new, |channel| channel.client_and_number().0);
        let kind = IncidentKind::PoisonLoop {
            consumer: giver.1,
            client,
            entry: id.0,
            returns,
        };
        context.report_incident(self, kind);
    }
}

#[inline(always)]
fn is_delivery_or_ack(effect: &Effect<MessageRef>) -> bool {
    matches!(
        effect,
        Effect::Deliver(_)
            | Effect::Removed {
                why: RemovalReason::Acked | RemovalReason::AutoAcked,
                ..
            }
    )
}

/// Returns the death reason of a message that was removed without being dead-lettered.
#[inline]
fn death_reason(why: RemovalReason) -> Option<DeathReason> {
    match why {
        RemovalReason::Discarded => Some(DeathReason::Rejected),
        RemovalReason::Expired => Some(DeathReason::Expired),
        RemovalReason::MaxLength => Some(DeathReason::MaxLength),
        RemovalReason::DeliveryLimit => Some(DeathReason::DeliveryLimit),
        _ => None,
    }
}
