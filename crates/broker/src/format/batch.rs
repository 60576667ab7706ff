//! The batch format. A batch is the payload of one journal record, or of one log entry of a replica
//! group.
//!
//! A batch is a sequence of commands, each of which names its queues by id. A published message is
//! stored once for all of its queues in the batch, as a *blob*. Deliveries are encoded directly
//! from the blob. The `put_*` functions append commands, [`BatchCommands`] reads them, and [`Blob`]
//! parses a message.
//!
//! ```text
//! batch     = version u8 · command* · rules, if bit 7 of the version is set (see `logged_rules`)
//!           · stamp, in versions 6 and 9 · trailer, in versions 5, 6 and 9
//! stamp     = time of building u64 · term of the leader u64 · leader's time minus that time i64
//! trailer   = node u64 · epoch u64 · sequence number u64 · CRC-32C of all that precedes u32
//! publish   = 1 · meta · targets u16 · queue id u64 * targets · blob length u32 · blob
//! meta      = flags u8 · priority u8 · published_at u64 · expires_at u64
//!           · delivery_count u32 · acquired_count u32
//! remove    = 2 · queue id u64 · count u32 · entry id u64 * count
//! returned  = 3 · queue id u64 · entry id u64 · delivery_count u32 · acquired_count u32
//! watermark = 4 · queue id u64 · log index u64
//! returned with state
//!           = 5 · queue id u64 · entry id u64 · delivery state (see `delivery_state`)
//! trim      = 6 · stream id u64 · first offset u64
//! store offset
//!           = 7 · stream id u64 · name (u8 length) · offset u64
//! delete offset
//!           = 8 · stream id u64 · name (u8 length)
//! keys      = 9 · queue id u64 · decided from id u64 · decided up to id u64 · purged up to id u64
//!           · count u32 · u64 * count (see `work_notes`)
//! requested removal
//!           = 10 · queue id u64 · term u64 · request id u64 · flags u8 · last id of a purge u64
//!           · count u32 · entry id u64 * count
//! intent    = 11 · queue id u64 · term u64 · sequence number u64 · intent (see `delivery_intent`)
//! blob      = flags u8 · exchange (u8 length) · routing key (u8 length)
//!           · properties (u32 length) · body
//! ```
//!
//! Version 2 adds the delivery state *unacked*. Version 3 adds the commands 6 to 8. Version 4 adds
//! command 9 and the delivery state *maybe delivered*. Version 5 adds the trailer. Version 6 adds the
//! stamp, command 10 and the notes in command 9. Version 7 is version 6 without a stamp and a trailer.
//! Version 8 adds command 11, which replaces command 4, and version 9 is version 8 with a stamp and a trailer.
//! A batch has the lowest version that covers its contents. Versions 129 to 137 are versions 1 to 9 with rules.
//! Releases up to 0.5.0 refuse those. The messages of a batch without rules get the present ones of their queue.
//!
//! The leader that appends a batch *stamps* it. Readers move the times of its messages onto that
//! leader's clock, and ignore a requested removal or an intent of another term.

use std::ops::Range;

use amqp::Properties;
use broker_core::queue::{EntryId, KeyDecisions, Sender};
use broker_core::{Timestamp, dead_letter};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use cluster::{NodeId, RequestId};

use super::delivery_intent::DeliveryIntent;
use super::delivery_state::{DELIVERY_STATE_BYTES, DeliveryState, RequeueState};
use super::ids::entry_id;
use super::logged_rules::{self, LoggedRules, RulesByQueue};
use super::message_view::MessageView;
use super::routing_key::RoutingKey;
use super::work_notes;
use crate::base::names::is_same_name;

/// The first byte of a new batch.
pub(crate) const BATCH_VERSION: u8 = 1;
/// The first byte of a batch that has a [`RequeueState::Unacked`].
const BATCH_VERSION_WITH_UNACKED: u8 = 2;

/// The first byte of a batch that has a [`StreamCommand`].
const BATCH_VERSION_WITH_STREAMS: u8 = 3;
/// The first byte of a batch that has [`KeyDecisions`] or a [`RequeueState::MaybeDelivered`].
const BATCH_VERSION_WITH_WORK_QUEUES: u8 = 4;
/// The first byte of a batch that ends with a [`RequestId`].
const BATCH_VERSION_WITH_ID: u8 = 5;
/// The first byte of a batch that has a stamp before its id.
const BATCH_VERSION_WITH_STAMP: u8 = 6;
/// The first byte of a batch that has work queue notes, and no id.
const BATCH_VERSION_WITH_NOTES: u8 = 7;
/// The first byte of a batch that has a [`DeliveryIntent`], and no id.
const BATCH_VERSION_WITH_INTENTS: u8 = 8;
/// The same, with a stamp and an id.
const BATCH_VERSION_WITH_INTENTS_AND_STAMP: u8 = 9;
/// The bit of the first byte that says that the batch has [`LoggedRules`].
const HAS_RULES: u8 = 0x80;
const STAMP_BYTES: usize = 24;
const TRAILER_BYTES: usize = 28;
/// The CRC-32C of any bytes that end with their own.
const CRC_RESIDUE: u32 = 0x4867_4BC7;

const PUBLISH: u8 = 1;
const REMOVE: u8 = 2;
const RETURNED: u8 = 3;
const WATERMARK: u8 = 4;
const RETURNED_WITH_STATE: u8 = 5;
const TRIM: u8 = 6;
const STORE_OFFSET: u8 = 7;
const DELETE_OFFSET: u8 = 8;
const KEYS: u8 = 9;
const REQUESTED_REMOVAL: u8 = 10;
const INTENT: u8 = 11;

const IS_PURGE: u8 = 1;
const IS_LAST_STEP: u8 = 2;

/// The size of a publish command's `meta` and its number of targets.
const PUBLISH_HEAD_BYTES: usize = 28;

const PERSISTENT: u8 = 1;
const HAS_PRIORITY: u8 = 2;
const HAS_DELIVERY_TIME: u8 = 4;
const IS_MOVED: u8 = 8;
/// These name the [`Sender`]. Only the leader that enqueues a message reads them, and it logs its refusal.
/// So they need no version: a leader that ignores them treats the message as a publisher's.
const IS_AT_MOST_ONCE: u8 = 16;
const IS_RETRY: u8 = 32;

/// The message was dead-lettered, so a broker wrote its death history.
const BLOB_DEAD_LETTERED: u8 = 1;
/// The message has a `BCC` header, whose routing keys consumers must not see.
const BLOB_HAS_BCC: u8 = 2;
/// A dead-letter routing key has replaced all of the message's keys, so its `CC` and `BCC` headers
/// no longer route it.
const BLOB_KEYS_REPLACED: u8 = 4;
/// The routing key is stored as raw bytes. Without this flag it is escaped (see `routing_key`).
const BLOB_RAW_KEY: u8 = 8;

/// The data that a queue needs about a message without parsing its blob.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct EntryMeta {
    pub(crate) persistent: bool,
    pub(crate) priority: Option<u8>,
    /// When the broker accepted the message. On a follower and in a replay, the queue's message TTL
    /// counts from this time.
    pub(crate) published_at: Timestamp,
    /// The expiry from the message's `expiration` property. The queue applies its own TTL
    /// separately.
    pub(crate) expires_at: Option<Timestamp>,
    pub(crate) delivery_count: u32,
    pub(crate) acquired_count: u32,
    /// Whether the message has the header `x-opt-delivery-time`, and all nodes obey it.
    pub(crate) has_delivery_time: bool,
    /// Whether it is a dead letter or was moved by an operator, and so is never a duplicate.
    pub(crate) is_moved: bool,
    pub(crate) sender: Sender,
}

