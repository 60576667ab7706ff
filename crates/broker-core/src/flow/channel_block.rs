//! The flow-control state of a publishing channel: which causes hold it and since when, how much it
//! has parked, and which signals its client has been sent.
//!
//! A channel goes from `Open` to `Held` when a cause holds it, to `Pressed` when its parked
//! messages outgrow their memory bound, and to `Rejecting` when a message of it has waited too long
//! or was refused for lack of space. It is `Open` again only when no cause holds it.
// Qpid Broker-J: a channel is released when the last of its blocking entities unblocks it

use smallvec::SmallVec;

use crate::accounting;
use crate::time::{Millis, Timestamp};

/// The limits on what a channel may park, and the intervals that apply while it is held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HoldBounds {
    /// Maximum parked bytes in memory.
    pub memory_bytes: u64,
    /// Maximum parked bytes on disk.
    pub spill_bytes: u64,
    /// Interval between log lines about a held channel.
    pub notify_ms: u64,
    /// Grace period after `channel.flow(false)`, in which publishes do not count as ignoring the
    /// request.
    pub grace_ms: u64,
}

impl Default for HoldBounds {
    fn default() -> Self {
        Self {
            memory_bytes: super::PARK_MEMORY_DEFAULT_BYTES,
            spill_bytes: super::PARK_SPILL_DEFAULT_BYTES,
            notify_ms: super::HOLD_NOTIFY_DEFAULT_MS,
            grace_ms: super::FLOW_GRACE_DEFAULT_MS,
        }
    }
}

/// The flow-control state of a channel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HoldState {
    /// No cause holds the channel.
    Open,
    /// Messages for the causes that hold the channel are parked.
    Held,
    /// Parked messages have outgrown their memory bound. The socket is no longer read, or further
    /// messages go to disk.
    Pressed,
    /// New messages for a cause that holds the channel are refused.
    Rejecting,
}

/// Where a message is parked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParkLocation {
    /// In memory.
    Memory,
    /// On disk.
    Disk,
}

/// What happens to a message that does not fit within its channel's bounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParkRule {
    /// It is refused, because its publisher uses confirms and waits for a queue's own limit.
    MayRefuse,
    /// It becomes an excess.
    Keep,
    /// It waits for its queue's node, which must not slow its publisher. It therefore uses the spare
    /// memory of this node before `Keep` applies.
    AwaitsNode,
    /// It goes to disk, because the other messages of its commit may already be enqueued.
    OfCommit,
    /// It stays in memory, where it was as part of a batch that has failed.
    TakenBack,
    /// It could not be written to disk, and becomes an excess in memory.
    Unwritable,
}

/// Where the node as a whole can park a message.
#[derive(Clone, Copy, Debug, Default)]
pub struct NodeRoom {
    /// Whether it fits in memory.
    pub memory: bool,
    /// Whether it also leaves enough memory for blocked publishers.
    pub spare_memory: bool,
    /// Whether it fits on disk.
    pub disk: bool,
    /// Where it goes if it exceeds the bounds, if anywhere.
    pub excess: Option<ParkLocation>,
}

/// The space that a parked message takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ParkingSpace {
    /// Where it is.
    pub place: ParkLocation,
    /// Whether it exceeds the bounds. Its connection may then not publish until it has left.
    pub is_excess: bool,
}

/// An action for the caller to take for a held channel. Effects must be executed in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HoldEffect<C> {
    /// Log that this cause now holds the channel.
    Enforced(C),
    /// Log that no cause holds the channel any more.
    Removed,
    /// Send `channel.flow` with this value of `active`.
    Flow(bool),
    /// Send `connection.blocked`, and stop reading if the connection only publishes.
    Block,
    /// Undo `Block`.
    Unblock,
    /// Log how long the channel has been waiting.
    Delayed {
        /// Whole seconds since the channel was first held.
        seconds: u64,
    },
    /// The client is expected to obey `channel.flow`, but kept publishing after it was asked to
    /// pause.
    Ignored,
}

