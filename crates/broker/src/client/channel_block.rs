//! Flow control for one channel. Drives its [`ChannelHold`] state machine and executes the effects:
//! log lines, `channel.flow`, and blocking the connection.
//!
//! A channel is *held* by each queue that makes its publishes wait. `client::flow` describes the
//! whole protocol.

use std::fmt::{Display, Formatter};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use amqp::Value;
use broker_core::channel::PublishOutcome;
use broker_core::flow::{
    ChannelHold, ChannelSubject, DiskLimit, FlowEnforcedLine, FlowIgnoredLine, FlowRemovedLine,
    HoldEffect, HoldEffects, SendDelayedLine,
};
use broker_core::metadata::QueueId;
use broker_core::{Millis, QueueName, Refusal, Timestamp, VhostName};

use super::channel_state::ChannelState;
use super::flow::FlowControl;
use super::signals::Signal;
use crate::base::clock;
use crate::stats::flow::count;

/// How long the nacks of a held channel are collected. A publisher that retries each nacked message
/// at once would otherwise do so as fast as it can.
const NACK_DELAY: Millis = Millis(1_000);
/// The most nacks that are collected. A publisher with so many does not wait for them.
const DELAYED_NACKS_MAX: usize = 1 << 16;

/// Why a queue holds a channel. The `Display` form appears in the log.
#[derive(Clone, Copy, Debug)]
pub(crate) enum HoldReason<'a> {
    /// The queue is overfull, or other channels are already waiting for it.
    Capacity(&'a QueueName),
    /// The queue has reached its own memory limit, or its share of a full memory pool.
    Memory(&'a QueueName),
    /// The queue holds too many dead letters that have no place, or is a full default dead-letter queue.
    DeadLetters(&'a QueueName),
    /// A node-wide alarm, with its reason.
    Alarm(&'static str),
    /// A limit on disk usage is reached, on this node or on another that stores the queue.
    Disk(&'a QueueName, DiskLimit),
}

impl HoldReason<'_> {
    /// Returns the index of this cause's counter in `FlowCounters::holds`.
    fn counter_index(&self) -> usize {
        match self {
            HoldReason::Capacity(_) | HoldReason::DeadLetters(_) => 0,
            HoldReason::Memory(_) => 1,
            HoldReason::Alarm(_) => 2,
            HoldReason::Disk(..) => 3,
        }
    }

    /// Returns the name of the limit that was reached, for a refusal.
    pub(crate) fn limit_name(&self) -> &'static str {
        match self {
            HoldReason::Capacity(_) => "its capacity",
            HoldReason::Memory(_) => "a memory limit",
            HoldReason::DeadLetters(_) => "its dead letters",
            HoldReason::Alarm(_) => "a resource alarm",
            HoldReason::Disk(_, limit) => limit.name(),
        }
    }
}

impl Display for HoldReason<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        match self {
            HoldReason::Capacity(queue) => write!(f, "Queue {queue}"),
            HoldReason::Memory(queue) => write!(f, "Queue {queue}, memory"),
            HoldReason::DeadLetters(queue) => write!(f, "Queue {queue}, dead letters"),
            HoldReason::Alarm(reason) => write!(f, "Broker {reason}"),
            HoldReason::Disk(queue, limit) => write!(f, "Queue {queue}, {limit}"),
        }
    }
}

/// Returns the error for a message that flow control has given up on.
pub(crate) fn held_too_long(vhost: &VhostName, queue: &QueueName) -> Refusal {
    Refusal::HeldTooLong {
        queue: queue.clone(),
        vhost: vhost.clone(),
    }
}

