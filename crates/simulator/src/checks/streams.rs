//! The rules of streams: a message keeps its offset, and consumers skip nothing.

use std::collections::{BTreeMap, BTreeSet};

use super::Violation;
use super::timeline::{Entry, Timeline};
use crate::history::{Check, ConnectionId, Event, MessageId, Record, Step};
use crate::queues::Queue;

pub(super) fn check(records: &[Record], timeline: &Timeline, violations: &mut Vec<Violation>) {
    for queue in [Queue::Stream, Queue::TrimmedStream] {
        let entries = Vec::from_iter(timeline.entries.iter().filter(|own| own.queue == queue));
        let held = records.iter().find_map(|record| match &record.event {
            Event::StreamHolds(stream, messages) if *stream == queue => Some(&messages[..]),
            _ => None,
        });
        check_offsets(&entries, held.unwrap_or_default(), violations);
        check_positions(queue, &entries, violations);
        if let Some(held) = held {
            check_contents(timeline, &entries, held, violations);
        }
    }
}

/// Each message has one offset and each offset one message, for all consumers and in the end.
fn check_offsets(entries: &[&Entry], held: &[(u64, MessageId)], violations: &mut Vec<Violation>) {
    let mut messages = BTreeMap::from_iter(held.iter().copied());
    let mut offsets = BTreeMap::from_iter(held.iter().map(|(offset, id)| (*id, *offset)));
    for entry in entries {
        let Step::Read { offset } = entry.step else {
            continue;
        };
        let owner = *messages.entry(offset).or_insert(entry.message);
        let known = *offsets.entry(entry.message).or_insert(offset);
        if (owner, known) != (entry.message, offset) {
            let text =
                format!("was read at {offset}; m{owner} has that offset, and it has {known}");
            violations.push(Violation::of_message(Check::StreamOffset, entry, &text));
        }
    }
}

/// A consumer reads forwards. Without retention it reads every offset, and its named offset starts
/// it no later than at the first message that was never acknowledged.
fn check_positions(queue: Queue, entries: &[&Entry], violations: &mut Vec<Violation>) {
    let mut last_read: BTreeMap<ConnectionId, u64> = BTreeMap::new();
    let mut offsets: BTreeMap<MessageId, u64> = BTreeMap::new();
    let mut acked: BTreeSet<u64> = BTreeSet::new();
    for entry in entries {
        if entry.step == Step::Acked {
            acked.extend(offsets.get(&entry.message).copied());
        }
        let Step::Read { offset } = entry.step else {
            continue;
        };
        offsets.insert(entry.message, offset);
        let is_in_place = match (queue, last_read.insert(entry.connection, offset)) {
            (Queue::Stream, Some(last)) => offset == last + 1,
            (Queue::Stream, None) => (0..offset).all(|earlier| acked.contains(&earlier)),
            (_, last) => last.is_none_or(|last| offset > last),
        };
        if !is_in_place {
            let text = format!("was read at {offset}, which is not the consumer's next offset");
            violations.push(Violation::of_message(Check::StreamPosition, entry, &text));
        }
    }
}

/// In the end the stream has each publisher's messages once and in order. Only retention may have
/// removed a confirmed one.
fn check_contents(
    timeline: &Timeline,
    entries: &[&Entry],
    held: &[(u64, MessageId)],
    violations: &mut Vec<Violation>,
) {
    // The first and the last message that the stream has of each publisher.
    let mut spans = BTreeMap::new();
    for (_, message) in held {
        let Some(published) = timeline.by_message.get(message).map(|own| &own[0]) else {
            continue;
        };
        let (_, last) = spans.entry(published.connection).or_insert((*message, 0));
        if std::mem::replace(last, *message) >= *message {
            let text = "is in the stream twice, or after a later message of its publisher";
            violations.push(Violation::of_message(Check::Order, published, text));
        }
    }
    let held = BTreeSet::from_iter(held.iter().map(|(_, message)| *message));
    for entry in entries.iter().filter(|own| own.step == Step::Confirmed) {
        let span = spans.get(&entry.connection);
        let is_retained =
            entry.queue == Queue::Stream || span.is_some_and(|(first, _)| *first < entry.message);
        if is_retained && !held.contains(&entry.message) {
            let text = "was confirmed, and is not in the stream";
            violations.push(Violation::of_message(Check::Lost, entry, text));
        }
    }
}
