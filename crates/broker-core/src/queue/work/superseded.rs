//! Deliveries whose message has left the queue while their client still works on it.
//!
//! A client that was cut off can settle a message that another client has received meanwhile. That
//! settlement is final, and *supersedes* the second delivery. For the limits of groups and of
//! `max-unacked`, the delivery stays in progress until its client settles it, closes its channel, or
//! runs into the consumer timeout. Only the leader knows of it.

use std::collections::BTreeMap;

use super::groups::GroupSlot;
use crate::queue::entry::{ChannelId, EntryId};
use crate::queue::handle::ContentHandle;
use crate::queue::machine::QueueMachine;
use crate::queue::message::State;
use crate::queue::table::TablePosition;
use crate::time::Timestamp;

#[derive(Debug)]
struct SupersededDelivery {
    channel: ChannelId,
    group: Option<GroupSlot>,
}

/// Bounded by the deliveries that were unacked when a node came back.
#[derive(Debug, Default)]
pub(in crate::queue) struct SupersededDeliveries {
    by_entry: BTreeMap<EntryId, SupersededDelivery>,
    /// When the last of them times out, if any does. All end then.
    pub(in crate::queue) timeout_at: Option<Timestamp>,
}

impl SupersededDeliveries {
    pub(in crate::queue) fn len(&self) -> u64 {
        self.by_entry.len() as u64
    }
}

impl<C: ContentHandle> QueueMachine<C> {
    /// Keeps the delivery of a message in progress, if the queue limits those and a channel that
    /// `is_other_client` selects holds it. Call it just before the message is settled.
    pub(in crate::queue) fn supersede(
        &mut self,
        (id, place): (EntryId, TablePosition),
        is_other_client: impl Fn(ChannelId) -> bool,
    ) {
        let is_limited = self
            .work_settings()
            .is_some_and(|settings| settings.groups.is_some() || settings.max_unacked.is_some());
        let state = self.table.get(place).map(|message| message.state);
        let Some(State::Unacked(hold)) = state.filter(|_| is_limited) else {
            return;
        };
        let lease = self.slots.get(self.unacked_slab.get(hold).slot);
        let (channel, timeout_at) = (lease.channel, self.timeout_at(lease, hold));
        if let Some(work) = self.work.as_mut().filter(|_| is_other_client(channel)) {
            let group = work.groups.as_mut().and_then(|all| all.hold(place));
            let superseded = &mut work.superseded;
            superseded.timeout_at = superseded.timeout_at.max(timeout_at);
            let delivery = SupersededDelivery { channel, group };
            superseded.by_entry.insert(id, delivery);
        }
    }

    /// Ends the superseded delivery of this message, if `is_holder` selects its channel.
    pub(in crate::queue) fn end_superseded(
        &mut self,
        id: EntryId,
        is_holder: impl Fn(ChannelId) -> bool,
    ) {
        let Some(work) = &mut self.work else { return };
        let superseded = &mut work.superseded;
        let mut found = superseded
            .by_entry
            .extract_if(id..=id, |_, delivery| is_holder(delivery.channel));
        let group = found.next().and_then(|(_, delivery)| delivery.group);
        drop(found);
        if let (Some(groups), Some(group)) = (&mut work.groups, group) {
            groups.release(group, &self.table);
        }
        if superseded.by_entry.is_empty() {
            superseded.timeout_at = None;
        }
    }

    /// Ends the superseded deliveries of the channels that `is_holder` selects.
    pub(in crate::queue) fn end_all_superseded(&mut self, is_holder: impl Fn(ChannelId) -> bool) {
        let Some(work) = &self.work else { return };
        for id in Vec::from_iter(work.superseded.by_entry.keys().copied()) {
            self.end_superseded(id, &is_holder);
        }
    }
}