/// The flow-control state of a channel, guarded by `ChannelState::flow`.
pub(crate) struct ChannelFlow {
    pub(crate) hold: ChannelHold<QueueId>,
    /// The queues that hold the channel, each with the text of its cause for the log.
    pub(crate) queues: Vec<(QueueId, String)>,
    /// Whether this channel has blocked its connection.
    pub(crate) blocks_connection: bool,
    /// The queues that hold the channel for a disk limit. Together they block its connection once.
    disk_holds: Vec<QueueId>,
    /// The number of messages in the channel's commits that wait for admission.
    pub(crate) waiting_commit_messages: u64,
    /// The sequence numbers of the refused publishes that are not nacked yet, and when the first was
    /// refused.
    delayed_nacks: Option<(Vec<u64>, Timestamp)>,
    /// Whether the channel is closing or closed. It can then no longer be held.
    pub(crate) is_closed: bool,
}

impl ChannelFlow {
    pub(crate) fn new(hold: ChannelHold<QueueId>) -> Self {
        Self {
            hold,
            queues: Vec::new(),
            blocks_connection: false,
            disk_holds: Vec::new(),
            waiting_commit_messages: 0,
            delayed_nacks: None,
            is_closed: false,
        }
    }

    fn cause(&self) -> &str {
        // Messages wait without a hold only for the node of their queue.
        let first = self.queues.first();
        first.map_or("the node of a queue is unreachable", |(_, cause)| cause)
    }
}

