//! What a driver needs to count the deliveries and requeues that are lost in a crash or with a
//! leader: which deliveries to log, and how to requeue them afterwards.

use rustc_hash::FxHashSet;

use super::effect::Effects;
use super::entry::EntryId;
use super::failures::verdict;
use super::handle::ContentHandle;
use super::machine::QueueMachine;
use super::message::State;
use crate::settings::QueueKind;
use crate::settlement::{Requeue, ReturnCause, Settlement};
use crate::time::Timestamp;

impl<C: ContentHandle> QueueMachine<C> {
    /// Returns whether this is a quorum queue with a delivery limit.
    #[inline]
    pub fn has_delivery_limit(&self) -> bool {
        self.rules.kind == QueueKind::Quorum && self.rules.delivery_limit.is_some()
    }

    /// Returns whether any delivery is unacked.
    #[inline]
    pub fn has_unacked(&self) -> bool {
        self.amounts.unacked.messages > 0
    }

    /// Returns whether a new consumer would receive the next messages. It would not if the queue is
    /// paused, has a single active consumer already, or is at its consumer limit.
    pub fn would_serve_new_consumer(&self) -> bool {
        !self.rules.is_paused
            && self.active_consumer().is_none()
            && self.check_consumer_limit(false).is_ok()
    }

    /// Returns how many more deliveries the consumers can receive now. Costs a pass over them.
    pub fn free_credit(&self) -> u64 {
        self.usable_credit(self.consumer_credit())
    }

    /// Like `free_credit`, but ignores the work queue rules.
    pub fn consumer_credit(&self) -> u64 {
        let slots = self.slots.iter().filter(|(_, slot)| slot.can_receive());
        let credits = slots.map(|(_, slot)| slot.credit - u64::from(slot.unacked.len()));
        credits.fold(0, u64::saturating_add)
    }

    /// Returns how much of this credit the work queue rules let consumers use now.
    pub fn usable_credit(&self, credit: u64) -> u64 {
        let deliverable = self.groups().map(|groups| groups.deliverable());
        credit
            .min(self.allowed_deliveries())
            .min(deliverable.unwrap_or(u64::MAX))
    }

    /// Returns the ids and sizes of up to `count` ready messages, in the expected order of delivery.
    pub fn upcoming(&self, count: u64) -> impl Iterator<Item = (EntryId, u32)> {
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        let (in_turn, in_line) = match self.groups() {
            Some(groups) => (groups.upcoming(count), 0),
            None => (Vec::new(), count),
        };
        let in_line = self.ready.positions(&self.table).take(in_line);
        in_turn.into_iter().chain(in_line).filter_map(|place| {
            let bytes = self.table.get(place)?.bytes;
            Some((self.table.id_at(place)?, bytes))
        })
    }

    /// Returns the unacked messages that were delivered at or after `from` and before `until`, in
    /// id order. Costs a pass over the consumers and over the deliveries since `from`.
    ///
    /// It includes those with a time after `now`. When the clock is set back, a consumer's new
    /// deliveries get the time of its older ones.
    pub fn delivered_between(
        &self,
        from: Timestamp,
        until: Timestamp,
        now: Timestamp,
    ) -> Vec<EntryId> {
        let mut ids = Vec::new();
        for (_, slot) in self.slots.iter() {
            let recent = self.unacked_slab.newest_first(&slot.unacked);
            let found = recent
                .take_while(|delivery| delivery.since >= from.min(until))
                .filter(|delivery| delivery.since < until || delivery.since > now);
            ids.extend(found.filter_map(|delivery| self.table.id_at(delivery.position)));
        }
        ids.sort_unstable();
        ids
    }

    /// Requeues a message whose delivery was lost with a node, as if its connection had been lost.
    /// `acquired_count` is its count at that delivery. Does nothing unless the message is ready,
    /// because otherwise a channel still holds it.
    pub fn requeue_lost(
        &mut self,
        now: Timestamp,
        id: EntryId,
        acquired_count: u32,
        out: &mut Effects<C>,
    ) {
        if let Some(place) = self.table.find(id)
            && let Some(message) = self.table.get_mut(place)
            && message.state.is_ready()
        {
            // This delivery may already be counted by `mark_maybe_delivered`.
            message.acquired_count = acquired_count;
            self.requeue(now, (place, ReturnCause::ConnectionLost.into()), out);
        }
    }

