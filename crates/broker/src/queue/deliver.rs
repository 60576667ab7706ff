//! Sends a queue's deliveries to their channels: loads the blobs, assigns the delivery tags and
//! pushes to the outboxes. Runs under the queue's lock, and locks one channel at a time.

use std::sync::Arc;

use amqp::{Properties, PropertiesBuilder, Value};
use broker_core::dead_letter::inherited;
use broker_core::queue::{ConsumerId, Delivery, Effect, EntryId, QueueMachine};
use broker_core::settings::QueueKind;
use broker_core::{ConsumerTag, Timestamp, push_in_place};
use bytes::Bytes;
use rustc_hash::FxHashMap;
use smallvec::SmallVec;

use super::context::QueueContext;
use super::{Queue, QueueState, UnreadableDelivery};
use crate::client::channel_state::ChannelState;
use crate::client::outbox::{OUTBOX_HIGH_WATER, Outgoing};
use crate::client::trace::TraceCopy;
use crate::format::batch::Blob;
use crate::format::blind_copies::BCC_HEADER;
use crate::format::message_ref::{LoadedBlob, MessageRef};
use crate::stats::traffic::QueueTraffic;

pub(super) const ACQUIRED_COUNT_HEADER: &str = "x-acquired-count";

/// Deliveries whose blobs are loaded.
struct PreparedDeliveries<'a> {
    deliveries: Vec<&'a Delivery<MessageRef>>,
    /// One for each delivery, still without its delivery tag.
    out: Vec<Outgoing<'a>>,
    /// Property blocks that differ from the stored ones, with their index in `out`.
    edited: Vec<(usize, Vec<u8>)>,
    unreadable: Vec<UnreadableDelivery>,
}

/// Executes the deliveries among `effects` in order. Adds their firehose copies to `copies`, to be
/// published later. Returns the deliveries whose message cannot be read.
pub(crate) fn deliver(
    queue: &Arc<Queue>,
    context: &QueueContext,
    now: Timestamp,
    state: &mut QueueState,
    effects: &[Effect<MessageRef>],
    copies: &mut Vec<TraceCopy>,
) -> Vec<UnreadableDelivery> {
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
        delivery.content.prefetch_header();
        let mut is_readable = true;
        // A stored message was read when it was offered.
        if delivery.content.segment_location().is_some() {
            let ahead = state.read_ahead.get_or_insert_default();
            let loaded = ahead.take_offered(delivery.entry);
            debug_assert!(
                loaded.is_some(),
                "a stored message is delivered without an offer"
            );
            is_readable = loaded.is_some();
            read.push(loaded);
        }
        queue.before_delivery(context, now, state, delivery, is_readable);
        count += 1;
    }
    // Pass the removals of no-ack deliveries to the log first. A client that receives one may
    // immediately wait for its removal to be logged.
    queue.log_removals(context, state);
    let clients = &mut *state.clients;
    let PreparedDeliveries {
        deliveries,
        mut out,
        edited,
        unreadable,
    } = prepare(queue.kind, &clients.tags, (deliveries, count), &read);
    if let Some(arrivals) = &mut state.arrivals {
        arrivals.count_waits(now, &deliveries);
    }
    for (at, properties) in &edited {
        if let Outgoing::Deliver { message, .. } = &mut out[*at] {
            message.properties = properties;
        }
    }
    let is_traced = context.firehose.is_tracing(&queue.vhost);
    let mut rest = &mut out[..];
    for run in deliveries.chunk_by(|a, b| a.channel == b.channel) {
        let out = rest.split_off_mut(..run.len()).unwrap_or_default();
        let Some(channel) = clients.channels.get(&run[0].channel) else {
            continue;
        };
        // The deliveries of a remote channel are traced on its own node.
        if is_traced && !channel.connection.is_remote() {
            copies.extend(
                out.iter()
                    .filter_map(|one| trace(context, channel, queue, one)),
            );
        }
        let source = (&**queue, &state.machine);
        let waiting = push_to_channel(context, source, channel, run, out, &mut clients.traffic);
        channel.connection.after_push(waiting);
        if waiting > OUTBOX_HIGH_WATER {
            pause_until_drained(queue, &mut state.machine, channel, run);
        }
        record_no_ack(queue, context, run);
    }
    unreadable
}

