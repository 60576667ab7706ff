//! What a queue knows about the arrival of its messages: their volume for the disk forecast, and their
//! times for the histogram of waits. Followers note the times too, so that a new leader knows them.

use broker_core::Timestamp;
use broker_core::queue::{Delivery, EntryId};
use broker_core::queue_forecast::RecentArrivals;
use broker_core::wait_times::{ArrivalTimes, WaitTimes};

use super::QueueState;
use crate::format::message_ref::MessageRef;

#[derive(Default)]
pub(crate) struct Arrivals {
    pub(crate) stored: RecentArrivals,
    times: ArrivalTimes,
    /// The waits that deliveries of this node have ended.
    waits: Option<Box<WaitTimes>>,
}

impl Arrivals {
    /// Counts the waits of the first deliveries among these, with one look-up for all that arrived together.
    pub(super) fn count_waits(&mut self, now: Timestamp, mut rest: &[&Delivery<MessageRef>]) {
        while let [first, later @ ..] = rest {
            rest = later;
            if first.redelivered {
                continue;
            }
            let (ids, arrived_at) = self.times.arrival_of(first.entry);
            let mut messages = 1;
            while let [next, later @ ..] = rest
                && ids.contains(&next.entry.0)
            {
                messages += u64::from(!next.redelivered);
                rest = later;
            }
            if let Some(at) = arrived_at {
                self.waits
                    .get_or_insert_default()
                    .record(now.since(at), messages);
            }
        }
    }
}

impl QueueState {
    /// Notes when the messages from this id on arrive.
    #[inline]
    pub(crate) fn record_arrival_time(&mut self, first: EntryId, at: Timestamp) {
        self.arrivals
            .get_or_insert_default()
            .times
            .record(first, at);
    }

    /// Returns a time at which this message was already in the queue, if one was noted.
    pub(crate) fn arrived_by(&self, id: EntryId) -> Option<Timestamp> {
        self.arrivals.as_ref()?.times.arrived_by(id)
    }

    /// Notes that the present messages may have come without their arrival times, as from a snapshot.
    pub(super) fn mark_arrival_times_inexact(&mut self) {
        if let Some(arrivals) = &mut self.arrivals
            && let Some(last) = self.machine.last_id()
        {
            arrivals.times.mark_inexact_below(EntryId(last.0 + 1));
        }
    }

    /// Frees the arrival times if the queue is empty.
    #[inline]
    pub(super) fn release_arrival_times(&mut self) {
        if let Some(arrivals) = &mut self.arrivals
            && arrivals.times.is_allocated()
            && self.machine.counts().messages() == 0
        {
            arrivals.times.clear();
        }
    }

    pub(crate) fn waits(&self) -> WaitTimes {
        let waits = self.arrivals.as_ref().and_then(|own| own.waits.as_deref());
        waits.copied().unwrap_or_default()
    }
}
