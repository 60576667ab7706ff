//! Adds a failing queue. It is chosen late, so that all seeds keep their other workloads and their faults.

use clap::ValueEnum;

use super::choices::Choices;
use super::{Load, Plan};
use crate::queues::{Failing, Failure, Order, Queue, Trouble};

/// The share of the usual seeds without a scenario that have a failing queue.
const FAILING_SHARE: f64 = 0.3;
/// The share of those that set a delivery limit although their trouble needs none.
const SET_LIMIT_SHARE: f64 = 0.25;

pub(super) fn apply(plan: &mut Plan, choices: &mut Choices) {
    // An outage lasts as long as the faults, and a long fault can leave a broken worker alone.
    if (plan.load, plan.scenario) != (Load::Usual, None) || !choices.chance(FAILING_SHARE) {
        return;
    }
    let trouble = choices.pick(Trouble::value_variants());
    let failure = choices.pick(Failure::value_variants());
    let order = choices.weighted(&[
        (2, Order::Any),
        (1, Order::Groups),
        // A broken worker that is the only active one causes an outage without an end.
        (
            usize::from(trouble != Trouble::BrokenWorker),
            Order::SingleActive,
        ),
    ]);
    let usual = Failing::new(trouble, failure);
    plan.queues.push(Queue::Failing(Failing {
        order,
        set_limit: usual
            .set_limit
            .or(choices.chance(SET_LIMIT_SHARE).then_some(2)),
        ..usual
    }));
    if !plan.queues.contains(&Queue::DefaultDeadLetters) {
        plan.queues.push(Queue::DefaultDeadLetters);
    }
}

impl Plan {
    /// Returns its failing queue. It has at most one.
    pub(crate) fn failing(&self) -> Option<Failing> {
        self.queues.iter().find_map(|queue| queue.failing())
    }
}