fn trace(
    context: &QueueContext,
    channel: &ChannelState,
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
        channel,
        message,
        queue.name.as_str(),
        *redelivered,
    )
}

/// Records no-ack deliveries as settled when they are sent. Those for other nodes' clients are not among
/// them, because they wait for a receipt.
fn record_no_ack(queue: &Queue, context: &QueueContext, run: &[&Delivery<MessageRef>]) {
    if !queue.driver.is_replicated() {
        return;
    }
    let taken = run.iter().filter(|delivery| delivery.no_ack);
    let taken: SmallVec<EntryId, 32> = taken.map(|delivery| delivery.entry).collect();
    if !taken.is_empty()
        && let Some(peers) = context.peers()
    {
        peers.delivered_no_ack(queue, &taken);
    }
}

/// Parses the blobs of `count` deliveries. `read` holds those that are not resident, in order.
fn prepare<'a>(
    kind: QueueKind,
    tags: &'a FxHashMap<ConsumerId, ConsumerTag>,
    (deliveries, count): (impl Iterator<Item = &'a Delivery<MessageRef>>, usize),
    read: &'a [Option<LoadedBlob>],
) -> PreparedDeliveries<'a> {
    let mut ready = PreparedDeliveries {
        deliveries: Vec::with_capacity(count),
        out: Vec::with_capacity(count),
        edited: Vec::new(),
        unreadable: Vec::new(),
    };
    let mut read = read.iter();
    // Cache the names and tag of the previous delivery, which most deliveries share.
    let (mut names, mut consumer, mut tag) = (("", &b""[..]), None, None);
    for delivery in deliveries {
        let Some((blob, owner)) = find_blob(&delivery.content, &mut read, names) else {
            ready.unreadable.push(UnreadableDelivery::of(delivery));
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
        if let Some(properties) = delivery_properties(kind, delivery, &blob) {
            ready.edited.push((ready.out.len(), properties));
        }
        ready.deliveries.push(delivery);
        push_in_place::push(&mut ready.out, || Outgoing::Deliver {
            consumer_tag,
            delivery_tag: 0,
            redelivered: delivery.redelivered,
            message: blob.view(owner),
        });
    }
    ready
}

/// Returns a message and the buffer that contains it, or `None` if it cannot be read.
#[inline(always)]
fn find_blob<'a>(
    content: &'a MessageRef,
    read: &mut impl Iterator<Item = &'a Option<LoadedBlob>>,
    names: (&'a str, &'a [u8]),
) -> Option<(Blob<'a>, &'a Bytes)> {
    let (bytes, owner) = match content {
        MessageRef::Resident { batch, at, len } => (
            batch.bytes.get(*at as usize..(*at + *len) as usize)?,
            &batch.bytes,
        ),
        MessageRef::Stored(_) | MessageRef::Paged(_) => {
            let read = read.next()?.as_ref()?;
            (read.slice()?, read.owner())
        }
    };
    Some((Blob::parse_expecting(bytes, names)?, owner))
}

/// Returns the property block for the consumer if it differs from the stored one: without the `BCC`
/// header, and with the counters that quorum queues add to redeliveries.
// rabbitmq: x-delivery-count and x-acquired-count are present on redeliveries only.
#[inline]
pub(crate) fn delivery_properties(
    kind: QueueKind,
    delivery: &Delivery<MessageRef>,
    blob: &Blob<'_>,
) -> Option<Vec<u8>> {
    let counts = kind == QueueKind::Quorum && delivery.acquired_count > 0;
    if !counts && !blob.has_bcc && !blob.dead_lettered {
        return None;
    }
    edited_properties(delivery, blob, counts)
}

