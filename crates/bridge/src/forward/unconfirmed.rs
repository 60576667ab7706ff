//! The messages that a link has published and the destination has not accepted yet.
//!
//! A message that is nacked or returned is published again after a delay, which doubles until one of
//! them is accepted. A nack means that the destination is full, so nothing else is published during
//! the delay, and the *window*, the number of publishes in flight, starts again at one. It grows
//! with each ack. A return concerns one routing key, so other messages continue. So they do
//! after a nack of an exchange, which may concern only some of its queues (`backlogs`).
//!
//! The nack of another broker names no queue. Each retry to one of its exchanges therefore copies the
//! message to the queues that have it already, so that delay grows much further.

mod backlogs;

use std::collections::VecDeque;
use std::time::Duration;

use broker::{PublishProgress, RefusedTargets};
use broker_core::metadata::QueueId;
use tokio::time::Instant;

use self::backlogs::Backlogs;
use crate::error::LinkError;
use crate::message::{Delivery, Message, Outcome};

/// The most publishes from the oldest unconfirmed one to the newest.
const WINDOW_MAX: usize = 65_536;
const RETRY_DELAY_MIN: Duration = Duration::from_millis(50);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(5);
/// The same while each retry may duplicate a message.
const DUPLICATING_DELAY_MAX: Duration = Duration::from_secs(300);
/// Refusals are reported once the delay has grown to this.
const STALL_DELAY: Duration = Duration::from_millis(400);

const NACKED: &str = "the destination refuses messages, so they are kept and published again; \
                      check whether one of its queues is full or unavailable";
const NACKED_BY_SOME: &str = "a queue of the destination refuses messages, so they are kept for it, \
                              and the other queues wait too once the link can keep no more; check \
                              whether one of them is full or unavailable";
const NACKED_WITH_COPIES: &str = "the destination refuses messages without naming a queue, so they \
                                  are kept, and each retry copies a message to the queues that have \
                                  it; check whether one of them is full or unavailable, then restart \
                                  the link or wait up to 5 minutes";
const UNROUTABLE: &str = "the destination cannot route messages, so they are kept and published \
                          again; check that its queue exists and is bound";

struct Entry {
    delivery: Delivery,
    is_returned: bool,
    was_refused: bool,
    /// The backlog that it is in, or was taken from for the current attempt.
    refused_by: Option<Vec<QueueId>>,
}

impl Entry {
    /// Returns whether a return of either would look the same.
    fn is_same_as(&self, other: &Self) -> bool {
        let (own, other) = (&self.delivery.message, &other.delivery.message);
        own.routing_key == other.routing_key
            && own.exchange == other.exchange
            && own.properties == other.properties
            && own.body == other.body
    }
}

pub(super) struct Unconfirmed {
    /// Indexed by sequence number minus `first_sequence`. `None` is a confirmed publish.
    in_flight: VecDeque<Option<Entry>>,
    first_sequence: u64,
    in_flight_count: usize,
    window: usize,
    /// The sequence number of the first publish after the latest return.
    after_last_return: u64,
    /// The messages that wait for `retry_at`.
    refused: Vec<Entry>,
    backlogs: Backlogs,
    /// The messages that are published before any new one.
    retries: VecDeque<Entry>,
    retry_at: Option<Instant>,
    retry_delay: Duration,
    is_halted: bool,
    is_destination_remote: bool,
    /// Whether other queues may have accepted a message that waits for `retry_at`.
    may_duplicate: bool,
    /// The number of messages that were refused at least once, and the latest reason.
    refused_entries: (usize, &'static str),
    bytes: usize,
    accepted_count: u64,
    refused_count: u64,
    drops_returned: bool,
    dropped_count: u64,
}

impl Unconfirmed {
    /// With `starts_slowly`, the window starts at one. If a message makes the destination close the
    /// channel, those before it are then confirmed instead of being duplicated by every attempt.
    pub(super) fn new(starts_slowly: bool) -> Self {
        Self {
            in_flight: VecDeque::new(),
            first_sequence: 1,
            in_flight_count: 0,
            window: if starts_slowly { 1 } else { WINDOW_MAX },
            after_last_return: 0,
            refused: Vec::new(),
            backlogs: Backlogs::default(),
            retries: VecDeque::new(),
            retry_at: None,
            retry_delay: RETRY_DELAY_MIN,
            is_halted: false,
            is_destination_remote: false,
            may_duplicate: false,
            refused_entries: (0, NACKED),
            bytes: 0,
            accepted_count: 0,
            refused_count: 0,
            drops_returned: false,
            dropped_count: 0,
        }
    }

