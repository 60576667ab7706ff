//! Decides when the log is purged.
//!
//! A member that gets a snapshot needs every entry after it. If one is purged before the member has
//! it, the member gets another snapshot, and under load that never ends. So nothing is purged from
//! the start of a snapshot until its receiver has caught up. Meanwhile the entries that checkpoints
//! cover move to a file (`log::overflow`). So do those that a connected member has not acknowledged
//! yet, which openraft does not purge while it is sending them.
//!
//! The entries are given up when the member makes no progress, or when the file would be larger
//! than the disk space that is left.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::LogIdOptionExt;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::replica::Replica;
use super::types::LogId;
use crate::group::NodeId;
use crate::machine::SnapshotMachine;

/// How long entries are kept for a member that makes no progress.
const STALLED_AFTER: Duration = Duration::from_secs(30);
/// A member reports nothing while it installs a snapshot. It gets the time that this rate needs.
const INSTALL_BYTES_A_SECOND_MIN: u64 = 1 << 20;
/// The most bytes of entries that are kept in memory if there is no space for a file.
const KEPT_IN_MEMORY_BYTES_MAX: u64 = 512 << 20;

/// The members for which entries are kept.
#[derive(Clone, Default)]
pub(super) struct LogRetention(Arc<Mutex<RetentionState>>);

#[derive(Default)]
struct RetentionState {
    /// Bounded by the number of nodes.
    members: BTreeMap<NodeId, CatchUp>,
    /// The machine index up to which the log could be purged.
    covered: u64,
    /// The machine index up to which a purge has been put off for these members.
    postponed: u64,
    /// The machine index up to which this node has dropped entries as the leader.
    dropped: u64,
}

struct CatchUp {
    /// The last entry of the snapshot, or the last one that the member has acknowledged since.
    matched: Option<LogId>,
    deadline: Instant,
}

impl LogRetention {
    /// Starts to keep the entries after a snapshot, which ends with `last`.
    pub(super) fn begin(&self, member: NodeId, last: Option<LogId>) -> SnapshotTransfer {
        let catch_up = CatchUp {
            matched: last,
            deadline: Instant::now() + STALLED_AFTER,
        };
        self.0.lock().members.insert(member, catch_up);
        SnapshotTransfer {
            retention: self.clone(),
            member,
            bytes: 0,
            is_installed: false,
        }
    }

    /// Records that a member has the log up to `matched`, by a request with this commit index.
    pub(super) fn on_acknowledged(
        &self,
        member: NodeId,
        matched: Option<LogId>,
        commit: Option<LogId>,
    ) {
        let mut state = self.0.lock();
        let covered = state.covered;
        let Some(catch_up) = state.members.get_mut(&member) else {
            return;
        };
        if matched >= catch_up.matched.max(commit) {
            state.members.remove(&member);
        } else if matched > catch_up.matched {
            // A member that stays ahead of the checkpoints until its deadline needs nothing kept.
            if catch_up.matched.map_or(0, |id| id.index + 1) < covered {
                catch_up.deadline = Instant::now() + STALLED_AFTER;
            }
            catch_up.matched = matched;
        }
    }

    /// See `RaftGroup::compact_log`.
    pub(super) fn compact_log(
        &self,
        replica: &Replica,
        machine: &impl SnapshotMachine,
        flushed: u64,
    ) {
        let covered = flushed.min(replica.applied_index());
        self.0.lock().covered = covered;
        if self.is_needed() && self.keep_entries(replica, machine, covered) {
            self.0.lock().postponed = covered;
            return;
        }
        if let Some(acknowledged) = acknowledged_by_all(replica) {
            self.drop_entries(replica, acknowledged.min(covered));
            if acknowledged < covered && move_to_overflow(replica, machine, covered).is_err() {
                self.drop_entries(replica, covered);
            }
        }
        if replica.covered.fetch_max(covered, Ordering::AcqRel) < covered {
            purge_log(replica);
        }
    }

    /// Frees the memory of the entries up to this machine index, without waiting for openraft.
    fn drop_entries(&self, replica: &Replica, index: u64) {
        if let Some(last) = index
            .checked_sub(1)
            .and_then(|last| replica.log.log_id(last))
        {
            self.0.lock().dropped = index;
            replica.log.drop_from_memory(last);
        }
    }

    /// Returns whether to stop sending entries to a member that was sent those up to `sent`, and has
    /// acknowledged none for this long. openraft then purges the log and sends a snapshot.
    pub(super) fn gives_up_on(
        &self,
        replica: &Replica,
        sent: Option<LogId>,
        stalled_for: Duration,
    ) -> bool {
        let state = self.0.lock();
        let kept_from = if stalled_for < STALLED_AFTER {
            state.dropped
        } else {
            state.covered
        };
        drop(state);
        let gives_up = sent.next_index() < kept_from;
        if gives_up && !self.is_needed() {
            // openraft ignores a request that arrives during another.
            purge_log(replica);
        }
        gives_up
    }