#[inline(never)]
fn edited_properties(
    delivery: &Delivery<MessageRef>,
    blob: &Blob<'_>,
    counts: bool,
) -> Option<Vec<u8>> {
    let properties = Properties::trusted(blob.properties);
    let may_inherit = blob.dead_lettered && inherited::may_have_count(properties);
    if !counts && !blob.has_bcc && !may_inherit {
        return None;
    }
    let edited = PropertiesBuilder::from(properties).edit_headers(|headers| {
        if blob.has_bcc {
            headers.remove(BCC_HEADER);
        }
        if counts {
            headers.insert(
                ACQUIRED_COUNT_HEADER,
                Value::I64(delivery.acquired_count.into()),
            );
        }
        let mut delivery_count = if counts { delivery.delivery_count } else { 0 };
        if may_inherit {
            delivery_count = delivery_count.saturating_add(inherited::take(headers));
        }
        if delivery_count > 0 {
            headers.insert("x-delivery-count", Value::I64(delivery_count.into()));
        }
    });
    Some(edited.ok()?.build())
}

/// Assigns tags to consecutive deliveries of one channel and pushes them, under the channel's lock.
/// Returns the pending bytes of its outbox.
fn push_to_channel(
    context: &QueueContext,
    (queue, machine): (&Queue, &QueueMachine<MessageRef>),
    channel: &ChannelState,
    run: &[&Delivery<MessageRef>],
    out: &mut [Outgoing<'_>],
    of_queue: &mut QueueTraffic,
) -> usize {
    let mut deliveries = channel.deliveries.lock();
    if !deliveries.open {
        // The channel is about to be detached from this queue, which requeues these deliveries.
        return 0;
    }
    deliveries.record_queue(queue.id, |id| context.has_queue(id));
    let is_remote = channel.connection.is_remote();
    let mut had_places = 0;
    let mut traffic = QueueTraffic::default();
    for (delivery, out) in run.iter().zip(&mut *out) {
        let Outgoing::Deliver { delivery_tag, .. } = out else {
            continue;
        };
        let awaits_receipt = is_remote
            && delivery
                .consumer
                .is_some_and(|own| machine.sends_no_acks(own));
        traffic.delivered(delivery.no_ack || awaits_receipt, delivery.redelivered);
        let unacked = &mut deliveries.unacked;
        *delivery_tag = if is_remote {
            // The channel's own node assigns and tracks the tag.
            delivery.entry.0
        } else if delivery.no_ack {
            unacked.next_tag().0
        } else {
            had_places += 1;
            unacked.push(queue.id, delivery.entry, delivery.consumer).0
        };
    }
    if traffic.redeliver > 0 && !is_remote && queue.driver.is_replicated() {
        record_redeliveries(context, queue, run);
    }
    *of_queue += traffic;
    deliveries.use_reservations(had_places);
    deliveries.stats.add(queue.id, traffic);
    channel.connection.options.outbox.push(channel.number, out)
}

#[inline(never)]
fn record_redeliveries(context: &QueueContext, queue: &Queue, run: &[&Delivery<MessageRef>]) {
    let held = &context.redeliveries;
    for one in run.iter().filter(|one| !one.no_ack) {
        held.record(queue.id, one.channel, one.entry, one.acquired_count);
    }
}

/// Pauses the consumers of these deliveries until the connection's writer has drained the outbox.
fn pause_until_drained(
    queue: &Arc<Queue>,
    machine: &mut QueueMachine<MessageRef>,
    channel: &ChannelState,
    run: &[&Delivery<MessageRef>],
) {
    let each = run.chunk_by(|a, b| a.consumer == b.consumer);
    let consumers: SmallVec<ConsumerId, 4> = each.filter_map(|own| own[0].consumer).collect();
    let session = &channel.connection;
    for consumer in &consumers {
        machine.pause(*consumer, session.outbox_pause());
        session.wait_for_outbox(queue.id, *consumer);
    }
    // The writer may have drained the outbox between the push and the registration. It would not
    // notify again.
    if session.options.outbox.waiting_bytes() <= OUTBOX_HIGH_WATER / 2 {
        for consumer in consumers {
            machine.resume(consumer, session.outbox_pause());
        }
    }
}
