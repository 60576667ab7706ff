//! The rules for replaced messages, groups and the delivery rate. The messages 1 and 4 have the same key.

use broker_core::queue::RemovalReason::{self, Refused, Replaced};

use super::{FIRST, History, judge};
use crate::history::CopyStep::{Arrived, Dispatched};
use crate::history::Step::{Acked, Discarded, Discarding, Requeued};
use crate::history::{Check, Event, Place};
use crate::queues::{GROUP_COUNT, LENGTH_LIMIT, MAX_UNACKED, Queue};

fn consumed(history: History, message: u64) -> History {
    let acked = history.delivered(message).steps(2, message, &[Acked]);
    acked.removed(message, RemovalReason::Acked)
}

#[test]
fn only_a_newer_message_with_its_key_replaces_a_waiting_one() {
    for queue in [Queue::KeepLast, Queue::KeepUpdate] {
        let first = || History::of(queue).stored(1);
        let drained = consumed(first().stored(4).removed(1, Replaced), 4);
        assert!(judge(&drained.records, true).violations.is_empty());
        let held = || first().delivered(1).stored(4);
        let requeued = held().steps(2, 1, &[Requeued]);
        requeued.removed(1, Replaced).violates(&[]);
        for wrong in [
            held().removed(1, Replaced),
            first().stored(2).removed(1, Replaced),
            first().stored(4).removed(4, Replaced),
            first().removed(1, Replaced).stored(4),
        ] {
            wrong.violates(&[Check::Removal]);
        }
    }
}

#[test]
fn a_replaced_message_does_not_follow_the_newer_one() {
    for queue in [Queue::KeepLast, Queue::KeepUpdate] {
        let after = |newer, leader| {
            let held = History::of(queue).led_by(1).stored(1).delivered(1);
            let crashed = held.stored(newer).delivered(newer).fault(1);
            crashed.wait(200).led_by(leader).copy_step(1, Dispatched)
        };
        after(4, 1).violates(&[Check::LastValue]);
        after(2, 1).violates(&[]);
        after(4, 2).violates(&[]);
    }
}

#[test]
fn a_refusal_needs_a_full_group() {
    let messages = (0..LENGTH_LIMIT as u64).map(|number| 1 + number * GROUP_COUNT);
    let full = messages.fold(History::of(Queue::GroupLength), History::stored);
    let refused = |history: History, id| history.copy_step(id, Arrived).removed(id, Refused);
    refused(full.clone().delivered(1), 100).violates(&[]);
    refused(full.clone(), 101).violates(&[Check::Removal]);
    refused(consumed(full, 1), 100).violates(&[Check::Removal]);
}

#[test]
fn a_replicated_group_repeats_only_its_last_message() {
    let acked = || consumed(History::of(Queue::Grouped).stored(1).stored(4), 1);
    let repeated = |history: History, id| history.delivered(4).fault(1).copy_step(id, Dispatched);
    repeated(acked().led_by(1), 4).violates(&[]);
    repeated(acked().led_by(1), 1).violates(&[Check::GroupRepeat]);
    repeated(acked().led_by(1).fault(1).wait(5_000), 1).violates(&[]);
    let standalone = Event::Placed(Queue::Grouped, Place::Node(1));
    repeated(acked().then(standalone), 1).violates(&[]);
}

#[test]
fn the_delivery_rate_counts_when_the_leader_sends() {
    let messages = 1..=4;
    let sent_every = |ms| {
        let stored = (messages.clone()).fold(History::of(Queue::Throttled), History::stored);
        (messages.clone()).fold(stored, |own, id| own.copy_step(id, Dispatched).wait(ms))
    };
    let received_every = |ms, sent| {
        let receive = |own: History, id| own.steps(2, id, &[FIRST, Acked]).wait(ms);
        messages.clone().fold(sent, receive)
    };
    received_every(0, sent_every(100)).violates(&[]);
    received_every(100, sent_every(50)).violates(&[Check::DeliveryRate]);
}

#[test]
fn clients_hold_no_more_messages_than_the_limit_unless_they_have_lost_them() {
    let receive = |history: History, id| history.confirmed(id).steps(2, id, &[FIRST]);
    let most = MAX_UNACKED as u64;
    let busy = || (1..=most).fold(History::of(Queue::Throttled), receive);
    let one_more = |history: History| history.confirmed(most + 1).steps(3, most + 1, &[FIRST]);
    one_more(busy()).violates(&[Check::InProgress]);
    one_more(busy().fault(1)).violates(&[Check::InProgress]);
    one_more(busy().fault(2)).violates(&[]);
    one_more(busy().steps(2, 1, &[Acked])).violates(&[]);
}

#[test]
fn a_discarded_message_is_not_delivered() {
    // This message is due at once.
    let scheduled = || {
        History::of(Queue::Scheduled)
            .confirmed(4)
            .steps(3, 4, &[Discarding])
    };
    let delivered = |history: History| history.steps(2, 4, &[FIRST]);
    delivered(scheduled()).violates(&[]);
    delivered(scheduled().steps(3, 4, &[Discarded])).violates(&[Check::Discarded]);
}
