//! What a node knows about the room for dead letters. `engine::dead_letter::room` measures it.

use std::collections::BTreeMap;

use broker_core::VhostName;
use broker_core::dead_letter::{DeadLetterBacklog, DefaultQueueSpace};
use broker_core::metadata::QueueId;
use parking_lot::Mutex;

/// One default dead-letter queue at the last measurement.
#[derive(Clone, Copy)]
pub(crate) struct MeasuredQueue {
    pub(crate) space: DefaultQueueSpace,
    pub(crate) bytes: u64,
    /// The size of those of all other vhosts.
    pub(crate) others_bytes: u64,
    /// Whether this node's copy of the queue is kept up to date.
    pub(crate) has_replica: bool,
}

impl MeasuredQueue {
    pub(crate) fn is_full(&self) -> bool {
        self.bytes >= self.space.bytes_max
    }
}

/// No other lock is taken under this one.
#[derive(Default)]
pub(crate) struct DeadLetterRoom(Mutex<State>);

#[derive(Default)]
struct State {
    measured: BTreeMap<VhostName, MeasuredQueue>,
    /// Whether this node's unpublished files of dead letters exceed their bound.
    are_files_full: bool,
    /// The bytes that this node has sent to each default queue, and that have no outcome yet.
    reserved: BTreeMap<QueueId, u64>,
    /// The queues that have pending dead letters, wherever they are led.
    backlogs: BTreeMap<QueueId, DeadLetterBacklog>,
}

impl DeadLetterRoom {
    pub(crate) fn set_measured(
        &self,
        measured: BTreeMap<VhostName, MeasuredQueue>,
        are_files_full: bool,
    ) {
        let mut state = self.0.lock();
        (state.measured, state.are_files_full) = (measured, are_files_full);
    }

    pub(crate) fn measured(&self, vhost: &VhostName) -> Option<MeasuredQueue> {
        self.0.lock().measured.get(vhost).copied()
    }

    /// Returns whether there is a place for a publish that is given up.
    pub(crate) fn takes_given_up(&self, vhost: &VhostName) -> bool {
        let state = self.0.lock();
        !state.are_files_full
            && !state
                .measured
                .get(vhost)
                .is_some_and(MeasuredQueue::is_full)
    }

    /// Reserves room for a message, unless earlier ones take all of `free_bytes`. The message that makes
    /// the queue full is still admitted, so none is too large.
    pub(crate) fn reserve(&self, queue: QueueId, bytes: u64, free_bytes: u64) -> bool {
        let mut state = self.0.lock();
        let has_room = state.reserved.get(&queue).copied().unwrap_or(0) < free_bytes;
        if has_room {
            *state.reserved.entry(queue).or_default() += bytes;
        }
        has_room
    }

    pub(crate) fn release(&self, queue: QueueId, bytes: u64) {
        let mut state = self.0.lock();
        let reserved = state.reserved.remove(&queue).unwrap_or(0);
        if reserved > bytes {
            state.reserved.insert(queue, reserved - bytes);
        }
    }

    /// Notes that a queue has pending dead letters.
    #[inline(never)]
    pub(crate) fn add_backlog(&self, queue: QueueId) {
        self.0.lock().backlogs.entry(queue).or_default();
    }

    pub(crate) fn backlogs(&self) -> BTreeMap<QueueId, DeadLetterBacklog> {
        self.0.lock().backlogs.clone()
    }

    /// Stores what is known of a backlog, or forgets it.
    pub(crate) fn set_backlog(&self, queue: QueueId, backlog: Option<DeadLetterBacklog>) {
        let mut state = self.0.lock();
        match backlog {
            Some(backlog) => state.backlogs.insert(queue, backlog),
            None => state.backlogs.remove(&queue),
        };
    }
}
