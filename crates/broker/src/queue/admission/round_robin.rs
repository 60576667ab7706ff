//! Chooses which parked message enters a queue next.
//!
//! The node that leads the queue gives each held channel of the cluster one turn per round. Other
//! nodes admit only what the leader has granted. `remote_wait_list` describes that protocol.

use std::sync::Arc;

use broker_core::accounting::release;
use broker_core::flow::{AdmissionRequest, can_admit};
use broker_core::metadata::QueueId;
use broker_core::queue::ChannelId;
use broker_core::{Millis, Timestamp};
use rustc_hash::{FxHashMap, FxHashSet};

use super::parked::ParkedPublish;
use super::remote_wait_list::{CapacityGrant, ParkedReport, REPORTED_MAX, RemoteWaitList};
use super::{AdmissionControl, AdmissionState, BATCH_BYTES_MAX, BATCH_MESSAGES_MAX};
use crate::base::clock;
use crate::client::channel_state::ChannelState;
use crate::queue::Queue;
use crate::queue::context::QueueContext;

/// How long new publishes are parked after the leader has reported that channels are waiting.
const CONTENTION_LIFETIME: Millis = Millis(500);

/// The longest time that an admitted message is expected to take to reach its queue.
const TRANSIT_MAX: Millis = Millis(1_000);

/// The state for sharing a queue's capacity among the nodes of a cluster.
#[derive(Default)]
pub(super) struct RoundRobinState {
    // On the leader.
    pub(super) remote: RemoteWaitList,
    is_remote_round: bool,
    turns_left_in_round: u64,
    // On any other node.
    last_ticket: u64,
    /// The highest granted ticket of each channel whose grant is not used up.
    granted: FxHashMap<ChannelId, u64>,
    /// Channels whose parked messages have changed since their last report.
    unreported: FxHashSet<ChannelId>,
    contended_until: Timestamp,
    /// Until this time, messages that were admitted without a grant may be in flight to the leader.
    ungranted_in_flight_until: Timestamp,
}

/// The result of one release: the messages to enqueue, and the grants and reports to send.
#[derive(Default)]
pub(crate) struct ReleasedBatch {
    pub(crate) messages: Vec<ParkedPublish>,
    /// Each grant with the node of its channel.
    pub(crate) grants: Vec<(u64, CapacityGrant)>,
    pub(crate) reports: Vec<ParkedReport>,
}

/// The state of a queue that its leader sends with each grant. Part of the link protocol.
#[derive(Clone, Copy, Debug, serde::Serialize, serde::Deserialize)]
pub(crate) struct LeaderState {
    /// Channels are waiting for capacity, so new publishes must be parked.
    is_contended: bool,
    /// Channels without parked messages may be released.
    is_open: bool,
}

impl RoundRobinState {
    /// Assigns a ticket to a message that is being parked.
    pub(super) fn issue_ticket(&mut self, channel: ChannelId, waiting: usize) -> u64 {
        if waiting < REPORTED_MAX {
            self.unreported.insert(channel);
        }
        self.last_ticket += 1;
        self.last_ticket
    }

    /// Records that a message was admitted without being parked.
    pub(super) fn record_admitted(&mut self, now: Timestamp) {
        self.ungranted_in_flight_until = now + TRANSIT_MAX;
    }

    /// Returns whether channels of other nodes are waiting for capacity.
    pub(super) fn is_contended(&self, now: Timestamp) -> bool {
        self.remote.waiting_channels() > 0 || now < self.contended_until
    }
}

impl AdmissionState {
    /// Takes the first message of each channel in turn, while the queue has capacity.
    pub(super) fn take_round_robin(
        &mut self,
        context: &QueueContext,
        queue: &Queue,
        now: Timestamp,
        released: &mut ReleasedBatch,
    ) {
        let mut batch_bytes = 0;
        while released.messages.len() + released.grants.len() < BATCH_MESSAGES_MAX
            && batch_bytes < BATCH_BYTES_MAX
            && self.disk_limit().is_none()
        {
            if self.is_turn_of_remote_channel() {
                let next_bytes = self.round_robin.remote.next_bytes();
                if !next_bytes.is_some_and(|bytes| self.has_capacity_for(bytes.into())) {
                    return;
                }
                released
                    .grants
                    .extend(self.round_robin.remote.grant_next(now));
            } else {
                let Some(next) = self.wait_list.peek() else {
                    return;
                };
                let (load, is_persistent) = (next.load(), next.is_persistent());
                let fits =
                    self.has_capacity_for(load.bytes) && !self.is_commit_without_capacity(next);
                if !fits || !self.has_memory(context, queue, load) {
                    return;
                }
                released.messages.extend(self.wait_list.take_next());
                batch_bytes += load.bytes;
                self.add_in_flight(now, load);
                self.charge_disk(load, is_persistent);
            }
            release(&mut self.round_robin.turns_left_in_round, 1);
        }
    }

    /// Returns whether a remote channel is next. Rounds of all local and all remote channels
    /// alternate.
    fn is_turn_of_remote_channel(&mut self) -> bool {
        let local = self.wait_list.waiting_channels();
        let turns = &mut self.round_robin;
        let remote = turns.remote.waiting_channels();
        let channels = |is_remote| if is_remote { remote } else { local };
        if turns.turns_left_in_round == 0 || channels(turns.is_remote_round) == 0 {
            turns.is_remote_round = remote > 0 && (local == 0 || !turns.is_remote_round);
            turns.turns_left_in_round = channels(turns.is_remote_round) as u64;
        }
        turns.is_remote_round
    }

