//! Hands a queue's deliveries to their channels: finds the bytes, gives the tags, pushes the
//! frames. Runs under the queue's lock; takes one holder's lock at a time.

use std::sync::Arc;

use amqp::{Properties, PropertiesBuilder, Value};
use broker_core::queue::{ConsumerId, Delivery, Effect, EntryId, QueueMachine};
use broker_core::settings::QueueKind;
use broker_core::{ConsumerTag, in_place};
use bytes::Bytes;
use rustc_hash::FxHashMap;
use smallvec::SmallVec;

use super::context::QueueContext;
use super::{Queue, QueueState, Unreadable};
use crate::client::channel_state::Holder;
use crate::client::outbox::{OUTBOX_MARK, Outgoing};
use crate::client::trace::TraceCopy;
use crate::format::batch::Blob;
use crate::format::blind_copies::BLIND_COPIES;
use crate::format::message_ref::{Content, LoadedBlob};
use crate::stats::traffic::QueueTraffic;

/// Deliveries with their bytes at hand.
struct Ready<'a> {
    deliveries: Vec<&'a Delivery<Content>>,
    /// One for each, as yet without its tag.
    out: Vec<Outgoing<'a>>,
    /// Property blocks that differ from the stored ones, by their place in `out`.
    edited: Vec<(usize, Vec<u8>)>,
    unreadable: Vec<Unreadable>,
}

/// Carries out the deliveries among these effects, in their order; what the firehose tells of them
/// is left for later. Answers those that cannot be read.
pub(crate) fn deliver(
    queue: &Arc<Queue>,
    context: &QueueContext,
    state: &mut QueueState,
    effects: &[Effect<Content>],
    copies: &mut Vec<TraceCopy>,
) -> Vec<Unreadable> {
    let deliveries = effects.iter().filter_map(|effect| match effect {
        Effect::Deliver(delivery) => Some(delivery),
        _ => None,
    });
    if deliveries.clone().next().is_none() {
        return Vec::new();
    }
    let mut read = Vec::new();
    let mut count = 0;
    for delivery in deliveries.clone() {
        // Read before its place is given back.
        if let Some((tier, location)) = delivery.content.place() {
            let ahead = state.read_ahead.get_or_insert_default();
            read.push(context.read_ahead(queue.store(), tier, location, ahead.of(tier)));
        }
        queue.leaves(context, state, delivery);
        count += 1;
    }
    // Whoever has what needs no ack may ask the next moment whether the log knows that it has left.
    queue.tell_gone(context, state);
    let clients = &mut *state.clients;
    let Ready {
        deliveries,
        mut out,
        edited,
        unreadable,
    } = prepare(queue.kind, &clients.tags, (deliveries, count), &read);
    for (at, properties) in &edited {
        if let Outgoing::Deliver { message, .. } = &mut out[*at] {
            message.properties = properties;
        }
    }
    let is_traced = context.firehose.runs_in(&queue.vhost);
    let mut rest = &mut out[..];
    for run in deliveries.chunk_by(|a, b| a.holder == b.holder) {
        let out = rest.split_off_mut(..run.len()).unwrap_or_default();
        let Some(holder) = clients.holders.get(&run[0].holder) else {
            continue;
        };
        // The node that a guest comes from tells of it.
        if is_traced && !holder.session.is_guest() {
            copies.extend(
                out.iter()
                    .filter_map(|one| trace(context, holder, queue, one)),
            );
        }
        if hand_over(context, queue, holder, run, out, &mut clients.traffic) > OUTBOX_MARK {
            pause_until_drained(queue, &mut state.machine, holder, run);
        }
        keep_taken(queue, context, run);
    }
    unreadable
}

fn trace(
    context: &QueueContext,
    holder: &Holder,
    queue: &Queue,
    out: &Outgoing<'_>,
) -> Option<TraceCopy> {
    let Outgoing::Deliver {
        redelivered,
        message,
        ..
    } = out
    else {
        return None;
    };
    TraceCopy::delivered(
        &context.firehose,
        holder,
        message,
        queue.name.as_str(),
        *redelivered,
    )
}

/// Deliveries that need no ack are settled when they leave, for clients of other nodes as well: those nodes take them
/// even if they arrive when somebody else leads.
fn keep_taken(queue: &Queue, context: &QueueContext, run: &[&Delivery<Content>]) {
    if !queue.lane.is_replicated() {
        return;
    }
    let taken = run.iter().filter(|delivery| delivery.no_ack);
    let taken: SmallVec<[EntryId; 32]> = taken.map(|delivery| delivery.entry).collect();
    if !taken.is_empty()
        && let Some(peers) = context.peers()
    {
        peers.taken_for_good(queue, &taken);
    }
}

