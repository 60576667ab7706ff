//! Handles messages that cannot be read from disk.
//!
//! A queue reads a stored message before its state machine delivers it. If that fails, a replicated
//! message keeps its place and the queue waits for the `repair`. If there is no other copy, or the
//! repair has stalled, the message is *set aside*: it is delayed, so that the others pass it, and
//! retried because the error may be temporary.
//!
//! A message whose bytes are read but cannot be parsed is already assigned. Its delivery is taken back first.

use std::collections::VecDeque;

use broker_core::queue::{ChannelId, Delivery, EntryId, EntryState, Offer, Pause};
use broker_core::{Millis, Timestamp};
use storage::{Location, Tier};

use super::read_ahead::{Read, ReadAhead};
use crate::format::message_ref::{MessageRef, location_at};
use crate::queue::context::QueueContext;
use crate::queue::{Deferred, Queue, QueueState};
use crate::stats::incidents::IncidentKind;

/// How long an unreadable message is delayed. It is long because reading a failing disk is slow.
const RETRY_DELAY: Millis = Millis(300_000);
/// The same for a replicated message whose repair has stalled.
const STALLED_DELAY: Millis = Millis(30_000);

/// A delivery whose message could not be read.
pub(crate) struct UnreadableDelivery {
    channel: ChannelId,
    entry: EntryId,
}

impl UnreadableDelivery {
    pub(crate) fn of(delivery: &Delivery<MessageRef>) -> Self {
        Self {
            channel: delivery.channel,
            entry: delivery.entry,
        }
    }
}

/// The number of unreadable messages that are due for a retry at each time, earliest first. The
/// queue counts them among its delayed messages. Bounded by the milliseconds in [`RETRY_DELAY`].
#[derive(Debug, Default)]
pub(crate) struct UnreadableRetries(VecDeque<(Timestamp, u64)>);

impl UnreadableRetries {
    fn add(&mut self, now: Timestamp, delay: Millis, messages: u64) {
        while self.0.front().is_some_and(|(due, _)| *due <= now) {
            self.0.pop_front();
        }
        let due = now + delay;
        match self.0.back_mut() {
            Some((last, count)) if *last >= due => *count += messages,
            _ => self.0.push_back((due, messages)),
        }
    }

    /// Returns the number of messages that are not yet due, including any that were purged or have
    /// expired since.
    pub(crate) fn waiting(&self, now: Timestamp) -> u64 {
        let waiting = self.0.iter().filter(|(due, _)| *due > now);
        waiting.map(|(_, messages)| messages).sum()
    }
}

impl Queue {
    /// Reads the message of an offer if it is stored, and declines it while it is fetched or if it is
    /// unreadable.
    #[inline(always)]
    pub(in crate::queue) fn read_offered(
        &self,
        context: &QueueContext,
        offer: Offer,
        ahead: &mut Option<Box<ReadAhead>>,
        deferred: &mut Deferred,
    ) -> Pause {
        match offer.disk_address {
            Some(at) => self.read_stored(context, (offer.entry, location_at(at)), ahead, deferred),
            None => Pause::NONE,
        }
    }

    #[inline(never)]
    fn read_stored(
        &self,
        context: &QueueContext,
        (entry, place): (EntryId, (Tier, Location)),
        ahead: &mut Option<Box<ReadAhead>>,
        deferred: &mut Deferred,
    ) -> Pause {
        let ahead = ahead.get_or_insert_default();
        if ahead.offered.back().is_none_or(|(last, _)| *last != entry) {
            match self.read_or_fetch(context, ahead, place) {
                Read::Loaded(loaded) => ahead.offered.push_back((entry, loaded)),
                Read::Pending(_) => return Pause::UNREADABLE,
                Read::Unreadable => {
                    deferred.damaged = Some(entry);
                    return Pause::UNREADABLE;
                }
            }
        }
        Pause::NONE
    }

    /// Sets aside the message at which a dispatch has stopped, unless it waits for its repair, and
    /// returns whether it did. The delay is not logged, because the next leader may be able to read it.
    #[inline]
    pub(in crate::queue) fn skip_damaged(
        &self,
        context: &QueueContext,
        state: &mut QueueState,
        now: Timestamp,
        deferred: &mut Deferred,
    ) -> bool {
        let entry = deferred
            .damaged
            .take()
            .and_then(|id| state.machine.entry(id));
        let Some(entry) = entry.filter(|entry| entry.state == EntryState::Ready) else {
            return false;
        };
        if let MessageRef::Stored(place) = *entry.content
            && self.has_other_copies()
            && !context.repairs.is_stalled((self.store(), place.segment))
        {
            deferred.awaits_repair = true;
            return false;
        }
        let (id, delivered, acquired) = (entry.id, entry.delivery_count, entry.acquired_count);
        let until = Some(now + self.retry_delay());
        self.on_set_aside(context, state, now, true);
        state
            .machine
            .restore_returned(id, delivered, acquired, until)
    }

    /// Takes back the deliveries that could not be sent, and delays their messages. The message of
    /// a no-ack delivery has already left the queue and is lost.
    pub(in crate::queue) fn delay_unreadable(
        &self,
        context: &QueueContext,
        state: &mut QueueState,
        now: Timestamp,
        unreadable: &[UnreadableDelivery],
    ) {
        for UnreadableDelivery { channel, entry } in unreadable {
            let (machine, effects) = state.machine_and_effects();
            let is_kept =
                machine.delay_unreadable(*channel, *entry, now + self.retry_delay(), effects);
            self.on_set_aside(context, state, now, is_kept);
        }
    }

    fn retry_delay(&self) -> Millis {
        if self.has_other_copies() {
            STALLED_DELAY
        } else {
            RETRY_DELAY
        }
    }

    /// Counts an unreadable message. At most one incident a minute reports them.
    #[cold]
    fn on_set_aside(
        &self,
        context: &QueueContext,
        state: &mut QueueState,
        now: Timestamp,
        is_kept: bool,
    ) {
        let error = state
            .read_ahead
            .as_mut()
            .and_then(|ahead| ahead.error.take());
        let throttles = state.throttles.get_or_insert_default();
        throttles
            .retries
            .add(now, self.retry_delay(), is_kept.into());
        // The repair reports those of a replicated queue.
        if let Some(messages) = throttles.unreadable.add(now, 1)
            && !self.has_other_copies()
        {
            let why =
                error.unwrap_or_else(|| "the stored bytes are not a valid message".to_owned());
            context.report_incident(self, IncidentKind::MessagesUnreadable { messages, why });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_counts_once_however_often_it_is_retried() {
        let mut set_aside = UnreadableRetries::default();
        let (first, retry) = (Timestamp(5), Timestamp(5) + RETRY_DELAY);
        set_aside.add(first, RETRY_DELAY, 1);
        set_aside.add(first, RETRY_DELAY, 2);
        assert_eq!((set_aside.waiting(first), set_aside.waiting(retry)), (3, 0));
        set_aside.add(retry, RETRY_DELAY, 3);
        assert_eq!((set_aside.waiting(retry), set_aside.0.len()), (3, 1));
    }
}
