//! One consumer of a stream: its position and credit, and the delivery of a block's messages.

use std::ops::Range;
use std::sync::Arc;

use amqp::{Properties, Table};
use broker_core::Timestamp;
use broker_core::metadata::QueueId;
use broker_core::queue::{Consumer, EntryId, Pause};
use broker_core::stream::{ConsumeRequest, OFFSET_HEADER, StreamCursor, StreamSettlement};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Stream;
use crate::client::channel_state::ChannelState;
use crate::client::delivery_memory::Reservation;
use crate::client::outbox::{OUTBOX_HIGH_WATER, Outgoing};
use crate::client::trace::{Firehose, TraceCopy};
use crate::client::unacked_quota::{self, Quotas};
use crate::format::batch::Blob;
use crate::format::blind_copies::BCC_HEADER;
use crate::format::stream_block::{OFFSET_BITS, StreamBlock};
use crate::stats::traffic::QueueTraffic;

/// What a new consumer asks for, and where that is in the stream.
pub(crate) struct NewReader {
    pub(crate) consumer: Consumer,
    pub(crate) channel: Arc<ChannelState>,
    pub(crate) request: ConsumeRequest,
    /// The arguments of `basic.consume`, for listings.
    pub(crate) arguments: Table,
    pub(crate) start_offset: u64,
    /// Messages that arrived earlier are skipped. The time index only leads to the right block.
    pub(crate) not_before: Timestamp,
}

pub(crate) struct Reader {
    pub(crate) channel: Arc<ChannelState>,
    pub(crate) arguments: Table,
    /// Notified when the consumer gets credit, is resumed or ends.
    pub(crate) wake: Notify,
    request: ConsumeRequest,
    not_before: Timestamp,
    /// Distinguishes the consumers that one channel has on the stream. Several can hold the same
    /// offset, so the entry id of a delivery has the slot in the bits above the offset.
    pub(super) slot: u16,
    state: Mutex<ReaderState>,
}

struct ReaderState {
    consumer: Consumer,
    cursor: StreamCursor,
    is_ended: bool,
    /// The last value that was passed on for the named offset.
    named_offset: u64,
}

/// What a consumer needs next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Demand {
    /// The messages from this offset on.
    From(u64),
    /// Nothing, until it has credit or is resumed.
    Blocked,
    Ended,
}

/// The node's services that deliveries use, and the work that they leave for the engine.
pub(crate) struct DeliveryRun<'a> {
    pub(crate) queue_name: &'a str,
    /// Set if the vhost is traced.
    pub(crate) firehose: Option<&'a Firehose>,
    pub(crate) has_quotas: bool,
    pub(crate) has_queue: &'a dyn Fn(QueueId) -> bool,
    /// How many more messages, and how many more bytes, the run may look at.
    pub(crate) messages_left: usize,
    pub(crate) bytes_left: usize,
    /// A buffer for the property blocks of one push.
    pub(crate) properties: Vec<u8>,
    pub(crate) trace_copies: Vec<TraceCopy>,
    pub(crate) exhausted_quotas: Quotas,
    /// Messages of at least this size reserve their memory.
    pub(crate) reserve_from_bytes: u64,
    pub(crate) reservations: Vec<Reservation>,
    /// The size of the message that got no reservation, which ends the run.
    pub(crate) missing_bytes: Option<u64>,
}

impl DeliveryRun<'_> {
    pub(crate) fn has_budget(&self) -> bool {
        self.messages_left > 0 && self.bytes_left > 0
    }
}

/// A message to deliver: its offset, and the range of its properties in the run's buffer.
type Selected<'a> = (u64, Blob<'a>, Range<usize>);

/// Splits the entry id of a delivery into its reader's slot and its offset.
pub(super) fn slot_and_offset(entry: EntryId) -> (u16, u64) {
    let slot = (entry.0 >> OFFSET_BITS) as u16;
    (slot, entry.0 & ((1 << OFFSET_BITS) - 1))
}

impl ReaderState {
    fn demand(&self) -> Demand {
        if self.is_ended {
            Demand::Ended
        } else if self.cursor.credit() == 0 || !self.consumer.paused.is_none() {
            Demand::Blocked
        } else {
            Demand::From(self.cursor.position())
        }
    }
}

