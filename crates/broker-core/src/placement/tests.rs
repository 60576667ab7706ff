//! Compares the placement rule with a search over all sets of members.

use proptest::prelude::*;

use super::*;

const NODES: usize = 8;

/// Returns the nodes whose bits are set.
fn nodes_of(bits: u8) -> BTreeSet<NodeId> {
    let numbers = (0..NODES as u64).filter(|number| (bits >> number) & 1 == 1);
    numbers.map(NodeId).collect()
}

fn any_nodes() -> impl Strategy<Value = BTreeSet<NodeId>> {
    (1..=u8::MAX).prop_map(nodes_of)
}

fn any_placement() -> impl Strategy<Value = Placement> {
    prop::collection::vec(any_nodes(), 1..10)
        .prop_map(|groups| Placement::from_iter((1..).map(GroupId).zip(groups)))
}

/// Up to four zones, and some nodes without one.
fn any_zones() -> impl Strategy<Value = Zones> {
    let name = prop::sample::select(vec!["a", "a", "b", "b", "c", "d", ""]);
    prop::collection::vec(name, NODES).prop_map(|names| {
        let all = (0..).map(NodeId).zip(names);
        let named = all.filter(|(_, name)| !name.is_empty());
        Zones::from_iter(named.map(|(node, name)| (node, Box::<str>::from(name))))
    })
}

/// Returns the most members that the loss of one zone or one node takes.
fn worst_loss(members: &BTreeSet<NodeId>, zones: &Zones) -> usize {
    let losses = ["a", "b", "c", "d"].map(|zone| {
        let lost = members.iter().filter(|node| zones.of(**node) == Some(zone));
        lost.count()
    });
    losses.into_iter().fold(1, usize::max)
}

fn least_worst_loss(size: usize, nodes: &BTreeSet<NodeId>, zones: &Zones) -> usize {
    let sets = (1..=u8::MAX).map(nodes_of);
    let possible = sets.filter(|set| set.len() == size && set.is_subset(nodes));
    let losses = possible.map(|set| worst_loss(&set, zones));
    losses.min().expect("there are enough nodes")
}

#[test]
fn the_voters_are_the_largest_set_that_survives_the_loss_of_any_zone() {
    let names = ["a", "a", "a", "a", "b", "b", "c"].map(Box::<str>::from);
    let zones = Zones::from_iter((0..).map(NodeId).zip(names));
    let survives = |voters: &BTreeSet<NodeId>| worst_loss(voters, &zones) * 2 < voters.len();
    for bits in 0..=u8::MAX {
        let nodes = nodes_of(bits);
        let surplus = zones.surplus_voters(&Vec::from_iter(nodes.iter().copied()));
        let voters = &nodes - &BTreeSet::from_iter(surplus);
        let subsets = (0..=bits).map(|mask| nodes_of(bits & mask));
        match subsets.filter(survives).map(|own| own.len()).max() {
            // Node 7 has no zone.
            Some(most) if !nodes.contains(&NodeId(7)) => {
                assert!(survives(&voters) && voters.len() == most, "{nodes:?}");
                assert_eq!(voters.first(), nodes.first());
            }
            _ => assert_eq!(voters, nodes),
        }
    }
}

proptest! {
    #[test]
    fn spreading_keeps_the_sizes_and_is_optimal_and_stable(
        current in any_placement(),
        nodes in any_nodes(),
        zones in any_zones(),
    ) {
        let placement = spread(&current, &nodes, &zones);
        for (group, before) in &current {
            let (members, size) = (&placement[group], before.len().min(nodes.len()));
            prop_assert!(members.is_subset(&nodes));
            prop_assert_eq!(members.len(), size);
            prop_assert_eq!(worst_loss(members, &zones), least_worst_loss(size, &nodes, &zones));
        }
        prop_assert_eq!(spread(&placement, &nodes, &zones), placement);
    }

    #[test]
    fn the_nodes_of_one_zone_or_of_none_get_even_numbers_of_replicas(
        current in any_placement(),
        nodes in any_nodes(),
        zones in prop_oneof![any_zones(), Just(Zones::default())],
    ) {
        let placement = spread(&current, &nodes, &zones);
        for one in &nodes {
            for other in nodes.iter().filter(|other| zones.of(**other) == zones.of(*one)) {
                let counts = [*one, *other].map(|node| replica_count(&placement, node));
                prop_assert!(counts[0].abs_diff(counts[1]) <= 1);
            }
        }
    }

    #[test]
    fn changing_one_group_at_a_time_ends_spread(
        current in any_placement(),
        nodes in any_nodes(),
        zones in any_zones(),
    ) {
        let (mut placement, mut steps) = (current, 0);
        while let Some((group, members)) = next_group(&placement, &nodes, &zones) {
            placement.insert(group, members);
            steps += 1;
            prop_assert!(steps <= NODES * placement.len());
        }
        prop_assert_eq!(spread(&placement, &nodes, &zones), placement);
    }

    #[test]
    fn single_moves_reach_the_optimum_without_moving_a_leader(
        current in any_placement(),
        zones in any_zones(),
    ) {
        let (nodes, mut placement) = (nodes_of(u8::MAX), current.clone());
        let may_change = |group: GroupId, node: NodeId| current[&group].last() != Some(&node);
        prop_assert!(improve_zones(&mut placement, &nodes, &Zones::default(), may_change).is_empty());
        for _ in 0..NODES {
            for step in improve_zones(&mut placement, &nodes, &zones, may_change) {
                prop_assert!(may_change(step.group, step.from));
            }
        }
        prop_assert!(improve_zones(&mut placement, &nodes, &zones, may_change).is_empty());
        for members in placement.values() {
            let least = least_worst_loss(members.len(), &nodes, &zones);
            prop_assert_eq!(worst_loss(members, &zones), least);
        }
    }

    #[test]
    fn a_critical_zone_is_avoidable_exactly_if_other_members_have_none(
        members in any_nodes(),
        others in any_nodes(),
        zones in any_zones(),
    ) {
        let (nodes, size) = (&members | &others, members.len());
        let keeps_majority = |loss: usize| size - loss > size / 2;
        let is_critical = size >= 3 && !keeps_majority(worst_loss(&members, &zones));
        let is_avoidable = keeps_majority(least_worst_loss(size, &nodes, &zones));
        let found = zones.critical_zone(&members, &nodes);
        prop_assert_eq!(found.map(|own| own.is_avoidable), is_critical.then_some(is_avoidable));
    }
}