impl EntryMeta {
    /// Returns this with its times on a clock that is so many milliseconds ahead.
    #[inline(always)]
    pub(crate) fn on_clock_ahead_by(mut self, offset_ms: i64) -> Self {
        if offset_ms != 0 {
            // A time of 0 stands for none.
            let shift = |at: Timestamp| match at.0 {
                0 => at,
                ms => Timestamp(ms.saturating_add_signed(offset_ms).max(1)),
            };
            self.expires_at = self.expires_at.map(shift);
            self.published_at = shift(self.published_at);
        }
        self
    }
}

/// The purge or the discard for which messages are removed (`queue::removal::logged_removal`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RemovalRequest {
    pub(crate) id: u64,
    /// The last message that a purge concerns. `None` for a discard.
    pub(crate) bound: Option<EntryId>,
    /// Whether no more removals follow for this request.
    pub(crate) is_last: bool,
}

/// A message about to be stored.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NewMessage<'a> {
    pub(crate) exchange: &'a str,
    pub(crate) routing_key: RoutingKey<'a>,
    pub(crate) properties: &'a [u8],
    pub(crate) body: &'a [u8],
    pub(crate) dead_lettered: bool,
    /// Whether the message has a `BCC` header.
    pub(crate) has_bcc: bool,
    /// Whether `routing_key` is the only key, regardless of the `CC` and `BCC` headers.
    pub(crate) keys_replaced: bool,
}

impl NewMessage<'_> {
    /// An empty message, for publish commands that have no target.
    pub(crate) const EMPTY: NewMessage<'static> = NewMessage {
        exchange: "",
        routing_key: RoutingKey::new(b""),
        properties: &[0, 0],
        body: &[],
        dead_lettered: false,
        has_bcc: false,
        keys_replaced: false,
    };

    /// Returns the lengths that queue limits may count.
    pub(crate) fn lengths(&self) -> MessageLengths {
        MessageLengths::of(self.properties, self.body.len(), self.dead_lettered)
    }

    /// Returns the length of the message's blob.
    pub(crate) fn blob_len(&self) -> usize {
        1 + 1
            + self.exchange.len()
            + 1
            + self.routing_key.stored.len()
            + 4
            + self.properties.len()
            + self.body.len()
    }
}

/// Appends the blob. This is the only time that the message's bytes are copied.
#[inline(always)]
pub(crate) fn put_blob(out: &mut Vec<u8>, message: &NewMessage<'_>) {
    let mut flags = 0;
    if message.dead_lettered {
        flags |= BLOB_DEAD_LETTERED;
    }
    if message.has_bcc {
        flags |= BLOB_HAS_BCC;
    }
    if message.keys_replaced {
        flags |= BLOB_KEYS_REPLACED;
    }
    if !message.routing_key.is_escaped {
        flags |= BLOB_RAW_KEY;
    }
    out.push(flags);
    put_short(out, message.exchange.as_bytes());
    put_short(out, message.routing_key.stored);
    put_properties(out, message.properties);
    out.extend_from_slice(message.body);
}

#[inline(always)]
fn put_properties(out: &mut Vec<u8>, properties: &[u8]) {
    out.extend_from_slice(&(properties.len() as u32).to_le_bytes());
    out.extend_from_slice(properties);
}

/// Appends a name with a one-byte length. AMQP limits names to 255 bytes; a longer one is truncated
/// so that it cannot corrupt the record.
fn put_short(out: &mut Vec<u8>, name: &[u8]) {
    let bytes = &name[..name.len().min(255)];
    out.push(bytes.len() as u8);
    if !bytes.is_empty() {
        out.extend_from_slice(bytes);
    }
}

/// Appends a publish command.
#[inline(always)]
pub(crate) fn put_publish(
    out: &mut Vec<u8>,
    meta: &EntryMeta,
    targets: impl ExactSizeIterator<Item = u64>,
    message: &NewMessage<'_>,
) -> EncodedPublish {
    out.reserve(1 + PUBLISH_HEAD_BYTES + 8 * targets.len() + 4 + message.blob_len());
    let at = out.len();
    let flag = |flag: u8, is_set: bool| flag * u8::from(is_set);
    let flags = flag(PERSISTENT, meta.persistent)
        | flag(HAS_PRIORITY, meta.priority.is_some())
        | flag(HAS_DELIVERY_TIME, meta.has_delivery_time)
        | flag(IS_MOVED, meta.is_moved)
        | flag(IS_AT_MOST_ONCE, meta.sender == Sender::AtMostOnce)
        | flag(IS_RETRY, meta.sender == Sender::Retry);
    // Assemble the head first, because every append checks the vector's capacity.
    let mut head = [PUBLISH; 1 + PUBLISH_HEAD_BYTES];
    let mut rest = &mut head[1..];
    rest.put_u8(flags);
    rest.put_u8(meta.priority.unwrap_or(0));
    rest.put_u64_le(meta.published_at.0);
    rest.put_u64_le(meta.expires_at.map_or(0, |at| at.0));
    rest.put_u32_le(meta.delivery_count);
    rest.put_u32_le(meta.acquired_count);
    rest.put_u16_le(targets.len() as u16);
    out.extend_from_slice(&head);
    for queue in targets {
        out.extend_from_slice(&queue.to_le_bytes());
    }
    let blob_len_at = out.len() - at;
    out.extend_from_slice(&(message.blob_len() as u32).to_le_bytes());
    put_blob(out, message);
    let body_at = out.len() - message.body.len();
    EncodedPublish {
        head: at..body_at,
        blob_len_at,
        properties_bytes: message.properties.len(),
    }
}

/// The position of a publish command in its batch. It is the template for further publishes that
/// differ only in properties and body.
pub(crate) struct EncodedPublish {
    /// The whole command except the body.
    head: Range<usize>,
    /// The offset of the blob length from the start of the command.
    blob_len_at: usize,
    properties_bytes: usize,
}

impl EncodedPublish {
    /// Appends a copy of the command to the same batch, with another body and, if given, other
    /// properties. Returns the length of the new blob.
    #[inline(always)]
    pub(crate) fn append_similar(
        &self,
        out: &mut Vec<u8>,
        properties: Option<&[u8]>,
        body: &[u8],
    ) -> usize {
        let blob_at = out.len() + self.blob_len_at + 4;
        match properties {
            None => out.extend_from_within(self.head.clone()),
            Some(properties) => {
                out.extend_from_within(self.head.start..self.head.end - self.properties_bytes - 4);
                put_properties(out, properties);
            }
        }
        out.extend_from_slice(body);
        let blob_len = out.len() - blob_at;
        out[blob_at - 4..blob_at].copy_from_slice(&(blob_len as u32).to_le_bytes());
        blob_len
    }
}

/// Appends a remove command: these entries have left the queue permanently.
pub(crate) fn put_remove(out: &mut Vec<u8>, queue: u64, entries: &[u64]) {
    out.push(REMOVE);
    out.extend_from_slice(&queue.to_le_bytes());
    out.extend_from_slice(&(entries.len() as u32).to_le_bytes());
    out.extend(entries.iter().flat_map(|entry| entry.to_le_bytes()));
}

