//! Lets a worker publish into the full queue that it consumes from.
//!
//! A worker that publishes a retry and then acks would otherwise wait for capacity that only its own
//! ack can free. Its connection therefore has one *pass* for each delivery of the queue that it holds.
//! A message with a pass enters out of turn and beyond the capacity or a disk limit. An ack or a discard returns a
//! pass, and a requeue does not, because it frees nothing.
//!
//! A channel uses passes only if they cover all that it has parked. A client that floods its own
//! queue therefore takes turns with the other publishers.

use std::collections::BTreeMap;

use broker_core::Timestamp;
use broker_core::flow::{Claim, Exemption};
use broker_core::metadata::{ConnectionId, QueueId};

use super::parked::{ParkedContent, ParkedPublish};
use super::{AdmissionControl, AdmissionState};
use crate::client::channel_state::ChannelState;
use crate::client::connection_state::ConnectionState;
use crate::queue::Queue;
use crate::queue::context::QueueContext;

/// The most passes of a queue that are in use on one node. Those of a closed connection stay in use
/// until the queue has capacity, so that a client gains no more than this by reconnecting.
const PASSES_MAX: usize = 10_000;

/// The passes that are in use.
#[derive(Default)]
pub(super) struct RetryPasses {
    used: BTreeMap<ConnectionId, usize>,
    total: usize,
    /// Whether the waiting channels are to be checked. Finding their deliveries is too slow to be
    /// done at each release.
    pub(super) is_check_due: bool,
}

impl RetryPasses {
    fn cover(&self, connection: &ConnectionState, queue: QueueId, messages: usize) -> bool {
        let used = self.used.get(&connection.id).unwrap_or(&0);
        connection.flow.consumes()
            && self.total + messages <= PASSES_MAX
            && connection.holds_deliveries(queue, used + messages)
    }

    pub(super) fn take(&mut self, connection: &ConnectionState) {
        *self.used.entry(connection.id).or_default() += 1;
        self.total += 1;
        connection.flow.set_has_retried();
    }
}

impl AdmissionState {
    /// Returns whether nothing holds the queue's publishers that a pass does not cover.
    pub(super) fn accepts_retries(&self, context: &QueueContext) -> bool {
        self.accepts_commit_parts(context)
            && self.exemption(Claim::Retry) == Exemption::CapacityAndDiskLimit
    }

    /// Returns whether a connection can publish another message with a pass.
    pub(super) fn has_pass(
        &self,
        context: &QueueContext,
        queue: QueueId,
        connection: &ConnectionState,
    ) -> bool {
        self.retries.cover(connection, queue, 1) && self.accepts_retries(context)
    }

    /// Takes the parked messages that passes cover, and releases the idle channels that have one.
    pub(super) fn take_retries(
        &mut self,
        context: &QueueContext,
        queue: &Queue,
        now: Timestamp,
    ) -> Vec<ParkedPublish> {
        if !std::mem::take(&mut self.retries.is_check_due) || !self.accepts_retries(context) {
            return Vec::new();
        }
        let (mut covered, mut idle) = (Vec::new(), Vec::new());
        let mut promised = BTreeMap::<ConnectionId, usize>::new();
        for line in self.wait_list.iter() {
            let (connection, parked) = (&line.channel.connection, line.parked.len());
            let earlier = promised.get(&connection.id).unwrap_or(&0);
            if !(self.retries).cover(connection, queue.id, earlier + parked.max(1)) {
                continue;
            }
            *promised.entry(connection.id).or_default() += parked;
            let channels = if parked == 0 { &mut idle } else { &mut covered };
            channels.push(line.channel.id);
        }
        for line in idle.into_iter().filter_map(|id| self.wait_list.remove(id)) {
            line.channel.release_hold(&context.flow, queue.id);
        }
        covered.sort_unstable();
        let taken = self.take_out_of_turn(context, queue, now, |_, head| {
            retrying_channel(head).is_some_and(|it| covered.binary_search(&it.id).is_ok())
        });
        for channel in taken.iter().filter_map(retrying_channel) {
            self.retries.take(&channel.connection);
        }
        self.retries.is_check_due = !taken.is_empty();
        taken
    }
}

impl AdmissionControl {
    /// Records that a connection removes so many of its deliveries from the queue.
    pub(crate) fn return_passes(&self, connection: ConnectionId, removals: usize) {
        if self.is_unrestricted() {
            return;
        }
        let RetryPasses { used, total, .. } = &mut self.state().retries;
        if let Some(passes) = used.remove(&connection) {
            let returned = passes.min(removals);
            *total -= returned;
            used.extend((passes > returned).then_some((connection, passes - returned)));
        }
    }

    /// Returns whether messages of a connection wait for the queue to drain, so that its acks to
    /// the queue must not wait for them. Those that passes cover need no ack to enter.
    pub(crate) fn awaits_acks_of(
        &self,
        context: &QueueContext,
        queue: QueueId,
        connection: &ConnectionState,
    ) -> bool {
        if self.is_unrestricted() || context.flow.alarms.any() {
            return false;
        }
        let channels = connection.channels.lock().clone();
        let state = self.state();
        let lines = || channels.iter().map(|it| state.wait_list.parked_of(it.id));
        let parked: usize = lines().map(|line| line.len()).sum();
        let is_covered = || {
            state.retries.cover(connection, queue, parked)
                && lines()
                    .flatten()
                    .all(|parked| retrying_channel(parked).is_some())
        };
        parked > 0 && state.absent_home.is_none() && !is_covered()
    }
}

/// Returns the channel of a parked message that may be a worker's retry.
fn retrying_channel(parked: &ParkedPublish) -> Option<&ChannelState> {
    match &parked.content {
        ParkedContent::Message { message, .. } if message.is_of_consumer => Some(&message.channel),
        ParkedContent::Message { .. } | ParkedContent::Commit(_) => None,
    }
}
