//! The nodes that a cluster should have, and when its nodes agree on them.
//!
//! Each node *states* the list in its file. A changed file reaches the nodes at different times, has
//! no version, and may never reach a node that is about to leave. So a list counts once the nodes
//! that it keeps state it, whatever the others state.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::ids::NodeId;

/// The longest text of a list.
pub const TARGET_BYTES_MAX: usize = 64 << 10;
/// The largest number that a node can be configured with.
const NUMBER_MAX: u64 = (1 << 15) - 1;

/// At least one node, each with its address. As text: `NUMBER@HOST:PORT`, with commas between.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct TargetNodes(BTreeMap<NodeId, Box<str>>);

/// Why a text is no list of nodes. It does not quote the text, which may come from any file.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidTarget {
    /// The text exceeds [`TARGET_BYTES_MAX`].
    #[error("the list of nodes is longer than {max} bytes", max = TARGET_BYTES_MAX)]
    TooLong,
    /// The entry at this position, from 1, is malformed.
    #[error("entry {position} of the list of nodes is not NUMBER@HOST:PORT with a unique number from 1 to {max}", max = NUMBER_MAX)]
    Entry {
        /// The entry's position.
        position: usize,
    },
}

impl TargetNodes {
    /// Returns whether the list names this node.
    pub fn contains(&self, node: NodeId) -> bool {
        self.0.contains_key(&node)
    }

    /// Returns the nodes with their addresses, ordered by number.
    pub fn addresses(&self) -> impl Iterator<Item = (NodeId, &str)> {
        self.0.iter().map(|(node, address)| (*node, &**address))
    }
}

fn parse_entry(entry: &str) -> Option<(NodeId, &str)> {
    let (number, address) = entry.trim().split_once('@')?;
    let (host, port) = address.rsplit_once(':')?;
    let number: u64 = number.parse().ok()?;
    let is_valid = (1..=NUMBER_MAX).contains(&number)
        && !host.is_empty()
        && host.chars().all(|own| own.is_ascii_graphic() && own != '@')
        && port.parse::<u16>().is_ok();
    is_valid.then_some((NodeId(number), address))
}

impl FromStr for TargetNodes {
    type Err = InvalidTarget;

    fn from_str(text: &str) -> Result<Self, InvalidTarget> {
        if text.len() > TARGET_BYTES_MAX {
            return Err(InvalidTarget::TooLong);
        }
        let mut nodes: BTreeMap<NodeId, Box<str>> = BTreeMap::new();
        for (position, entry) in (1..).zip(text.split(',')) {
            let new = parse_entry(entry).filter(|(node, _)| !nodes.contains_key(node));
            let (node, address) = new.ok_or(InvalidTarget::Entry { position })?;
            nodes.insert(node, address.into());
        }
        Ok(Self(nodes))
    }
}

impl fmt::Display for TargetNodes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries = self
            .addresses()
            .map(|(node, at)| format!("{}@{at}", node.0));
        f.write_str(&Vec::from_iter(entries).join(","))
    }
}

impl From<TargetNodes> for String {
    fn from(nodes: TargetNodes) -> Self {
        nodes.to_string()
    }
}

impl TryFrom<String> for TargetNodes {
    type Error = InvalidTarget;

    fn try_from(text: String) -> Result<Self, InvalidTarget> {
        text.parse()
    }
}

/// What each reachable node states; `None` if it has no valid list.
pub type Statements = BTreeMap<NodeId, Option<TargetNodes>>;

/// Returns the only list that is stated by all reachable nodes that it keeps. They must be a majority
/// of the `voters` that it keeps, and one node's file alone never removes another node.
pub fn agreed<'a>(
    statements: &'a Statements,
    voters: &BTreeSet<NodeId>,
) -> Option<&'a TargetNodes> {
    let lists = || statements.values().flatten();
    let is_agreed = |list: &&TargetNodes| {
        let kept = || voters.iter().filter(|node| list.contains(**node));
        let reached = Vec::from_iter(kept().filter_map(|node| statements.get_key_value(node)));
        // A node that has seen its own removal may never see that called off.
        let consents = |node: NodeId, own: &TargetNodes| own == *list || !own.contains(node);
        reached
            .iter()
            .all(|&(node, own)| own.as_ref().is_some_and(|own| consents(*node, own)))
            && reached.len() * 2 > kept().count()
            && lists().filter(|own| own == list).count() >= voters.len().min(2)
    };
    let mut found = lists().filter(is_agreed);
    let first = found.next()?;
    found.all(|other| other == first).then_some(first)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Node N states the first `sizes[N - 1]` nodes, or is unreachable if that is 0.
    fn agreed_size(sizes: &[u64]) -> Option<usize> {
        let (mut statements, mut voters) = (Statements::new(), BTreeSet::new());
        for (node, size) in (1..).map(NodeId).zip(sizes) {
            voters.insert(node);
            if *size > 0 {
                let entries = Vec::from_iter((1..=*size).map(|number| format!("{number}@h:1")));
                statements.insert(node, entries.join(",").parse().ok());
            }
        }
        agreed(&statements, &voters).map(|list| list.addresses().count())
    }

    #[test]
    fn a_list_counts_once_the_nodes_that_it_keeps_state_it() {
        assert_eq!(agreed_size(&[3, 3, 5, 5, 5]), None);
        assert_eq!(agreed_size(&[3, 3, 3, 5, 5]), Some(3));
        assert_eq!(agreed_size(&[3, 3, 3, 7, 7, 7, 7]), Some(3));
        assert_eq!(agreed_size(&[5, 5, 3]), None);
        assert_eq!(agreed_size(&[5, 5, 0]), Some(5));
        assert_eq!(agreed_size(&[5, 5, 5, 3, 3]), Some(5));
        assert_eq!(agreed_size(&[3, 0, 0, 3, 3]), None);
        assert_eq!(agreed_size(&[1, 3, 3]), None);
    }

    #[test]
    fn a_list_is_normalized_and_a_malformed_one_is_refused() {
        let parsed = |text: &str| text.parse::<TargetNodes>().map(String::from);
        assert_eq!(parsed("2@b:1,\n1@[::1]:2\n").unwrap(), "1@[::1]:2,2@b:1");
        for text in ["", "1@a:1,", "1@a:1,1@b:1", "0@a:1", "1@a", "1@a:1\n2@b:1"] {
            assert!(parsed(text).is_err(), "{text}");
        }
        let long = " ".repeat(TARGET_BYTES_MAX + 1);
        assert_eq!(parsed(&long), Err(InvalidTarget::TooLong));
    }
}
