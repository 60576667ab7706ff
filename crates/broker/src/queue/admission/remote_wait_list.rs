//! The leader's record of the channels on other nodes that one queue holds, and the protocol that
//! shares the queue's capacity with them.
//!
//! Only the leader knows at once when capacity is freed, so it shares that capacity among all held
//! channels of the cluster. Messages stay parked on their publisher's node, which numbers them with
//! increasing *tickets* and *reports* the first ones of each channel. When it is a channel's turn,
//! the leader reserves the capacity and *grants* the ticket. The reservation counts towards the
//! queue's size until the message arrives, so the capacity cannot be granted twice.
//!
//! Reports and grants state the whole position of a channel, so repeating them is harmless. Both
//! reports and reservations expire, so a lost message, node or leader causes only a short delay.

use std::collections::VecDeque;

use broker_core::queue::ChannelId;
use broker_core::{Millis, Timestamp};
use rustc_hash::FxHashMap;
use serde::{Deserialize, Serialize};

use super::Load;

/// The most messages of one channel that are reported.
pub(super) const REPORTED_MAX: usize = 64;
/// A report expires after this time. A node repeats its reports several times a second.
const REPORT_LIFETIME: Millis = Millis(1_500);
/// A reservation expires after this time. Its message was then discarded with its channel, or timed
/// out.
const RESERVATION_LIFETIME: Millis = Millis(2_000);

/// The first parked messages of a channel that have no grant. Part of the link protocol.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ParkedReport {
    pub(crate) channel: u64,
    /// The ticket and the size of each message, oldest first.
    pub(crate) messages: Vec<(u64, u32)>,
}

/// Permission to publish a channel's messages up to a ticket. Part of the link protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CapacityGrant {
    pub(crate) channel: u64,
    pub(crate) up_to_ticket: u64,
}

#[derive(Debug, Default)]
pub(super) struct RemoteWaitList {
    channels: FxHashMap<ChannelId, RemoteWaiter>,
    /// The channels that have a message without a grant, in order of their turns.
    turns: VecDeque<ChannelId>,
    reservations: VecDeque<(Timestamp, Load)>,
    reserved: Load,
}

#[derive(Debug)]
struct RemoteWaiter {
    node: u64,
    waiting: VecDeque<(u64, u32)>,
    granted_ticket: u64,
    reported_at: Timestamp,
}

impl RemoteWaitList {
    /// Returns whether there are no reports and no reservations.
    pub(super) fn is_empty(&self) -> bool {
        self.channels.is_empty() && self.reservations.is_empty()
    }

    /// Returns the number of channels that wait for a turn.
    pub(super) fn waiting_channels(&self) -> usize {
        self.turns.len()
    }

    /// Returns the load that was granted but has not arrived.
    pub(super) fn reserved(&self) -> Load {
        self.reserved
    }

    /// Records a report. Returns the last grant again if the node has not seen it.
    pub(super) fn report(
        &mut self,
        node: u64,
        report: ParkedReport,
        now: Timestamp,
    ) -> Option<CapacityGrant> {
        let id = ChannelId(report.channel);
        let line = self.channels.entry(id).or_insert(RemoteWaiter {
            node,
            waiting: VecDeque::new(),
            granted_ticket: 0,
            reported_at: now,
        });
        let (had_turn, up_to_ticket) = (!line.waiting.is_empty(), line.granted_ticket);
        let first = report.messages.first().copied();
        let ungranted = report.messages.into_iter().take(REPORTED_MAX);
        line.waiting = ungranted
            .filter(|(ticket, _)| *ticket > up_to_ticket)
            .collect();
        line.reported_at = now;
        match (had_turn, line.waiting.is_empty()) {
            (false, false) => self.turns.push_back(id),
            (true, true) => self.turns.retain(|turn| *turn != id),
            _ => {}
        }
        let channel = report.channel;
        let is_unseen = first.is_some_and(|(ticket, _)| ticket <= up_to_ticket);
        is_unseen.then_some(CapacityGrant {
            channel,
            up_to_ticket,
        })
    }

