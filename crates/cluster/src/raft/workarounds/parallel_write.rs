//! Lets a leader replicate a batch while it is still writing it (section 10.2.1 of the Raft
//! dissertation).
//!
//! openraft does nothing else until an appended entry is reported as durable. A commit would
//! therefore take two syncs in a row, and a leader would sync its entries one at a time. So the log
//! reports a leader's own batch *early*, as soon as its write has begun.
//!
//! # Why this is safe
//!
//! From then on openraft counts the leader among the members that have the entry. These rules keep
//! anything from depending on that until it is true:
//!
//! 1. A follower's acknowledgement is passed to openraft only once the leader has written the
//!    entries that it covers (`network`). A majority that includes a follower is therefore real.
//! 2. A leader that is the only voter needs no follower, so it reports nothing early. Neither is a
//!    change of members reported early, and once it is durable, all earlier entries are.
//! 3. A member follows another leader, or votes, only after it has synced its new vote. Records
//!    become durable in order, so its whole log is durable before it vouches for any of it.
//! 4. A crash can lose entries that followers have. The member never leads that term again
//!    (`RaftLogState::resign`), so no other entry gets the same id.

use std::collections::VecDeque;
use std::time::Duration;

use openraft::EntryPayload;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::raft::log::RaftLogState;
use crate::raft::types::Entry;

/// A write that takes longer has stalled. The leader then sends nothing, so that the others replace
/// it if its disk does not recover.
const STALLED_AFTER: Duration = Duration::from_millis(100);

/// The entries that were reported early and are not durable yet.
#[derive(Default)]
pub(in crate::raft) struct ParallelWrites {
    state: Mutex<WriteState>,
    completed: Notify,
}

#[derive(Default)]
struct WriteState {
    /// The index of each entry and the start of its write, in log order. Bounded by what the
    /// proposers have in flight.
    pending: VecDeque<(u64, Instant)>,
    /// Whether the group has another voter. `None` after any entry that is not this node's batch,
    /// which covers every change of members and the first entry of every term.
    has_other_voter: Option<bool>,
    has_failed: bool,
}

impl ParallelWrites {
    /// Call for each entry before it is appended to `log`. Returns whether to report it early. If
    /// so, [`ParallelWrites::complete`] must follow.
    pub(in crate::raft) fn begin(&self, log: &RaftLogState, entry: &Entry) -> bool {
        let mut state = self.state.lock();
        let is_own_batch =
            matches!(&entry.payload, EntryPayload::Normal(command) if command.proposal.is_some());
        if !is_own_batch {
            state.has_other_voter = None;
            return false;
        }
        let leader = entry.log_id.leader_id.node_id;
        let find_other = || log.members().voter_ids().any(|voter| voter != leader);
        let is_early = *state.has_other_voter.get_or_insert_with(find_other);
        if is_early {
            state
                .pending
                .push_back((entry.log_id.index, Instant::now()));
        }
        is_early
    }

    /// Records the outcome of the oldest write. After a failure, no entry counts as written again.
    pub(in crate::raft) fn complete(&self, is_durable: bool) {
        let mut state = self.state.lock();
        state.has_failed |= !is_durable;
        if !state.has_failed {
            state.pending.pop_front();
        }
        drop(state);
        self.completed.notify_waiters();
    }

    pub(in crate::raft) fn has_failed(&self) -> bool {
        self.state.lock().has_failed
    }

    /// Waits until the entries up to this index are durable.
    pub(in crate::raft) async fn wait_until_written(&self, index: u64) {
        loop {
            let completed = self.completed.notified();
            if self.oldest().is_none_or(|(oldest, _)| oldest > index) {
                return;
            }
            completed.await;
        }
    }

    /// Waits for the oldest write if it has stalled.
    pub(in crate::raft) async fn wait_if_stalled(&self) {
        if let Some((index, began_at)) = self.oldest()
            && began_at.elapsed() >= STALLED_AFTER
        {
            self.wait_until_written(index).await;
        }
    }

    fn oldest(&self) -> Option<(u64, Instant)> {
        self.state.lock().pending.front().copied()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;

    use bytes::Bytes;
    use futures::FutureExt;
    use openraft::Membership;
    use storage::LogStreamId;

    use super::*;
    use crate::raft::ReplayedLog;
    use crate::raft::types::{Command, LeaderId, LogId, TypeConfig};

    /// The log of node 1.
    struct Log(RaftLogState, ParallelWrites);

    impl Log {
        fn with_voters(voters: &[u64]) -> Self {
            let state = ReplayedLog::new(LogStreamId(1), None).unwrap().into_state();
            let mut log = Self(state, ParallelWrites::default());
            assert!(!log.append(members(voters)));
            log
        }

        /// Returns whether the entry is reported early.
        fn append(&mut self, payload: EntryPayload<TypeConfig>) -> bool {
            let log_id = LogId::new(LeaderId::new(1, 1), self.0.entries.len() as u64);
            let entry = Entry { log_id, payload };
            let is_early = self.1.begin(&self.0, &entry);
            assert!(self.0.put(entry, None));
            is_early
        }

        fn is_written(&self, index: u64) -> bool {
            self.1.wait_until_written(index).now_or_never().is_some()
        }
    }

    fn members(voters: &[u64]) -> EntryPayload<TypeConfig> {
        let voters = BTreeSet::from_iter(voters.iter().copied());
        EntryPayload::Membership(Membership::new(vec![voters], BTreeSet::from([1, 2, 3])))
    }

    fn batch(is_own: bool) -> EntryPayload<TypeConfig> {
        EntryPayload::Normal(Command {
            payload: Bytes::new(),
            proposal: is_own.then(|| Arc::new(()) as _),
        })
    }

    #[tokio::test]
    async fn only_own_batches_that_need_a_follower_are_reported_early() {
        let mut log = Log::with_voters(&[1, 2, 3]);
        assert!(!log.append(batch(false)));
        assert!(log.append(batch(true)));
        assert!(!log.append(members(&[1])));
        assert!(!log.append(batch(true)));
        assert!(!log.append(members(&[1, 2])));
        assert!(log.append(batch(true)));
    }

    #[tokio::test]
    async fn an_entry_is_written_when_its_write_and_all_earlier_ones_have_succeeded() {
        let mut log = Log::with_voters(&[1, 2, 3]);
        assert!((1..=3).all(|_| log.append(batch(true))));
        assert!(log.is_written(0) && !log.is_written(1));
        log.1.complete(true);
        assert!(log.is_written(1) && !log.is_written(2));
        log.1.complete(false);
        log.1.complete(true);
        assert!(log.1.has_failed() && !log.is_written(2) && !log.is_written(3));
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_write_silences_the_leader_until_it_ends() {
        let mut log = Log::with_voters(&[1, 2, 3]);
        assert!(log.append(batch(true)));
        assert!(log.1.wait_if_stalled().now_or_never().is_some());
        tokio::time::advance(STALLED_AFTER).await;
        assert!(log.1.wait_if_stalled().now_or_never().is_none());
        log.1.complete(true);
        assert!(log.1.wait_if_stalled().now_or_never().is_some());
    }
}
