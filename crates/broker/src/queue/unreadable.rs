//! Handles messages that cannot be read from disk.
//!
//! They are delayed, so that they use no consumer's prefetch, and retried later because the error
//! may be temporary. At most one event a minute reports them.

use std::collections::VecDeque;

use broker_core::queue::{ChannelId, Delivery, EntryId};
use broker_core::{Millis, Timestamp};

use super::context::QueueContext;
use super::{Queue, QueueState};
use crate::format::message_ref::MessageRef;
use crate::stats::incidents::IncidentKind;

/// How long an unreadable message is delayed. It is long because reading a failing disk is slow.
const RETRY_DELAY: Millis = Millis(300_000);

/// A delivery whose message could not be read.
pub(crate) struct UnreadableDelivery {
    channel: ChannelId,
    entry: EntryId,
    content: MessageRef,
}

impl UnreadableDelivery {
    pub(crate) fn of(delivery: &Delivery<MessageRef>) -> Self {
        Self {
            channel: delivery.channel,
            entry: delivery.entry,
            content: delivery.content.clone(),
        }
    }
}

/// The number of unreadable messages that are due for a retry at each time, earliest first. The
/// queue counts them among its delayed messages. Bounded by the milliseconds in [`RETRY_DELAY`].
#[derive(Debug, Default)]
pub(crate) struct UnreadableRetries(VecDeque<(Timestamp, u64)>);

impl UnreadableRetries {
    fn add(&mut self, now: Timestamp, messages: u64) {
        while self.0.front().is_some_and(|(due, _)| *due <= now) {
            self.0.pop_front();
        }
        let due = now + RETRY_DELAY;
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
    /// Takes back the deliveries that could not be sent, and delays their messages. The message of
    /// a no-ack delivery has already left the queue and is lost.
    pub(super) fn delay_unreadable(
        &self,
        context: &QueueContext,
        state: &mut QueueState,
        now: Timestamp,
        unreadable: &[UnreadableDelivery],
    ) {
        let Some(first) = unreadable.first() else {
            return;
        };
        let (machine, effects) = state.machine_and_effects();
        let mut kept = 0;
        for UnreadableDelivery { channel, entry, .. } in unreadable {
            kept +=
                u64::from(machine.delay_unreadable(*channel, *entry, now + RETRY_DELAY, effects));
        }
        let throttles = state.throttles.get_or_insert_default();
        throttles.retries.add(now, kept);
        if let Some(messages) = throttles.unreadable.add(now, unreadable.len() as u64) {
            let why = context.why_unreadable(self.store(), &first.content);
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
        set_aside.add(first, 1);
        set_aside.add(first, 2);
        assert_eq!((set_aside.waiting(first), set_aside.waiting(retry)), (3, 0));
        set_aside.add(retry, 3);
        assert_eq!((set_aside.waiting(retry), set_aside.0.len()), (3, 1));
    }
}