/// Finds the parts of so many deliveries. Those that are not in memory were `read`, in their order.
fn prepare<'a>(
    kind: QueueKind,
    tags: &'a FxHashMap<ConsumerId, ConsumerTag>,
    (deliveries, count): (impl Iterator<Item = &'a Delivery<Content>>, usize),
    read: &'a [Option<LoadedBlob>],
) -> Ready<'a> {
    let mut ready = Ready {
        deliveries: Vec::with_capacity(count),
        out: Vec::with_capacity(count),
        edited: Vec::new(),
        unreadable: Vec::new(),
    };
    let mut read = read.iter();
    // Those of the delivery before, which most have as well.
    let (mut names, mut consumer, mut tag) = (("", &b""[..]), None, None);
    for delivery in deliveries {
        let Some((blob, owner)) = find_blob(&delivery.content, &mut read, names) else {
            ready.unreadable.push(Unreadable::of(delivery));
            continue;
        };
        names = (blob.exchange, blob.routing_key.stored);
        if consumer != delivery.consumer {
            consumer = delivery.consumer;
            tag = consumer.and_then(|id| Some(tags.get(&id)?.as_str()));
        }
        let Some(consumer_tag) = tag else {
            continue;
        };
        if let Some(properties) = shown_properties(kind, delivery, &blob) {
            ready.edited.push((ready.out.len(), properties));
        }
        ready.deliveries.push(delivery);
        in_place::push(&mut ready.out, || Outgoing::Deliver {
            consumer_tag,
            delivery_tag: 0,
            redelivered: delivery.redelivered,
            message: blob.view(owner),
        });
    }
    ready
}

/// A message and what it lies in; `None` if it cannot be read.
#[inline(always)]
fn find_blob<'a>(
    content: &'a Content,
    read: &mut impl Iterator<Item = &'a Option<LoadedBlob>>,
    names: (&'a str, &'a [u8]),
) -> Option<(Blob<'a>, &'a Bytes)> {
    let (bytes, owner) = match content {
        Content::Resident { batch, at, len } => (
            batch.bytes.get(*at as usize..(*at + *len) as usize)?,
            &batch.bytes,
        ),
        Content::Stored(_) | Content::Paged(_) => {
            let read = read.next()?.as_ref()?;
            (read.slice()?, read.owner())
        }
    };
    Some((Blob::parse_expecting(bytes, names)?, owner))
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

/// Gives tags to a run of deliveries of one channel and pushes them, under the channel's lock. Answers the bytes that
/// wait in its outbox.
fn hand_over(
    context: &QueueContext,
    queue: &Queue,
    holder: &Holder,
    run: &[&Delivery<Content>],
    out: &mut [Outgoing<'_>],
    of_queue: &mut QueueTraffic,
) -> usize {
    let mut deliveries = holder.deliveries.lock();
    if !deliveries.open {
        // The channel's end is on its way to this queue and takes these back.
        return 0;
    }
    deliveries.touch(queue.id, |id| context.has_queue(id));
    let is_guest = holder.session.is_guest();
    let mut had_places = 0;
    let mut traffic = QueueTraffic::default();
    for (delivery, out) in run.iter().zip(&mut *out) {
        let Outgoing::Deliver { delivery_tag, .. } = out else {
            continue;
        };
        traffic.delivered(delivery.no_ack, delivery.redelivered);
        let unacked = &mut deliveries.unacked;
        *delivery_tag = if is_guest {
            // Its own node gives the tag, and keeps it.
            delivery.entry.0
        } else if delivery.no_ack {
            unacked.pass().0
        } else {
            had_places += 1;
            unacked.push(queue.id, delivery.entry, delivery.consumer).0
        };
    }
    *of_queue += traffic;
    deliveries.arrived(had_places);
    deliveries.taken.add(queue.id, traffic);
    holder.session.options.outbox.push(holder.number, out)
}

/// The outbox is full: the consumers of these deliveries wait until the connection's writer has made room.
fn pause_until_drained(
    queue: &Arc<Queue>,
    machine: &mut QueueMachine<Content>,
    holder: &Holder,
    run: &[&Delivery<Content>],
) {
    let each = run.chunk_by(|a, b| a.consumer == b.consumer);
    let consumers: SmallVec<[ConsumerId; 4]> = each.filter_map(|own| own[0].consumer).collect();
    let session = &holder.session;
    for consumer in &consumers {
        machine.pause(*consumer, session.lack_of_room());
        session.wait_for_room(queue.id, *consumer);
    }
    // The writer may have emptied the outbox between the push and the registration, and will not
    // say so again.
    if session.options.outbox.waiting_bytes() <= OUTBOX_MARK / 2 {
        for consumer in consumers {
            machine.resume(consumer, session.lack_of_room());
        }
    }
}
