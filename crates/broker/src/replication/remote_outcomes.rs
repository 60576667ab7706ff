//! Reports the outcomes of a batch that another node has applied, or this one after being cut off.
//!
//! That node answers with a list of marked positions (`format::outcome`). A message whose queue has
//! been deleted counts as stored, because it was routed before the deletion. That is not certain if
//! this node was cut off: the queue may have been deleted long before, and its name declared again.

use broker_core::channel::PublishOutcome;

use super::Replication;
use crate::engine::complete;
use crate::format::outcome::{LOST, QUEUE_DELETED};
use crate::log::completion::Completion;

/// The sorted positions of the messages that are not confirmed.
#[derive(Debug, Default, PartialEq, Eq)]
struct Failures {
    rejected: Vec<u32>,
    /// Those among them that no rule of their queue has rejected.
    lost: Vec<u32>,
}

impl Failures {
    fn of(answer: &[u32], may_be_misrouted: bool) -> Self {
        let mut failures = Self::default();
        for entry in answer {
            let position = entry & !(LOST | QUEUE_DELETED);
            if entry & QUEUE_DELETED != 0 && !may_be_misrouted {
                continue;
            }
            failures.rejected.push(position);
            failures
                .lost
                .extend((position != *entry).then_some(position));
        }
        failures.rejected.sort_unstable();
        failures.lost.sort_unstable();
        failures
    }
}

impl Replication {
    /// Tells a publisher without confirms at once that its messages were given up. While a node runs
    /// release 0.3.0, it learns that only when it closes its channel.
    pub(super) fn close_for_loss(&self, completion: &Completion) {
        if let Some(channel) = completion.plain_publisher().filter(|_| self.has_epochs()) {
            channel.close_for_loss();
        }
    }

    pub(super) fn report_remote_outcomes(&self, completions: &[Completion], answer: &[u32]) {
        let may_be_misrouted = !answer.is_empty() && self.lease.was_cut_off_recently();
        let Failures { rejected, lost } = Failures::of(answer, may_be_misrouted);
        let mut end = 0;
        for completion in completions {
            let first = lost.partition_point(|position| *position < end);
            end += completion.message_count() as u32;
            if lost.get(first).is_some_and(|position| *position < end) {
                complete::record_loss(completion);
                self.close_for_loss(completion);
            }
        }
        complete::report_outcomes(&self.engine, completions, |position| {
            match rejected.binary_search(&(position as u32)) {
                Ok(_) => PublishOutcome::Rejected,
                Err(_) => PublishOutcome::Stored,
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_for_a_deleted_queue_is_lost_only_if_its_route_may_be_stale() {
        let answer = [7, 4 | QUEUE_DELETED, 2 | LOST];
        let failures = |rejected: &[u32], lost: &[u32]| Failures {
            rejected: rejected.to_vec(),
            lost: lost.to_vec(),
        };
        assert_eq!(Failures::of(&answer, false), failures(&[2, 7], &[2]));
        assert_eq!(Failures::of(&answer, true), failures(&[2, 4, 7], &[2, 4]));
    }
}
