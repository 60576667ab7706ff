//! The known defects of the broker that the checks find. This is the only place that excuses one.
//!
//! An entry names a check, and the aimed runs and the queues of random seeds in which it fails. Any
//! other violation fails its run. So does the list itself when one of its operations passes with
//! every listed fault, so a fix must shorten it.

use crate::checks::Violation;
use crate::history::Check;
use crate::plan::Plan;
use crate::plan::aimed::{AimedFault, AimedRun};
use crate::queues::Queue;

pub(crate) struct ExpectedFailure {
    pub(crate) check: Check,
    /// Operations, each with the faults under which it can fail. One without faults always fails.
    pub(crate) operations: &'static [(&'static str, &'static [AimedFault])],
    /// Whether a random seed can fail in this queue.
    in_queue: fn(Queue) -> bool,
}

pub(crate) const ALL: &[ExpectedFailure] = &[];

/// Returns whether a known defect explains the violation.
pub(crate) fn covers(plan: &Plan, violation: &Violation) -> bool {
    let mut entries = ALL.iter().filter(|entry| entry.check == violation.check);
    entries.any(|entry| match &plan.aimed {
        Some(run) => entry.covers_aimed(run),
        None => {
            let needs_fault = entry
                .operations
                .iter()
                .all(|(_, faults)| !faults.is_empty());
            violation.queue.is_some_and(entry.in_queue)
                && (!needs_fault || plan.machines > 1 && violation.is_near_fault)
        }
    })
}

impl ExpectedFailure {
    fn covers_aimed(&self, run: &AimedRun) -> bool {
        self.operations.iter().any(|(name, faults)| {
            *name == run.operation.name
                && (faults.is_empty()
                    || run
                        .aim
                        .as_ref()
                        .is_some_and(|(_, fault)| faults.contains(fault)))
        })
    }
}
