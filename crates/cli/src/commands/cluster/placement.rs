//! Chooses the members of the replica groups for a new set of nodes.

use std::collections::{BTreeMap, BTreeSet};

/// The node names of each group's members, by group number.
pub(super) type Placement = BTreeMap<u32, BTreeSet<String>>;

/// Moves every replica onto `nodes`, and evens out their numbers. A group keeps its size if there are
/// enough nodes. `nodes` must not be empty.
pub(super) fn spread(current: &Placement, nodes: &BTreeSet<String>) -> Placement {
    let mut placement = current.clone();
    for members in placement.values_mut() {
        members.retain(|member| nodes.contains(member));
    }
    for (group, members) in current {
        for node in by_load(&placement, nodes).into_iter().map(|(_, node)| node) {
            let new_members = placement.entry(*group).or_default();
            if new_members.len() < members.len() {
                new_members.insert(node.clone());
            }
        }
    }
    while let [(least, idle), .., (most, busy)] = by_load(&placement, nodes)[..]
        && most - least > 1
        && let Some(members) = placement
            .values_mut()
            .find(|members| members.contains(busy) && !members.contains(idle))
    {
        members.remove(busy);
        members.insert(idle.clone());
    }
    placement
}

/// Returns the nodes with their numbers of replicas, in ascending order of those.
fn by_load<'a>(placement: &Placement, nodes: &'a BTreeSet<String>) -> Vec<(usize, &'a String)> {
    let load = |node| {
        placement
            .values()
            .filter(|members| members.contains(node))
            .count()
    };
    let mut loads = Vec::from_iter(nodes.iter().map(|node: &String| (load(node), node)));
    loads.sort_unstable();
    loads
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(count: usize) -> BTreeSet<String> {
        (1..=count).map(|node| node.to_string()).collect()
    }

    #[test]
    fn any_resize_keeps_the_group_sizes_and_ends_even_and_stable() {
        let sizes = [3, 3, 3, 3, 3, 3, 1, 5];
        let initial = Placement::from_iter((1..).zip(sizes.map(nodes)));
        for (from, to) in (5..=9).flat_map(|from| (1..=9).map(move |to| (from, to))) {
            let placement = spread(&spread(&initial, &nodes(from)), &nodes(to));
            for (members, size) in placement.values().zip(sizes) {
                assert!(members.is_subset(&nodes(to)));
                assert_eq!(members.len(), size.min(to));
            }
            let all = nodes(to);
            let loads = by_load(&placement, &all);
            assert!(loads[to - 1].0 - loads[0].0 <= 1, "{loads:?}");
            assert_eq!(spread(&placement, &all), placement);
        }
    }
}
