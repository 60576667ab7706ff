//! [`GroupState`], which the handle of a replica group, its tasks and its links share. It joins the
//! parts of the group with the state machine and the batches in flight.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard, RwLock};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use super::bootstrap::Bootstrap;
use super::former_leaders::FormerLeaders;
use super::inbox::Inbox;
use super::latest::Latest;
use super::log_retention::LogRetention;
use super::membership::MemberChanges;
use super::open_requests::OpenRequests;
use super::options::RaftTimeouts;
use super::pacing::Pacing;
use super::pending::{ForwardedBatch, HeldBatch, ProposerRequest};
use super::replica::Replica;
use super::sessions::LeaderSession;
use super::snapshot_receive::IncomingSnapshots;
use super::transfer_state::TransferState;
use super::types::LogId;
use crate::group::{AppliedObserver, NodeId};
use crate::machine::SnapshotMachine;

/// How long a task waits for the machine's role before its thread hands its other tasks over.
const ROLE_WAIT_MAX: Duration = Duration::from_millis(10);
/// A disk that completes nothing for this long has stalled. How much waits for it plays no part.
pub(super) const DISK_STALLED_AFTER: Duration = Duration::from_secs(1);

pub(super) struct GroupState<M: SnapshotMachine> {
    pub(super) this: Weak<Self>,
    pub(super) machine: Arc<M>,
    pub(super) replica: Arc<Replica>,
    pub(super) bootstrap: Arc<Bootstrap>,
    /// Has one more reference for each vote request that this member has not answered yet. An
    /// election that is queued behind one would depose the candidate just after voting for it.
    pub(super) open_votes: Arc<()>,
    pub(super) heartbeat_inbox: Inbox,
    pub(super) entry_inbox: Inbox,
    pub(super) transfer: TransferState,
    pub(super) member_changes: Arc<MemberChanges>,
    pub(super) instance: Mutex<Instance>,
    pub(super) proposals: Latest<mpsc::UnboundedSender<ProposerRequest>>,
    pub(super) machine_role: Mutex<MachineRole>,
    /// A copy of `machine_role.leading` that can be read without the lock.
    pub(super) leading: AtomicBool,
    /// Whether this node is no longer the leader and its state machine is still stepping down.
    pub(super) stepping_down: AtomicBool,
    pub(super) in_flight: AtomicUsize,
    /// Batches that no leader can take now, in order. Bounded by the proposer (see `Staging`).
    pub(super) held: Mutex<VecDeque<HeldBatch<M::Context>>>,
    /// Batches that were forwarded to the leader, by number.
    pub(super) forwarded: Mutex<BTreeMap<u64, ForwardedBatch<M::Context>>>,
    pub(super) requests: Mutex<OpenRequests<M::Context>>,
    /// Locked after `requests`, and before the log.
    pub(super) sessions: Mutex<BTreeMap<NodeId, LeaderSession>>,
    pub(super) pacing: Pacing,
    pub(super) former_leaders: Mutex<FormerLeaders>,
    pub(super) incoming_snapshots: IncomingSnapshots,
    pub(super) retention: LogRetention,
    pub(super) observer: RwLock<Option<Weak<dyn AppliedObserver>>>,
}

/// The role that the state machine was last given.
#[derive(Debug, Default)]
pub(super) struct MachineRole {
    pub(super) leading: bool,
    /// The latest term in which this node was the leader and an entry of that term was applied.
    pub(super) own_term: u64,
}

/// Publishes the last applied entry.
pub(super) type AppliedSender = watch::Sender<Option<LogId>>;

/// What a restart needs of the running instance of openraft.
#[derive(Default)]
pub(super) struct Instance {
    pub(super) times: RaftTimeouts,
    /// Weak, because the log relies on the channel closing when the state machine fails.
    pub(super) applied: Weak<AppliedSender>,
    /// The tasks that watch this instance. They would report its stop as a failure.
    pub(super) tasks: Vec<JoinHandle<()>>,
}

impl<M: SnapshotMachine> GroupState<M> {
    /// Locks the machine's role. The machine can hold the lock for long while it steps down or
    /// applies an entry, and the heartbeats of all groups need this thread's other tasks to run.
    pub(super) fn lock_role(&self) -> MutexGuard<'_, MachineRole> {
        let has_others = |runtime: Handle| runtime.runtime_flavor() == RuntimeFlavor::MultiThread;
        match self.machine_role.try_lock_for(ROLE_WAIT_MAX) {
            Some(role) => role,
            None if Handle::try_current().is_ok_and(has_others) => {
                tokio::task::block_in_place(|| self.machine_role.lock())
            }
            None => self.machine_role.lock(),
        }
    }

    pub(super) fn has_stalled_disk(&self) -> bool {
        self.replica.log.disk().stalled_for() >= DISK_STALLED_AFTER
    }

    /// Returns whether this member's state and disk allow it to lead.
    pub(super) fn can_lead(&self) -> bool {
        self.machine.is_intact() && !self.has_stalled_disk()
    }

    pub(super) async fn may_campaign(&self) -> bool {
        // Its log may lack the entry that removed it from the group.
        self.replica.members().contains(&self.replica.node().0)
            && self.can_lead()
            && self.bootstrap.may_campaign().await
    }

    pub(super) fn send_to_raft(&self, request: ProposerRequest) {
        if let ProposerRequest::Propose(..) = request {
            self.replica.log.on_proposal();
        }
        if let Some(proposals) = self.proposals.get()
            && let Err(unsent) = proposals.send(request)
        {
            // Dropping it notifies its proposer, which must not happen under the caller's locks.
            self.replica
                .links
                .runtime()
                .spawn(async move { drop(unsent) });
        }
    }

    pub(super) fn notify_observer(&self) {
        let observer = self.observer.read().as_ref().and_then(Weak::upgrade);
        if let Some(observer) = observer {
            observer.applied(self.replica.applied_index());
        }
    }
}
