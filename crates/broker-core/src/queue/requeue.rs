//! Requeuing deliveries: whether that counts towards the delivery limit, and where the message goes.

use super::effect::{Effect, Effects};
use super::entry::{ChannelId, EntryId};
use super::failures::{JointFailure, Judgement};
use super::handle::ContentHandle;
use super::machine::QueueMachine;
use super::message::State;
use super::removal::RemovalReason;
use super::rules::retry_delay_ms;
use super::table::TablePosition;
use crate::dead_letter::{AttemptOutcome, DeathReason};
use crate::settlement::ReturnCause;
use crate::time::{Millis, Timestamp};

/// How the requeues of one event are counted.
pub(super) enum Counting {
    /// Each counts by its cause alone. So do the deliveries that are lost with a node, in any queue.
    Plain,
    /// The rule of the module `failures` judges them. There is no joint failure if none is a failure.
    Judged(Option<JointFailure>),
}

impl<C: ContentHandle> QueueMachine<C> {
    /// Returns how to count deliveries that are about to be requeued together.
    pub(super) fn counting_of(
        &mut self,
        now: Timestamp,
        requeues: &[(TablePosition, ReturnCause)],
    ) -> Counting {
        let is_node_down = matches!(requeues, [(_, ReturnCause::NodeDown), ..]);
        if self.rules.isolates && !is_node_down {
            Counting::Judged(self.survey(now, requeues))
        } else {
            Counting::Plain
        }
    }

    /// Requeues deliveries that end together.
    pub(super) fn requeue_together(
        &mut self,
        now: Timestamp,
        requeues: &[(TablePosition, ReturnCause)],
        out: &mut Effects<C>,
    ) {
        let mut counting = self.counting_of(now, requeues);
        for requeue in requeues {
            self.requeue(now, *requeue, &mut counting, out);
        }
    }

    /// Requeues an unacked message. It becomes ready, waits for a retry, or is dead-lettered or
    /// dropped if it exceeds the delivery limit.
    // rabbitmq: quorum, delivery counting; queues, requeued
    pub(super) fn requeue(
        &mut self,
        now: Timestamp,
        (place, cause): (TablePosition, ReturnCause),
        counting: &mut Counting,
        out: &mut Effects<C>,
    ) {
        let lease = self.slot_of(place);
        let histories = self.histories.as_mut();
        let chosen_time = histories.and_then(|histories| histories.take_retry_time(place));
        let retry = self.rules.delayed_retry(cause);
        let is_delayed = chosen_time.is_some() || retry.is_some();
        let judgement = match counting {
            Counting::Plain => Judgement {
                counts: self.rules.counts_towards_limit(cause),
                ..Judgement::default()
            },
            Counting::Judged(Some(joint)) => self.judge(now, (place, cause), is_delayed, joint),
            Counting::Judged(None) => Judgement::default(),
        };
        self.record_attempt(
            now,
            place,
            AttemptOutcome::Returned(cause),
            judgement.suspects,
        );
        if cause != ReturnCause::Broker {
            self.detect_poison_loop(now, place, out);
        }
        let Some((id, message)) = self.table.cell_mut(place) else {
            return;
        };
        message.acquired_count = message.acquired_count.saturating_add(1);
        message.delivery_count = (message.delivery_count).saturating_add(judgement.counts.into());
        let (delivery_count, acquired_count) = (message.delivery_count, message.acquired_count);
        // A lost delivery was restored among the returned messages, and keeps its position there.
        let is_in_position = message.state == State::Returned;
        // A dead letter that has returned to this queue may be over the limit already.
        let is_blamed =
            judgement.counts || matches!(counting, Counting::Plain) && cause != ReturnCause::Broker;
        if self.is_outdated(place) {
            self.remove_at(place, RemovalReason::Replaced, out);
        } else if is_blamed && self.rules.over_delivery_limit(delivery_count) {
            self.hold_until_committed(now, id, place);
            self.dead_letter_or_drop(place, DeathReason::DeliveryLimit, out);
        } else {
            let nth = delivery_count.max(judgement.failures).max(1);
            let delay_end = retry.map(|retry| now + Millis(retry_delay_ms(retry, nth, id)));
            let wait = judgement.backoff.map_or(Millis(0), |(wait, _)| wait);
            let until = chosen_time.or(delay_end).map(|until| until + wait);
            if until.is_some() || judgement.backoff.is_some() || !is_in_position {
                self.unlink(place);
                match (until, judgement.backoff) {
                    (Some(due), _) => self.mark_delayed(place, due),
                    (None, Some(backoff)) => self.mark_backoff(now, place, backoff),
                    (None, None) => self.mark_ready(place),
                }
            }
            out.push(Effect::Returned {
                id,
                delivery_count,
                acquired_count,
                until,
            });
        }
        if let Some(at) = lease {
            self.refresh_slot(at);
        }
    }

    /// Makes the next requeue of a delivery wait until this time, in place of any other delay.
    /// Returns false if the channel does not hold the delivery.
    pub fn set_retry_time(&mut self, channel: ChannelId, id: EntryId, until: Timestamp) -> bool {
        let held = self.find_unacked(channel, id);
        if let Some((place, _)) = held {
            let histories = self.histories.get_or_insert_default();
            histories.set_retry_time(place, until);
        }
        held.is_some()
    }

    fn detect_poison_loop(&mut self, now: Timestamp, place: TablePosition, out: &mut Effects<C>) {
        let (Some(limit), Some((_, at))) =
            (self.rules.poison_loop_returns, self.delivery_of(place))
        else {
            return;
        };
        let lease = self.slots.get(at);
        let by = (lease.channel, lease.identity.as_ref().map(|(id, _)| *id));
        let histories = self.histories.get_or_insert_default();
        if let Some(returns) = histories.record_return(place, now, by, limit)
            && let Some(id) = self.table.id_at(place)
        {
            out.push(Effect::PoisonLoop {
                id,
                channel: lease.channel,
                consumer: lease.identity.as_ref().map(|(_, tag)| tag.clone()),
                returns,
            });
        }
    }
}