    /// Returns the size of the message whose turn it is.
    pub(super) fn next_bytes(&self) -> Option<u32> {
        let line = self.channels.get(self.turns.front()?)?;
        line.waiting.front().map(|(_, bytes)| *bytes)
    }

    /// Reserves capacity for the message whose turn it is. Returns its node and its grant.
    pub(super) fn grant_next(&mut self, now: Timestamp) -> Option<(u64, CapacityGrant)> {
        let id = self.turns.pop_front()?;
        let line = self.channels.get_mut(&id)?;
        let (up_to_ticket, bytes) = line.waiting.pop_front()?;
        line.granted_ticket = up_to_ticket;
        if !line.waiting.is_empty() {
            self.turns.push_back(id);
        }
        let load = Load {
            messages: 1,
            bytes: bytes.into(),
            memory_bytes: 0,
        };
        self.reservations.push_back((now, load));
        self.reserved.add(load);
        let channel = id.0;
        let grant = CapacityGrant {
            channel,
            up_to_ticket,
        };
        Some((line.node, grant))
    }

    /// Releases the oldest reservations, one for each message that has arrived from another node.
    pub(super) fn release_reservations(&mut self, messages: u64) {
        let count = self.reservations.len().min(messages as usize);
        for (_, load) in self.reservations.drain(..count) {
            self.reserved.subtract(load);
        }
    }

    /// Recounts the reservations and the turns.
    #[cfg(debug_assertions)]
    pub(super) fn check_invariants(&self) {
        let mut found = Load::default();
        for (_, load) in &self.reservations {
            found.add(*load);
        }
        assert_eq!(found, self.reserved, "the reservations do not add up");
        let waiting = self
            .channels
            .iter()
            .filter(|(_, line)| !line.waiting.is_empty());
        super::wait_list::check_turns(&self.turns, waiting.map(|(id, _)| id));
    }

    /// Removes reports that were not repeated, and reservations that were not used.
    pub(super) fn expire(&mut self, now: Timestamp) {
        let reservations = self.reservations.iter();
        let unused = reservations.take_while(|(at, _)| now.since(*at) > RESERVATION_LIFETIME);
        self.release_reservations(unused.count() as u64);
        let Self {
            channels, turns, ..
        } = self;
        channels.retain(|_, line| now.since(line.reported_at) <= REPORT_LIFETIME);
        turns.retain(|id| channels.contains_key(id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(10_000);

    fn report(channel: u64, tickets: &[u64]) -> ParkedReport {
        let messages = tickets.iter().map(|ticket| (*ticket, 10)).collect();
        ParkedReport { channel, messages }
    }

    fn grant_all(lines: &mut RemoteWaitList) -> Vec<u64> {
        let grants = std::iter::from_fn(|| lines.grant_next(NOW));
        grants.map(|(_, grant)| grant.up_to_ticket).collect()
    }

    #[test]
    fn channels_take_turns_and_a_repeated_report_reserves_nothing_twice() {
        let mut lines = RemoteWaitList::default();
        lines.report(2, report(7, &[1, 2, 3]), NOW);
        lines.report(3, report(8, &[10]), NOW);
        assert_eq!(grant_all(&mut lines), [1, 10, 2, 3]);
        let repeated = lines.report(2, report(7, &[2, 3, 4]), NOW);
        assert_eq!(repeated.map(|grant| grant.up_to_ticket), Some(3));
        assert_eq!(grant_all(&mut lines), [4]);
        lines.release_reservations(2);
        assert_eq!((lines.reserved().messages, lines.reserved().bytes), (3, 30));
    }

    #[test]
    fn a_silent_node_and_unused_grants_are_forgotten() {
        let mut lines = RemoteWaitList::default();
        lines.report(2, report(7, &[1, 2]), NOW);
        lines.grant_next(NOW);
        lines.expire(NOW + Millis(1_000));
        assert_eq!(lines.next_bytes(), Some(10));
        lines.expire(NOW + Millis(3_000));
        assert!(lines.is_empty() && lines.next_bytes().is_none());
        assert_eq!(lines.reserved(), Load::default());
    }
}