/// Appends a removal that takes effect only if the leader of `term` stamps the batch.
pub(crate) fn put_requested_removal(
    out: &mut Vec<u8>,
    (queue, term): (u64, u64),
    request: RemovalRequest,
    entries: &[EntryId],
) {
    out.push(REQUESTED_REMOVAL);
    out.extend(
        [queue, term, request.id]
            .map(u64::to_le_bytes)
            .as_flattened(),
    );
    out.push(
        (IS_PURGE * u8::from(request.bound.is_some())) | (IS_LAST_STEP * u8::from(request.is_last)),
    );
    out.put_u64_le(request.bound.unwrap_or_default().0);
    out.put_u32_le(entries.len() as u32);
    out.extend(entries.iter().flat_map(|entry| entry.0.to_le_bytes()));
}

/// Appends a returned command: the entry has this delivery state. `out` is the whole batch, whose
/// version is raised if the state needs that.
pub(crate) fn put_returned(out: &mut Vec<u8>, queue: u64, entry: u64, counted: &DeliveryState) {
    match counted.requeue_state {
        RequeueState::Unacked => raise_version(out, BATCH_VERSION_WITH_UNACKED),
        RequeueState::MaybeDelivered => raise_version(out, BATCH_VERSION_WITH_WORK_QUEUES),
        _ => {}
    }
    let is_in_line = counted.requeue_state == RequeueState::Ready;
    out.push(if is_in_line {
        RETURNED
    } else {
        RETURNED_WITH_STATE
    });
    out.extend_from_slice(&queue.to_le_bytes());
    out.extend_from_slice(&entry.to_le_bytes());
    if is_in_line {
        out.extend_from_slice(&counted.delivery_count.to_le_bytes());
        out.extend_from_slice(&counted.acquired_count.to_le_bytes());
    } else {
        counted.put(out);
    }
}

/// Appends a delivery watermark: the queue's messages up to this log index may have been delivered.
/// An index of 0 clears the earlier watermarks. Only earlier releases log one.
#[cfg(any(test, fuzzing))]
pub(crate) fn put_watermark(out: &mut Vec<u8>, queue: u64, up_to_index: u64) {
    out.push(WATERMARK);
    out.extend_from_slice(&queue.to_le_bytes());
    out.extend_from_slice(&up_to_index.to_le_bytes());
}

/// Appends a delivery intent that takes effect only if the leader of `term` stamps the batch. An
/// unreplicated queue has the term 0. `out` is the whole batch, whose version is raised.
pub(crate) fn put_intent(
    out: &mut Vec<u8>,
    (queue, term): (u64, u64),
    sequence: u64,
    intent: &DeliveryIntent,
) {
    raise_version(out, BATCH_VERSION_WITH_INTENTS);
    out.push(INTENT);
    out.extend([queue, term, sequence].map(u64::to_le_bytes).as_flattened());
    intent.put(out);
}

/// Appends a leader's decisions about deduplication keys. `out` is the whole batch, whose version is
/// raised.
pub(crate) fn put_keys(out: &mut Vec<u8>, queue: u64, decisions: &KeyDecisions) {
    raise_version(out, BATCH_VERSION_WITH_WORK_QUEUES);
    out.push(KEYS);
    for number in [
        queue,
        decisions.decided_from.0,
        decisions.decided_up_to.0,
        decisions.purged_up_to.0,
    ] {
        out.extend_from_slice(&number.to_le_bytes());
    }
    if !decisions.notes.is_empty() {
        raise_version(out, BATCH_VERSION_WITH_NOTES);
    }
    let list = work_notes::to_list(decisions);
    out.extend_from_slice(&(list.len() as u32).to_le_bytes());
    out.extend(list.into_iter().flat_map(u64::to_le_bytes));
}

/// Appends the rules of a batch's queues. No command can follow.
pub(crate) fn put_rules(out: &mut Vec<u8>, rows: &RulesByQueue) {
    if let Some(version) = out.first_mut() {
        *version |= HAS_RULES;
        logged_rules::put(out, rows);
    }
}

/// Returns the rules of a batch, if it has any.
pub(crate) fn rules(batch: &[u8]) -> Option<LoggedRules<'_>> {
    BatchCommands::of(batch).ok()?.rules
}

/// Returns a copy of a batch with other rules, or `None` unless it has rules, a stamp and the right checksum.
pub(crate) fn with_other_rules(batch: &[u8], rows: &RulesByQueue) -> Option<Bytes> {
    let commands = BatchCommands::of(batch).ok()?;
    if commands.rules.is_none() || !has_stamp(batch[0]) || storage::crc32c(batch) != CRC_RESIDUE {
        return None;
    }
    let mut out = commands.batch.to_vec();
    logged_rules::put(&mut out, rows);
    out.reserve_exact(STAMP_BYTES + TRAILER_BYTES);
    out.extend_from_slice(&batch[batch.len() - STAMP_BYTES - TRAILER_BYTES..batch.len() - 4]);
    out.put_u32_le(storage::crc32c(&out));
    Some(out.into())
}

/// Ends a batch with its stamp, its id and its checksum. `term` is the term in which this node leads the
/// batch's group, or 0.
pub(crate) fn with_request_id(batch: Bytes, id: RequestId, term: u64, now: Timestamp) -> Bytes {
    let mut batch = Vec::from(batch);
    if let Some(version) = batch.first_mut() {
        let has_rules = *version & HAS_RULES;
        *version = match *version & !HAS_RULES {
            BATCH_VERSION_WITH_INTENTS => BATCH_VERSION_WITH_INTENTS_AND_STAMP,
            _ => BATCH_VERSION_WITH_STAMP,
        };
        *version |= has_rules;
    }
    batch.reserve_exact(STAMP_BYTES + TRAILER_BYTES);
    batch.extend(
        [now.0, term, 0, id.node.0, id.epoch, id.sequence]
            .map(u64::to_le_bytes)
            .as_flattened(),
    );
    batch.put_u32_le(storage::crc32c(&batch));
    batch.into()
}

/// Returns a copy of a batch without the commands for these queues. Its messages keep their ids.
pub(crate) fn without_queues(
    batch: &[u8],
    is_dropped: impl Fn(u64) -> bool,
) -> Result<Bytes, BatchError> {
    let (mut commands, mut out) = (BatchCommands::of(batch)?, batch[..1].to_vec());
    let mut start = commands.at;
    while let Some(command) = commands.next() {
        let bytes = &batch[std::mem::replace(&mut start, commands.at)..commands.at];
        if let BatchCommand::Publish { targets, .. } = command? {
            let kept = Vec::from_iter(targets.iter().filter(|queue| !is_dropped(*queue)));
            let (head, rest) = bytes.split_at(1 + PUBLISH_HEAD_BYTES);
            out.extend_from_slice(&head[..head.len() - 2]);
            out.put_u16_le(kept.len() as u16);
            out.extend(kept.into_iter().flat_map(u64::to_le_bytes));
            out.extend_from_slice(&rest[targets.0.len()..]);
        } else if !is_dropped((&bytes[1..]).get_u64_le()) {
            out.extend_from_slice(bytes);
        }
    }
    if has_trailer(batch) {
        out.extend_from_slice(&batch[start..batch.len() - 4]);
        out.put_u32_le(storage::crc32c(&out));
    } else {
        out.extend_from_slice(&batch[start..]);
    }
    Ok(out.into())
}