    /// Makes a returned message complete with its ack, so that it is not published again.
    pub(super) fn drop_returned(&mut self) {
        self.drops_returned = true;
    }

    pub(super) fn set_destination_remote(&mut self, is_remote: bool) {
        self.is_destination_remote = is_remote;
    }

    /// Returns the number of dropped messages since the last call.
    pub(super) fn take_dropped(&mut self) -> u64 {
        std::mem::take(&mut self.dropped_count)
    }

    pub(super) fn len(&self) -> usize {
        self.in_flight_count + self.waiting()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of messages that wait to be published again.
    pub(super) fn waiting(&self) -> usize {
        self.refused.len() + self.backlogs.count() + self.retries.len()
    }

    pub(super) fn has_in_flight(&self) -> bool {
        self.in_flight_count > 0
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn retry_at(&self) -> Option<Instant> {
        self.retry_at
    }

    /// Returns the numbers of accepted and of refused publishes since the last call.
    pub(super) fn take_counts(&mut self) -> (u64, u64) {
        (
            std::mem::take(&mut self.accepted_count),
            std::mem::take(&mut self.refused_count),
        )
    }

    /// Explains why messages are stuck, if they have been refused several times.
    pub(super) fn stall_reason(&self) -> Option<&'static str> {
        let (count, why) = self.refused_entries;
        (count > 0 && self.retry_delay >= STALL_DELAY).then_some(why)
    }

    pub(super) fn may_publish(&self) -> bool {
        !self.is_halted && self.in_flight_count < self.window && self.in_flight.len() < WINDOW_MAX
    }

    /// Records the first publish of a message.
    pub(super) fn add(&mut self, delivery: Delivery) {
        self.bytes += delivery.message.size();
        self.in_flight_count += 1;
        self.in_flight.push_back(Some(Entry {
            delivery,
            is_returned: false,
            was_refused: false,
            refused_by: None,
        }));
    }

    /// Returns the next message that is due again, which the caller must publish.
    pub(super) fn next_retry(&mut self) -> Option<&Message> {
        let entry = self.retries.pop_front()?;
        self.in_flight_count += 1;
        self.in_flight.push_back(Some(entry));
        Some(&self.in_flight.back()?.as_ref()?.delivery.message)
    }

    /// Makes the refused messages due, in their original order, if their delay is over.
    pub(super) fn release_retries(&mut self, now: Instant) {
        if self.retry_at.take_if(|at| *at <= now).is_none() {
            return;
        }
        self.is_halted = false;
        let delay_max = if std::mem::take(&mut self.may_duplicate) {
            DUPLICATING_DELAY_MAX
        } else {
            RETRY_DELAY_MAX
        };
        self.retry_delay = (self.retry_delay * 2).min(delay_max);
        self.backlogs.release_each(1, &mut self.retries);
        self.retries.extend(self.refused.drain(..));
        let retries = self.retries.make_contiguous();
        retries.sort_by_key(|entry| entry.delivery.tag);
    }

    /// Makes all messages due, in their original order, for a new channel. The window starts at one.
    pub(super) fn restart(&mut self) {
        self.retries.extend(self.in_flight.drain(..).flatten());
        self.backlogs.release_each(usize::MAX, &mut self.retries);
        self.retries.extend(self.refused.drain(..));
        let retries = self.retries.make_contiguous();
        retries.sort_by_key(|entry| entry.delivery.tag);
        for entry in retries {
            entry.is_returned = false;
        }
        (self.first_sequence, self.after_last_return) = (1, 0);
        (self.in_flight_count, self.window) = (0, 1);
        (self.retry_at, self.is_halted) = (None, false);
    }

    /// Calls `accepted` with the delivery tag of each message that is accepted or dropped.
    pub(super) fn on_outcome(
        &mut self,
        outcome: Outcome,
        now: Instant,
        mut accepted: impl FnMut(u64),
    ) -> Result<(), LinkError> {
        let (sequence, multiple, is_ack, mut refused) = match outcome {
            Outcome::Returned(message) => return self.mark_returned(&message),
            Outcome::Confirm {
                sequence,
                multiple,
                is_ack,
            } => (sequence, multiple, is_ack, None),
            Outcome::Refused { sequence, by } => (sequence, false, false, Some(*by)),
        };
        let next_sequence = self.first_sequence + self.in_flight.len() as u64;
        if sequence >= next_sequence {
            return Err(LinkError::new(format!(
                "the broker confirmed publish {sequence}, which was never sent"
            )));
        }
        // amqp: with `multiple`, 0 means all
        let end = match sequence {
            0 if multiple => self.in_flight.len(),
            _ => (sequence + 1).saturating_sub(self.first_sequence) as usize,
        };
        let start = if multiple { 0 } else { end.saturating_sub(1) };
        for at in start..end {
            if let Some(mut entry) = self.in_flight[at].take() {
                match (is_ack, entry.is_returned) {
                    (true, false) => self.take_over_return(start, at, &mut entry),
                    (false, true) => self.pass_on_return(at, &entry),
                    _ => {}
                }
                self.settle(entry, is_ack, refused.take(), now, &mut accepted);
            }
        }
        while let Some(None) = self.in_flight.front() {
            self.in_flight.pop_front();
            self.first_sequence += 1;
        }
        Ok(())
    }

    /// Returns how many places of `in_flight` were filled before the latest return.
    fn places_before_return(&self) -> usize {
        self.after_last_return.saturating_sub(self.first_sequence) as usize
    }

    /// A return is recorded for the oldest of several equal publishes, but may belong to any of them.
    /// It counts for the first that is acked, because a later confirm may be a nack. `older` is the
    /// number of places that may hold unconfirmed publishes before the place `at` of `acked`.
    fn take_over_return(&mut self, older: usize, at: usize, acked: &mut Entry) {
        if at >= self.places_before_return() {
            return;
        }
        let mut entries = self.in_flight.range_mut(..older).flatten();
        if let Some(other) = entries.find(|other| other.is_returned && other.is_same_as(acked)) {
            (other.is_returned, acked.is_returned) = (false, true);
        }
    }

    /// A nacked publish is repeated anyway, so its return may be that of a later, equal publish.
    fn pass_on_return(&mut self, at: usize, nacked: &Entry) {
        let end = self.places_before_return().max(at);
        let mut entries = self.in_flight.range_mut(at..end).flatten();
        if let Some(other) = entries.find(|other| !other.is_returned && other.is_same_as(nacked)) {
            other.is_returned = true;
        }
    }

    fn settle(
        &mut self,
        mut entry: Entry,
        is_ack: bool,
        refused: Option<RefusedTargets>,
        now: Instant,
        accepted: &mut impl FnMut(u64),
    ) {
        self.in_flight_count -= 1;
        let is_routed = !entry.delivery.message.exchange.is_empty();
        let is_from_unknown_queues = !is_ack && is_routed && self.is_destination_remote;
        let refused = refused.or_else(|| is_from_unknown_queues.then(unknown_queues));
        let halts = !is_ack && refused.is_none();
        self.window = if halts {
            1
        } else {
            (self.window + 1).min(WINDOW_MAX)
        };
        if let Some(earlier) = entry.refused_by.take()
            && refused
                .as_ref()
                .is_none_or(|again| again.targets != earlier)
        {
            self.backlogs.release_next(&earlier, &mut self.retries);
        }
        if is_ack && (!entry.is_returned || self.drops_returned) {
            self.bytes -= entry.delivery.message.size();
            self.accepted_count += u64::from(!entry.is_returned);
            self.dropped_count += u64::from(entry.is_returned);
            if entry.was_refused {
                self.refused_entries.0 -= 1;
                self.retry_delay = RETRY_DELAY_MIN;
            }
            accepted(entry.delivery.tag);
            return;
        }
        self.refused_count += 1;
        self.is_halted |= halts;
        self.refused_entries.0 += usize::from(!entry.was_refused);
        self.may_duplicate |= is_from_unknown_queues;
        self.refused_entries.1 = if self.may_duplicate {
            NACKED_WITH_COPIES
        } else if is_ack {
            UNROUTABLE
        } else if refused.is_some() {
            NACKED_BY_SOME
        } else {
            NACKED
        };
        self.retry_at.get_or_insert(now + self.retry_delay);
        (entry.is_returned, entry.was_refused) = (false, true);
        match refused {
            Some(refused) => {
                entry.delivery.message.progress = refused.progress;
                self.backlogs.add(refused.targets, entry);
            }
            None => self.refused.push(entry),
        }
    }

    /// Finds the publish that a return belongs to. A return has no sequence number, so it is matched
    /// by content. If the broker has changed the properties, all publishes with the same body count
    /// as returned, because a duplicate is better than a loss.
    fn mark_returned(&mut self, returned: &Message) -> Result<(), LinkError> {
        self.after_last_return = self.first_sequence + self.in_flight.len() as u64;
        let is_alike = |entry: &Entry| {
            let own = &entry.delivery.message;
            own.routing_key == returned.routing_key
                && own.exchange == returned.exchange
                && own.body == returned.body
        };
        let is_same = |entry: &Entry| {
            is_alike(entry) && entry.delivery.message.properties == returned.properties
        };
        let mut entries = self.in_flight.iter_mut().flatten();
        if let Some(entry) = entries.find(|entry| !entry.is_returned && is_same(entry)) {
            entry.is_returned = true;
            return Ok(());
        }
        let mut is_found = false;
        for entry in self.in_flight.iter_mut().flatten() {
            if is_alike(entry) {
                (entry.is_returned, is_found) = (true, true);
            }
        }
        if is_found {
            Ok(())
        } else {
            Err(LinkError::new(
                "the broker returned a message that is not in flight",
            ))
        }
    }
}

/// All that another broker's exchanges refuse shares one backlog, so that only one message is copied
/// at each retry.
fn unknown_queues() -> RefusedTargets {
    RefusedTargets {
        targets: Vec::new(),
        progress: PublishProgress::default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::NameCache;

    fn message(body: u8) -> Message {
        Message {
            body: vec![body],
            ..NameCache::default().message(b"", b"q", false)
        }
    }

    /// Returns the state after three publishes, whose tags are 11 to 13.
    fn with_three() -> Unconfirmed {
        let mut unconfirmed = Unconfirmed::new(false);
        for tag in 11..=13 {
            let message = message(tag);
            let tag = u64::from(tag);
            unconfirmed.add(Delivery { tag, message });
        }
        unconfirmed
    }

    fn confirm(unconfirmed: &mut Unconfirmed, sequence: u64, is_ack: bool) -> Vec<u64> {
        let outcome = Outcome::Confirm {
            sequence,
            multiple: is_ack,
            is_ack,
        };
        let mut tags = Vec::new();
        let handled = unconfirmed.on_outcome(outcome, Instant::now(), |tag| tags.push(tag));
        handled.unwrap();
        tags
    }

    fn let_delay_pass(unconfirmed: &mut Unconfirmed) {
        unconfirmed.release_retries(unconfirmed.retry_at().unwrap());
    }

    #[test]
    fn a_returned_message_is_not_accepted_by_its_ack() {
        let mut unconfirmed = with_three();
        unconfirmed.mark_returned(&message(12)).unwrap();
        assert_eq!(confirm(&mut unconfirmed, 3, true), [11, 13]);
        assert!(unconfirmed.may_publish());
        assert_eq!(unconfirmed.next_retry(), None);
        let_delay_pass(&mut unconfirmed);
        assert_eq!(unconfirmed.next_retry(), Some(&message(12)));
        assert_eq!(confirm(&mut unconfirmed, 4, true), [12]);
        assert_eq!((unconfirmed.len(), unconfirmed.bytes()), (0, 0));
    }

    #[test]
    fn of_two_equal_messages_neither_is_accepted_after_one_nack_and_one_return() {
        for confirms in [[(1, false), (2, true)], [(2, true), (1, false)]] {
            let mut unconfirmed = Unconfirmed::new(false);
            for tag in [1, 2] {
                let message = message(0);
                unconfirmed.add(Delivery { tag, message });
            }
            unconfirmed.mark_returned(&message(0)).unwrap();
            for (sequence, is_ack) in confirms {
                let outcome = Outcome::Confirm {
                    sequence,
                    multiple: false,
                    is_ack,
                };
                let handled = unconfirmed.on_outcome(outcome, Instant::now(), drop);
                handled.unwrap();
            }
            assert_eq!(unconfirmed.waiting(), 2, "{confirms:?}");
        }
    }

    #[test]
    fn nacks_halt_publishing_and_are_retried_in_order_one_at_a_time() {
        let mut unconfirmed = with_three();
        for sequence in [3, 1, 2] {
            assert!(confirm(&mut unconfirmed, sequence, false).is_empty());
        }
        for sequence in 4..=6 {
            assert!(!unconfirmed.may_publish());
            assert_eq!(unconfirmed.stall_reason(), None);
            let_delay_pass(&mut unconfirmed);
            assert_eq!(unconfirmed.next_retry(), Some(&message(11)));
            assert!(!unconfirmed.may_publish());
            confirm(&mut unconfirmed, sequence, false);
        }
        assert_eq!(unconfirmed.stall_reason(), Some(NACKED));
    }

    #[test]
    fn retries_to_a_remote_exchange_become_rare() {
        for (exchange, delay, stall_reason) in [
            ("x", DUPLICATING_DELAY_MAX, NACKED_WITH_COPIES),
            ("", RETRY_DELAY_MAX, NACKED),
        ] {
            let mut unconfirmed = Unconfirmed::new(false);
            unconfirmed.set_destination_remote(true);
            let message = NameCache::default().message(exchange.as_bytes(), b"q", false);
            unconfirmed.add(Delivery { tag: 1, message });
            for sequence in 1..=14 {
                confirm(&mut unconfirmed, sequence, false);
                let_delay_pass(&mut unconfirmed);
                assert!(unconfirmed.next_retry().is_some());
            }
            assert_eq!(unconfirmed.retry_delay, delay);
            assert_eq!(unconfirmed.stall_reason(), Some(stall_reason));
        }
    }

    #[test]
    fn a_remote_exchange_gets_new_messages_and_only_the_oldest_refused_one_again() {
        let mut unconfirmed = Unconfirmed::new(false);
        unconfirmed.set_destination_remote(true);
        let keyed = |tag: u64| NameCache::default().message(b"x", &tag.to_be_bytes(), false);
        for tag in 1..=3 {
            assert!(unconfirmed.may_publish());
            let message = keyed(tag);
            unconfirmed.add(Delivery { tag, message });
            confirm(&mut unconfirmed, tag, false);
        }
        let_delay_pass(&mut unconfirmed);
        assert_eq!(unconfirmed.next_retry(), Some(&keyed(1)));
        assert_eq!(unconfirmed.next_retry(), None);
        assert_eq!(confirm(&mut unconfirmed, 4, true), [1]);
        assert_eq!(unconfirmed.next_retry(), Some(&keyed(2)));
        assert_eq!(unconfirmed.next_retry(), Some(&keyed(3)));
    }

    fn refuse(unconfirmed: &mut Unconfirmed, sequence: u64, queue: u64) {
        let by = Box::new(RefusedTargets {
            targets: vec![QueueId(queue)],
            progress: PublishProgress::default(),
        });
        let outcome = Outcome::Refused { sequence, by };
        let handled = unconfirmed.on_outcome(outcome, Instant::now(), drop);
        handled.unwrap();
    }

    #[test]
    fn each_refusing_queue_is_tried_with_its_oldest_message_and_nothing_halts() {
        let mut unconfirmed = with_three();
        for (sequence, queue) in [(3, 8), (2, 8), (1, 7)] {
            refuse(&mut unconfirmed, sequence, queue);
        }
        assert!(unconfirmed.may_publish());
        let_delay_pass(&mut unconfirmed);
        assert_eq!(unconfirmed.next_retry(), Some(&message(11)));
        assert_eq!(unconfirmed.next_retry(), Some(&message(12)));
        refuse(&mut unconfirmed, 4, 7);
        assert_eq!(unconfirmed.next_retry(), None);
        assert_eq!(confirm(&mut unconfirmed, 5, true), [12]);
        assert_eq!(unconfirmed.next_retry(), Some(&message(13)));
        assert_eq!(unconfirmed.len(), 2);
        unconfirmed.restart();
        assert_eq!(unconfirmed.next_retry(), Some(&message(11)));
    }

    #[test]
    fn a_new_channel_gets_the_unaccepted_messages_in_order() {
        let mut unconfirmed = with_three();
        assert_eq!(confirm(&mut unconfirmed, 1, true), [11]);
        confirm(&mut unconfirmed, 2, false);
        unconfirmed.restart();
        for (sequence, tag) in [(1, 12), (2, 13)] {
            assert!(unconfirmed.may_publish());
            assert_eq!(unconfirmed.next_retry(), Some(&message(tag)));
            assert_eq!(confirm(&mut unconfirmed, sequence, true), [u64::from(tag)]);
        }
        assert_eq!((unconfirmed.len(), unconfirmed.bytes()), (0, 0));
    }

    #[test]
    fn outcomes_of_publishes_that_were_never_sent_are_errors() {
        let mut unconfirmed = with_three();
        assert!(unconfirmed.mark_returned(&message(99)).is_err());
        let outcome = Outcome::Confirm {
            sequence: 4,
            multiple: true,
            is_ack: true,
        };
        assert!(
            unconfirmed
                .on_outcome(outcome, Instant::now(), drop)
                .is_err()
        );
        assert_eq!(unconfirmed.len(), 3);
    }
}
