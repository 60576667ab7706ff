//! Spreads the leaders of the queue groups evenly over the nodes. Without this, a node that has
//! restarted would lead nothing and the others would do its work.
//!
//! A node transfers a group to another member that leads at least two groups fewer. It transfers
//! one group at a time, and only after the groups have been stable for a while, because a transfer
//! can pause the group for about a second.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::{NodeId, ReplicaGroup};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::group_size;
use crate::replication::Replication;

/// How often a node checks whether it leads too many groups. It acts only if the groups have not
/// changed for [`STABLE_PERIOD`].
const LOOK_EVERY: Duration = Duration::from_secs(10);
const QUIET: Duration = Duration::from_secs(20);

/// This node's view of one replica group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Led {
    pub(in crate::replication) leader: Option<NodeId>,
    /// The members that are reachable and not in maintenance mode.
    pub(super) online: Vec<NodeId>,
    pub(in crate::replication) members: usize,
}

/// The last observed state of the groups, and when it last changed.
#[derive(Default)]
pub(in crate::replication) struct Balance(Mutex<Seen>);

#[derive(Default)]
struct Seen {
    groups: Vec<Led>,
    since: Option<Instant>,
    looked: Option<Instant>,
}

/// Returns the index of a group that `me` should transfer, and the node to transfer it to.
fn next_move(me: NodeId, groups: &[Led]) -> Option<(usize, NodeId)> {
    // Do not rebalance while any member is offline or any group has no leader.
    let whole = |group: &Led| group.leader.is_some() && group.online.len() == group.members;
    if !groups.iter().all(whole) {
        return None;
    }
    let mut led: BTreeMap<NodeId, usize> = BTreeMap::new();
    for group in groups {
        group.online.iter().for_each(|node| {
            led.entry(*node).or_default();
        });
        if let Some(leader) = group.leader {
            *led.entry(leader).or_default() += 1;
        }
    }
    let own = *led.get(&me)?;
    let mine = groups.iter().enumerate();
    let moves = mine
        .filter(|(_, group)| group.leader == Some(me))
        .flat_map(|(place, group)| group.online.iter().map(move |node| (place, *node)))
        .filter(|(_, node)| led.get(node).is_some_and(|other| other + 2 <= own));
    moves.min_by_key(|(_, node)| led.get(node).copied())
}

impl Replication {
    /// Transfers one group if this node leads too many and the groups are stable. Called on each
    /// tick.
    pub(crate) fn tend_balance(&self) {
        let now = Instant::now();
        let mut seen = self.balance.0.lock();
        if seen.looked.is_some_and(|looked| now < looked + LOOK_EVERY) {
            return;
        }
        seen.looked = Some(now);
        let groups = self.seen_groups();
        if seen.groups != groups {
            seen.groups = groups;
            seen.since = Some(now);
            return;
        }
        if seen.since.is_some_and(|since| now >= since + QUIET) {
            self.hand_one_over(&seen.groups);
        }
    }

    /// Immediately transfers groups until this node no longer leads too many.
    pub(crate) fn balance_now(&self) {
        let mut groups = self.seen_groups();
        while let Some((place, to)) = self.hand_one_over(&groups) {
            if let Some(group) = groups.get_mut(place) {
                group.leader = Some(to);
            }
        }
    }

    fn hand_one_over(&self, groups: &[Led]) -> Option<(usize, NodeId)> {
        let (place, to) = next_move(self.me(), groups)?;
        let group = self.groups().nth(place)?;
        tracing::info!(
            group = place + 1,
            to = to.0,
            "transferring replica group leadership to balance the cluster"
        );
        match group.transfer_leader(to) {
            Ok(()) => Some((place, to)),
            Err(error) => {
                tracing::warn!(group = place + 1, %error, "failed to transfer replica group leadership");
                None
            }
        }
    }

    /// Returns the state of all queue groups except the reserved ones, which are usually empty.
    fn seen_groups(&self) -> Vec<Led> {
        let usual = group_size::spare(self.groups().count() as u32).start;
        self.groups()
            .take(usual as usize)
            .map(|group| {
                let status = group.status();
                let online = status.members.iter().copied();
                Led {
                    leader: status.leader,
                    members: status.members.len(),
                    online: online
                        .filter(|node| *node == self.me() || self.serves(*node))
                        .collect(),
                }
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn led(leader: u64) -> Led {
        Led {
            leader: Some(NodeId(leader)),
            online: [1, 2, 3].map(NodeId).into(),
            members: 3,
        }
    }

    #[test]
    fn a_node_that_leads_too_much_hands_over_to_the_one_that_leads_least() {
        let groups: Vec<Led> = [1, 1, 1, 2].map(led).into();
        assert_eq!(next_move(NodeId(1), &groups), Some((0, NodeId(3))));
        assert_eq!(next_move(NodeId(2), &groups), None);
    }

    #[test]
    fn leaders_that_are_even_stay() {
        let groups: Vec<Led> = [1, 1, 2, 3].map(led).into();
        assert_eq!(next_move(NodeId(1), &groups), None);
    }

    #[test]
    fn nothing_moves_while_a_member_is_away_or_nobody_leads() {
        let mut groups: Vec<Led> = [1, 1, 1].map(led).into();
        groups[0].online.pop();
        assert_eq!(next_move(NodeId(1), &groups), None);
        let mut groups: Vec<Led> = [1, 1, 1].map(led).into();
        groups[2].leader = None;
        assert_eq!(next_move(NodeId(1), &groups), None);
    }
}
