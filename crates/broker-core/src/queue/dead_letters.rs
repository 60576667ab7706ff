//! The pending dead letters of a queue: those whose outcome the driver has not reported yet.
//!
//! They are published in the order in which they were dead-lettered, with a bounded number in
//! flight at a time. Those that the targets did not accept are retried after a delay.

use std::collections::VecDeque;

use super::DEAD_LETTER_RETRY_MS;
use super::counts::Amount;
use super::delayed::DelayQueue;
use super::table::TablePosition;
use crate::time::{Millis, Timestamp};

#[derive(Debug, Default)]
pub(super) struct PendingDeadLetters {
    pub(super) waiting: VecDeque<TablePosition>,
    in_flight: VecDeque<TablePosition>,
    retrying: DelayQueue,
    /// Those that leave the queue as soon as the driver has read them.
    pub(super) unread: VecDeque<TablePosition>,
    /// Those that have exceeded the delivery limit.
    pub(super) exhausted: Amount,
    /// Whether the rules under which they were kept have been replaced.
    pub(super) has_outlived_rules: bool,
}

impl PendingDeadLetters {
    pub(super) fn len(&self) -> usize {
        self.waiting.len() + self.in_flight.len() + self.retrying.len() + self.unread.len()
    }

    pub(super) fn in_flight_len(&self) -> usize {
        self.in_flight.len()
    }

    pub(super) fn push(&mut self, place: TablePosition) {
        self.waiting.push_back(place);
    }

    /// Keeps the unread dead letters until their outcome is known, like the others.
    pub(super) fn keep_unread(&mut self) {
        self.waiting.append(&mut self.unread);
    }

    /// Returns the next waiting dead letter, unless the in-flight limit is reached.
    pub(super) fn next_to_send(&self, in_flight_max: usize) -> Option<TablePosition> {
        let next = self.waiting.front().copied();
        next.filter(|_| self.in_flight.len() < in_flight_max)
    }

    /// Marks the next waiting dead letter as in flight.
    pub(super) fn send_next(&mut self) {
        self.in_flight.extend(self.waiting.pop_front());
    }

    /// Makes an in-flight dead letter the next one to be sent.
    pub(super) fn send_again(&mut self, place: TablePosition) {
        if let Some(at) = self.in_flight.iter().rposition(|sent| *sent == place) {
            self.in_flight.remove(at);
            self.waiting.push_front(place);
        }
    }

    /// Schedules a retry of an in-flight dead letter that its targets did not accept.
    pub(super) fn schedule_retry(&mut self, place: TablePosition, now: Timestamp) {
        if let Some(at) = self.in_flight.iter().position(|sent| *sent == place) {
            self.in_flight.remove(at);
            self.retrying
                .insert(place, now + Millis(DEAD_LETTER_RETRY_MS));
        }
    }

    /// Moves dead letters whose retry time has come back to the waiting list.
    pub(super) fn retry_due(&mut self, now: Timestamp) {
        while let Some(place) = self.retrying.first_due(now) {
            self.retrying.remove(place);
            self.waiting.push_back(place);
        }
    }

    /// Moves one dead letter back to the waiting list, if it waits for a retry.
    pub(super) fn retry(&mut self, place: TablePosition) {
        if self.retrying.remove(place) {
            self.waiting.push_back(place);
        }
    }

    pub(super) fn next_due(&self) -> Option<Timestamp> {
        self.retrying.next_due()
    }

    /// Forgets a dead letter whose message has left the queue.
    pub(super) fn remove(&mut self, place: TablePosition) {
        if self.unread.front() == Some(&place) {
            self.unread.pop_front();
        } else if let Some(at) = self.in_flight.iter().position(|sent| *sent == place) {
            self.in_flight.remove(at);
        } else if !self.retrying.remove(place)
            && let Some(at) = self.waiting.iter().position(|waiting| *waiting == place)
        {
            self.waiting.remove(at);
        } else if let Some(at) = self.unread.iter().position(|unread| *unread == place) {
            self.unread.remove(at);
        }
    }

    /// Returns any one dead letter that has been sent.
    pub(super) fn first_sent(&self) -> Option<TablePosition> {
        let oldest = self.in_flight.front().copied();
        oldest.or_else(|| self.retrying.first())
    }

    /// Returns any one pending dead letter.
    pub(super) fn first(&self) -> Option<TablePosition> {
        let oldest = self.in_flight.front().or_else(|| self.waiting.front());
        let oldest = oldest.or_else(|| self.unread.front());
        oldest.copied().or_else(|| self.retrying.first())
    }
}
