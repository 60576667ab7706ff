//! How long a leader that was replaced is waited for. One that lives still applies what it had committed, and knows
//! more of the batches that it took than anybody else; meanwhile the batches behind them wait.
//!
//! Knows nodes and times; not batches or links.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::group::NodeId;

/// Silence of one that was voted out, which is probably dead.
const SILENCE_MAX: Duration = Duration::from_millis(500);
/// Time for one that said it hands over: it is only busy, or its link would break.
const PARTING_TIME_MAX: Duration = Duration::from_secs(10);

/// Both tables say until when, and are bounded by the nodes.
#[derive(Default)]
pub(super) struct FormerLeaders {
    replaced: BTreeMap<NodeId, Instant>,
    parting: BTreeMap<NodeId, Instant>,
}

impl FormerLeaders {
    /// The leader says that it hands over.
    pub(super) fn parts(&mut self, node: NodeId, now: Instant) {
        self.parting.insert(node, now + PARTING_TIME_MAX);
    }

    /// Another member leads, or nobody.
    pub(super) fn replaced(&mut self, before: Option<NodeId>, by: Option<NodeId>, now: Instant) {
        self.replaced
            .extend(before.map(|before| (before, now + SILENCE_MAX)));
        if let Some(by) = by {
            self.replaced.remove(&by);
        }
    }

    /// A node has said what became of a batch: it will say more.
    pub(super) fn answered(&mut self, node: NodeId, now: Instant) {
        if let Some(until) = self.replaced.get_mut(&node) {
            *until = now + SILENCE_MAX;
        }
    }

    /// Those that are waited for no longer.
    pub(super) fn take_silent(&mut self, now: Instant) -> Vec<NodeId> {
        self.parting.retain(|_, until| *until > now);
        let is_over =
            |node: &NodeId, until: &mut Instant| *until <= now && !self.parting.contains_key(node);
        let silent = self.replaced.extract_if(.., is_over);
        silent.map(|(node, _)| node).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_that_handed_over_may_be_silent_for_longer_than_one_that_was_voted_out() {
        let (mut former, now) = (FormerLeaders::default(), Instant::now());
        let [parted, voted_out, next] = [1, 2, 3].map(NodeId);
        former.parts(parted, now);
        former.replaced(Some(parted), Some(voted_out), now);
        former.replaced(Some(voted_out), Some(next), now);
        former.answered(voted_out, now + SILENCE_MAX);
        assert_eq!(former.take_silent(now + SILENCE_MAX), []);
        assert_eq!(former.take_silent(now + 2 * SILENCE_MAX), [voted_out]);
        assert_eq!(former.take_silent(now + PARTING_TIME_MAX), [parted]);
    }
}
