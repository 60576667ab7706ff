//! Charges what a connection's outbox holds to the in-flight budget.
//!
//! A large delivery, and every delivery while the budget is scarce, gets a [`Reservation`] before
//! its message is loaded. Other deliveries are charged after their dispatch slice. The charge
//! follows [`Outbox::held_bytes`](super::outbox::Outbox::held_bytes), and is zero while that is
//! within [`IN_FLIGHT_EXEMPT_BYTES`].
//!
//! A consumer that gets no reservation waits until its own outbox has drained. Only a message above
//! the exempt size then waits in the budget's line, so a client that has stopped reading never has
//! a place there. Locks are taken in this order: queue or reader, this state, outbox or budget.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use broker_core::flow::{IN_FLIGHT_EXEMPT_BYTES, InFlightKind};
use broker_core::metadata::{NodeId, QueueId};
use broker_core::queue::ConsumerId;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use super::connection_state::ConnectionState;
use crate::resources::in_flight::{Account, Charge};

/// A client counts as not reading if it reads less than the exempt size in this time, which is the
/// default ack timeout.
pub(crate) const STALL_TIME: Duration = Duration::from_mins(30);

/// How often a consumer that waits for its own outbox checks whether the budget has capacity again.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The most direct replies that a client may leave unread, in bytes. They have no queue to wait in.
const UNREAD_REPLY_BYTES_MAX: u64 = 128 << 20;
/// A reply counts with at most this size, so that a few of the largest size can be read.
const COUNTED_REPLY_BYTES_MAX: u64 = 16 << 20;

#[derive(Default)]
pub(crate) struct DeliveryMemory {
    state: Mutex<State>,
    /// Notifies all waiters when the connection holds less, or has ended.
    shrunk: Notify,
}

#[derive(Default)]
struct State {
    /// What the outbox held when it was last asked, and the charge for that.
    held_bytes: u64,
    charge: Option<Charge>,
    /// The sum of the reservations.
    reserved_bytes: u64,
    /// Memory that a consumer has waited for, and that its next reservation uses.
    grant: Option<Charge>,
    /// The consumers of queues that are paused for memory, and whether a task serves them.
    waiting: VecDeque<MemoryWait>,
    is_served: bool,
    /// Since when the client has read too little, and the bytes written until then.
    stall: Option<(Instant, u64)>,
    /// An upper bound on what the direct replies in the outbox count.
    unread_reply_bytes: u64,
    is_ended: bool,
}

/// A consumer of a queue, and the size of the message for which it got no reservation.
pub(crate) struct MemoryWait {
    pub(crate) queue: QueueId,
    pub(crate) consumer: ConsumerId,
    pub(crate) bytes: u64,
    /// The queue's leader, if that is another node and has asked for credit.
    pub(crate) leader: Option<NodeId>,
}

/// The connection has ended, so nothing more is delivered to it.
pub(crate) struct ConnectionEnded;

/// The memory of one delivery. Drop it once the delivery is in the outbox, which is then charged.
pub(crate) struct Reservation {
    connection: Arc<ConnectionState>,
    bytes: u64,
    _charge: Option<Charge>,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let connection = &self.connection;
        let mut state = connection.delivery_memory.state.lock();
        state.reserved_bytes -= self.bytes;
        connection.update_charge(&mut state);
        connection.delivery_memory.shrunk.notify_waiters();
    }
}

impl ConnectionState {
    fn in_flight_kind(&self, bytes: u64) -> InFlightKind {
        if self.is_internal() {
            InFlightKind::Links
        } else if self.options.outbox.sent().bytes >= bytes {
            InFlightKind::Deliveries
        } else {
            InFlightKind::FirstDeliveries
        }
    }

    /// Sets the charge to what the outbox holds. Returns that plus the reserved bytes.
    fn update_charge(&self, state: &mut State) -> u64 {
        let held = self.options.outbox.held_bytes() as u64;
        if held < std::mem::replace(&mut state.held_bytes, held) {
            self.delivery_memory.shrunk.notify_waiters();
        }
        if held <= IN_FLIGHT_EXEMPT_BYTES || state.is_ended {
            (state.charge, state.stall) = (None, None);
        } else {
            let kind = self.in_flight_kind(held);
            // Dropped last, so that its memory is not granted to others in between.
            let _of_other_kind = state.charge.take_if(|own| own.account().0 != kind);
            let empty = || self.memory.budget.empty_charge(kind, &self.options.vhost);
            state.charge.get_or_insert_with(empty).set(held);
        }
        held + state.reserved_bytes
    }

    /// Charges what the outbox holds now. The outbox of a remote channel is the link to its node,
    /// which has a bound of its own.
    pub(crate) fn charge_outbox(&self) {
        if !self.is_remote() {
            self.update_charge(&mut self.delivery_memory.state.lock());
        }
    }

    /// Call it with the result of a push of deliveries.
    #[inline]
    pub(crate) fn after_push(&self, waiting_bytes: usize) {
        if waiting_bytes as u64 > IN_FLIGHT_EXEMPT_BYTES {
            self.charge_outbox();
        }
    }

