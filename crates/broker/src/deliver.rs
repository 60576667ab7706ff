//! Hands a queue's deliveries to their channels: finds the bytes, gives the tags, pushes the
//! frames. Runs under the queue's lock; takes one holder's lock at a time.

use std::sync::Arc;

use amqp::{Properties, PropertiesBuilder, Value};
use broker_core::queue::{ConsumerId, Delivery, Effect, EntryId};
use broker_core::settings::QueueKind;
use smallvec::SmallVec;

use crate::content::{Content, LoadedBlob};
use crate::firehose::TraceCopy;
use crate::holder::Holder;
use crate::node::Node;
use crate::observe::QueueTraffic;
use crate::outbox::{MessageView, OUTBOX_MARK, Outgoing};
use crate::queue::{Queue, QueueState, Unreadable};
use crate::record::Blob;

/// A delivery with its bytes at hand.
struct Ready<'a> {
    delivery: &'a Delivery<Content>,
    message: MessageView<'a>,
    /// The property block where the broker had to add its counters.
    properties: Option<Vec<u8>>,
}

impl Ready<'_> {
    fn view(&self) -> MessageView<'_> {
        MessageView {
            properties: self
                .properties
                .as_deref()
                .unwrap_or(self.message.properties),
            ..self.message
        }
    }
}

/// Carries out the deliveries among these effects, in their order; what the firehose tells of them
/// is left for later. Answers those that cannot be read.
pub(crate) fn deliver(
    queue: &Arc<Queue>,
    node: &Node,
    state: &mut QueueState,
    effects: &[Effect<Content>],
    copies: &mut Vec<TraceCopy>,
) -> Vec<Unreadable> {
    let deliveries = effects.iter().filter_map(|effect| match effect {
        Effect::Deliver(delivery) => Some(delivery),
        _ => None,
    });
    let count = deliveries.clone().count();
    let mut unreadable = Vec::new();
    if count == 0 {
        return unreadable;
    }
    let read = read_stored(queue, node, state, deliveries.clone());
    let mut read = read.iter();
    let mut ready = Vec::with_capacity(count);
    let mut names = ("", "");
    for delivery in deliveries {
        match prepare(queue, delivery, &mut read, names) {
            Some(found) => {
                names = (found.message.exchange, found.message.routing_key);
                let Delivery {
                    no_ack,
                    redelivered,
                    ..
                } = *delivery;
                state.traffic.delivered(no_ack, redelivered);
                ready.push(found);
            }
            None => unreadable.push(Unreadable::of(delivery)),
        }
        queue.leaves(node, state, delivery);
    }
    // Whoever has what needs no ack may ask the next moment whether the log knows that it has left.
    queue.tell_gone(node, state);
    let is_traced = node.firehose.runs_in(&queue.vhost);
    for run in ready.chunk_by(|a, b| a.delivery.holder == b.delivery.holder) {
        let Some(holder) = state.holders.get(&run[0].delivery.holder).cloned() else {
            continue;
        };
        // The node that a guest comes from tells of it.
        if is_traced && !holder.session.is_guest() {
            copies.extend(run.iter().filter_map(|ready| {
                let redelivered = ready.delivery.redelivered;
                let queue = queue.name.as_str();
                TraceCopy::delivered(node, &holder, &ready.view(), queue, redelivered)
            }));
        }
        hand_over(queue, state, &holder, run);
        keep_taken(queue, node, run);
    }
    unreadable
}

/// Deliveries that need no ack are settled when they leave, for clients of other nodes as well: those nodes take them
/// even if they arrive when somebody else leads.
fn keep_taken(queue: &Queue, node: &Node, run: &[Ready<'_>]) {
    let Some(replication) = &node.replication else {
        return;
    };
    let taken = run.iter().filter(|ready| ready.delivery.no_ack);
    let taken: SmallVec<[EntryId; 32]> = taken.map(|ready| ready.delivery.entry).collect();
    if !taken.is_empty() {
        node.taken_for_good(queue, &taken, Some(replication.me()));
    }
}

/// Reads those that lie in segments, in their order; `None` for one that cannot be read.
fn read_stored<'a>(
    queue: &Queue,
    node: &Node,
    state: &mut QueueState,
    deliveries: impl Iterator<Item = &'a Delivery<Content>>,
) -> Vec<Option<LoadedBlob>> {
    deliveries
        .filter_map(|delivery| delivery.content.place())
        .map(|(tier, location)| {
            let ahead = state.read_ahead.get_or_insert_default();
            node.read_ahead(queue.store(), tier, location, ahead.of(tier))
        })
        .collect()
}

/// One that is not in memory is the next of those that were `read`. `names` are exchange and key of the one before.
#[inline(always)]
fn prepare<'a>(
    queue: &Queue,
    delivery: &'a Delivery<Content>,
    read: &mut impl Iterator<Item = &'a Option<LoadedBlob>>,
    names: (&'a str, &'a str),
) -> Option<Ready<'a>> {
    let (bytes, owner) = match &delivery.content {
        Content::Resident { batch, at, len } => (
            batch.bytes.get(*at as usize..(*at + *len) as usize)?,
            &batch.bytes,
        ),
        Content::Stored(_) | Content::Paged(_) => {
            let read = read.next()?.as_ref()?;
            (read.slice()?, read.owner())
        }
    };
    let blob = Blob::parse_expecting(bytes, names)?;
    let properties = shown_properties(queue.kind, delivery, &blob);
    Some(Ready {
        delivery,
        message: blob.view(owner),
        properties,
    })
}