/// The effects of one call.
pub type HoldEffects<C> = SmallVec<HoldEffect<C>, 4>;

#[derive(Clone, Copy, Debug)]
struct ActiveHold<C> {
    cause: C,
    since: Timestamp,
    rejects: bool,
    /// The number of messages that were refused during this hold.
    refused: u64,
}

/// The flow-control state machine of one channel. `C` identifies a cause that can hold it, such as
/// a queue.
#[derive(Debug)]
pub struct ChannelHold<C> {
    bounds: HoldBounds,
    holds: SmallVec<ActiveHold<C>, 2>,
    /// Whether the client stops publishing on `channel.flow(false)`.
    obeys_flow: bool,
    /// When `channel.flow(false)` was sent, if it is still in effect.
    pause_sent_at: Option<Timestamp>,
    since: Timestamp,
    delay_reports: u64,
    pressed: bool,
    parked: u64,
    memory_bytes: u64,
    spilled_bytes: u64,
}

impl<C: Copy + PartialEq> ChannelHold<C> {
    /// Creates the state of a channel that is not held.
    pub fn new(bounds: HoldBounds, obeys_flow: bool) -> Self {
        Self {
            bounds,
            holds: SmallVec::new(),
            obeys_flow,
            pause_sent_at: None,
            since: Timestamp::default(),
            delay_reports: 0,
            pressed: false,
            parked: 0,
            memory_bytes: 0,
            spilled_bytes: 0,
        }
    }

    /// Returns the channel's current state.
    pub fn state(&self) -> HoldState {
        if self.holds.iter().any(|holding| holding.rejects) {
            HoldState::Rejecting
        } else if self.pressed {
            HoldState::Pressed
        } else if self.holds.is_empty() {
            HoldState::Open
        } else {
            HoldState::Held
        }
    }

    /// Returns the causes that hold the channel, each with its start time, oldest first.
    pub fn causes(&self) -> impl Iterator<Item = (C, Timestamp)> {
        self.holds
            .iter()
            .map(|holding| (holding.cause, holding.since))
    }

    /// Returns since when the channel has been held, or `None` if it is not held.
    pub fn since(&self) -> Option<Timestamp> {
        (!self.holds.is_empty()).then_some(self.since)
    }

    /// Returns the number of parked messages.
    pub fn parked_messages(&self) -> u64 {
        self.parked
    }

    /// Returns the parked bytes in memory.
    pub fn memory_bytes(&self) -> u64 {
        self.memory_bytes
    }

    /// Returns the parked bytes on disk.
    pub fn spilled_bytes(&self) -> u64 {
        self.spilled_bytes
    }

    /// Returns whether a `channel.flow(false)` is in effect.
    pub fn is_asked_to_pause(&self) -> bool {
        self.pause_sent_at.is_some()
    }

    /// Adds a cause that holds the channel. Does nothing if that cause holds it already.
    pub fn hold(&mut self, now: Timestamp, cause: C) -> HoldEffects<C> {
        let mut out = HoldEffects::new();
        if self.holds.iter().any(|holding| holding.cause == cause) {
            return out;
        }
        if self.holds.is_empty() {
            self.since = now;
            self.delay_reports = 0;
        }
        self.holds.push(ActiveHold {
            cause,
            since: now,
            rejects: false,
            refused: 0,
        });
        out.push(HoldEffect::Enforced(cause));
        if self.obeys_flow && self.pause_sent_at.is_none() {
            self.pause_sent_at = Some(now);
            out.push(HoldEffect::Flow(false));
        }
        out
    }

    /// Removes a cause. The channel resumes if it was the last one.
    pub fn release(&mut self, cause: C) -> HoldEffects<C> {
        let mut out = HoldEffects::new();
        let before = self.holds.len();
        self.holds.retain(|holding| holding.cause != cause);
        if self.holds.len() == before || !self.holds.is_empty() {
            return out;
        }
        self.resume_flow(&mut out);
        self.unblock(&mut out);
        out.push(HoldEffect::Removed);
        out
    }