    /// Like [`Self::after_push`], for a direct reply of this size. Disconnects a client that
    /// has too many of them unread.
    pub(crate) fn after_direct_reply(&self, reply_bytes: usize, waiting_bytes: usize) {
        if waiting_bytes as u64 <= IN_FLIGHT_EXEMPT_BYTES {
            return;
        }
        self.after_push(waiting_bytes);
        let mut state = self.delivery_memory.state.lock();
        let (waiting_bytes, reply_bytes) = (waiting_bytes as u64, reply_bytes as u64);
        let earlier_bytes = state
            .unread_reply_bytes
            .min(waiting_bytes.saturating_sub(reply_bytes));
        state.unread_reply_bytes = earlier_bytes + reply_bytes.min(COUNTED_REPLY_BYTES_MAX);
        drop(state);
        if earlier_bytes > UNREAD_REPLY_BYTES_MAX {
            self.options.outbox.disconnect(&format!(
                "client is not reading from its socket: more than {UNREAD_REPLY_BYTES_MAX} bytes of \
                 direct replies are waiting to be written"
            ));
        }
    }

    /// Reserves the memory of a delivery and adds it to `reserved`. Returns false if the consumer
    /// has to wait.
    pub(crate) fn reserve_delivery(
        self: &Arc<Self>,
        bytes: u64,
        reserved: &mut Vec<Reservation>,
    ) -> bool {
        let mut state = self.delivery_memory.state.lock();
        if state.is_ended {
            return false;
        }
        let total = self.update_charge(&mut state) + bytes;
        let mut charge = None;
        if total > IN_FLIGHT_EXEMPT_BYTES {
            let granted = state.grant.take_if(|grant| grant.bytes() >= bytes);
            charge = granted.or_else(|| self.try_take(total, bytes));
            if charge.is_none() {
                return false;
            }
        }
        state.reserved_bytes += bytes;
        reserved.push(Reservation {
            connection: self.clone(),
            bytes,
            _charge: charge,
        });
        true
    }

    /// Takes `bytes`, with which the connection holds `total`.
    fn try_take(&self, total: u64, bytes: u64) -> Option<Charge> {
        let kind = self.in_flight_kind(total);
        self.memory
            .budget
            .try_take(kind, &self.options.vhost, bytes)
    }

    /// Waits until a delivery of this size is possible. Returns its memory, unless it needs none.
    pub(crate) async fn wait_for_memory(
        &self,
        bytes: u64,
    ) -> Result<Option<Charge>, ConnectionEnded> {
        let (memory, mut request) = (&self.delivery_memory, None);
        loop {
            let shrunk = memory.shrunk.notified();
            let own = {
                let mut state = memory.state.lock();
                if state.is_ended {
                    return Err(ConnectionEnded);
                }
                self.update_charge(&mut state)
            };
            if own + bytes <= IN_FLIGHT_EXEMPT_BYTES {
                return Ok(None);
            }
            if bytes > IN_FLIGHT_EXEMPT_BYTES && own <= IN_FLIGHT_EXEMPT_BYTES {
                let (budget, kind) = (&self.memory.budget, self.in_flight_kind(own + bytes));
                let granted =
                    request.get_or_insert_with(|| budget.request(kind, &self.options.vhost, bytes));
                tokio::select! {
                    biased;
                    charge = granted => return Ok(charge.ok()),
                    () = shrunk => {}
                }
            } else {
                request = None;
                if let Some(charge) = self.try_take(own + bytes, bytes) {
                    return Ok(Some(charge));
                }
                // Either outcome leads to the next check.
                let _ = timeout(RETRY_INTERVAL, shrunk).await;
            }
        }
    }

    /// Runs `deliver`, whose reservations may use the result of [`Self::wait_for_memory`].
    pub(crate) fn with_grant<R>(&self, grant: Option<Charge>, deliver: impl FnOnce() -> R) -> R {
        if grant.is_none() {
            return deliver();
        }
        self.delivery_memory.state.lock().grant = grant;
        let result = deliver();
        self.delivery_memory.state.lock().grant = None;
        result
    }
}

impl DeliveryMemory {
    /// Adds a paused consumer. Returns true if a task must be started to serve the waiting ones.
    pub(super) fn add_wait(&self, wait: MemoryWait) -> bool {
        let mut state = self.state.lock();
        state.waiting.push_back(wait);
        !std::mem::replace(&mut state.is_served, true)
    }

    /// Returns the consumer that has waited longest. After `None`, the serving task must end.
    pub(crate) fn next_wait(&self) -> Option<MemoryWait> {
        let mut state = self.state.lock();
        let next = state.waiting.pop_front();
        state.is_served = next.is_some();
        next
    }

    /// Returns whether the connection holds memory of one of the `contended` accounts, which are
    /// sorted, and has not been read for [`STALL_TIME`]. `written` is its total of written bytes.
    pub(crate) fn is_stalled(&self, contended: &[Account], written: u64, now: Instant) -> bool {
        let mut state = self.state.lock();
        let account = state.charge.as_ref().map(Charge::account);
        if account.is_none_or(|account| contended.binary_search(account).is_err()) {
            return false;
        }
        let unchanged = state
            .stall
            .filter(|(_, then)| written < then + IN_FLIGHT_EXEMPT_BYTES);
        let (since, then) = unchanged.unwrap_or((now, written));
        state.stall = Some((since, then));
        now >= since + STALL_TIME
    }

    /// Frees the charge and ends all waits. Call it when the outbox is discarded.
    pub(crate) fn end(&self) {
        let mut state = self.state.lock();
        (state.is_ended, state.charge) = (true, None);
        self.shrunk.notify_waiters();
    }
}