/// Returns the time of building, the term and the clock offset.
fn stamp_of(batch: &[u8]) -> Option<[u64; 3]> {
    let (_, rest) = batch
        .split_first()
        .filter(|(version, _)| has_stamp(**version))?;
    let mut end = &rest.last_chunk::<{ STAMP_BYTES + TRAILER_BYTES }>()?[..];
    Some([(); 3].map(|()| end.get_u64_le()))
}

/// Gives the batch the stamp of the leader of `term`. It is copied only if its buffer is shared.
///
/// # Errors
/// Returns the unchanged batch if that leader has built it, or if its version has no stamp.
pub(crate) fn stamp(batch: Bytes, term: u64, now: Timestamp) -> Result<Bytes, Bytes> {
    let Some([built_at, ..]) = stamp_of(&batch).filter(|[_, stamped_in, _]| *stamped_in != term)
    else {
        return Err(batch);
    };
    let stamp_at = batch.len() - STAMP_BYTES - TRAILER_BYTES;
    let mut stamped = BytesMut::from(batch);
    let (end, checksum) = stamped[stamp_at..]
        .split_last_chunk_mut::<4>()
        .expect("a trailer ends with a checksum");
    let before = storage::crc32c(end);
    let mut fields = &mut end[8..];
    fields.put_u64_le(term);
    fields.put_u64_le(now.0.wrapping_sub(built_at));
    // A CRC is linear, so the builder's is corrected for these bytes and still covers all others.
    let corrected = u32::from_le_bytes(*checksum) ^ before ^ storage::crc32c(end);
    *checksum = corrected.to_le_bytes();
    Ok(stamped.freeze())
}

fn has_stamp(version: u8) -> bool {
    matches!(
        version & !HAS_RULES,
        BATCH_VERSION_WITH_STAMP | BATCH_VERSION_WITH_INTENTS_AND_STAMP
    )
}

fn has_trailer(batch: &[u8]) -> bool {
    let version = batch.first();
    version.is_some_and(|version| {
        *version & !HAS_RULES == BATCH_VERSION_WITH_ID || has_stamp(*version)
    })
}

/// Returns the CRC-32C that the whole batch must have, if it has a trailer.
pub(crate) fn checksum(batch: &[u8]) -> Option<u32> {
    has_trailer(batch).then_some(CRC_RESIDUE)
}

pub(crate) fn request_id(batch: &[u8]) -> Option<RequestId> {
    let trailer = batch.get(1..)?.last_chunk::<TRAILER_BYTES>();
    let mut id = &trailer.filter(|_| has_trailer(batch))?[..];
    Some(RequestId {
        node: NodeId(id.get_u64_le()),
        epoch: id.get_u64_le(),
        sequence: id.get_u64_le(),
    })
}

fn raise_version(batch: &mut [u8], needed: u8) {
    if let Some(version) = batch.first_mut() {
        *version = needed.max(*version);
    }
}

/// [`KeyDecisions`], borrowed from a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LoggedKeys<'a> {
    decided_from: u64,
    decided_up_to: u64,
    purged_up_to: u64,
    forgotten: IdList<'a>,
}

impl LoggedKeys<'_> {
    pub(crate) fn decisions(&self) -> KeyDecisions {
        KeyDecisions {
            decided_from: EntryId(self.decided_from),
            decided_up_to: EntryId(self.decided_up_to),
            purged_up_to: EntryId(self.purged_up_to),
            ..work_notes::from_list(self.forgotten.iter())
        }
    }
}

/// A valid [`DeliveryIntent`], borrowed from a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LoggedIntent<'a>(&'a [u8]);

impl LoggedIntent<'_> {
    pub(crate) fn decode(self) -> DeliveryIntent {
        DeliveryIntent::read(self.0).expect("the batch's reader has checked it")
    }
}

/// Appends a command for a stream. `out` is the whole batch, whose version is raised.
pub(crate) fn put_stream_command(out: &mut Vec<u8>, queue: u64, command: StreamCommand<'_>) {
    raise_version(out, BATCH_VERSION_WITH_STREAMS);
    let (code, name, offset) = match command {
        StreamCommand::Trim { first } => (TRIM, None, Some(first)),
        StreamCommand::StoreOffset { name, offset } => (STORE_OFFSET, Some(name), Some(offset)),
        StreamCommand::DeleteOffset { name } => (DELETE_OFFSET, Some(name), None),
    };
    out.push(code);
    out.extend_from_slice(&queue.to_le_bytes());
    if let Some(name) = name {
        put_short(out, name.as_bytes());
    }
    if let Some(offset) = offset {
        out.extend_from_slice(&offset.to_le_bytes());
    }
}

/// A command for a stream, other than a publish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StreamCommand<'a> {
    /// Removes the messages below this offset.
    Trim { first: u64 },
    /// Raises a named offset to this value.
    StoreOffset { name: &'a str, offset: u64 },
    /// Deletes a named offset.
    DeleteOffset { name: &'a str },
}

/// One command of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BatchCommand<'a> {
    Publish {
        meta: EntryMeta,
        targets: IdList<'a>,
        blob_at: u32,
        blob_len: u32,
    },
    Remove {
        queue: u64,
        entries: IdList<'a>,
        /// `None` if the leader has removed the messages before it logged that.
        request: Option<RemovalRequest>,
    },
    Returned {
        queue: u64,
        entry: u64,
        delivery_state: DeliveryState,
    },
    Watermark {
        queue: u64,
        up_to_index: u64,
    },
    Intent {
        queue: u64,
        sequence: u64,
        intent: LoggedIntent<'a>,
    },
    Stream {
        queue: u64,
        command: StreamCommand<'a>,
    },
    Keys {
        queue: u64,
        keys: LoggedKeys<'a>,
    },
}

/// Returns the readable commands of the log entry `index`. A publish comes with its message's id and blob.
pub(crate) fn commands_with_messages(
    index: u64,
    batch: &Bytes,
) -> impl Iterator<Item = (BatchCommand<'_>, Option<(EntryId, Bytes)>)> {
    let mut ids = (0..).map(move |ordinal| entry_id(index, ordinal));
    let commands = BatchCommands::of(batch).into_iter().flatten().flatten();
    commands.map(move |command| {
        let BatchCommand::Publish {
            blob_at, blob_len, ..
        } = command
        else {
            return (command, None);
        };
        let blob = batch.slice(blob_at as usize..).slice(..blob_len as usize);
        (command, ids.next().map(|id| (id, blob)))
    })
}

/// Little-endian `u64` ids, borrowed from a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IdList<'a>(&'a [u8]);

impl IdList<'_> {
    pub(crate) const NONE: Self = Self(&[]);

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = u64> + '_ {
        let (ids, _) = self.0.as_chunks();
        ids.iter().copied().map(u64::from_le_bytes)
    }
}

/// The batch is damaged, or was not written by this version of the broker.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub(crate) enum BatchError {
    #[error("unknown batch version {0}")]
    Version(u8),
    #[error("batch is truncated at byte {0}")]
    Truncated(usize),
    #[error("unknown message state at byte {0}")]
    UnknownState(usize),
    #[error("invalid name at byte {0}")]
    InvalidName(usize),
    #[error("invalid message at byte {0}")]
    InvalidMessage(u32),
    #[error("unknown command {command} at byte {at}")]
    UnknownCommand { command: u8, at: usize },
}