    /// Purges the covered entries that are still in memory or in the overflow file, once no member needs
    /// them. Their purge was put off, or openraft has ignored it because it came during another.
    ///
    /// An idle group is not compacted again, and the memory alarm that its log raises would keep it idle.
    pub(super) fn finish_purge(&self, replica: &Replica) {
        let postponed = self.0.lock().postponed;
        let covered = postponed.max(replica.covered.load(Ordering::Acquire));
        let is_in_memory = covered
            .checked_sub(1)
            .is_some_and(|last| replica.log.log_id(last).is_some());
        if (is_in_memory || replica.log.overflow_bytes() > 0) && !self.is_needed() {
            replica.covered.fetch_max(covered, Ordering::AcqRel);
            purge_log(replica);
        }
    }

    /// Keeps the entries up to this machine index. Returns false if they are given up.
    fn keep_entries(
        &self,
        replica: &Replica,
        machine: &impl SnapshotMachine,
        covered: u64,
    ) -> bool {
        let (in_file, in_memory) = (replica.log.overflow_bytes(), replica.log.bytes() as u64);
        let Err(error) = move_to_overflow(replica, machine, covered) else {
            return true;
        };
        if in_file == 0 && in_memory < KEPT_IN_MEMORY_BYTES_MAX {
            return true;
        }
        self.0.lock().members.clear();
        tracing::warn!(stream = %replica.stream, bytes = in_file + in_memory, %error,
            "cannot keep the log for a member that is catching up, so it will get another snapshot; \
             free disk space on this node, or reduce the load");
        false
    }

    fn is_needed(&self) -> bool {
        let (mut state, now) = (self.0.lock(), Instant::now());
        state.members.retain(|_, catch_up| now < catch_up.deadline);
        !state.members.is_empty()
    }
}

/// A snapshot that is being sent. If it is dropped before it is installed, its entries are given up.
pub(super) struct SnapshotTransfer {
    retention: LogRetention,
    member: NodeId,
    bytes: u64,
    is_installed: bool,
}

impl SnapshotTransfer {
    pub(super) fn on_chunk_sent(&mut self, bytes: usize) {
        self.bytes += bytes as u64;
        self.allow(Duration::ZERO);
    }

    pub(super) fn on_all_sent(&self) {
        self.allow(Duration::from_secs(self.bytes / INSTALL_BYTES_A_SECOND_MIN));
    }

    pub(super) fn on_installed(mut self) {
        self.is_installed = true;
        self.allow(Duration::ZERO);
    }

    /// Sets the deadline for the member's next step, which may take this long.
    fn allow(&self, time: Duration) {
        if let Some(catch_up) = self.retention.0.lock().members.get_mut(&self.member) {
            catch_up.deadline = Instant::now() + time + STALLED_AFTER;
        }
    }
}

impl Drop for SnapshotTransfer {
    fn drop(&mut self) {
        if !self.is_installed {
            self.retention.0.lock().members.remove(&self.member);
        }
    }
}

/// If this node leads, returns the machine index that all connected members have acknowledged, apart
/// from those that need a snapshot anyway.
fn acknowledged_by_all(replica: &Replica) -> Option<u64> {
    let metrics = replica.raft()?.data_metrics().borrow_watched().clone();
    let members = metrics.replication?.into_iter();
    let served = members
        .filter(|(node, matched)| replica.links.is_up(NodeId(*node)) && *matched >= metrics.purged);
    Some(served.fold(u64::MAX, |least, (_, matched)| {
        least.min(matched.next_index())
    }))
}

fn move_to_overflow(
    replica: &Replica,
    machine: &impl SnapshotMachine,
    covered: u64,
) -> io::Result<()> {
    if replica.log.overflow_bytes() + replica.log.bytes() as u64 >= machine.scratch_bytes_free() {
        return Err(io::ErrorKind::StorageFull.into());
    }
    replica.log.move_to_overflow(covered, || machine.scratch())
}

/// Makes openraft purge the entries that are covered or in the overflow file.
fn purge_log(replica: &Replica) {
    let Some(raft) = replica.raft() else {
        return;
    };
    let covered = replica.covered.load(Ordering::Acquire);
    let metrics = raft.data_metrics().borrow_watched().clone();
    // After a `restart`, openraft's snapshot ends at the last applied entry. It ignores an older one,
    // and would purge nothing.
    let is_in_snapshot =
        metrics.purged.next_index() < covered && covered <= metrics.snapshot.next_index();
    replica.links.runtime().spawn(async move {
        let mut triggered = raft.trigger().snapshot().await;
        if is_in_snapshot {
            triggered = raft.trigger().purge_log(covered - 1).await;
        }
        if let Err(error) = triggered {
            tracing::debug!(%error, "skipped log truncation: the replica group is stopping");
        }
    });
}