    /// Records a publish on the held channel. A client that was asked to pause and still publishes
    /// after the grace period is never asked again.
    pub fn on_publish(&mut self, now: Timestamp) -> HoldEffects<C> {
        let mut out = HoldEffects::new();
        let late = self
            .pause_sent_at
            .is_some_and(|at| now.since(at) > Millis(self.bounds.grace_ms));
        if late && self.obeys_flow {
            self.obeys_flow = false;
            out.push(HoldEffect::Ignored);
        }
        out
    }

    /// Returns whether new messages for this cause are refused.
    pub fn rejects(&self, cause: C) -> bool {
        self.holds
            .iter()
            .any(|holding| holding.cause == cause && holding.rejects)
    }

    /// Counts a message that was refused while this cause holds the channel.
    pub fn count_refused(&mut self, cause: C) {
        if let Some(holding) = self.holds.iter_mut().find(|held| held.cause == cause) {
            holding.refused += 1;
        }
    }

    /// Returns the number of messages refused since this cause began to hold the channel, or `None`
    /// unless new messages for it are refused.
    pub fn refused(&self, cause: C) -> Option<u64> {
        let holding = self.holds.iter().find(|held| held.cause == cause)?;
        holding.rejects.then_some(holding.refused)
    }

    /// Chooses where to park a message of this size, and counts it there. Without a space, it must
    /// be refused, and so must further ones.
    pub fn park(
        &mut self,
        bytes: u64,
        rule: ParkRule,
        node: NodeRoom,
    ) -> (Option<ParkingSpace>, HoldEffects<C>) {
        let fits_in_memory = node.memory && self.memory_bytes + bytes <= self.bounds.memory_bytes;
        let fits_on_disk = node.disk && self.spilled_bytes + bytes <= self.bounds.spill_bytes;
        let (place, is_excess) = match rule {
            ParkRule::Unwritable => (Some(ParkLocation::Memory), true),
            ParkRule::TakenBack => (Some(ParkLocation::Memory), false),
            ParkRule::AwaitsNode if node.spare_memory => (Some(ParkLocation::Memory), false),
            _ if fits_in_memory => (Some(ParkLocation::Memory), false),
            _ if fits_on_disk => (Some(ParkLocation::Disk), false),
            ParkRule::OfCommit => (Some(ParkLocation::Disk), false),
            ParkRule::Keep | ParkRule::AwaitsNode => (node.excess, true),
            ParkRule::MayRefuse => (None, false),
        };
        let mut out = HoldEffects::new();
        let Some(place) = place else {
            self.reject_all(&mut out);
            return (None, out);
        };
        *self.bytes_in(place) += bytes;
        self.parked += 1;
        if (is_excess || place == ParkLocation::Disk) && !self.pressed {
            self.pressed = true;
            out.push(HoldEffect::Block);
        }
        (Some(ParkingSpace { place, is_excess }), out)
    }

    fn bytes_in(&mut self, place: ParkLocation) -> &mut u64 {
        match place {
            ParkLocation::Memory => &mut self.memory_bytes,
            ParkLocation::Disk => &mut self.spilled_bytes,
        }
    }

    /// Records that a message is no longer parked.
    pub fn unpark(&mut self, bytes: u64, place: ParkLocation) -> HoldEffects<C> {
        let mut out = HoldEffects::new();
        accounting::release(self.bytes_in(place), bytes);
        accounting::release(&mut self.parked, 1);
        if self.memory_bytes + self.spilled_bytes < self.bounds.memory_bytes / 2 {
            self.unblock(&mut out);
        }
        out
    }

    /// Records that a message has waited too long for this cause, so further messages for it are
    /// refused. A client that was asked to pause is resumed first, so that it publishes and sees
    /// the refusal.
    pub fn time_out(&mut self, cause: C) -> HoldEffects<C> {
        let mut out = HoldEffects::new();
        let holding = self.holds.iter_mut().find(|held| held.cause == cause);
        if let Some(holding) = holding.filter(|holding| !holding.rejects) {
            holding.rejects = true;
            self.resume_flow(&mut out);
            self.unblock(&mut out);
        }
        out
    }

