//! Checks the invariants of a run: all members apply the same history, and no confirmed proposal is
//! lost.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use parking_lot::Mutex;

/// An invariant that a run violated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Violation {
    /// Two members applied different entries at one index.
    Diverged {
        /// The index.
        index: u64,
    },
    /// A confirmed proposal is missing on a member after all faults ended.
    Lost {
        /// The proposal.
        proposal: u64,
        /// Its index in the history, if any member applied it.
        index: Option<u64>,
        /// The members that lack it.
        nodes: Vec<u64>,
    },
    /// The cluster made no progress after the faults ended.
    Stuck {
        /// What was waited for.
        what: &'static str,
    },
    /// A node applied an entry as its leader, although it had the entry from before its last crash.
    LedWithOldEntry {
        /// The index.
        index: u64,
    },
    /// A proposal, confirmed or not, was committed after a later proposal of the same node.
    Reordered {
        /// The proposal.
        proposal: u64,
        /// The node that proposed both.
        node: u64,
    },
    /// Two members have different states after all faults ended.
    Unequal {
        /// The member that differs from the first.
        node: u64,
    },
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Diverged { index } => write!(f, "two histories at index {index}"),
            Self::Lost {
                proposal: ticket,
                index,
                nodes,
            } => write!(
                f,
                "confirmed proposal {ticket}, in the history at {index:?}, is lost on nodes {nodes:?}"
            ),
            Self::Stuck { what } => write!(f, "after the faults: {what}"),
            Self::LedWithOldEntry { index } => write!(
                f,
                "a node leads with the entry at index {index}, which it had before it crashed"
            ),
            Self::Reordered {
                proposal: ticket,
                node,
            } => write!(
                f,
                "a later proposal of node {node} has overtaken its proposal {ticket}"
            ),
            Self::Unequal { node } => write!(f, "node {node} differs from the others"),
        }
    }
}

/// Records every entry that any member applies, and every confirm.
#[derive(Debug, Default)]
pub(crate) struct Oracle {
    state: Mutex<Observations>,
}

#[derive(Debug, Default)]
struct Observations {
    history: BTreeMap<u64, Bytes>,
    confirmed: BTreeSet<u64>,
    diverged: Option<u64>,
    led_with_old_entry: Option<u64>,
}

impl Oracle {
    pub(crate) fn applied(&self, index: u64, payload: &Bytes) {
        let mut seen = self.state.lock();
        let known = seen.history.entry(index).or_insert_with(|| payload.clone());
        if known != payload {
            seen.diverged.get_or_insert(index);
        }
    }

    pub(crate) fn led_with_old_entry(&self, index: u64) {
        self.state.lock().led_with_old_entry.get_or_insert(index);
    }

    pub(crate) fn confirmed(&self, ticket: u64) {
        self.state.lock().confirmed.insert(ticket);
    }

    pub(crate) fn is_confirmed(&self, ticket: u64) -> bool {
        self.state.lock().confirmed.contains(&ticket)
    }

    pub(crate) fn confirmed_count(&self) -> usize {
        self.state.lock().confirmed.len()
    }

    pub(crate) fn last_index(&self) -> u64 {
        let seen = self.state.lock();
        seen.history.last_key_value().map_or(0, |(index, _)| *index)
    }

    pub(crate) fn check_history(&self) -> Result<(), Violation> {
        let seen = self.state.lock();
        match (seen.diverged, seen.led_with_old_entry) {
            (Some(index), _) => Err(Violation::Diverged { index }),
            (None, Some(index)) => Err(Violation::LedWithOldEntry { index }),
            (None, None) => Ok(()),
        }
    }

    /// Checks the final states of the members.
    pub(crate) fn check_final_state(&self, members: &[MemberEntries]) -> Result<(), Violation> {
        self.check_history()?;
        self.check_confirmed(members)?;
        for (node, entries) in members {
            if members.first().is_some_and(|(_, first)| first != entries) {
                return Err(Violation::Unequal { node: *node });
            }
        }
        Ok(())
    }

    /// Checks that the history has each node's proposals in the order in which it made them.
    pub(crate) fn check_order(&self) -> Result<(), Violation> {
        let seen = self.state.lock();
        let mut latest = BTreeMap::new();
        for payload in seen.history.values() {
            let (Some(ticket), Some(node)) = (proposal_id(payload), proposer_of(payload)) else {
                continue;
            };
            let last = latest.entry(node).or_insert(ticket);
            if *last > ticket {
                return Err(Violation::Reordered {
                    proposal: ticket,
                    node,
                });
            }
            *last = ticket.max(*last);
        }
        Ok(())
    }

    fn check_confirmed(&self, members: &[MemberEntries]) -> Result<(), Violation> {
        let seen = self.state.lock();
        let tickets = |entries: &[(u64, Bytes)]| -> BTreeSet<u64> {
            entries.iter().filter_map(|(_, p)| proposal_id(p)).collect()
        };
        let held: Vec<_> = members
            .iter()
            .map(|(node, entries)| (*node, tickets(entries)))
            .collect();
        for ticket in &seen.confirmed {
            let lacking = held.iter().filter(|(_, held)| !held.contains(ticket));
            let nodes: Vec<u64> = lacking.map(|(node, _)| *node).collect();
            if !nodes.is_empty() {
                let mut history = seen.history.iter();
                let found = history.find(|(_, payload)| proposal_id(payload) == Some(*ticket));
                return Err(Violation::Lost {
                    proposal: *ticket,
                    index: found.map(|(index, _)| *index),
                    nodes,
                });
            }
        }
        Ok(())
    }
}

/// A member's number, and its entries with their indexes.
type MemberEntries = (u64, Vec<(u64, Bytes)>);

/// Encodes an entry from a proposal's id and its proposer.
pub(crate) fn write_entry(ticket: u64, proposer: u64) -> Bytes {
    let words = [ticket, proposer].map(u64::to_be_bytes);
    words.concat().into()
}

/// The node that proposed an entry.
fn proposer_of(payload: &Bytes) -> Option<u64> {
    Some(u64::from_be_bytes(*payload.last_chunk::<8>()?))
}

/// The id of the proposal in an entry.
pub(crate) fn proposal_id(payload: &Bytes) -> Option<u64> {
    Some(u64::from_be_bytes(*payload.first_chunk::<8>()?))
}