    pub(super) fn has_capacity_for(&self, next_bytes: u64) -> bool {
        let (bytes, messages) = self.size();
        let admit = AdmissionRequest {
            bytes,
            messages,
            next_bytes,
        };
        can_admit(self.fullness.limits(), &self.fullness, admit)
    }

    /// Takes the messages that the leader has granted. This node's own view of the queue's size
    /// lags behind the leader's, so it is consulted only for a commit, which the leader counts as
    /// one message. While other channels compete for the queue, a commit enters in its turn anyway,
    /// because they would use the capacity that it waits for.
    pub(super) fn take_granted(
        &mut self,
        context: &QueueContext,
        queue: &Queue,
        now: Timestamp,
        released: &mut ReleasedBatch,
    ) {
        let mut batch_bytes = 0;
        while let Some((&channel, &up_to_ticket)) = self.round_robin.granted.iter().next() {
            let head = self.wait_list.parked_of(channel).next();
            let Some(head) = head.filter(|head| head.ticket <= up_to_ticket) else {
                self.round_robin.granted.remove(&channel);
                self.round_robin.unreported.insert(channel);
                continue;
            };
            let (load, is_persistent) = (head.load(), head.is_persistent());
            let fits = self.round_robin.is_contended(now) || !self.is_commit_without_capacity(head);
            let must_stop = batch_bytes >= BATCH_BYTES_MAX || self.disk_limit().is_some();
            if !fits || must_stop || !self.has_memory(context, queue, load) {
                return;
            }
            released
                .messages
                .extend(self.wait_list.take_head_of(channel));
            batch_bytes += load.bytes;
            self.add_in_flight(now, load);
            self.charge_disk(load, is_persistent);
        }
    }

    /// Returns whether reports were delayed for messages in flight that have now arrived.
    pub(super) fn has_delayed_reports(&self) -> bool {
        !self.round_robin.unreported.is_empty() && self.estimate.in_flight().messages == 0
    }

    /// Returns the reports that are due. A channel with an unused grant is not reported, so that it
    /// gets no further capacity while this node cannot publish.
    pub(super) fn take_reports(&mut self, now: Timestamp) -> Vec<ParkedReport> {
        // If a report overtook messages in flight, the leader would grant the capacity that they
        // are about to use.
        if self.estimate.in_flight().messages == 0 {
            self.round_robin.ungranted_in_flight_until = Timestamp::default();
        }
        if now < self.round_robin.ungranted_in_flight_until {
            return Vec::new();
        }
        let RoundRobinState {
            granted,
            unreported,
            ..
        } = &mut self.round_robin;
        let due = unreported.drain().filter(|id| !granted.contains_key(id));
        let reports = due.map(|channel| {
            let first = self.wait_list.parked_of(channel).take(REPORTED_MAX);
            ParkedReport {
                channel: channel.0,
                messages: first.map(|parked| (parked.ticket, parked.bytes)).collect(),
            }
        });
        reports.collect()
    }

    /// Discards grants and pending reports. This node now decides alone, because it is the leader
    /// or cannot ask the leader.
    pub(super) fn clear_grants(&mut self) {
        self.round_robin.granted.clear();
        self.round_robin.unreported.clear();
    }

    /// Schedules a new report for every held channel, because reports expire and a new leader has
    /// received none.
    pub(super) fn repeat_reports(&mut self) {
        let blocked = self.wait_list.iter().map(|line| line.channel.id);
        self.round_robin.unreported.extend(blocked);
    }

    fn leader_state(&self, context: &QueueContext) -> LeaderState {
        LeaderState {
            is_contended: self.wait_list.any_parked()
                || self.round_robin.remote.waiting_channels() > 0,
            is_open: self.is_open(context),
        }
    }
}

impl AdmissionControl {
    pub(crate) fn leader_state(&self, context: &QueueContext) -> LeaderState {
        self.state().leader_state(context)
    }

    /// Handles another node's reports of its held channels. Returns the reply, if one is due at
    /// once.
    pub(crate) fn on_reports(
        &self,
        context: &QueueContext,
        queue: QueueId,
        from: u64,
        reports: Vec<ParkedReport>,
    ) -> Option<(Vec<CapacityGrant>, LeaderState)> {
        let now = clock::now();
        let has_idle_channel = reports.iter().any(|report| report.messages.is_empty());
        let mut state = self.state();
        let remote = &mut state.round_robin.remote;
        let unseen = reports
            .into_iter()
            .filter_map(|report| remote.report(from, report, now));
        let unseen: Vec<CapacityGrant> = unseen.collect();
        let leader = state.leader_state(context);
        self.set_flags(&state);
        drop(state);
        context.flow.watch(queue);
        (!unseen.is_empty() || has_idle_channel && leader.is_open).then_some((unseen, leader))
    }

    /// Records the capacity that the leader has granted to channels of this node.
    pub(crate) fn on_grants(&self, grants: &[CapacityGrant], leader: LeaderState) {
        let mut state = self.state();
        for grant in grants {
            let granted = state
                .round_robin
                .granted
                .entry(ChannelId(grant.channel))
                .or_default();
            *granted = grant.up_to_ticket.max(*granted);
        }
        state.round_robin.contended_until = if leader.is_contended {
            clock::now() + CONTENTION_LIFETIME
        } else {
            Timestamp::default()
        };
    }

    /// Releases the channels without parked messages, if the leader reports that the queue is open.
    pub(crate) fn unblock_idle(&self, context: &QueueContext, queue: QueueId, leader: LeaderState) {
        let mut state = self.state();
        if leader.is_open && state.has_resources(context) {
            let let_go = |channel: &Arc<ChannelState>| channel.release_hold(&context.flow, queue);
            state.wait_list.release_idle(let_go);
            self.set_flags(&state);
        }
    }
}