    /// Runs periodic work: emits `Delayed` once per notify interval while the channel is held.
    pub fn tick(&mut self, now: Timestamp) -> HoldEffects<C> {
        let mut out = HoldEffects::new();
        let Some(since) = self.since() else {
            return out;
        };
        let waited = now.since(since).0;
        let due = waited / self.bounds.notify_ms.max(1);
        if due > self.delay_reports {
            self.delay_reports = due;
            let seconds = due * self.bounds.notify_ms / 1_000;
            out.push(HoldEffect::Delayed { seconds });
        }
        out
    }

    fn reject_all(&mut self, out: &mut HoldEffects<C>) {
        for holding in &mut self.holds {
            holding.rejects = true;
        }
        self.resume_flow(out);
    }

    fn resume_flow(&mut self, out: &mut HoldEffects<C>) {
        if self.pause_sent_at.take().is_some() {
            out.push(HoldEffect::Flow(true));
        }
    }

    fn unblock(&mut self, out: &mut HoldEffects<C>) {
        if std::mem::take(&mut self.pressed) {
            out.push(HoldEffect::Unblock);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOUNDS: HoldBounds = HoldBounds {
        memory_bytes: 100,
        spill_bytes: 200,
        notify_ms: 5_000,
        grace_ms: 5_000,
    };

    const ROOM: NodeRoom = NodeRoom {
        memory: true,
        spare_memory: true,
        disk: true,
        excess: Some(ParkLocation::Memory),
    };

    fn place(channel: &mut ChannelHold<&str>, bytes: u64, node: NodeRoom) -> Option<ParkLocation> {
        let (space, _) = channel.park(bytes, ParkRule::MayRefuse, node);
        space.map(|space| space.place)
    }

    fn obedient() -> ChannelHold<&'static str> {
        ChannelHold::new(BOUNDS, true)
    }

    fn other() -> ChannelHold<&'static str> {
        ChannelHold::new(BOUNDS, false)
    }

    #[test]
    fn a_channel_is_unblocked_only_when_the_last_cause_ends() {
        let mut channel = obedient();
        let effects = channel.hold(Timestamp(0), "a");
        assert_eq!(
            effects[..],
            [HoldEffect::Enforced("a"), HoldEffect::Flow(false)]
        );
        // A second cause is logged, but `channel.flow` is sent only once.
        let effects = channel.hold(Timestamp(1), "b");
        assert_eq!(effects[..], [HoldEffect::Enforced("b")]);
        assert!(channel.hold(Timestamp(1), "b").is_empty());
        assert!(channel.release("a").is_empty());
        assert_eq!(channel.state(), HoldState::Held);
        let effects = channel.release("b");
        assert_eq!(effects[..], [HoldEffect::Flow(true), HoldEffect::Removed]);
        assert_eq!(channel.state(), HoldState::Open);
        assert!(channel.release("b").is_empty());
    }

    #[test]
    fn a_client_that_does_not_obey_is_never_sent_a_flow() {
        let mut channel = other();
        let effects = channel.hold(Timestamp(0), "a");
        assert_eq!(effects[..], [HoldEffect::Enforced("a")]);
        assert_eq!(channel.release("a")[..], [HoldEffect::Removed]);
    }

    #[test]
    fn parked_bytes_go_to_disk_above_their_memory_and_are_refused_above_both() {
        let mut channel = other();
        channel.hold(Timestamp(0), "a");
        assert_eq!(place(&mut channel, 60, ROOM), Some(ParkLocation::Memory));
        let (space, effects) = channel.park(60, ParkRule::MayRefuse, ROOM);
        assert_eq!(
            (space.unwrap().place, &effects[..]),
            (ParkLocation::Disk, &[HoldEffect::Block][..])
        );
        assert_eq!(channel.state(), HoldState::Pressed);
        assert_eq!(place(&mut channel, 140, ROOM), Some(ParkLocation::Disk));
        assert_eq!(place(&mut channel, 141, ROOM), None);
        assert!(channel.rejects("a"));
        assert_eq!(channel.state(), HoldState::Rejecting);
        // Parked messages count until they are unparked.
        assert_eq!(channel.parked_messages(), 3);
        assert!(channel.unpark(140, ParkLocation::Disk).is_empty());
        assert!(channel.unpark(60, ParkLocation::Disk).is_empty());
        // Now below half of the memory bound.
        assert_eq!(
            channel.unpark(60, ParkLocation::Memory)[..],
            [HoldEffect::Unblock]
        );
    }

