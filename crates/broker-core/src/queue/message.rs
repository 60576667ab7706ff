//! The record that the table stores for a live message: its state and the fields that the rules
//! need.

use super::entry::Expiry;
use crate::dead_letter::DeathReason;
use crate::time::Timestamp;

/// The state of a live message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// Ready, and either never delivered or restored. It is in the FIFO of its level.
    Ready,
    /// Ready at its original position after a requeue in a classic queue, or at its rank.
    Requeued,
    /// Ready again, ahead of all levels (quorum queues).
    Returned,
    /// Waiting for its retry delay to end.
    Delayed,
    /// Waiting for its delivery time. It has never been ready.
    Scheduled,
    /// Delivered and not settled. The number is its index in the unacked slab.
    Unacked(u32),
    /// A pending dead letter, waiting for its targets to confirm.
    Dead(DeathReason),
}

impl State {
    pub(super) fn is_ready(self) -> bool {
        matches!(self, State::Ready | State::Requeued | State::Returned)
    }
}

/// A live message without its id.
#[derive(Clone, Debug)]
pub(super) struct Message<C> {
    pub(super) content: C,
    pub(super) expiry: Expiry,
    pub(super) state: State,
    pub(super) bytes: u32,
    pub(super) delivery_count: u32,
    pub(super) acquired_count: u32,
    pub(super) level: u8,
    pub(super) persistent: bool,
}

impl<C> Message<C> {
    pub(super) fn new(content: C, bytes: u32, level: u8, expires_at: Option<Timestamp>) -> Self {
        Self {
            content,
            expiry: expires_at.into(),
            state: State::Ready,
            bytes,
            delivery_count: 0,
            acquired_count: 0,
            level,
            persistent: true,
        }
    }

    pub(super) fn expires_at(&self) -> Option<Timestamp> {
        self.expiry.time()
    }

    pub(super) fn set_expiry(&mut self, at: Timestamp) {
        self.expiry = Some(at).into();
    }

    pub(super) fn expired(&self, now: Timestamp) -> bool {
        self.expiry.has_passed(now)
    }
}