/// Reads the commands of a batch in order.
pub(crate) struct BatchCommands<'a> {
    batch: &'a [u8],
    at: usize,
    /// The bytes of the last publish command, up to but excluding its blob length.
    publish_head: &'a [u8],
    /// The term of the leader that has stamped the batch, or 0.
    term: u64,
    clock_offset_ms: i64,
    rules: Option<LoggedRules<'a>>,
}

impl<'a> BatchCommands<'a> {
    pub(crate) fn of(batch: &'a [u8]) -> Result<Self, BatchError> {
        let first = batch.first().copied().unwrap_or(BATCH_VERSION);
        let end_bytes = match first & !HAS_RULES {
            BATCH_VERSION..=BATCH_VERSION_WITH_WORK_QUEUES
            | BATCH_VERSION_WITH_NOTES
            | BATCH_VERSION_WITH_INTENTS => 0,
            BATCH_VERSION_WITH_ID => TRAILER_BYTES,
            version if has_stamp(version) => STAMP_BYTES + TRAILER_BYTES,
            _ => return Err(BatchError::Version(first)),
        };
        if batch.len() <= end_bytes {
            return Err(BatchError::Truncated(batch.len()));
        }
        let [_, term, clock_offset_ms] = stamp_of(batch).unwrap_or_default();
        let mut commands = &batch[..batch.len() - end_bytes];
        let mut rules = None;
        if first & HAS_RULES != 0 {
            let (rest, logged) = LoggedRules::split_from(commands)
                .filter(|(rest, _)| !rest.is_empty())
                .ok_or(BatchError::Truncated(batch.len()))?;
            (commands, rules) = (rest, Some(logged));
        }
        Ok(Self {
            batch: commands,
            at: 1,
            publish_head: &[],
            term,
            clock_offset_ms: clock_offset_ms.cast_signed(),
            rules,
        })
    }

    /// Returns the rules of the batch, if it has any.
    #[inline]
    pub(crate) fn rules(&self) -> Option<LoggedRules<'a>> {
        self.rules
    }

    /// If the next command is a publish with the same meta and targets as the last one, consumes it
    /// and returns the offset and length of its blob.
    #[inline(always)]
    pub(crate) fn next_similar_publish(&mut self) -> Option<(u32, u32)> {
        let head = Some(self.publish_head).filter(|head| !head.is_empty())?;
        let rest = self.batch.get(self.at..)?.strip_prefix(head)?;
        let (len, rest) = rest.split_first_chunk()?;
        let (at, len) = (self.batch.len() - rest.len(), u32::from_le_bytes(*len));
        self.at = at + rest.get(..len as usize)?.len();
        Some((at as u32, len))
    }

    /// Returns `first`, which is the offset and length of the last publish's blob, and those of the
    /// similar publishes after it.
    #[inline(always)]
    pub(crate) fn run_from(&mut self, first: (u32, u32)) -> impl Iterator<Item = (u32, u32)> {
        std::iter::successors(Some(first), |_| self.next_similar_publish())
    }

    fn take(&mut self, len: usize) -> Result<&'a [u8], BatchError> {
        let rest = self.batch.get(self.at..).unwrap_or_default();
        let slice = rest.get(..len).ok_or(BatchError::Truncated(self.at))?;
        self.at += len;
        Ok(slice)
    }

    fn u8(&mut self) -> Result<u8, BatchError> {
        Ok(self.take(1)?[0])
    }

    fn u32(&mut self) -> Result<u32, BatchError> {
        Ok(u32::from_le_bytes(
            self.take(4)?.try_into().expect("took four octets"),
        ))
    }

    fn u64(&mut self) -> Result<u64, BatchError> {
        Ok(u64::from_le_bytes(
            self.take(8)?.try_into().expect("took eight octets"),
        ))
    }

    #[inline(always)]
    fn publish(&mut self, began_at: usize) -> Result<BatchCommand<'a>, BatchError> {
        let mut head = self.take(PUBLISH_HEAD_BYTES)?;
        let (flags, priority) = (head.get_u8(), head.get_u8());
        let published_at = Timestamp(head.get_u64_le());
        let expires_at = head.get_u64_le();
        let meta = EntryMeta {
            persistent: flags & PERSISTENT != 0,
            priority: (flags & HAS_PRIORITY != 0).then_some(priority),
            published_at,
            expires_at: (expires_at != 0).then_some(Timestamp(expires_at)),
            delivery_count: head.get_u32_le(),
            acquired_count: head.get_u32_le(),
            has_delivery_time: flags & HAS_DELIVERY_TIME != 0,
            is_moved: flags & IS_MOVED != 0,
            sender: match flags & (IS_AT_MOST_ONCE | IS_RETRY) {
                IS_AT_MOST_ONCE => Sender::AtMostOnce,
                IS_RETRY => Sender::Retry,
                _ => Sender::Publisher,
            },
        }
        .on_clock_ahead_by(self.clock_offset_ms);
        let targets = usize::from(head.get_u16_le());
        let targets = IdList(self.take(8 * targets)?);
        self.publish_head = &self.batch[began_at..self.at];
        let blob_len = self.u32()?;
        let blob_at = self.at as u32;
        self.take(blob_len as usize)?;
        Ok(BatchCommand::Publish {
            meta,
            targets,
            blob_at,
            blob_len,
        })
    }

    #[inline(always)]
    fn command(&mut self) -> Result<BatchCommand<'a>, BatchError> {
        let at = self.at;
        match self.u8()? {
            PUBLISH => self.publish(at),
            REMOVE => Ok(BatchCommand::Remove {
                queue: self.u64()?,
                entries: self.ids()?,
                request: None,
            }),
            REQUESTED_REMOVAL => self.requested_removal(),
            INTENT => self.intent(),
            KEYS => Ok(BatchCommand::Keys {
                queue: self.u64()?,
                keys: LoggedKeys {
                    decided_from: self.u64()?,
                    decided_up_to: self.u64()?,
                    purged_up_to: self.u64()?,
                    forgotten: self.ids()?,
                },
            }),
            RETURNED => Ok(BatchCommand::Returned {
                queue: self.u64()?,
                entry: self.u64()?,
                delivery_state: DeliveryState {
                    delivery_count: self.u32()?,
                    acquired_count: self.u32()?,
                    requeue_state: RequeueState::Ready,
                },
            }),
            RETURNED_WITH_STATE => Ok(BatchCommand::Returned {
                queue: self.u64()?,
                entry: self.u64()?,
                delivery_state: DeliveryState::read(self.take(DELIVERY_STATE_BYTES)?)
                    .ok_or(BatchError::UnknownState(at))?,
            }),
            WATERMARK => Ok(BatchCommand::Watermark {
                queue: self.u64()?,
                up_to_index: self.u64()?,
            }),
            code @ (TRIM | STORE_OFFSET | DELETE_OFFSET) => self.stream_command(code),
            command => Err(BatchError::UnknownCommand { command, at }),
        }
    }

    /// Reads a requested removal. One that is void removes nothing.
    #[inline(never)]
    fn requested_removal(&mut self) -> Result<BatchCommand<'a>, BatchError> {
        let (queue, term, id) = (self.u64()?, self.u64()?, self.u64()?);
        let (flags, bound, entries) = (self.u8()?, EntryId(self.u64()?), self.ids()?);
        let request = (term == self.term).then_some(RemovalRequest {
            id,
            bound: (flags & IS_PURGE != 0).then_some(bound),
            is_last: flags & IS_LAST_STEP != 0,
        });
        Ok(BatchCommand::Remove {
            queue,
            entries: request.map_or(IdList::NONE, |_| entries),
            request,
        })
    }

    /// Reads an intent. One that is void is read as a removal of nothing.
    #[inline(never)]
    fn intent(&mut self) -> Result<BatchCommand<'a>, BatchError> {
        let (queue, term, sequence, at) = (self.u64()?, self.u64()?, self.u64()?, self.at);
        let len = DeliveryIntent::encoded_len(&self.batch[at..]);
        let bytes = self.take(len.ok_or(BatchError::Truncated(at))?)?;
        DeliveryIntent::read(bytes).ok_or(BatchError::UnknownState(at))?;
        if term != self.term {
            return Ok(BatchCommand::Remove {
                queue,
                entries: IdList::NONE,
                request: None,
            });
        }
        Ok(BatchCommand::Intent {
            queue,
            sequence,
            intent: LoggedIntent(bytes),
        })
    }

    #[inline(never)]
    fn stream_command(&mut self, code: u8) -> Result<BatchCommand<'a>, BatchError> {
        let queue = self.u64()?;
        let command = match code {
            TRIM => StreamCommand::Trim { first: self.u64()? },
            STORE_OFFSET => StreamCommand::StoreOffset {
                name: self.name()?,
                offset: self.u64()?,
            },
            _ => StreamCommand::DeleteOffset { name: self.name()? },
        };
        Ok(BatchCommand::Stream { queue, command })
    }

    fn ids(&mut self) -> Result<IdList<'a>, BatchError> {
        let len = (self.u32()? as usize).checked_mul(8);
        self.take(len.ok_or(BatchError::Truncated(self.at))?)
            .map(IdList)
    }

    fn name(&mut self) -> Result<&'a str, BatchError> {
        let (at, len) = (self.at, self.u8()?);
        str::from_utf8(self.take(len.into())?).map_err(|_| BatchError::InvalidName(at))
    }
}

