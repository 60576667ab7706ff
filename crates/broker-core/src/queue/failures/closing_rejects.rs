//! Tells a reject that means "this job has failed" from one that precedes a close.
//!
//! Libraries such as pika reject their prefetched messages just before they close for a job that has
//! raised. So a message that is rejected beyond the delivery limit waits, as a delayed message, while
//! the oldest delivery of its channel is unsettled. If the channel ends meanwhile, it is a suspect.

use std::collections::BTreeMap;

use crate::queue::effect::Effects;
use crate::queue::entry::ChannelId;
use crate::queue::handle::ContentHandle;
use crate::queue::machine::QueueMachine;
use crate::queue::table::TablePosition;
use crate::time::{Millis, Timestamp};

/// The longest wait for the older delivery.
const AWAITED_MAX: Millis = Millis(1_000);

pub(super) type ClosingRejects = BTreeMap<ChannelId, ChannelRejects>;

#[derive(Debug)]
pub(super) struct ChannelRejects {
    /// The message of the older delivery, and its acquired count.
    older: (TablePosition, Option<u32>),
    until: Timestamp,
    /// Each with the end of its own delay, if it has one.
    messages: Vec<(TablePosition, Option<Timestamp>)>,
}

impl<C: ContentHandle> QueueMachine<C> {
    /// Returns the oldest delivery of a delivery's channel, unless that is this one.
    pub(in crate::queue) fn older_delivery(
        &self,
        place: TablePosition,
    ) -> Option<(ChannelId, TablePosition)> {
        let (since, own) = self.delivery_of(place)?;
        let channel = self.slots.get(own).channel;
        let older = (self.slots.of_channel(channel).into_iter())
            .filter_map(|at| Some(self.unacked_slab.get(self.slots.get(at).unacked.first()?)))
            .filter(|it| it.position != place && (it.slot == own || it.since < since));
        Some((channel, older.min_by_key(|it| it.since)?.position))
    }

    /// Lists a rejected message as waiting for this older delivery, and returns until when.
    pub(in crate::queue) fn await_older(
        &mut self,
        now: Timestamp,
        (channel, older): (ChannelId, TablePosition),
        message: (TablePosition, Option<Timestamp>),
    ) -> Timestamp {
        let older = (older, self.count_at_delivery(older));
        let all = &mut self.failures.get_or_insert_default().rejects;
        let rejects = all.entry(channel).or_insert(ChannelRejects {
            older,
            until: now + AWAITED_MAX,
            messages: Vec::new(),
        });
        rejects.messages.push(message);
        rejects.until
    }

    fn count_at_delivery(&self, place: TablePosition) -> Option<u32> {
        self.slot_of(place)?;
        Some(self.table.get(place)?.acquired_count)
    }

    /// Gives up the messages whose older delivery is settled, or whose wait ends by `due`.
    pub(in crate::queue) fn give_up_rejects(
        &mut self,
        now: Timestamp,
        due: Timestamp,
        out: &mut Effects<C>,
    ) {
        let all = self.failures.iter().flat_map(|state| &state.rejects);
        let over = all.filter(|(_, rejects)| {
            rejects.until <= due || self.count_at_delivery(rejects.older.0) != rejects.older.1
        });
        for channel in Vec::from_iter(over.map(|(channel, _)| *channel)) {
            for (place, _) in self.take_rejects(channel) {
                self.give_up(now, place, out);
            }
        }
    }

    /// Returns the waiting messages of a channel that has ended to the queue.
    pub(in crate::queue) fn keep_rejects(&mut self, channel: ChannelId, out: &mut Effects<C>) {
        for (place, until) in self.take_rejects(channel) {
            if !self.rules.single_active {
                self.suspect(place);
            }
            self.put_back(place, until, out);
        }
    }

    /// Removes the list of a channel, and returns those of its messages that still wait.
    fn take_rejects(&mut self, channel: ChannelId) -> Vec<(TablePosition, Option<Timestamp>)> {
        let state = self.failures.as_mut();
        let Some(mut rejects) = state.and_then(|state| state.rejects.remove(&channel)) else {
            return Vec::new();
        };
        let due_of = |place| self.delayed.as_ref()?.due_of(place);
        (rejects.messages).retain(|(place, _)| due_of(*place) == Some(rejects.until));
        rejects.messages
    }
}
