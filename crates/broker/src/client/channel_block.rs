//! Flow control for one channel. Drives its [`ChannelHold`] state machine and executes the effects:
//! log lines, `channel.flow`, and blocking the connection.
//!
//! A channel is *held* by each queue that makes its publishes wait. `client::flow` describes the
//! whole protocol.

use std::fmt::{Display, Formatter};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use amqp::Value;
use broker_core::flow::{
    ChannelHold, ChannelSubject, DiskLimit, FlowEnforcedLine, FlowIgnoredLine, FlowRemovedLine,
    HoldEffect, HoldEffects, ParkLocation, SendDelayedLine,
};
use broker_core::metadata::QueueId;
use broker_core::{QueueName, Refusal, Timestamp, VhostName};

use super::channel_state::ChannelState;
use super::flow::FlowControl;
use super::signals::Signal;
use crate::base::clock;
use crate::resources::write_backlog::WriteBacklog;
use crate::stats::flow::count;

/// Why a queue holds a channel. The `Display` form appears in the log.
#[derive(Clone, Copy, Debug)]
pub(crate) enum HoldReason<'a> {
    /// The queue is overfull, or other channels are already waiting for it.
    Capacity(&'a QueueName),
    /// The queue has reached its own memory limit, or its share of a full memory pool.
    Memory(&'a QueueName),
    /// A node-wide alarm, with its reason.
    Alarm(&'static str),
    /// A limit on disk usage is reached, on this node or on another that stores the queue.
    Disk(&'a QueueName, DiskLimit),
}

impl HoldReason<'_> {
    /// Returns the index of this cause's counter in `FlowCounters::holds`.
    fn counter_index(&self) -> usize {
        match self {
            HoldReason::Capacity(_) => 0,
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
            HoldReason::Alarm(reason) => write!(f, "Broker {reason}"),
            HoldReason::Disk(queue, limit) => write!(f, "Queue {queue}, {limit}"),
        }
    }
}

/// Returns the error for a message that flow control has dropped.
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
    /// When the first publish was refused that the client could not be notified of.
    pub(crate) refused_since: Option<Timestamp>,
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
            refused_since: None,
            is_closed: false,
        }
    }

    fn cause(&self) -> &str {
        self.queues.first().map_or("", |(_, cause)| cause)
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
    }

    /// Records that the channel has waited too long for the queue. Called under the queue's
    /// admission lock.
    pub(crate) fn time_out_hold(self: &Arc<Self>, node_flow: &FlowControl, queue: QueueId) {
        let mut flow = self.flow.lock();
        self.unblock_for_disk(&mut flow, |held_by| held_by == queue);
        self.connection.back_pressure.record_refusal();
        let effects = flow.hold.time_out(queue);
        self.execute_effects(node_flow, &mut flow, effects);
    }

    pub(crate) fn tick_hold(self: &Arc<Self>, node_flow: &FlowControl) {
        let mut flow = self.flow.lock();
        let effects = flow.hold.tick(clock::now());
        self.execute_effects(node_flow, &mut flow, effects);
    }

    /// Returns whether this channel's publishes to the queue are refused.
    pub(crate) fn is_refused_by(&self, queue: QueueId) -> bool {
        self.flow.lock().hold.rejects(queue)
    }

    /// Counts a message that the queue has refused while it holds this channel.
    pub(crate) fn count_refused(&self, queue: QueueId) {
        self.flow.lock().hold.count_refused(queue);
    }

    /// Chooses where to park a message of `len` bytes, and counts it there.
    pub(crate) fn reserve_parking(
        self: &Arc<Self>,
        node_flow: &FlowControl,
        backlog: &WriteBacklog,
        len: u64,
        is_of_commit: bool,
    ) -> ParkLocation {
        let can_park = node_flow.can_park_on_disk(&self.connection, len)
            && self.spill.lock().len() + len <= 2 * node_flow.options.bounds.spill_bytes;
        let memory = node_flow.can_park_in_memory(len, backlog.staged_bytes());
        let mut flow = self.flow.lock();
        let (place, effects) = if is_of_commit {
            flow.hold.park_beyond_bounds(len, memory)
        } else {
            flow.hold.park(len, memory, can_park)
        };
        self.execute_effects(node_flow, &mut flow, effects);
        place
    }

    /// Records that a message is no longer parked.
    pub(crate) fn unpark(self: &Arc<Self>, node_flow: &FlowControl, len: u64, place: ParkLocation) {
        let mut flow = self.flow.lock();
        let effects = flow.hold.unpark(len, place);
        self.execute_effects(node_flow, &mut flow, effects);
    }

    /// Ends all holds because the channel has closed, and decides what happens to its parked
    /// messages.
    ///
    /// - Without confirms, they stay, and `close-ok` waits for them. They are discarded if the
    ///   channel was closed for a refusal.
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
        let (queues, was_refused) = {
            let mut flow = self.flow.lock();
            let was_refused = std::mem::replace(&mut flow.is_closed, true);
            (std::mem::take(&mut flow.queues), was_refused)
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
                is_transactional || self.plain_publishes.has_pending() && !was_refused,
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

    /// Handles the refusal of a publish without confirms. Such publishes are dropped during the
    /// grace period after the first one. At its end the channel is closed, even if the client has
    /// stopped publishing.
    pub(crate) fn on_unconfirmed_refusal(
        self: &Arc<Self>,
        node_flow: &FlowControl,
        vhost: &VhostName,
        queue: &QueueName,
    ) {
        self.plain_publishes
            .record_loss(|| held_too_long(vhost, queue));
        let now = clock::now();
        let mut flow = self.flow.lock();
        let is_first = flow.refused_since.is_none();
        let since = *flow.refused_since.get_or_insert(now);
        drop(flow);
        if now.since(since).0 >= node_flow.options.bounds.grace_ms {
            self.close_for_refusal(node_flow, vhost, queue);
        } else if is_first {
            node_flow.close_after_grace(self, vhost, queue);
        }
    }

    /// Closes the channel, which is the only way to report a refusal to a publisher without
    /// confirms.
    pub(crate) fn close_for_refusal(
        self: &Arc<Self>,
        node_flow: &FlowControl,
        vhost: &VhostName,
        queue: &QueueName,
    ) {
        let mut flow = self.flow.lock();
        if std::mem::replace(&mut flow.is_closed, true) {
            return;
        }
        drop(flow);
        tracing::warn!("{} {FlowIgnoredLine}", self.subject());
        let refusal = held_too_long(vhost, queue);
        // Further publishes are ignored, and the client's own close may cross this one.
        self.plain_publishes.record_loss(|| refusal.clone());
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

    fn execute_effects(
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

    /// Returns whether the channel uses neither confirms nor transactions. Only closing it can then
    /// report a refused publish.
    pub(crate) fn is_fire_and_forget(&self) -> bool {
        let facts = &self.facts;
        !facts.confirm.load(Ordering::Relaxed) && !facts.transactional.load(Ordering::Relaxed)
    }
}