impl<'a> Iterator for BatchCommands<'a> {
    type Item = Result<BatchCommand<'a>, BatchError>;

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        if self.at >= self.batch.len() {
            return None;
        }
        let command = self.command();
        if command.is_err() {
            self.at = self.batch.len();
        }
        Some(command)
    }
}

/// A parsed blob.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Blob<'a> {
    pub(crate) dead_lettered: bool,
    pub(crate) has_bcc: bool,
    pub(crate) keys_replaced: bool,
    pub(crate) exchange: &'a str,
    pub(crate) routing_key: RoutingKey<'a>,
    pub(crate) properties: &'a [u8],
    pub(crate) body: &'a [u8],
}

impl<'a> Blob<'a> {
    /// Parses a blob. Returns `None` if the bytes are not a valid one.
    pub(crate) fn parse(bytes: &'a [u8]) -> Option<Self> {
        Self::parse_expecting(bytes, ("", b""))
    }

    /// Like `parse`, but if the exchange or the stored key equals the one in `names`, returns that
    /// same slice.
    #[inline(always)]
    pub(crate) fn parse_expecting(bytes: &'a [u8], names: (&'a str, &'a [u8])) -> Option<Self> {
        let (&flags, rest) = bytes.split_first()?;
        let (exchange, rest) = short_str(rest, names.0)?;
        let (key, rest) = short_bytes(rest)?;
        let routing_key = RoutingKey {
            stored: if is_same_name(key, names.1) {
                names.1
            } else {
                key
            },
            is_escaped: flags & BLOB_RAW_KEY == 0,
        };
        let (len, rest) = rest.split_first_chunk::<4>()?;
        let (properties, body) = rest.split_at_checked(u32::from_le_bytes(*len) as usize)?;
        let dead_lettered = flags & BLOB_DEAD_LETTERED != 0;
        let has_bcc = flags & BLOB_HAS_BCC != 0;
        Some(Self {
            dead_lettered,
            has_bcc,
            keys_replaced: flags & BLOB_KEYS_REPLACED != 0,
            exchange,
            routing_key,
            properties,
            body,
        })
    }

    /// Returns the lengths that queue limits may count.
    pub(crate) fn lengths(&self) -> MessageLengths {
        MessageLengths::of(self.properties, self.body.len(), self.dead_lettered)
    }

    /// Returns a dead letter's inherited count and its properties without it, if it has one.
    pub(crate) fn split_inherited_count(&self) -> Option<(u32, Vec<u8>)> {
        let properties = Properties::trusted(self.properties);
        self.dead_lettered
            .then(|| dead_letter::inherited::split(properties))?
    }

    /// Returns the message in the form in which it can be stored again.
    pub(crate) fn as_new_message(&self) -> NewMessage<'a> {
        NewMessage {
            exchange: self.exchange,
            routing_key: self.routing_key,
            properties: self.properties,
            body: self.body,
            dead_lettered: self.dead_lettered,
            has_bcc: self.has_bcc,
            keys_replaced: self.keys_replaced,
        }
    }

    /// Returns the view for a delivery. `owner` is the buffer that contains the blob.
    pub(crate) fn view(&self, owner: &'a Bytes) -> MessageView<'a> {
        MessageView {
            exchange: self.exchange,
            routing_key: self.routing_key,
            properties: self.properties,
            body: self.body,
            owner,
        }
    }
}

#[inline]
fn short_str<'a>(bytes: &'a [u8], expected: &'a str) -> Option<(&'a str, &'a [u8])> {
    let (text, rest) = short_bytes(bytes)?;
    let text = match text {
        [] => "",
        _ if text == expected.as_bytes() => expected,
        _ => std::str::from_utf8(text).ok()?,
    };
    Some((text, rest))
}

fn short_bytes(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (&len, rest) = bytes.split_first()?;
    rest.split_at_checked(usize::from(len))
}

/// The bytes of a message that the length limits of queues may count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct MessageLengths {
    /// Excludes a death history that a broker wrote, so dead-lettering does not increase the size.
    // rabbitmq: quorum queues count no annotations.
    pub(crate) properties: u32,
    pub(crate) body: u32,
}

impl MessageLengths {
    fn of(properties: &[u8], body: usize, dead_lettered: bool) -> Self {
        let history = if dead_lettered {
            dead_letter::history_bytes(Properties::trusted(properties))
        } else {
            0
        };
        Self {
            properties: (properties.len() - history) as u32,
            body: body as u32,
        }
    }
}

/// The position of a blob in its batch, and the lengths that queues count.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BlobSpan {
    pub(crate) at: u32,
    pub(crate) len: u32,
    pub(crate) lengths: MessageLengths,
    pub(crate) dead_lettered: bool,
}

impl BlobSpan {
    /// Returns `None` if these bytes of the batch are not a valid blob.
    #[inline(always)]
    pub(crate) fn of(batch: &[u8], at: u32, len: u32) -> Option<Self> {
        let blob = batch.get(at as usize..)?.get(..len as usize)?;
        Some(Self {
            at,
            len,
            lengths: blob_lengths(blob)?,
            dead_lettered: blob.first()? & BLOB_DEAD_LETTERED != 0,
        })
    }
}

