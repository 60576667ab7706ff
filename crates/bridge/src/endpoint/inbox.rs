//! What a broker has sent to an endpoint and the link has not taken yet.
//!
//! Deliveries are bounded by [`OUTBOX_HIGH_WATER`]: above it, this broker stops dispatching and the
//! socket of another broker is not read. Those of a remote queue are bounded by `overflow` instead.
//! Either bound falls to [`SCARCE_BYTES_MAX`] while the in-flight budget is used up. Outcomes are
//! bounded by the publishes in flight.

use std::collections::VecDeque;

use broker::{MessageView, OUTBOX_HIGH_WATER, Outbox, Outgoing};
use broker_core::flow::IN_FLIGHT_EXEMPT_BYTES;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::overflow::Overflow;
use super::stream_progress::StreamProgress;
use crate::error::LinkError;
use crate::message::{Delivery, Message, NameCache, Outcome};
use crate::status::Backpressure;

/// The size at which an inbox is full while the in-flight budget is used up.
pub(super) const SCARCE_BYTES_MAX: usize = IN_FLIGHT_EXEMPT_BYTES as usize;
/// The most deliveries that are buffered to get to the reply behind them, in bytes.
const BYTES_BEFORE_REPLY_MAX: usize = 64 << 20;
/// The most confirms and returns that are buffered, in bytes. The publishes in flight stay far below
/// it, unless one message is larger.
const OUTCOME_BYTES_MAX: usize = 32 << 20;

#[derive(Default)]
pub(super) struct Inbox {
    state: Mutex<InboxState>,
    changed: Notify,
}

#[derive(Default)]
pub(super) struct InboxState {
    deliveries: VecDeque<Delivery>,
    outcomes: Vec<Outcome>,
    delivery_bytes: usize,
    /// The size of the deliveries that the link has taken and still holds.
    taken_bytes: usize,
    /// Whether the session has asked for the held bytes, and must be notified of a change.
    is_watched: bool,
    is_memory_scarce: bool,
    outcome_bytes: usize,
    /// `None` unless the deliveries come from a remote queue.
    overflow: Option<Overflow>,
    failure: Option<LinkError>,
    pub(super) is_blocked: bool,
    pub(super) is_flow_stopped: bool,
    pub(super) names: NameCache,
    stream: StreamProgress,
}

impl InboxState {
    pub(super) fn add_delivery(&mut self, tag: u64, message: Message) {
        if let Some(overflow) = &mut self.overflow
            && !overflow.admit(tag, &message)
        {
            return;
        }
        self.stream.on_delivery(tag, &message);
        self.delivery_bytes += message.size();
        self.deliveries.push_back(Delivery { tag, message });
    }

    pub(super) fn add_confirm(&mut self, sequence: u64, multiple: bool, is_ack: bool) {
        self.outcome_bytes += size_of::<Outcome>();
        self.outcomes.push(Outcome::Confirm {
            sequence,
            multiple,
            is_ack,
        });
    }

    pub(super) fn add_return(&mut self, message: Message) {
        self.outcome_bytes += message.size();
        self.outcomes.push(Outcome::Returned(Box::new(message)));
    }

    /// Records why the connection has ended. The first failure is kept.
    pub(super) fn fail(&mut self, error: LinkError) {
        self.failure.get_or_insert(error);
    }

    fn copy(&mut self, view: &MessageView<'_>, redelivered: bool) -> Message {
        let (exchange, key) = (view.exchange.as_bytes(), view.routing_key.bytes());
        Message {
            properties: view.properties.to_vec(),
            body: view.body.to_vec(),
            ..self.names.message(exchange, &key, redelivered)
        }
    }
}

impl Inbox {
    pub(super) fn new(is_of_remote_queue: bool) -> Self {
        let inbox = Self::default();
        inbox.state.lock().overflow = is_of_remote_queue.then(Overflow::default);
        inbox
    }

    /// Changes the state and wakes the link.
    pub(super) fn update<T>(&self, change: impl FnOnce(&mut InboxState) -> T) -> T {
        let result = self.update_without_waking(change);
        self.wake();
        result
    }

    /// Changes the state. Call [`Inbox::wake`] after the last of several changes.
    pub(super) fn update_without_waking<T>(&self, change: impl FnOnce(&mut InboxState) -> T) -> T {
        change(&mut self.state.lock())
    }

    pub(super) fn wake(&self) {
        self.changed.notify_one();
    }

