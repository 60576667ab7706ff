//! Chooses how a plan's queues count failed deliveries, and adds a failing queue. Both are chosen last, so
//! that all seeds keep their other workloads and their faults.

use clap::ValueEnum;

use super::choices::Choices;
use super::{Load, Plan};
use crate::queues::{Counting, Failing, Failure, Order, Queue, Trouble};

/// The share of the usual seeds without a scenario that have a failing queue.
const FAILING_SHARE: f64 = 0.2;

pub(super) fn apply(plan: &mut Plan, choices: &mut Choices) {
    plan.counting = choices.pick(Counting::value_variants());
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
    plan.queues.push(Queue::Failing(Failing {
        order,
        ..Failing::new(trouble, failure)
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

    /// Returns whether one of its queues lets messages wait after they have failed. Those that the broker
    /// creates always do.
    pub(crate) fn has_waiting_retries(&self) -> bool {
        let mut queues = self.queues.iter();
        self.pipeline.is_some()
            || queues.any(|queue| {
                queue.isolates_poison_messages(self.counting)
                    || queue.is_default_dead_letter_queue()
            })
    }
}