/// The header with the keys that no consumer may see.
pub(crate) const BLIND_COPIES: &str = "BCC";

/// The property block without blind copies, which are nobody's business but the publisher's.
pub(crate) fn without_blind_copies(properties: Properties<'_>) -> Option<Vec<u8>> {
    let edited = PropertiesBuilder::from(properties).edit_headers(|headers| {
        headers.remove(BLIND_COPIES);
    });
    Some(edited.ok()?.build())
}

/// The property block as the consumer sees it, where it differs from the stored one: without
/// blind copies, and with the counters that quorum queues add to redeliveries.
// rabbitmq: x-delivery-count and x-acquired-count are present on redeliveries only.
#[inline]
pub(crate) fn shown_properties(
    kind: QueueKind,
    delivery: &Delivery<Content>,
    blob: &Blob<'_>,
) -> Option<Vec<u8>> {
    let counts = kind == QueueKind::Quorum && delivery.acquired_count > 0;
    if !counts && !blob.has_bcc {
        return None;
    }
    edited_properties(
        delivery,
        Properties::trusted(blob.properties),
        blob.has_bcc,
        counts,
    )
}

#[inline(never)]
fn edited_properties(
    delivery: &Delivery<Content>,
    properties: Properties<'_>,
    has_bcc: bool,
    counts: bool,
) -> Option<Vec<u8>> {
    let edited = PropertiesBuilder::from(properties).edit_headers(|headers| {
        if has_bcc {
            headers.remove(BLIND_COPIES);
        }
        if counts {
            headers.insert(
                "x-acquired-count",
                Value::I64(delivery.acquired_count.into()),
            );
        }
        if counts && delivery.delivery_count > 0 {
            headers.insert(
                "x-delivery-count",
                Value::I64(delivery.delivery_count.into()),
            );
        }
    });
    Some(edited.ok()?.build())
}

/// Gives tags to a run of deliveries of one channel and pushes them, under the channel's lock.
fn hand_over(queue: &Arc<Queue>, state: &mut QueueState, holder: &Arc<Holder>, run: &[Ready<'_>]) {
    let mut deliveries = holder.deliveries.lock();
    if !deliveries.open {
        // The channel's end is on its way to this queue and takes these back.
        return;
    }
    deliveries.touch(queue.id);
    let is_guest = holder.session.is_guest();
    let mut out = Vec::with_capacity(run.len());
    let mut last: Option<(ConsumerId, &str)> = None;
    let mut had_places = 0;
    let mut traffic = QueueTraffic::default();
    for ready in run {
        let Some(consumer) = ready.delivery.consumer else {
            continue;
        };
        let tag = match last {
            Some((id, tag)) if id == consumer => tag,
            _ => {
                let Some(tag) = state.tags.get(&consumer) else {
                    continue;
                };
                tag.as_str()
            }
        };
        last = Some((consumer, tag));
        traffic.delivered(ready.delivery.no_ack, ready.delivery.redelivered);
        let delivery_tag = if is_guest {
            // Its own node gives the tag, and keeps it.
            ready.delivery.entry.0
        } else if ready.delivery.no_ack {
            deliveries.unacked.pass().0
        } else {
            had_places += 1;
            deliveries
                .unacked
                .push(queue.id, ready.delivery.entry, Some(consumer))
                .0
        };
        out.push(Outgoing::Deliver {
            consumer_tag: tag,
            delivery_tag,
            redelivered: ready.delivery.redelivered,
            message: ready.view(),
        });
    }
    deliveries.arrived(had_places);
    deliveries.taken.add(queue.id, traffic);
    let outbox = &holder.session.options.outbox;
    let waiting = outbox.push(holder.number, &out);
    drop(deliveries);
    if waiting > OUTBOX_MARK {
        let consumers: SmallVec<[ConsumerId; 4]> = run
            .iter()
            .filter_map(|ready| ready.delivery.consumer)
            .collect();
        drop(out);
        pause_until_drained(queue, state, holder, consumers);
    }
}

/// The outbox is full: these consumers wait until the connection's writer has made room.
fn pause_until_drained(
    queue: &Arc<Queue>,
    state: &mut QueueState,
    holder: &Holder,
    mut consumers: SmallVec<[ConsumerId; 4]>,
) {
    consumers.dedup();
    let session = &holder.session;
    for consumer in &consumers {
        state.machine.pause(*consumer, session.lack_of_room());
        session.wait_for_room(queue.clone(), *consumer);
    }
    // The writer may have emptied the outbox between the push and the registration, and will not
    // say so again.
    if session.options.outbox.push(holder.number, &[]) <= OUTBOX_MARK / 2 {
        for consumer in consumers {
            state.machine.resume(consumer, session.lack_of_room());
        }
    }
}
