//! The rules of flow control: when a queue is overfull, how its publishers are made to wait, which
//! flow signals each client can handle, and how memory is metered.
//!
//! This module is pure: time is an argument, and effects are returned as values. The `broker` crate
//! executes them.
//!
//! # Admission
//!
//! A queue may have a capacity in bytes or messages ([`CapacityLimits`]). It is compared with the
//! queue's *logical size*, which includes unacked messages and those still on their way to the
//! queue, whether in memory or on disk. The message that exceeds the capacity is still accepted and
//! makes the queue *overfull*. The queue becomes *underfull* again only at its resume capacity,
//! which can be lower so that the state does not flap. [`Fullness`] tracks this.
//!
//! A message for an overfull queue is *parked*: it waits with its channel, unconfirmed, and the
//! channel is *held* by that queue. The channel's messages for other queues still pass. Once the
//! queue is underfull, [`can_admit`] releases parked messages one at a time and counts each before
//! it considers the next, so a release cannot overshoot the capacity. The one exception is a
//! message larger than the whole capacity, which would otherwise never fit.
//!
//! The messages of a transaction are admitted together or not at all ([`can_admit_commit`]).
//!
//! # Holding a channel
//!
//! [`ChannelHold`] escalates in steps. At first, confirms are withheld, and clients that obey
//! `channel.flow` are asked to pause. When the parked messages outgrow their memory bound, they
//! spill to disk and the connection is blocked. When the disk bound is reached too, or a message
//! times out, new messages are refused. The bounds ([`HoldBounds`]) limit what a client that
//! ignores every signal can cost, and the [`HoldTimeout`] keeps two full queues from waiting for
//! each other forever. A channel can be held for several causes, and resumes only when the last one
//! is gone.
//!
//! Not every client library survives every signal: some drop the connection on `channel.flow`, and
//! some stop sending acks on `connection.blocked`, which would keep the queue from draining.
//! [`ClientFlow`] therefore chooses the signals once per connection, from the client's properties
//! and the operator's [`FlowPolicy`].
//!
//! # Memory
//!
//! Memory use is counted in a tree of [`Meter`]s. Above a meter's high-water mark, messages are
//! paged out to disk. At its limit, publishers are held, starting with those of queues that use
//! more than their [`fair_share`]. Producers and consumers have separate shares of the memory, so
//! consumers can still drain queues while publishers are held.
//!
//! Deliveries on their way to clients and the buffers of links share a budget of their own
//! ([`InFlightUsage`]).
//!
//! # Disk
//!
//! A [`DiskLimit`] also holds the publishers of the largest queues first ([`DiskDecision`]). It
//! does not hold work that removes as much as it adds ([`DiskWeight`]), and leaves some space to
//! clients that publish before they acknowledge ([`WorkerAllowance`]).
//!
//! A [`WriteWindow`] slows publishers to the speed of the disks.
//!
//! # Exemptions
//!
//! Work that a full queue or disk needs in order to drain must not wait for it. [`exemption()`] says
//! which limits such work passes.

mod admission;
mod capacity;
mod channel_block;
mod client;
mod delivery_window;
mod disk_limit;
mod disk_weight;
mod exemption;
mod hold_timeout;
mod in_flight;
mod log_messages;
mod meter;
mod paging;
mod policy;
mod short_window;
mod watermark;
mod write_throttle;
mod write_window;

#[cfg(test)]
mod example_tests;
#[cfg(test)]
mod pipeline_tests;

pub use admission::{AdmissionRequest, can_admit, can_admit_commit, fair_share};
pub use capacity::{CapacityLimits, Fullness, FullnessChange};
pub use channel_block::{
    ChannelHold, HoldBounds, HoldEffect, HoldEffects, HoldState, NodeRoom, ParkLocation, ParkRule,
    ParkingSpace,
};
pub use client::{ClientFlow, SignalMode};
pub use delivery_window::{DeliveryWindow, delivery_window_bytes};
pub use disk_limit::{DiskDecision, DiskLimit, WorkerAllowance};
pub use disk_weight::{DiskWeight, message_weight};
pub use exemption::{Claim, DiskPass, DiskStanding, Exemption, exemption};
pub use hold_timeout::{GivenUpSpace, HoldTimeout, TimeoutAction, Waiter};
pub use in_flight::{IN_FLIGHT_EXEMPT_BYTES, InFlightKind, InFlightUsage, in_flight_limit};
pub use log_messages::{
    ChannelSubject, FlowEnforcedLine, FlowIgnoredLine, FlowRemovedLine, OverfullLine, QueueSubject,
    SendDelayedLine, UnderfullLine,
};
pub use meter::Meter;
#[cfg(debug_assertions)]
pub use meter::SumMismatch;
pub use paging::unacked_resident_bytes;
pub use policy::{ClientOverride, FlowPolicy, UserOverride};
pub use short_window::{PublishVolume, SHORT_TURN_BYTES};
pub use watermark::{effective_watermark, memory_ceiling};
pub use write_throttle::{WriteDebt, WriterCount, journal_rate, throttled_rate};
pub use write_window::{NodeLoad, WriteWindow};

/// Default for the longest time that a message waits for an overfull queue, in milliseconds.
// Qpid JMS: qpid.flow_control_wait_failure
pub const HOLD_TIMEOUT_DEFAULT_MS: u64 = 120_000;

/// Default interval between log lines about a held channel, in milliseconds.
// Qpid JMS: qpid.flow_control_wait_notify_period
pub const HOLD_NOTIFY_DEFAULT_MS: u64 = 5_000;

/// Default grace period after `channel.flow(false)`, in milliseconds. Publishes within it may
/// already have been in flight, so they do not count as ignoring the request.
// Qpid Broker-J: channel.flowControlEnforcementTimeout
pub const FLOW_GRACE_DEFAULT_MS: u64 = 5_000;

/// Default limit on one channel's parked bytes in memory.
pub const PARK_MEMORY_DEFAULT_BYTES: u64 = 4 << 20;

/// Default limit on one channel's parked bytes on disk.
pub const PARK_SPILL_DEFAULT_BYTES: u64 = 64 << 20;

/// Default high-water mark: the percentage of a memory limit above which no more messages are
/// cached.
// ActiveMQ: cursorMemoryHighWaterMark
pub const HIGH_WATER_DEFAULT_PERCENT: u64 = 70;

/// Default share of the broker's memory for producers, in percent. Consumers have the rest.
// ActiveMQ: producerSystemUsagePortion
pub const PRODUCER_SHARE_DEFAULT_PERCENT: u64 = 60;
