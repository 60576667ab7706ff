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
    ChannelHold, ChannelSubject, Delayed, Enforced, HoldEffect, HoldEffects, Ignored, Place,
    Removed,
};
use broker_core::metadata::QueueId;
use broker_core::{QueueName, Refusal, Timestamp, VhostName};

use super::channel_state::Holder;
use super::flow::Flow;
use super::signals::Signal;
use crate::base::clock;
use crate::resources::write_backlog::Pressure;
use crate::stats::flow::count;

/// Why a queue holds a channel. The `Display` form appears in the log.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Cause<'a> {
    /// The queue is overfull, or other channels are already waiting for it.
    Capacity(&'a QueueName),
    /// The queue has reached its own memory limit, or its share of a full memory pool.
    Memory(&'a QueueName),
    /// A node-wide alarm, with its reason.
    Alarm(&'static str),
}

impl Cause<'_> {
    /// Returns the index of this cause's counter in `FlowTally::holds`.
    fn kind(&self) -> usize {
        match self {
            Cause::Capacity(_) => 0,
            Cause::Memory(_) => 1,
            Cause::Alarm(_) => 2,
        }
    }
}

impl Display for Cause<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        match self {
            Cause::Capacity(queue) => write!(f, "Queue {queue}"),
            Cause::Memory(queue) => write!(f, "Queue {queue}, memory"),
            Cause::Alarm(reason) => write!(f, "Broker {reason}"),
        }
    }
}

/// The flow-control state of a channel, guarded by `ChannelState::flow`.
pub(crate) struct HolderFlow {
    pub(crate) hold: ChannelHold<QueueId>,
    /// The queues that hold the channel, each with the text of its cause for the log.
    pub(crate) queues: Vec<(QueueId, String)>,
    /// Whether this channel has blocked its connection.
    pub(crate) pressed: bool,
    /// When the first publish was refused that the client could not be notified of.
    pub(crate) refused_since: Option<Timestamp>,
    /// Whether the channel is closing or closed. It can then no longer be held.
    pub(crate) ended: bool,
}

impl HolderFlow {
    pub(crate) fn new(hold: ChannelHold<QueueId>) -> Self {
        Self {
            hold,
            queues: Vec::new(),
            pressed: false,
            refused_since: None,
            ended: false,
        }
    }

    fn cause(&self) -> &str {
        self.queues.first().map_or("", |(_, cause)| cause)
    }
}

impl Holder {
    fn subject(&self) -> ChannelSubject<'_> {
        let options = &self.session.options;
        ChannelSubject {
            connection: self.session.id.0,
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
        node_flow: &Flow,
        queue: QueueId,
        cause: Cause<'_>,
    ) -> bool {
        let now = clock::now();
        let mut flow = self.flow.lock();
        if flow.ended {
            return false;
        }
        if !flow.queues.iter().any(|(held_by, _)| *held_by == queue) {
            flow.queues.push((queue, cause.to_string()));
            count(&node_flow.tally.holds[cause.kind()], 1);
        }
        let effects = flow.hold.hold(now, queue);
        self.carry_out(node_flow, &mut flow, effects);
        let effects = flow.hold.published(now);
        self.carry_out(node_flow, &mut flow, effects);
        true
    }

    /// Ends the queue's hold on this channel. Called under the queue's admission lock.
    pub(crate) fn let_go(self: &Arc<Self>, node_flow: &Flow, queue: QueueId) {
        let mut flow = self.flow.lock();
        let effects = flow.hold.release(queue);
        self.carry_out(node_flow, &mut flow, effects);
        flow.queues.retain(|(held_by, _)| *held_by != queue);
    }

    /// Records that the channel has waited too long for the queue. Called under the queue's
    /// admission lock.
    pub(crate) fn time_out(self: &Arc<Self>, node_flow: &Flow, queue: QueueId) {
        let mut flow = self.flow.lock();
        let effects = flow.hold.time_out(queue);
        self.carry_out(node_flow, &mut flow, effects);
    }

    pub(crate) fn tick(self: &Arc<Self>, node_flow: &Flow) {
        let mut flow = self.flow.lock();
        let effects = flow.hold.tick(clock::now());
        self.carry_out(node_flow, &mut flow, effects);
    }

    /// Returns whether this channel's publishes to the queue are refused.
    pub(crate) fn is_refused_by(&self, queue: QueueId) -> bool {
        self.flow.lock().hold.rejects(queue)
    }

    /// Chooses where to park a message of `len` bytes, and counts it there.
    pub(crate) fn find_place(
        self: &Arc<Self>,
        node_flow: &Flow,
        pressure: &Pressure,
        len: u64,
        is_of_commit: bool,
    ) -> Place {
        let room = node_flow.has_disk(len)
            && self.spill.lock().len() + len <= 2 * node_flow.options.bounds.spill_bytes;
        let memory = node_flow.has_memory(len, pressure.staged_bytes());
        let mut flow = self.flow.lock();
        let (place, effects) = match is_of_commit {
            true => flow.hold.park_beyond_bounds(len, memory),
            false => flow.hold.park(len, memory, room),
        };
        self.carry_out(node_flow, &mut flow, effects);
        place
    }