/// Returns the lengths of a blob's properties and body, without validating its names.
#[inline(always)]
pub(crate) fn blob_lengths(bytes: &[u8]) -> Option<MessageLengths> {
    let (&flags, rest) = bytes.split_first()?;
    let (_, rest) = short_bytes(rest)?;
    let (_, rest) = short_bytes(rest)?;
    let (len, rest) = rest.split_first_chunk::<4>()?;
    let (properties, body) = rest.split_at_checked(u32::from_le_bytes(*len) as usize)?;
    Some(MessageLengths::of(
        properties,
        body.len(),
        flags & BLOB_DEAD_LETTERED != 0,
    ))
}

/// Returns a number that the publishes of a batch cannot exceed, without parsing it.
pub(crate) fn publishes_max(payload: &[u8]) -> usize {
    payload.len() / PUBLISH_HEAD_BYTES
}

/// Returns the meta, the target queues and the blob of each message in a batch.
pub(crate) fn publishes(payload: &[u8]) -> impl Iterator<Item = (EntryMeta, IdList<'_>, &[u8])> {
    let commands = BatchCommands::of(payload).into_iter().flatten().flatten();
    commands.filter_map(move |command| match command {
        BatchCommand::Publish {
            meta,
            targets,
            blob_at,
            blob_len,
        } => Some((
            meta,
            targets,
            &payload[blob_at as usize..][..blob_len as usize],
        )),
        _ => None,
    })
}

/// Returns the target queues of each message in a batch.
pub(crate) fn publish_targets(payload: &[u8]) -> impl Iterator<Item = IdList<'_>> {
    publishes(payload).map(|(_, targets, _)| targets)
}

