//! Executes the effects that the state machine of a queue returns.

use std::sync::Arc;

use broker_core::ConsumerTag;
use broker_core::dead_letter::DeathReason;
use broker_core::metadata::QueueGone;
use broker_core::queue::{Effect, EntryId, Gone, HolderId, RefusedBecause};

use super::context::QueueContext;
use super::dead_letter::Letter;
use super::deliver::deliver;
use super::{After, Queue, QueueState, Unreadable};
use crate::base::clock;
use crate::format::delivery_state::Standing;
use crate::format::message_ref::Content;
use crate::stats::deaths::DeathStrategy;
use crate::stats::incidents::IncidentKind;

impl Queue {
    /// Executes the pending effects in order, with the deliveries first and batched by channel.
    /// Returns the deliveries whose message cannot be read.
    pub(super) fn perform(
        self: &Arc<Self>,
        context: &QueueContext,
        state: &mut QueueState,
        after: &mut After,
    ) -> Vec<Unreadable> {
        if state.scratch.effects().is_empty() {
            return Vec::new();
        }
        let mut effects = std::mem::take(state.scratch.effects());
        if effects.iter().any(|one| matches!(one, Effect::TimedOut(_))) {
            after.timed_out.extend(self.about_late(state, &effects));
            self.withdraw_late(context, state, &effects);
        }
        let unreadable = deliver(self, context, state, &effects, &mut after.trace_copies);
        let acked_before = state.clients.traffic.ack;
        for effect in effects.drain(..) {
            self.perform_one(context, state, effect, after);
        }
        context
            .stats
            .counters
            .acked(state.clients.traffic.ack - acked_before);
        // Put the list back to keep its capacity.
        *state.scratch.effects() = effects;
        if state.ledger.wants_joining() {
            state.join_ledger();
        }
        unreadable
    }

    fn perform_one(
        &self,
        context: &QueueContext,
        state: &mut QueueState,
        effect: Effect<Content>,
        after: &mut After,
    ) {
        match effect {
            // `deliver` has already sent it.
            Effect::Deliver(delivery) => drop(delivery),
            Effect::Refused { id, content, why } => {
                state.memory.refused(id, &content);
                if why == RefusedBecause::Overflow {
                    self.ended(context, state, id, &content);
                    let storm = &mut state.storms.get_or_insert_default().refusals;
                    if let Some(messages) = storm.add(clock::now(), 1) {
                        context.incident(self, IncidentKind::PublishesRefused { messages });
                    }
                }
                after.refused.push(id);
            }
            Effect::Forget { id, content, why } => {
                state.memory.leaves(&content);
                context.stats.counters.forgotten(why);
                state.clients.traffic.ack += u64::from(why == Gone::Acked);
                if let Some(reason) = death_of(why) {
                    self.died(context, state, reason, DeathStrategy::Disabled);
                }
                if why == Gone::DeadLettered && self.holds_for.is_none() {
                    context.stats.traffic.dead_letter_confirmed(self.kind);
                }
                self.ended(context, state, id, &content);
            }
            Effect::DeadLetter {
                id,
                content,
                reason,
                delivery_count,
                acquired_count,
                kept,
                past,
            } => {
                let letter = Letter {
                    id,
                    content,
                    reason,
                    delivery_count,
                    acquired_count,
                    kept,
                    past,
                };
                self.send_letter(context, state, letter, after);
            }
            Effect::KeptDead {
                id,
                reason,
                delivery_count,
                acquired_count,
            } => {
                self.died(context, state, reason, DeathStrategy::AtLeastOnce);
                let counts = (delivery_count, acquired_count);
                self.stands(context, state, id, counts, Standing::Dead(reason));
            }
            Effect::PoisonLoop {
                id,
                holder,
                consumer,
                returns,
            } => self.poison_loop(context, state, id, (holder, consumer), returns),
            Effect::Returned {
                id,
                delivery_count,
                acquired_count,
                until,
            } => {
                let standing = until.map_or(Standing::InLine, Standing::HeldBack);
                let counts = (delivery_count, acquired_count);
                self.stands(context, state, id, counts, standing);
            }
            Effect::ConsumerCancelled {
                consumer, holder, ..
            } => {
                if let Some(peers) = context.peers() {
                    peers.remove_attachment(self, consumer);
                }
                let tag = state.clients.forget_consumer(consumer);
                if let (Some(tag), Some(holder)) = (tag, state.clients.holders.get(&holder)) {
                    holder.consumer_cancelled(&tag);
                }
            }
            Effect::TimedOut(_) => {}
            Effect::ActiveConsumer { .. } => {}
            Effect::QueueExpired => {
                state.ending_since = Some(clock::now());
                after.gone = Some(QueueGone::Expired);
            }
        }
    }

    fn poison_loop(
        &self,
        context: &QueueContext,
        state: &QueueState,
        id: EntryId,
        giver: (HolderId, Option<ConsumerTag>),
        returns: u32,
    ) {
        let holder = state.clients.holders.get(&giver.0);
        let client = holder.map_or_else(String::new, |holder| holder.session.client_name());
        let kind = IncidentKind::PoisonLoop {
            consumer: giver.1,
            client,
            entry: id.0,
            returns,
        };
        context.incident(self, kind);
    }
}

/// Returns the death reason of a message that was removed without being dead-lettered.
#[inline]
fn death_of(why: Gone) -> Option<DeathReason> {
    match why {
        Gone::Discarded => Some(DeathReason::Rejected),
        Gone::Expired => Some(DeathReason::Expired),
        Gone::MaxLength => Some(DeathReason::MaxLength),
        Gone::DeliveryLimit => Some(DeathReason::DeliveryLimit),
        Gone::Acked | Gone::Purged | Gone::DeadLettered | Gone::DeadLetterDropped => None,
    }
}