    /// Applies requeues that clients sent to an earlier leader, which may or may not have logged
    /// them. Each is given as a message and its acquired count at the delivery. A requeue is skipped
    /// if the message's counts include it already, or if a channel holds the message.
    pub fn requeue_after_failover(
        &mut self,
        now: Timestamp,
        deliveries: impl Iterator<Item = (EntryId, u32)>,
        requeue: Requeue,
        out: &mut Effects<C>,
    ) {
        let counts = verdict::counts(&self.rules, requeue);
        let (mut requeues, mut known) = (Vec::new(), FxHashSet::default());
        for (id, acquired_count) in deliveries {
            self.end_superseded(id, |_| true);
            // The end of a delay is not logged, so a message that was delivered can be delayed here.
            // `mark_maybe_delivered` raises the acquired count without a requeue.
            if let Some(place) = self.table.find(id)
                && let is_unclaimed = self.is_held_for_absent(place)
                && let Some(message) = self.table.get_mut(place)
                && (message.state.is_ready()
                    || is_unclaimed
                    || matches!(message.state, State::Delayed | State::Scheduled))
                && (message.acquired_count <= acquired_count
                    || counts && message.delivery_count == 0)
                && known.insert(id)
            {
                message.acquired_count = message.acquired_count.max(acquired_count);
                requeues.push((place, requeue));
            }
        }
        if requeue.cause.is_loss() {
            self.requeue_ended(now, &requeues, out);
            self.isolate_suspects(now);
        } else {
            for requeue in requeues {
                self.requeue_among(now, requeue, (verdict::Blame::Sole, 0), out);
            }
        }
        self.after_settle(now, Settlement::Requeue(requeue), out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::ConsumerTag;
    use crate::queue::dispatch::no_quota;
    use crate::queue::{ChannelId, Consumer, ConsumerId, DispatchBudget, DispatchEnd, Entry};
    use crate::settings::QueueSettings;

    /// Returns a quorum queue with the messages 1 to 5, of which 5 has a high priority.
    fn queue() -> QueueMachine<u64> {
        let settings = QueueSettings {
            delivery_limit: Some(1),
            ..QueueSettings::default()
        };
        let mut machine = QueueMachine::new(QueueKind::Quorum, &settings, Timestamp(1));
        for id in 1..=5 {
            let mut entry = Entry::new(EntryId(id), id, 1);
            entry.priority = (id == 5).then_some(9);
            assert!(machine.restore(entry));
        }
        machine
    }

    fn upcoming(machine: &QueueMachine<u64>) -> Vec<u64> {
        machine.upcoming(u64::MAX).map(|(id, _)| id.0).collect()
    }

    #[test]
    fn a_lost_delivery_counts_once_and_its_message_comes_first() {
        let (mut machine, mut out) = (queue(), Vec::new());
        machine.mark_maybe_delivered(EntryId(3));
        for id in [2, 3, 4] {
            machine.requeue_lost(Timestamp(2), EntryId(id), 0, &mut out);
        }
        let counted = machine.entry(EntryId(3)).expect("it is within the limit");
        assert_eq!((counted.delivery_count, counted.acquired_count), (1, 1));
        assert_eq!(upcoming(&machine), [2, 3, 4, 5, 1]);
        machine.requeue_lost(Timestamp(3), EntryId(3), 1, &mut out);
        assert_eq!(upcoming(&machine), [2, 4, 5, 1], "it exceeds the limit");
    }

    /// Replays a requeue twice, and returns the message's delivery count and acquired count.
    fn replay(
        machine: &mut QueueMachine<u64>,
        id: u64,
        acquired: u32,
        cause: ReturnCause,
    ) -> (u32, u32) {
        let deliveries = [(EntryId(id), acquired); 2].into_iter();
        machine.requeue_after_failover(Timestamp(2), deliveries, cause.into(), &mut Vec::new());
        let entry = machine.entry(EntryId(id)).expect("it is within the limit");
        (entry.delivery_count, entry.acquired_count)
    }

    #[test]
    fn a_replayed_requeue_counts_once_whether_or_not_it_was_logged() {
        let mut machine = queue();
        assert!(machine.restore_returned(EntryId(2), 1, 1, None));
        machine.mark_maybe_delivered(EntryId(3));
        machine.restore_unacked(Timestamp(1), ChannelId(1), None, &[EntryId(5)]);
        // Not logged, logged, marked here, marked by the earlier leader, and held again.
        for (id, acquired, counts) in [
            (1, 0, (1, 1)),
            (2, 0, (1, 1)),
            (3, 0, (1, 2)),
            (4, 1, (1, 2)),
            (5, 0, (0, 0)),
        ] {
            let replayed = replay(&mut machine, id, acquired, ReturnCause::Reject);
            assert_eq!(replayed, counts, "message {id}");
        }
    }

    #[test]
    fn a_replayed_requeue_that_the_broker_caused_does_not_count() {
        assert_eq!(replay(&mut queue(), 1, 0, ReturnCause::Broker), (0, 1));
    }

    #[test]
    fn a_lost_redelivery_stays_ahead_of_the_messages_that_were_returned_after_it() {
        let (mut machine, mut out) = (queue(), Vec::new());
        for id in [1, 2, 3] {
            assert!(machine.restore_returned(EntryId(id), 0, 1, None));
        }
        machine.requeue_lost(Timestamp(2), EntryId(1), 1, &mut out);
        let counted = machine.entry(EntryId(1)).expect("it is within the limit");
        assert_eq!((counted.delivery_count, counted.acquired_count), (1, 2));
        assert_eq!(upcoming(&machine), [1, 2, 3, 5, 4]);
    }

    #[test]
    fn messages_overtake_the_returned_ones_only_with_the_credit_that_those_do_not_need() {
        let (mut machine, mut out) = (queue(), Vec::new());
        for id in [1, 2] {
            assert!(machine.restore_returned(EntryId(id), 1, 1, None));
        }
        let mut consumer = Consumer::new(ConsumerId(1), ChannelId(1), ConsumerTag::new("c"));
        consumer.prefetch = 4;
        let added = machine.add_consumer(Timestamp(1), consumer, &mut out);
        added.expect("the first consumer");
        let mut budget = DispatchBudget {
            messages: 10,
            bytes: 10,
        };
        for _ in 0..2 {
            let ended = machine.dispatch_behind_returned(
                Timestamp(2),
                &mut budget,
                &mut out,
                &mut no_quota,
            );
            assert_eq!(ended, Ok(DispatchEnd::NoCredit));
            assert_eq!((upcoming(&machine), budget.messages), (vec![1, 2, 4], 8));
        }
    }

    #[test]
    fn deliveries_are_found_by_their_time_and_one_that_is_held_is_not_lost() {
        let (mut machine, mut out) = (queue(), Vec::new());
        let mut consumer = Consumer::new(ConsumerId(1), ChannelId(1), ConsumerTag::new("c"));
        consumer.prefetch = 4;
        let added = machine.add_consumer(Timestamp(1), consumer, &mut out);
        added.expect("the first consumer");
        for at in [10, 20, 30] {
            let mut budget = DispatchBudget {
                messages: 1,
                bytes: 1,
            };
            machine.dispatch(Timestamp(at), &mut budget, &mut out);
        }
        assert_eq!(machine.free_credit(), 1);
        let found = machine.delivered_between(Timestamp(20), Timestamp(30), Timestamp(100));
        assert_eq!(found, [EntryId(1)]);
        let after_step_back = machine.delivered_between(Timestamp(40), Timestamp(5), Timestamp(15));
        assert_eq!(after_step_back, [EntryId(1), EntryId(2)]);
        machine.requeue_lost(Timestamp(40), EntryId(1), 0, &mut out);
        assert_eq!(upcoming(&machine), [3, 4]);
    }
}