    /// Returns the size of the deliveries, and whether the inbox was full.
    pub(super) fn take_deliveries(&self, into: &mut VecDeque<Delivery>) -> (usize, bool) {
        let mut state = self.state.lock();
        std::mem::swap(&mut state.deliveries, into);
        let bytes = std::mem::take(&mut state.delivery_bytes);
        if let Some(overflow) = &mut state.overflow {
            overflow.on_emptied();
        }
        state.taken_bytes += bytes;
        // A consumer may be paused from half of the mark on.
        let is_past_scarce = state.is_memory_scarce && bytes > SCARCE_BYTES_MAX;
        (bytes, bytes > OUTBOX_HIGH_WATER / 2 || is_past_scarce)
    }

    /// Sets the size of the deliveries that the link has taken and still holds. Returns the size of
    /// all its deliveries, and whether a session must update its charge.
    pub(super) fn set_taken(&self, taken_bytes: usize, is_memory_scarce: bool) -> (usize, bool) {
        let mut state = self.state.lock();
        (state.taken_bytes, state.is_memory_scarce) = (taken_bytes, is_memory_scarce);
        let bytes = state.delivery_bytes + taken_bytes;
        let is_watched = std::mem::take(&mut state.is_watched);
        (bytes, is_watched || bytes > SCARCE_BYTES_MAX)
    }

    pub(super) fn take_outcomes(&self, into: &mut Vec<Outcome>) {
        let mut state = self.state.lock();
        std::mem::swap(&mut state.outcomes, into);
        state.outcome_bytes = 0;
    }

    /// Returns the number and the size of the deliveries.
    pub(super) fn waiting(&self) -> (usize, usize) {
        let state = self.state.lock();
        (state.deliveries.len(), state.delivery_bytes)
    }

    pub(super) fn with_stream<T>(&self, access: impl FnOnce(&mut StreamProgress) -> T) -> T {
        access(&mut self.state.lock().stream)
    }

    /// Returns whether the socket that fills it may be read.
    pub(super) fn has_capacity(&self, awaits_reply: bool, now: Instant) -> bool {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        let bytes = state.delivery_bytes;
        let fits = match (&mut state.overflow, state.deliveries.back()) {
            _ if awaits_reply && bytes <= BYTES_BEFORE_REPLY_MAX => true,
            (Some(overflow), Some(latest)) => overflow.has_capacity(bytes, &latest.message, now),
            _ if state.is_memory_scarce => bytes <= SCARCE_BYTES_MAX,
            _ => bytes <= OUTBOX_HIGH_WATER,
        };
        fits && state.outcome_bytes <= OUTCOME_BYTES_MAX
    }

    /// Returns `None` unless the deliveries come from a remote queue.
    pub(super) fn with_overflow<T>(&self, access: impl FnOnce(&mut Overflow) -> T) -> Option<T> {
        self.state.lock().overflow.as_mut().map(access)
    }

    pub(super) fn check(&self) -> Result<Backpressure, LinkError> {
        let state = self.state.lock();
        match &state.failure {
            Some(failure) => Err(failure.clone()),
            None if state.is_blocked => Ok(Backpressure::Blocked),
            None if state.is_flow_stopped => Ok(Backpressure::Flow),
            None => Ok(Backpressure::None),
        }
    }

    /// Waits for the next update, unless there has been one since the last call. Cancel safe.
    pub(super) async fn changed(&self) {
        self.changed.notified().await;
    }
}

impl Outbox for Inbox {
    fn push(&self, _channel: u16, out: &[Outgoing<'_>]) -> usize {
        self.update(|state| {
            for outgoing in out {
                add_outgoing(state, outgoing);
            }
            state.delivery_bytes
        })
    }

    fn waiting_bytes(&self) -> usize {
        self.waiting().1
    }

    fn held_bytes(&self) -> usize {
        let mut state = self.state.lock();
        let bytes = state.delivery_bytes + state.taken_bytes;
        state.is_watched |= bytes > 0;
        bytes
    }
}

fn add_outgoing(state: &mut InboxState, outgoing: &Outgoing<'_>) {
    match outgoing {
        Outgoing::Deliver {
            delivery_tag,
            redelivered,
            message,
            ..
        } => {
            let message = state.copy(message, *redelivered);
            state.add_delivery(*delivery_tag, message);
        }
        Outgoing::Ack {
            delivery_tag,
            multiple,
        } => state.add_confirm(*delivery_tag, *multiple, true),
        Outgoing::Nack {
            delivery_tag,
            multiple,
        } => state.add_confirm(*delivery_tag, *multiple, false),
        Outgoing::Return { message } => {
            let message = state.copy(message, false);
            state.add_return(message);
        }
        Outgoing::CancelConsumer { .. } => state.fail(LinkError::consumer_cancelled()),
        // A nack follows the return for a full queue, and links use no transactions.
        Outgoing::ReturnFull { .. } | Outgoing::CommitOk => {}
    }
}