    /// Records that a message is no longer parked.
    pub(crate) fn unpark(self: &Arc<Self>, node_flow: &Flow, len: u64, place: Place) {
        let mut flow = self.flow.lock();
        let effects = flow.hold.unpark(len, place);
        self.carry_out(node_flow, &mut flow, effects);
    }

    /// Ends all holds because the channel has closed, and decides what happens to its parked
    /// messages.
    ///
    /// - Without confirms, they stay and are enqueued later, because a clean close is the only
    ///   assurance that such a client gets. They are discarded if the channel was closed for a
    ///   refusal.
    /// - With confirms, they are discarded, because they were never confirmed.
    /// - A transaction commit that has begun is completed.
    ///
    /// `leave` is called for each queue that held the channel, with whether its parked messages
    /// stay.
    pub(crate) fn end_hold(self: &Arc<Self>, node_flow: &Flow, leave: impl Fn(QueueId, bool)) {
        let (queues, was_refused) = {
            let mut flow = self.flow.lock();
            let was_refused = std::mem::replace(&mut flow.ended, true);
            (std::mem::take(&mut flow.queues), was_refused)
        };
        for (queue, _) in queues {
            let is_transactional = self.facts.transactional.load(Ordering::Relaxed);
            leave(
                queue,
                is_transactional || self.publishes_plainly() && !was_refused,
            );
        }
        let mut flow = self.flow.lock();
        if std::mem::take(&mut flow.pressed) {
            self.session.flow.ease(&self.session.signals);
        }
        drop(flow);
        node_flow.channel_released(self);
    }

    /// Handles the refusal of a publish without confirms. Such publishes are dropped during the
    /// grace period after the first one. After that, the channel is closed.
    pub(crate) fn refused_plainly(
        self: &Arc<Self>,
        node_flow: &Flow,
        vhost: &VhostName,
        queue: &QueueName,
    ) {
        let now = clock::now();
        let since = *self.flow.lock().refused_since.get_or_insert(now);
        if now.since(since).0 >= node_flow.options.bounds.grace_ms {
            self.close_for(node_flow, vhost, queue);
        }
    }

    /// Closes the channel, which is the only way to report a refusal to a publisher without
    /// confirms.
    pub(crate) fn close_for(
        self: &Arc<Self>,
        node_flow: &Flow,
        vhost: &VhostName,
        queue: &QueueName,
    ) {
        let mut flow = self.flow.lock();
        if std::mem::replace(&mut flow.ended, true) {
            return;
        }
        drop(flow);
        tracing::warn!("{} {Ignored}", self.subject());
        let refusal = Refusal::HeldTooLong {
            queue: queue.clone(),
            vhost: vhost.clone(),
        };
        self.session.signals.send(Signal::CloseChannel {
            number: self.number,
            refusal,
        });
        node_flow.tally.ignored(self.product());
    }

    /// Returns the `product` client property, which names the client library.
    fn product(&self) -> &str {
        let product = self.session.options.client_properties.get("product");
        product.and_then(Value::as_str).unwrap_or_default()
    }

    fn carry_out(
        self: &Arc<Self>,
        node_flow: &Flow,
        flow: &mut HolderFlow,
        effects: HoldEffects<QueueId>,
    ) {
        if flow.ended {
            // Another channel may be using the same number by now.
            return;
        }
        for effect in effects {
            self.carry_out_one(node_flow, flow, effect);
        }
    }

    fn carry_out_one(
        self: &Arc<Self>,
        node_flow: &Flow,
        flow: &mut HolderFlow,
        effect: HoldEffect<QueueId>,
    ) {
        let session = &self.session;
        match effect {
            HoldEffect::Enforced(queue) => {
                let cause = flow.queues.iter().find(|(held_by, _)| *held_by == queue);
                let cause = cause.map_or("", |(_, cause)| cause);
                tracing::info!("{} {}", self.subject(), Enforced(cause));
                node_flow.channel_held(self);
            }
            HoldEffect::Removed => {
                tracing::info!("{} {Removed}", self.subject());
                node_flow.channel_released(self);
            }
            HoldEffect::Flow(active) => {
                count(&node_flow.tally.flow_frames, 1);
                session.signals.send(Signal::Flow {
                    channel: self.number,
                    active,
                });
            }
            HoldEffect::Press => {
                flow.pressed = true;
                count(&node_flow.tally.readings_stopped, 1);
                session.flow.press(&session.signals, flow.cause());
            }
            HoldEffect::Ease => {
                if std::mem::take(&mut flow.pressed) {
                    session.flow.ease(&session.signals);
                }
            }
            HoldEffect::Delayed { seconds } => {
                let cause = flow.cause();
                tracing::info!("{} {}", self.subject(), Delayed { cause, seconds });
            }
            HoldEffect::Ignored => {
                node_flow.tally.ignored(self.product());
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
    pub(crate) fn publishes_plainly(&self) -> bool {
        let facts = &self.facts;
        !facts.confirm.load(Ordering::Relaxed) && !facts.transactional.load(Ordering::Relaxed)
    }
}
