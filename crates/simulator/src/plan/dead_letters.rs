//! The plans of [`Scenario::DeadLetters`]. They are chosen last, so that all other seeds keep theirs.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::ValueEnum;

use super::choices::Choices;
use super::{Episode, Fault, FaultKind, Finale, Load, Plan, Scenario, Target};
use crate::queues::{Cause, Obstacle, Queue, SOURCES_MAX, Source};

/// More than the properties and the death headers of a message.
const OVERHEAD_BYTES: u64 = 1_000;

/// Replaces the workloads of some plans that have no pipeline. They keep their faults.
pub(super) fn apply(plan: &mut Plan, choices: &mut Choices, may_lose_data: bool) {
    if (plan.load, plan.scenario) != (Load::Usual, None)
        || plan.pipeline.is_some()
        || !choices.chance(0.25)
    {
        return;
    }
    plan.scenario = Some(Scenario::DeadLetters);
    plan.finale = Finale::Nothing;
    let count = choices.pick(&[1, 2, SOURCES_MAX]);
    plan.queues = Vec::from_iter(
        (0..count).map(|number| Queue::Source(source(choices, number, may_lose_data))),
    );
    let places = BTreeSet::from_iter(plan.queues.iter().flat_map(|own| own.dead_letter_places()));
    plan.queues.extend(places);
    // Their publishers must never be blocked.
    plan.queues.extend([Queue::Work, Queue::Backlog]);
    if choices.chance(0.8) {
        plan.body_bytes_max = 6_000;
        let message_bytes = plan.body_bytes_max as u64 + OVERHEAD_BYTES;
        plan.default_queue_bytes = Some(choices.pick(&[2, 4, 16]) * message_bytes);
    }
    if let Some(first) = plan.episodes.first_mut() {
        // In this time the places fill up.
        first.calm += choices.millis(0..8_000);
    }
    if choices.chance(0.3) {
        plan.fault_kinds.push(FaultKind::FullDisk);
        plan.episodes.push(small_volumes(choices, plan.machines));
    }
}

fn source(choices: &mut Choices, number: u8, may_lose_data: bool) -> Source {
    let cause = choices.pick(Cause::value_variants());
    let is_by_limit = cause == Cause::DeliveryLimit;
    // A classic queue has only one copy.
    let is_classic = !may_lose_data && !is_by_limit && choices.chance(0.5);
    let has_exchange = !is_by_limit || choices.chance(0.5);
    Source {
        number,
        is_classic,
        cause,
        obstacle: has_exchange.then(|| choices.pick(Obstacle::value_variants())),
        is_at_least_once: has_exchange && !is_classic && choices.chance(0.5),
        is_deleted: choices.chance(0.3),
    }
}

/// Returns an episode in which all volumes are so small that the brokers can fill them.
fn small_volumes(choices: &mut Choices, machines: usize) -> Episode {
    let time = Duration::ZERO..choices.millis(3_000..8_000);
    let free_bytes = choices.pick(&[64 << 10, 256 << 10, 1 << 20]);
    let faults = (0..machines).map(|machine| (time.clone(), Fault::SmallDisk(machine, free_bytes)));
    Episode {
        calm: choices.millis(300..1_500),
        target: Target::QueueLeader,
        faults: faults.collect(),
    }
}
