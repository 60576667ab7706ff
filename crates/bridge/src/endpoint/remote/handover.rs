//! The state that the links of a connection share with its driver.
//!
//! A link is known by its *base*, an even number. Its channels have the two numbers after that. The
//! lock of this state is taken before that of an inbox.

use std::collections::BTreeMap;
use std::sync::Arc;

use amqp::protocol::{AMQPClass, basic};
use amqp::{BasicNack, FrameEncoder, Table, encode_method_with_table, encode_nack};
use amqp_client::Connection;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::member::Member;
use super::receiver::CallResult;
use crate::context::LinkContext;
use crate::endpoint::inbox::Inbox;

/// Appends a nack that requeues all deliveries up to `delivery_tag`, or all if that is 0.
pub(super) fn encode_requeue(out: &mut Vec<u8>, channel: u16, delivery_tag: u64) {
    let nack = BasicNack {
        delivery_tag,
        multiple: true,
        requeue: true,
    };
    encode_nack(out, channel, nack);
}

pub(super) struct Handover {
    pub(super) state: Mutex<HandoverState>,
    pub(super) changed: Notify,
    pub(super) encoder: FrameEncoder,
    /// The properties that the broker has announced.
    pub(super) server_properties: Table,
    links_max: u16,
}

#[derive(Default)]
pub(super) struct HandoverState {
    /// The frames that the driver has not taken yet.
    pub(super) out: Vec<u8>,
    /// The links by base. One stays until it has left and its channels are closed.
    pub(super) members: BTreeMap<u16, Member>,
    /// Whether the connection takes no further link.
    pub(super) is_retired: bool,
}

/// Returns the base of the link that has this channel, which must not be 0.
pub(super) fn base_of(channel: u16) -> u16 {
    (channel - 1) & !1
}

impl Handover {
    /// Creates it for up to `links_max` links, or as many as the broker's channel limit allows.
    /// Returns it with the base of its first link.
    pub(super) fn new(connection: &Connection, links_max: u16, first: Member) -> (Arc<Self>, u16) {
        let mut state = HandoverState::default();
        state.members.insert(0, first);
        let handover = Self {
            state: Mutex::new(state),
            changed: Notify::new(),
            encoder: connection.encoder,
            server_properties: connection.server_properties.clone(),
            links_max: links_max.min(connection.channels_max() / 2),
        };
        (Arc::new(handover), 0)
    }

    /// Adds a link and returns its base, unless the connection is full or retired.
    pub(super) fn join(&self, context: &LinkContext, inbox: &Arc<Inbox>) -> Option<u16> {
        let mut state = self.state.lock();
        if state.is_retired || state.members.len() >= usize::from(self.links_max) {
            return None;
        }
        let mut bases = (0..self.links_max).map(|place| place * 2);
        let base = bases.find(|base| !state.members.contains_key(base))?;
        state.members.insert(base, Member::new(context, inbox));
        Some(base)
    }

    /// Closes the channels of a link, and with the last link the connection.
    pub(super) fn leave(&self, base: u16) {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        if let Some(member) = state.members.get_mut(&base) {
            member.close(base, &mut state.out);
            member.has_left = true;
        }
        state.is_retired |= state.members.values().all(|member| member.has_left);
        drop(guard);
        self.wake();
    }

    pub(super) fn retire(&self) {
        self.state.lock().is_retired = true;
    }

    pub(super) fn is_retired(&self) -> bool {
        self.state.lock().is_retired
    }

    /// Takes the frames in `out`, and leaves it empty. Returns the bytes that now wait for the driver.
    pub(super) fn send(&self, base: u16, out: &mut Vec<u8>) -> usize {
        let mut state = self.state.lock();
        if state.members.get(&base).is_some_and(|own| own.is_active) {
            move_bytes(out, &mut state.out);
        }
        out.clear();
        let waiting = state.out.len();
        drop(state);
        self.wake();
        waiting
    }

    /// Sends a method. `reply` is dropped if the link has failed, or fails before the answer.
    /// `basic.get` is followed by the requeue of its message, before a refusal can close the channel.
    pub(super) fn request(
        &self,
        channel: u16,
        method: &AMQPClass,
        table: &Table,
        reply: Option<oneshot::Sender<CallResult>>,
    ) {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        let member = state.members.get_mut(&base_of(channel));
        if let Some(member) = member.filter(|own| own.is_active) {
            member.on_request(channel, method, reply);
            encode_method_with_table(&mut state.out, channel, method, table);
            if matches!(method, AMQPClass::Basic(basic::AMQPMethod::Get(_))) {
                encode_requeue(&mut state.out, channel, 0);
            }
        }
        drop(guard);
        self.wake();
    }

    pub(super) fn is_answered(&self, base: u16) -> bool {
        let state = self.state.lock();
        state.members.get(&base).is_none_or(Member::is_answered)
    }

    pub(super) fn wake(&self) {
        self.changed.notify_one();
    }
}

/// Appends `from` to `to`, without copying if `to` is empty.
pub(super) fn move_bytes(from: &mut Vec<u8>, to: &mut Vec<u8>) {
    if to.is_empty() {
        std::mem::swap(from, to);
    } else {
        to.append(from);
    }
}