    #[test]
    fn nothing_is_parked_where_the_node_has_no_capacity() {
        let mut channel = other();
        channel.hold(Timestamp(0), "a");
        let only_disk = NodeRoom {
            memory: false,
            ..ROOM
        };
        assert_eq!(place(&mut channel, 1, only_disk), Some(ParkLocation::Disk));
        assert_eq!(place(&mut channel, 1, NodeRoom::default()), None);
    }

    #[test]
    fn a_message_that_must_be_kept_exceeds_the_bounds_and_blocks_its_connection() {
        let mut channel = other();
        channel.hold(Timestamp(0), "a");
        let (space, effects) = channel.park(
            101,
            ParkRule::Keep,
            NodeRoom {
                disk: false,
                ..ROOM
            },
        );
        assert!(space.unwrap().is_excess);
        assert_eq!(effects[..], [HoldEffect::Block]);
        assert!(!channel.rejects("a"));
    }

    #[test]
    fn messages_for_an_absent_node_block_only_when_the_spare_memory_is_used_up() {
        let mut channel = other();
        let (space, effects) = channel.park(1_000, ParkRule::AwaitsNode, ROOM);
        assert!(!space.unwrap().is_excess && effects.is_empty());
        let node = NodeRoom {
            spare_memory: false,
            ..ROOM
        };
        let (_, effects) = channel.park(1, ParkRule::AwaitsNode, node);
        assert_eq!(effects[..], [HoldEffect::Block]);
    }

    #[test]
    fn after_the_timeout_a_client_that_obeys_flow_is_resumed_and_refused() {
        let mut channel = obedient();
        channel.hold(Timestamp(0), "a");
        assert_eq!(channel.time_out("a")[..], [HoldEffect::Flow(true)]);
        assert!(channel.time_out("a").is_empty());
        assert!(channel.rejects("a") && !channel.rejects("b"));
        assert_eq!(channel.release("a")[..], [HoldEffect::Removed]);
        assert_eq!(channel.state(), HoldState::Open);
    }

    #[test]
    fn only_publishes_after_the_grace_period_mark_a_client_as_ignoring_flow() {
        let mut channel = obedient();
        channel.hold(Timestamp(0), "a");
        assert!(channel.on_publish(Timestamp(5_000)).is_empty());
        assert_eq!(
            channel.on_publish(Timestamp(5_001))[..],
            [HoldEffect::Ignored]
        );
        assert!(channel.on_publish(Timestamp(5_002)).is_empty());
        assert_eq!(
            channel.release("a")[..],
            [HoldEffect::Flow(true), HoldEffect::Removed]
        );
        // The client is not asked to pause again.
        assert_eq!(
            channel.hold(Timestamp(9_000), "a")[..],
            [HoldEffect::Enforced("a")]
        );
    }

    #[test]
    fn a_blocked_channel_is_logged_every_five_seconds() {
        let mut channel = other();
        assert!(channel.tick(Timestamp(9_000)).is_empty());
        channel.hold(Timestamp(0), "a");
        assert!(channel.tick(Timestamp(4_999)).is_empty());
        let at = |seconds| HoldEffect::Delayed { seconds };
        assert_eq!(channel.tick(Timestamp(5_100))[..], [at(5)]);
        assert!(channel.tick(Timestamp(5_600)).is_empty());
        assert_eq!(channel.tick(Timestamp(10_100))[..], [at(10)]);
    }
}