impl ChannelState {
    fn subject(&self) -> ChannelSubject<'_> {
        let options = &self.connection.options;
        ChannelSubject {
            connection: self.connection.id.0,
            user: options.user.as_str(),
            peer: options.peer,
            vhost: &options.vhost,
            channel: self.number,
        }
    }

    /// Records that the queue holds this channel. Returns false if the channel is closed. Called
    /// under the queue's admission lock.
    pub(crate) fn hold(
        self: &Arc<Self>,
        node_flow: &FlowControl,
        queue: QueueId,
        cause: HoldReason<'_>,
    ) -> bool {
        let now = clock::now();
        let mut flow = self.flow.lock();
        if flow.is_closed {
            return false;
        }
        if !flow.queues.iter().any(|(held_by, _)| *held_by == queue) {
            flow.queues.push((queue, cause.to_string()));
            self.connection.back_pressure.add_hold();
            count(&node_flow.counters.holds[cause.counter_index()], 1);
        }
        let effects = flow.hold.hold(now, queue);
        self.execute_effects(node_flow, &mut flow, effects);
        let effects = flow.hold.on_publish(now);
        self.execute_effects(node_flow, &mut flow, effects);
        drop(flow);
        if let HoldReason::Disk(_, limit) = cause {
            self.block_for_disk(queue, limit);
        }
        true
    }

    /// Blocks the connection until the queue's hold ends or times out. Only consumers can free disk
    /// space, so the client is told at once, as during an alarm. Called under the queue's admission
    /// lock.
    pub(crate) fn block_for_disk(&self, queue: QueueId, limit: DiskLimit) {
        let mut flow = self.flow.lock();
        if flow.is_closed || flow.hold.rejects(queue) || flow.disk_holds.contains(&queue) {
            return;
        }
        flow.disk_holds.push(queue);
        if flow.disk_holds.len() == 1 {
            let (session, reason) = (&self.connection, format!("low on disk: {limit} is reached"));
            session.flow.block_for_channel(&session.signals, &reason);
        }
    }

    /// Undoes `block_for_disk` for the queues that `ends` selects.
    fn unblock_for_disk(&self, flow: &mut ChannelFlow, ends: impl Fn(QueueId) -> bool) {
        let was_blocked = !flow.disk_holds.is_empty();
        flow.disk_holds.retain(|queue| !ends(*queue));
        if was_blocked && flow.disk_holds.is_empty() {
            let session = &self.connection;
            session.flow.unblock_for_channel(&session.signals);
        }
    }

    /// Ends the queue's hold on this channel. Called under the queue's admission lock.
    pub(crate) fn release_hold(self: &Arc<Self>, node_flow: &FlowControl, queue: QueueId) {
        let mut flow = self.flow.lock();
        self.unblock_for_disk(&mut flow, |held_by| held_by == queue);
        let effects = flow.hold.release(queue);
        self.execute_effects(node_flow, &mut flow, effects);
        let holds = flow.queues.len();
        flow.queues.retain(|(held_by, _)| *held_by != queue);
        let ended = holds - flow.queues.len();
        self.connection.back_pressure.remove_holds(ended);
        self.send_delayed_nacks(&mut flow);
    }

    /// Records that a message of the channel has waited too long for the queue. Called under the
    /// queue's admission lock.
    pub(crate) fn time_out_hold(self: &Arc<Self>, node_flow: &FlowControl, queue: QueueId) {
        let mut flow = self.flow.lock();
        self.unblock_for_disk(&mut flow, |held_by| held_by == queue);
        self.connection.back_pressure.record_refusal();
        let effects = flow.hold.time_out(queue);
        self.execute_effects(node_flow, &mut flow, effects);
    }

    pub(crate) fn tick_hold(self: &Arc<Self>, node_flow: &FlowControl) {
        let mut flow = self.flow.lock();
        let now = clock::now();
        let effects = flow.hold.tick(now);
        self.execute_effects(node_flow, &mut flow, effects);
        let refused_at = flow.delayed_nacks.as_ref().map(|(_, since)| since.0);
        if refused_at.is_some_and(|since| now.0.abs_diff(since) >= NACK_DELAY.0) {
            self.send_delayed_nacks(&mut flow);
        }
    }

    /// Nacks a refused publish after [`NACK_DELAY`], or when a hold of the channel ends.
    pub(crate) fn nack_later(&self, number: u64) {
        let mut flow = self.flow.lock();
        let is_held = flow.hold.since().is_some();
        let first = || (Vec::new(), clock::now());
        let (numbers, _) = flow.delayed_nacks.get_or_insert_with(first);
        numbers.push(number);
        if !is_held || numbers.len() >= DELAYED_NACKS_MAX {
            self.send_delayed_nacks(&mut flow);
        }
    }

    fn send_delayed_nacks(&self, flow: &mut ChannelFlow) {
        let Some((numbers, _)) = flow.delayed_nacks.take() else {
            return;
        };
        for run in numbers.chunk_by(|one, next| one + 1 == *next) {
            self.complete_publishes(run[0]..=run[run.len() - 1], PublishOutcome::Rejected);
        }
        self.send_confirms();
    }

    /// Returns whether this channel's publishes to the queue are refused.
    pub(crate) fn is_refused_by(&self, queue: QueueId) -> bool {
        self.flow.lock().hold.rejects(queue)
    }

    /// Counts a message that the queue has refused while it holds this channel.
    pub(crate) fn count_refused(&self, queue: QueueId) {
        self.flow.lock().hold.count_refused(queue);
    }

    /// Ends all holds because the channel has closed, and decides what happens to its parked
    /// messages.
    ///
    /// - Without confirms, they stay, and `close-ok` waits for them.
    /// - With confirms, they are discarded, because they were never confirmed.
    /// - A commit that was admitted is completed. One that still waits for admission is dropped.
    ///
    /// `leave` is called for each queue that held the channel, with whether its parked messages
    /// stay.
    pub(crate) fn end_hold(
        self: &Arc<Self>,
        node_flow: &FlowControl,
        leave: impl Fn(QueueId, bool),
    ) {
        let queues = {
            let mut flow = self.flow.lock();
            flow.is_closed = true;
            self.send_delayed_nacks(&mut flow);
            std::mem::take(&mut flow.queues)
        };
        if !queues.is_empty() {
            let back_pressure = &self.connection.back_pressure;
            back_pressure.record_refusal();
            back_pressure.remove_holds(queues.len());
        }
        for (queue, _) in queues {
            let is_transactional = self.facts.transactional.load(Ordering::Relaxed);
            leave(
                queue,
                is_transactional || self.plain_publishes.has_pending(),
            );
        }
        let mut flow = self.flow.lock();
        self.unblock_for_disk(&mut flow, |_| true);
        if std::mem::take(&mut flow.blocks_connection) {
            self.connection
                .flow
                .unblock_for_channel(&self.connection.signals);
        }
        drop(flow);
        node_flow.channel_released(self);
    }

    /// Closes the channel, which is the only way to report a refusal to a publisher without
    /// confirms.
    pub(crate) fn close_for_refusal(
        self: &Arc<Self>,
        node_flow: &FlowControl,
        vhost: &VhostName,
        queue: &QueueName,
    ) {
        let refusal = held_too_long(vhost, queue);
        // The client's own close may be waiting, or may cross this one.
        self.plain_publishes.record_loss(|| refusal.clone());
        let mut flow = self.flow.lock();
        if std::mem::replace(&mut flow.is_closed, true) {
            return;
        }
        drop(flow);
        tracing::warn!("{} {FlowIgnoredLine}", self.subject());
        self.connection.signals.send(Signal::CloseChannel {
            number: self.number,
            refusal,
        });
        node_flow.counters.count_ignored(self.product());
    }

    /// Returns the `product` client property, which names the client library.
    fn product(&self) -> &str {
        let product = self.connection.options.client_properties.get("product");
        product.and_then(Value::as_str).unwrap_or_default()
    }

    pub(super) fn execute_effects(
        self: &Arc<Self>,
        node_flow: &FlowControl,
        flow: &mut ChannelFlow,
        effects: HoldEffects<QueueId>,
    ) {
        if flow.is_closed {
            // Another channel may be using the same number by now.
            return;
        }
        for effect in effects {
            self.execute_effect(node_flow, flow, effect);
        }
    }

    fn execute_effect(
        self: &Arc<Self>,
        node_flow: &FlowControl,
        flow: &mut ChannelFlow,
        effect: HoldEffect<QueueId>,
    ) {
        let session = &self.connection;
        match effect {
            HoldEffect::Enforced(queue) => {
                let cause = flow.queues.iter().find(|(held_by, _)| *held_by == queue);
                let cause = cause.map_or("", |(_, cause)| cause);
                tracing::info!("{} {}", self.subject(), FlowEnforcedLine(cause));
                node_flow.channel_held(self);
            }
            HoldEffect::Removed => {
                tracing::info!("{} {FlowRemovedLine}", self.subject());
                node_flow.channel_released(self);
            }
            HoldEffect::Flow(active) => {
                count(&node_flow.counters.flow_frames, 1);
                session.signals.send(Signal::Flow {
                    channel: self.number,
                    active,
                });
            }
            HoldEffect::Block => {
                flow.blocks_connection = true;
                count(&node_flow.counters.read_stops, 1);
                session
                    .flow
                    .block_for_channel(&session.signals, flow.cause());
            }
            HoldEffect::Unblock => {
                if std::mem::take(&mut flow.blocks_connection) {
                    session.flow.unblock_for_channel(&session.signals);
                }
            }
            HoldEffect::Delayed { seconds } => {
                let cause = flow.cause();
                tracing::info!("{} {}", self.subject(), SendDelayedLine { cause, seconds });
            }
            HoldEffect::Ignored => {
                node_flow.counters.count_ignored(self.product());
                tracing::warn!(
                    "{} the client kept publishing after channel.flow; it will not be sent channel.flow again",
                    self.subject()
                );
            }
        }
    }

    /// Returns since when the queue has held this channel.
    pub(crate) fn held_since(&self, queue: QueueId) -> Option<Timestamp> {
        let flow = self.flow.lock();
        let held = flow.hold.causes().find(|(cause, _)| *cause == queue);
        held.map(|(_, since)| since)
    }

    /// Returns whether the channel uses neither confirms nor transactions.
    pub(crate) fn is_fire_and_forget(&self) -> bool {
        let facts = &self.facts;
        !facts.confirm.load(Ordering::Relaxed) && !facts.transactional.load(Ordering::Relaxed)
    }
}
