//! Chooses the members of replica groups, so that the loss of one zone stops as few as possible.
//!
//! There is one rule. A group takes the node with the fewest fellow members in its zone, and among
//! those the one with the fewest replicas. It gives up members in the opposite order. A node without
//! a zone shares none, so without zones only the numbers of replicas count.

use std::collections::{BTreeMap, BTreeSet};

use crate::ids::{GroupId, NodeId};

/// A smaller group does not survive the loss of any member, wherever that is.
const FAULT_TOLERANT_SIZE_MIN: usize = 3;

/// The members of each group.
pub type Placement = BTreeMap<GroupId, BTreeSet<NodeId>>;

/// The zones of the nodes that have one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Zones(BTreeMap<NodeId, Box<str>>);

/// The replacement of one member of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaMove {
    /// The group.
    pub group: GroupId,
    /// The member that leaves.
    pub from: NodeId,
    /// The node that joins.
    pub to: NodeId,
}

/// A zone without which a group has no majority.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CriticalZone {
    /// Its name.
    pub zone: Box<str>,
    /// Whether as many other members would survive the loss of any zone.
    pub is_avoidable: bool,
}

impl FromIterator<(NodeId, Box<str>)> for Zones {
    fn from_iter<I: IntoIterator<Item = (NodeId, Box<str>)>>(zones: I) -> Self {
        Self(BTreeMap::from_iter(zones))
    }
}

impl Zones {
    /// Returns whether no node has a zone.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the zone of a node.
    pub fn of(&self, node: NodeId) -> Option<&str> {
        self.0.get(&node).map(|zone| &**zone)
    }

    /// Returns how many members other than `node` are in its zone.
    pub fn peers<'a>(&self, node: NodeId, members: impl IntoIterator<Item = &'a NodeId>) -> usize {
        let Some(zone) = self.of(node) else {
            return 0;
        };
        let is_peer = |other: &&NodeId| **other != node && self.of(**other) == Some(zone);
        members.into_iter().filter(is_peer).count()
    }

    /// Returns the candidate that a group should add next. `load` counts a node's replicas.
    pub fn next_member(
        &self,
        members: &BTreeSet<NodeId>,
        candidates: impl Iterator<Item = NodeId>,
        load: impl Fn(NodeId) -> usize,
    ) -> Option<NodeId> {
        candidates
            .filter(|node| !members.contains(node))
            .min_by_key(|node| (self.peers(*node, members), load(*node), *node))
    }

    /// Returns a zone that has at least half of a group, in a cluster of these nodes. Groups of one
    /// or two members have none.
    pub fn critical_zone(
        &self,
        members: &BTreeSet<NodeId>,
        nodes: &BTreeSet<NodeId>,
    ) -> Option<CriticalZone> {
        if members.len() < FAULT_TOLERANT_SIZE_MIN {
            return None;
        }
        let zone = self.zone_with_half(members)?;
        let alone = Placement::from([(GroupId::default(), members.clone())]);
        let best = spread(&alone, nodes, self);
        Some(CriticalZone {
            zone: zone.into(),
            is_avoidable: best.values().all(|own| self.zone_with_half(own).is_none()),
        })
    }

    /// Returns the fewest of these nodes that must not vote, so that the others keep a majority
    /// without any one zone. They are the last of their zone in the given order. There are none if no
    /// choice achieves that, or while a node has no zone.
    pub fn surplus_voters(&self, nodes: &[NodeId]) -> Vec<NodeId> {
        let mut voters = BTreeSet::from_iter(nodes.iter().copied());
        let is_complete = nodes.iter().all(|node| self.of(*node).is_some());
        let Some(large) = self.zone_with_half(&voters).filter(|_| is_complete) else {
            return Vec::new();
        };
        let mut inside = nodes.to_vec();
        inside.retain(|node| self.of(*node) == Some(large));
        let outside = nodes.len() - inside.len();
        let surplus = inside.split_off(outside.saturating_sub(1));
        voters.retain(|node| !surplus.contains(node));
        if voters.len() < FAULT_TOLERANT_SIZE_MIN || self.zone_with_half(&voters).is_some() {
            return Vec::new();
        }
        surplus
    }

    fn zone_with_half(&self, members: &BTreeSet<NodeId>) -> Option<&str> {
        let has_half = |node: &NodeId| (self.peers(*node, members) + 1) * 2 >= members.len();
        self.of(members.iter().copied().find(has_half)?)
    }
}