impl Reader {
    pub(super) fn new(new: NewReader, slot: u16) -> Self {
        let state = ReaderState {
            cursor: StreamCursor::new(new.start_offset, new.consumer.prefetch),
            consumer: new.consumer,
            is_ended: false,
            named_offset: new.start_offset,
        };
        Self {
            channel: new.channel,
            arguments: new.arguments,
            wake: Notify::new(),
            request: new.request,
            not_before: new.not_before,
            slot,
            state: Mutex::new(state),
        }
    }

    /// Returns the consumer's settings, with the reasons for which it is paused now.
    pub(crate) fn consumer(&self) -> Consumer {
        self.state.lock().consumer.clone()
    }

    pub(crate) fn unsettled(&self) -> u64 {
        self.state.lock().cursor.unsettled()
    }

    /// Returns the next offset to read.
    pub(crate) fn position(&self) -> u64 {
        self.state.lock().cursor.position()
    }

    pub(crate) fn demand(&self) -> Demand {
        self.state.lock().demand()
    }

    pub(crate) fn pause(&self, why: Pause) {
        self.state.lock().consumer.paused |= why;
    }

    pub(crate) fn resume(&self, why: Pause) {
        let mut state = self.state.lock();
        state.consumer.paused = state.consumer.paused.without(why);
        self.wake.notify_one();
    }

    /// Changes the prefetch. A consumer of a stream needs one, so 0 leaves it as it is.
    pub(crate) fn set_prefetch(&self, prefetch: u16) {
        if prefetch > 0 {
            let mut state = self.state.lock();
            state.consumer.prefetch = prefetch;
            state.cursor.set_prefetch(prefetch);
            self.wake.notify_one();
        }
    }

    /// Ends the consumer. No delivery is pushed after this returns.
    pub(super) fn end(&self) {
        self.state.lock().is_ended = true;
        self.wake.notify_one();
    }

    /// Returns whether the consumer has ended and holds no delivery.
    pub(super) fn is_finished(&self) -> bool {
        let state = self.state.lock();
        state.is_ended && state.cursor.unsettled() == 0
    }

    /// Moves past messages that the stream no longer has. Returns how many the consumer misses.
    pub(crate) fn skip_to(&self, offset: u64) -> u64 {
        self.state.lock().cursor.skip_dropped(offset)
    }

    /// Settles deliveries of this consumer, and returns how many were outstanding.
    pub(super) fn settle(
        &self,
        stream: &Stream,
        entries: &[EntryId],
        how: StreamSettlement,
    ) -> u64 {
        let (mut state, mut settled) = (self.state.lock(), 0);
        let had_credit = state.cursor.credit() > 0;
        for run in entries.chunk_by(|one, next| one.0.checked_add(1) == Some(next.0)) {
            let (_, first) = slot_and_offset(run[0]);
            settled += state.cursor.settle(first..first + run.len() as u64, how);
        }
        self.advance_named_offset(stream, &mut state);
        if !had_credit {
            self.wake.notify_one();
        }
        settled
    }

    fn advance_named_offset(&self, stream: &Stream, state: &mut ReaderState) {
        if let Some(name) = &self.request.offset_name
            && state.cursor.resume_offset() > state.named_offset
        {
            state.named_offset = state.cursor.resume_offset();
            stream.pending_offsets.advance(name, state.named_offset);
        }
    }

    /// Delivers the messages of a block from the consumer's position on, as far as its credit and
    /// the run's budget go.
    pub(crate) fn deliver(&self, stream: &Stream, block: &StreamBlock, run: &mut DeliveryRun<'_>) {
        let mut state = self.state.lock();
        if !matches!(state.demand(), Demand::From(offset) if block.contains(offset)) {
            return;
        }
        let selected = self.select(stream, &mut state, block, run);
        self.advance_named_offset(stream, &mut state);
        if selected.is_empty() {
            return;
        }
        stream.activity.lock().local.delivered += selected.len() as u64;
        let waiting = self.push(stream, &state.consumer, block, &selected, run);
        let connection = &self.channel.connection;
        connection.after_push(waiting);
        run.reservations.clear();
        if waiting <= OUTBOX_HIGH_WATER {
            return;
        }
        connection.wait_for_outbox(stream.id, state.consumer.id);
        // The writer may have drained the outbox before the registration. It would not notify again.
        if connection.options.outbox.waiting_bytes() > OUTBOX_HIGH_WATER / 2 {
            state.consumer.paused |= Pause::WINDOW;
        }
    }

