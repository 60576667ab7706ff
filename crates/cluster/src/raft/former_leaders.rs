//! Decides how long to wait for a replaced leader to report on the batches that were forwarded to
//! it.
//!
//! If it is alive, it still applies the entries that it committed, and it knows more about those
//! batches than any other node. Later batches are held during the wait.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::group::NodeId;

/// How long a leader that was voted out may be silent. It has probably crashed.
const SILENCE_MAX: Duration = Duration::from_millis(500);
/// How long to wait for a leader that announced a transfer. If it is silent it is only busy, or its
/// link would break.
const TRANSFER_TIME_MAX: Duration = Duration::from_secs(10);

/// The deadline for each former leader. Both tables are bounded by the number of nodes.
#[derive(Default)]
pub(super) struct FormerLeaders {
    replaced: BTreeMap<NodeId, Instant>,
    transferring: BTreeMap<NodeId, Instant>,
}

impl FormerLeaders {
    /// Records that the leader announced a transfer.
    pub(super) fn on_transfer_notice(&mut self, node: NodeId, now: Instant) {
        self.transferring.insert(node, now + TRANSFER_TIME_MAX);
    }

    /// Records that the leader changed to another member or to none.
    pub(super) fn on_leader_change(
        &mut self,
        before: Option<NodeId>,
        by: Option<NodeId>,
        now: Instant,
    ) {
        self.replaced
            .extend(before.map(|before| (before, now + SILENCE_MAX)));
        if let Some(by) = by {
            self.replaced.remove(&by);
            // Its notice was about an earlier term.
            self.transferring.remove(&by);
        }
    }

    /// Extends the deadline of a node that reported an outcome, because more are likely to follow.
    pub(super) fn on_outcome(&mut self, node: NodeId, now: Instant) {
        if let Some(until) = self.replaced.get_mut(&node) {
            *until = now + SILENCE_MAX;
        }
    }

    /// Takes the former leaders whose deadline has passed.
    pub(super) fn take_expired(&mut self, now: Instant) -> Vec<NodeId> {
        self.transferring.retain(|_, until| *until > now);
        let is_over = |node: &NodeId, until: &mut Instant| {
            *until <= now && !self.transferring.contains_key(node)
        };
        let expired = self.replaced.extract_if(.., is_over);
        expired.map(|(node, _)| node).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transferring_leader_is_awaited_longer_than_a_deposed_one() {
        let (mut former, now) = (FormerLeaders::default(), Instant::now());
        let [transferring, voted_out, next] = [1, 2, 3].map(NodeId);
        former.on_transfer_notice(transferring, now);
        former.on_leader_change(Some(transferring), Some(voted_out), now);
        former.on_leader_change(Some(voted_out), Some(next), now);
        former.on_outcome(voted_out, now + SILENCE_MAX);
        assert_eq!(former.take_expired(now + SILENCE_MAX), []);
        assert_eq!(former.take_expired(now + 2 * SILENCE_MAX), [voted_out]);
        assert_eq!(former.take_expired(now + TRANSFER_TIME_MAX), [transferring]);
    }

    #[test]
    fn a_transfer_notice_ends_when_its_sender_leads_again() {
        let (mut former, now) = (FormerLeaders::default(), Instant::now());
        let [first, second] = [1, 2].map(NodeId);
        former.on_transfer_notice(first, now);
        for (before, by) in [(first, second), (second, first), (first, second)] {
            former.on_leader_change(Some(before), Some(by), now);
        }
        assert_eq!(former.take_expired(now + SILENCE_MAX), [first]);
    }
}