/// Moves every replica onto `nodes`, spreads each group over the zones, and evens out the numbers of
/// replicas as far as that allows. A group keeps its size if there are enough nodes.
pub fn spread(current: &Placement, nodes: &BTreeSet<NodeId>, zones: &Zones) -> Placement {
    let mut placement = current.clone();
    for members in placement.values_mut() {
        members.retain(|member| nodes.contains(member));
    }
    for (group, before) in current {
        for _ in placement[group].len()..before.len() {
            let load = |node| replica_count(&placement, node);
            let next = zones.next_member(&placement[group], nodes.iter().copied(), load);
            placement.entry(*group).or_default().extend(next);
        }
    }
    while !improve_zones(&mut placement, nodes, zones, |_, _| true).is_empty() {}
    while let Some(next) = balancing_move(&placement, nodes, zones) {
        apply(&mut placement, next);
    }
    placement
}

/// Returns the next group to change and its members, until [`spread`] would change nothing. Taking any
/// group from that result could go on forever, because its share of the load depends on the others.
pub fn next_group(
    current: &Placement,
    nodes: &BTreeSet<NodeId>,
    zones: &Zones,
) -> Option<(GroupId, BTreeSet<NodeId>)> {
    let peers = |members: &BTreeSet<NodeId>| -> usize {
        members.iter().map(|node| zones.peers(*node, members)).sum()
    };
    for (group, wanted) in spread(current, nodes, zones) {
        if !current[&group].is_subset(nodes) || peers(&wanted) < peers(&current[&group]) {
            return Some((group, wanted));
        }
    }
    let step = balancing_move(current, nodes, zones)?;
    let mut placement = current.clone();
    apply(&mut placement, step);
    placement.remove_entry(&step.group)
}

/// Makes one move in each group that can be spread better over the zones, and returns these moves.
/// `may_change` says whether a member may leave a group, or whether another node may join it.
pub fn improve_zones(
    placement: &mut Placement,
    nodes: &BTreeSet<NodeId>,
    zones: &Zones,
    may_change: impl Fn(GroupId, NodeId) -> bool,
) -> Vec<ReplicaMove> {
    let mut moves = Vec::new();
    for (group, members) in placement.clone() {
        let is_free = |node: &NodeId| may_change(group, *node);
        let load = |node| replica_count(placement, node);
        let peers = |node| zones.peers(node, &members);
        let free_members = members.iter().copied().filter(is_free);
        let from = free_members.max_by_key(|node| (peers(*node), load(*node)));
        let to = zones.next_member(&members, nodes.iter().copied().filter(is_free), load);
        if let (Some(from), Some(to)) = (from, to)
            && peers(to) < peers(from)
        {
            let next = ReplicaMove { group, from, to };
            apply(placement, next);
            moves.push(next);
        }
    }
    moves
}

/// Returns a move to a node with at least two replicas fewer that keeps its group as well spread.
fn balancing_move(
    placement: &Placement,
    nodes: &BTreeSet<NodeId>,
    zones: &Zones,
) -> Option<ReplicaMove> {
    let with_load = |node: &NodeId| (replica_count(placement, *node), *node);
    let loads = BTreeSet::from_iter(nodes.iter().map(with_load));
    for &(most, from) in loads.iter().rev() {
        for &(_, to) in loads.iter().take_while(|(least, _)| least + 1 < most) {
            for (&group, members) in placement {
                let staying = members.iter().filter(|node| **node != from);
                if members.contains(&from)
                    && !members.contains(&to)
                    && zones.peers(to, staying) <= zones.peers(from, members)
                {
                    return Some(ReplicaMove { group, from, to });
                }
            }
        }
    }
    None
}

fn replica_count(placement: &Placement, node: NodeId) -> usize {
    placement.values().filter(|own| own.contains(&node)).count()
}

fn apply(placement: &mut Placement, step: ReplicaMove) {
    let members = placement.entry(step.group).or_default();
    members.remove(&step.from);
    members.insert(step.to);
}

#[cfg(test)]
mod tests;