    /// Advances the cursor, and returns the messages that it counts as delivered.
    fn select<'a>(
        &self,
        stream: &Stream,
        state: &mut ReaderState,
        block: &'a StreamBlock,
        run: &mut DeliveryRun<'_>,
    ) -> Vec<Selected<'a>> {
        let position = state.cursor.position();
        let most = state.cursor.credit().min(block.end() - position) as usize;
        let mut selected = Vec::with_capacity(most.min(run.messages_left));
        let mut names = ("", &b""[..]);
        run.properties.clear();
        for message in block.messages_from(position) {
            if state.cursor.credit() == 0 || !run.has_budget() {
                break;
            }
            run.messages_left -= 1;
            run.bytes_left = run.bytes_left.saturating_sub(message.blob.len());
            let blob = Blob::parse_expecting(message.blob, names)
                .filter(|blob| message.arrived >= self.not_before && self.passes_filter(blob));
            let Some(blob) = blob else {
                state.cursor.skip_filtered(1);
                continue;
            };
            names = (blob.exchange, blob.routing_key.stored);
            let (bytes, connection) = (message.blob.len() as u64, &self.channel.connection);
            if bytes >= run.reserve_from_bytes
                && !connection.reserve_delivery(bytes, &mut run.reservations)
            {
                run.missing_bytes = Some(bytes);
                break;
            }
            if run.has_quotas {
                let (who, quotas) = (
                    (&self.channel, state.consumer.id),
                    &mut run.exhausted_quotas,
                );
                if !unacked_quota::reserve_or_wait(stream.id, who, quotas, run.has_queue) {
                    state.consumer.paused |= Pause::TENANT;
                    break;
                }
            }
            let start = run.properties.len();
            Properties::trusted(blob.properties).encode_with_header(
                &mut run.properties,
                (OFFSET_HEADER, message.offset as i64),
                blob.has_bcc.then_some(BCC_HEADER),
            );
            selected.push((message.offset, blob, start..run.properties.len()));
            state.cursor.deliver(1);
        }
        selected
    }

    fn passes_filter(&self, blob: &Blob<'_>) -> bool {
        let filter = self.request.filter.as_ref();
        filter.is_none_or(|filter| filter.matches(Properties::trusted(blob.properties)))
    }

    /// Assigns the delivery tags and pushes the messages. Returns the outbox's pending bytes.
    fn push(
        &self,
        stream: &Stream,
        consumer: &Consumer,
        block: &StreamBlock,
        selected: &[Selected<'_>],
        run: &mut DeliveryRun<'_>,
    ) -> usize {
        let channel = &*self.channel;
        let mut deliveries = channel.deliveries.lock();
        if !deliveries.open {
            return 0;
        }
        let mut out = Vec::with_capacity(selected.len());
        for (offset, blob, properties) in selected {
            let entry = EntryId(u64::from(self.slot) << OFFSET_BITS | *offset);
            let mut message = blob.view(block.buffer());
            message.properties = &run.properties[properties.clone()];
            if let Some(firehose) = run.firehose {
                let copy = TraceCopy::delivered(firehose, channel, &message, run.queue_name, false);
                run.trace_copies.extend(copy);
            }
            let tag = deliveries.unacked.push(stream.id, entry, Some(consumer.id));
            out.push(Outgoing::Deliver {
                consumer_tag: consumer.tag.as_str(),
                delivery_tag: tag.0,
                redelivered: false,
                message,
            });
        }
        deliveries.use_reservations(out.len());
        let traffic = QueueTraffic {
            deliver: out.len() as u64,
            ..QueueTraffic::default()
        };
        deliveries.stats.add(stream.id, traffic);
        channel.connection.options.outbox.push(channel.number, &out)
    }
}
