//! The plans of [`Scenario::ZoneLoss`]. They are chosen last, so that all other seeds keep theirs.

use std::time::Duration;

use super::choices::Choices;
use super::{Episode, Fault, Finale, Load, Plan, Scenario, Target};
use crate::queues::Queue;

const ZONES: u64 = 3;
/// Neighbours share a zone, so groups of three are founded with their majority in one.
const LAYOUTS: [&[u64]; 5] = [
    &[0, 0, 1, 1, 2],
    &[0, 0, 1, 1, 2, 2],
    &[0, 0, 1, 2],
    &[0, 0, 0, 1, 2],
    &[0, 0, 0, 1, 1, 2],
];

/// Replaces some of the plans that have five nodes and no scenario.
pub(super) fn apply(plan: &mut Plan, choices: &mut Choices) {
    if (plan.load, plan.machines, plan.scenario) != (Load::Usual, 5, None) || !choices.chance(0.08)
    {
        return;
    }
    plan.scenario = Some(Scenario::ZoneLoss);
    plan.zones = choices.pick(&LAYOUTS);
    plan.machines = plan.zones.len();
    plan.groups = choices.pick(&[2, 3]);
    plan.group_size = choices.pick(&[3, 3, 3, 5]);
    // A larger group would depend on one zone.
    plan.group_size = plan.group_size.min(plan.metadata_voters(plan.machines));
    plan.queues = vec![Queue::Work, Queue::Backlog];
    plan.pipeline = None;
    plan.finale = Finale::Nothing;
    plan.fault_kinds.clear();
    let episodes = (0..ZONES).map(|zone| {
        // Longer than a publisher in another zone may wait for a confirm.
        let time = Duration::ZERO..choices.millis(4_500..6_000);
        Episode {
            calm: choices.millis(300..1_500),
            target: Target::QueueLeader,
            faults: vec![(time, Fault::LoseZone(zone))],
        }
    });
    plan.episodes = episodes.collect();
}

impl Plan {
    /// Returns the zone of a node.
    pub(crate) fn zone_of(&self, node: u64) -> Option<u64> {
        self.zones.get(node as usize - 1).copied()
    }

    /// Returns how many of this many nodes should vote on the metadata. Zone 0 is the largest.
    pub(crate) fn metadata_voters(&self, nodes: usize) -> usize {
        match self.zones.iter().filter(|zone| **zone != 0).count() {
            0 => nodes,
            others => nodes.min(2 * others - 1),
        }
    }
}