/// Returns the bytes of the messages in a batch, as `WriteBacklog` counts them.
pub(crate) fn message_bytes(payload: &[u8]) -> usize {
    let Ok(mut commands) = BatchCommands::of(payload) else {
        return 0;
    };
    let mut bytes = 0;
    while let Some(command) = commands.next() {
        if let Ok(BatchCommand::Publish {
            blob_at, blob_len, ..
        }) = command
        {
            for (_, len) in commands.run_from((blob_at, blob_len)) {
                bytes += len as usize;
            }
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    const MESSAGE: NewMessage<'_> = NewMessage {
        exchange: "orders",
        routing_key: RoutingKey::new(b"eu.new"),
        properties: &[0x10, 0, 2],
        body: b"hello",
        dead_lettered: true,
        has_bcc: false,
        keys_replaced: true,
    };

    fn meta() -> EntryMeta {
        EntryMeta {
            persistent: true,
            priority: Some(0),
            published_at: Timestamp(70),
            expires_at: Some(Timestamp(77)),
            delivery_count: 3,
            acquired_count: 4,
            has_delivery_time: true,
            is_moved: true,
            sender: Sender::Retry,
        }
    }

    fn counted(requeue_state: RequeueState) -> DeliveryState {
        DeliveryState {
            delivery_count: 1,
            acquired_count: 2,
            requeue_state,
        }
    }

    fn batch() -> Vec<u8> {
        let mut batch = vec![BATCH_VERSION];
        put_publish(&mut batch, &meta(), [7, 9].into_iter(), &MESSAGE);
        put_remove(&mut batch, 7, &[1, 2, 3]);
        put_returned(&mut batch, 9, 5, &counted(RequeueState::Ready));
        put_watermark(&mut batch, 9, 77);
        put_returned(
            &mut batch,
            9,
            5,
            &counted(RequeueState::Delayed(Timestamp(7))),
        );
        batch
    }

    #[test]
    fn similar_publishes_are_encoded_normally_and_decoded_as_a_run() {
        let put = |batch: &mut Vec<u8>, queue: u64, message: &NewMessage<'_>| {
            put_publish(batch, &meta(), [queue].into_iter(), message)
        };
        let (mut each, mut alike) = (vec![BATCH_VERSION], vec![BATCH_VERSION]);
        put(&mut each, 7, &MESSAGE);
        let first = put(&mut alike, 7, &MESSAGE);
        let mut blobs = Vec::new();
        for (other_properties, body) in [
            (None, &b""[..]),
            (Some(&[0, 0][..]), b"longer"),
            (None, b"x"),
        ] {
            let properties = other_properties.unwrap_or(MESSAGE.properties);
            put(
                &mut each,
                7,
                &NewMessage {
                    properties,
                    body,
                    ..MESSAGE
                },
            );
            let len = first.append_similar(&mut alike, other_properties, body);
            blobs.push(((alike.len() - len) as u32, len as u32));
        }
        assert_eq!(alike, each);
        put(&mut alike, 8, &MESSAGE);
        let mut commands = BatchCommands::of(&alike).unwrap();
        assert_eq!(commands.next_similar_publish(), None);
        commands.next();
        assert_eq!(
            Vec::from_iter(std::iter::from_fn(|| commands.next_similar_publish())),
            blobs
        );
        assert_eq!(commands.map(Result::unwrap).count(), 1);
    }

    #[test]
    fn a_batch_reads_back_as_it_was_written() {
        let batch = batch();
        let commands: Vec<_> = BatchCommands::of(&batch)
            .unwrap()
            .map(Result::unwrap)
            .collect();
        let BatchCommand::Publish {
            meta: read,
            targets,
            blob_at,
            blob_len,
        } = commands[0]
        else {
            panic!("expected a publish, got {:?}", commands[0]);
        };
        assert_eq!(read, meta());
        assert_eq!(targets.iter().collect::<Vec<_>>(), [7, 9]);
        let blob = &batch[blob_at as usize..][..blob_len as usize];
        assert_eq!(blob_lengths(blob), Some(MESSAGE.lengths()));
        let (properties, body) = (3, 5);
        assert_eq!(MESSAGE.lengths(), MessageLengths { properties, body });
        let blob = Blob::parse(blob).unwrap();
        assert!(blob.dead_lettered);
        assert_eq!(blob.exchange, "orders");
        assert_eq!(blob.routing_key.bytes(), &b"eu.new"[..]);
        assert_eq!(
            (blob.properties, blob.body),
            (&[0x10, 0, 2][..], &b"hello"[..])
        );
        let BatchCommand::Remove {
            queue: 7,
            entries,
            request: None,
        } = commands[1]
        else {
            panic!("expected a forget, got {:?}", commands[1]);
        };
        assert_eq!(entries.iter().collect::<Vec<_>>(), [1, 2, 3]);
        let returned = BatchCommand::Returned {
            queue: 9,
            entry: 5,
            delivery_state: counted(RequeueState::Ready),
        };
        assert_eq!(commands[2], returned);
        let held_back = BatchCommand::Returned {
            queue: 9,
            entry: 5,
            delivery_state: counted(RequeueState::Delayed(Timestamp(7))),
        };
        assert_eq!(commands[4], held_back);
        assert_eq!(
            commands[3],
            BatchCommand::Watermark {
                queue: 9,
                up_to_index: 77
            }
        );
    }

    #[test]
    fn a_truncated_batch_gives_an_error_or_fewer_commands() {
        let batch = batch();
        for len in 0..batch.len() {
            let Ok(commands) = BatchCommands::of(&batch[..len]) else {
                continue;
            };
            let whole = commands.take_while(Result::is_ok).count();
            assert!(whole < 5, "a cut at {len} still read five commands");
        }
    }

    #[test]
    fn a_routing_key_is_stored_as_its_bytes() {
        for key in [&[0xFF; 255][..], "caf\u{F7E9}".as_bytes()] {
            let message = NewMessage {
                routing_key: RoutingKey::new(key),
                ..NewMessage::EMPTY
            };
            let mut bytes = Vec::new();
            put_blob(&mut bytes, &message);
            assert_eq!(bytes.len(), message.blob_len());
            assert_eq!(&bytes[3..][..key.len()], key);
            assert_eq!(Blob::parse(&bytes).unwrap().routing_key.bytes(), key);
        }
    }

    #[test]
    fn a_key_that_the_first_release_escaped_is_read_and_stored_again_unchanged() {
        let old = b"\x00\x01x\x06caf\xef\x9f\xa9\x02\x00\x00\x00\x00\x00body";
        let blob = Blob::parse(old).unwrap();
        assert_eq!(blob.routing_key.bytes(), &b"caf\xe9"[..]);
        let mut again = Vec::new();
        put_blob(&mut again, &blob.as_new_message());
        assert_eq!(again, old);
    }

    #[test]
    fn only_a_batch_with_an_unacked_delivery_has_the_second_version() {
        let mut batch = batch();
        assert_eq!(batch[0], 1);
        let delivery_state = counted(RequeueState::Unacked);
        put_returned(&mut batch, 9, 5, &delivery_state);
        assert_eq!(batch[0], 2);
        let expected = BatchCommand::Returned {
            queue: 9,
            entry: 5,
            delivery_state,
        };
        assert_eq!(
            BatchCommands::of(&batch).unwrap().last(),
            Some(Ok(expected))
        );
    }

    #[test]
    fn a_trailer_has_the_id_and_a_checksum_and_changes_no_command() {
        let id = RequestId {
            node: NodeId(2),
            epoch: 3,
            sequence: 4,
        };
        let (plain, sealed) = (
            batch(),
            with_request_id(batch().into(), id, 1, Timestamp(5)),
        );
        assert_eq!((request_id(&plain), checksum(&plain)), (None, None));
        assert_eq!((sealed[0], request_id(&sealed)), (6, Some(id)));
        assert_eq!(checksum(&sealed), Some(storage::crc32c(&sealed)));
        assert!(
            BatchCommands::of(&sealed)
                .unwrap()
                .eq(BatchCommands::of(&plain).unwrap())
        );
        assert_eq!(
            BatchCommands::of(&sealed[..9]).err(),
            Some(BatchError::Truncated(9))
        );
        let mut without_stamp = plain.clone();
        without_stamp[0] = BATCH_VERSION_WITH_ID;
        without_stamp.extend(sealed.last_chunk::<TRAILER_BYTES>().unwrap());
        assert_eq!(request_id(&without_stamp), Some(id));
        assert!(
            BatchCommands::of(&without_stamp)
                .unwrap()
                .eq(BatchCommands::of(&plain).unwrap())
        );
    }

    #[test]
    fn another_leader_moves_the_times_voids_a_removal_and_keeps_damage_visible() {
        let mut batch = vec![BATCH_VERSION];
        let meta = EntryMeta {
            published_at: Timestamp(900),
            expires_at: Some(Timestamp(1_900)),
            ..EntryMeta::default()
        };
        put_publish(&mut batch, &meta, [7].into_iter(), &NewMessage::EMPTY);
        let request = RemovalRequest {
            id: 8,
            bound: Some(EntryId(9)),
            is_last: true,
        };
        put_requested_removal(&mut batch, (7, 3), request, &[EntryId(4)]);
        let id = RequestId {
            node: NodeId(2),
            epoch: 3,
            sequence: 4,
        };
        let built = with_request_id(batch.into(), id, 3, Timestamp(1_000));
        let read =
            |batch: &[u8]| match Vec::from_iter(BatchCommands::of(batch).unwrap().flatten())[..] {
                [
                    BatchCommand::Publish { meta, .. },
                    BatchCommand::Remove {
                        entries, request, ..
                    },
                ] => (
                    meta.published_at.0,
                    meta.expires_at.unwrap().0,
                    entries.iter().len(),
                    request,
                ),
                ref other => panic!("{other:?}"),
            };
        assert_eq!(
            stamp(built.clone(), 3, Timestamp(50_000)),
            Err(built.clone())
        );
        assert_eq!(read(&built), (900, 1_900, 1, Some(request)));

        let stamped = stamp(built.clone(), 4, Timestamp(400)).unwrap();
        assert_eq!(read(&built), (900, 1_900, 1, Some(request)));
        let received = Bytes::from([&b"header"[..], &built[..]].concat()).slice(6..);
        let address = received.as_ptr();
        let in_place = stamp(received, 4, Timestamp(400)).unwrap();
        assert_eq!((in_place.as_ptr(), &in_place), (address, &stamped));
        assert_eq!(read(&stamped), (300, 1_300, 0, None));
        assert_eq!(request_id(&stamped), Some(id));
        assert_eq!(checksum(&stamped), Some(storage::crc32c(&stamped)));
        let mut damaged = built.to_vec();
        damaged[3] ^= 1;
        let stamped = stamp(damaged.into(), 4, Timestamp(400)).unwrap();
        assert_ne!(checksum(&stamped), Some(storage::crc32c(&stamped)));
    }

    #[test]
    fn an_unknown_version_is_refused() {
        assert_eq!(
            BatchCommands::of(&[10]).err(),
            Some(BatchError::Version(10))
        );
    }

    #[test]
    fn an_intent_raises_the_version_and_is_void_in_another_term() {
        let intent = DeliveryIntent {
            ranges: vec![(EntryId(3), EntryId(4))],
            newest: EntryId(4),
            arrivals: 2,
        };
        let mut plain = vec![BATCH_VERSION];
        put_intent(&mut plain, (7, 5), 1, &intent);
        let id = RequestId {
            node: NodeId(1),
            epoch: 2,
            sequence: 3,
        };
        let stamped = with_request_id(plain.clone().into(), id, 5, Timestamp(1));
        assert_eq!(
            (plain[0], stamped[0], request_id(&stamped)),
            (8, 9, Some(id))
        );
        let read = |batch: &[u8]| match BatchCommands::of(batch).unwrap().next() {
            Some(Ok(BatchCommand::Intent {
                queue: 7,
                sequence: 1,
                intent,
            })) => Some(intent.decode()),
            Some(Ok(BatchCommand::Remove {
                entries: IdList::NONE,
                ..
            })) => None,
            other => panic!("{other:?}"),
        };
        assert_eq!(read(&stamped), Some(intent));
        assert_eq!(read(&stamp(stamped, 6, Timestamp(2)).unwrap()), None);
    }

    #[test]
    fn only_a_stream_command_raises_a_batch_to_version_3_and_its_bytes_do_not_change() {
        assert_eq!(batch()[0], 1);
        let commands = [
            StreamCommand::Trim { first: 2 },
            StreamCommand::StoreOffset {
                name: "a",
                offset: 3,
            },
            StreamCommand::DeleteOffset { name: "b" },
        ];
        let mut written = vec![BATCH_VERSION];
        for command in commands {
            put_stream_command(&mut written, 1, command);
        }
        let stored = b"\x03\
            \x06\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\
            \x07\x01\0\0\0\0\0\0\0\x01a\x03\0\0\0\0\0\0\0\
            \x08\x01\0\0\0\0\0\0\0\x01b";
        assert_eq!(written, stored);
        let read = Vec::from_iter(BatchCommands::of(stored).unwrap().map(Result::unwrap));
        assert_eq!(
            read,
            commands.map(|command| BatchCommand::Stream { queue: 1, command })
        );
    }
}
