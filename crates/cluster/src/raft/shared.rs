//! The state of a replica group on this node, shared by its handle, its tasks and its links.
//!
//! This file answers queries about the term, the leader and the members.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use openraft::ServerState;
use parking_lot::{Mutex, RwLock};
use storage::StreamId;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use super::announcement::{AnnouncedLeader, NonMemberView};
use super::bootstrap::Bootstrap;
use super::former_leaders::FormerLeaders;
use super::latest::Latest;
use super::lease::{FollowerAcks, LastContact};
use super::log::RaftLog;
use super::log_retention::LogRetention;
use super::options::RaftTimeouts;
use super::pending::{ForwardedBatch, HeldBatch, ProposerRequest};
use super::snapshot_receive::IncomingSnapshots;
use super::transfer_state::TransferPermit;
use super::types::{LogId, Raft};
use crate::group::{AppliedObserver, NodeId};
use crate::links::{Frame, Links};
use crate::machine::SnapshotMachine;

pub(super) struct GroupState<M: SnapshotMachine> {
    pub(super) this: Weak<Self>,
    pub(super) stream: StreamId,
    pub(super) machine: Arc<M>,
    pub(super) links: Arc<Links>,
    pub(super) log: RaftLog,
    /// Held from the validation of a leader's request until openraft has handled it, so that the
    /// log does not change in between. `transfer` holds it from checking the vote to changing it.
    pub(super) changing_log: tokio::sync::Mutex<()>,
    pub(super) raft: Latest<Raft>,
    pub(super) instance: Mutex<Instance>,
    pub(super) proposals: Latest<mpsc::UnboundedSender<ProposerRequest>>,
    pub(super) machine_role: Mutex<MachineRole>,
    /// A copy of `machine_role.leading` that can be read without the lock.
    pub(super) leading: AtomicBool,
    /// Whether this node is no longer the leader and its state machine is still stepping down.
    pub(super) stepping_down: AtomicBool,
    /// The leader lease. After this long without replies from a majority, another member may be the
    /// leader.
    pub(super) lease_ms: u64,
    pub(super) last_contact: LastContact,
    pub(super) non_member: NonMemberView,
    pub(super) bootstrap: Bootstrap,
    pub(super) closed: AtomicBool,
    /// Whether a leadership transfer is in progress. Nothing is proposed meanwhile. Once a permit is
    /// sent, this stays set until the term is over.
    pub(super) transferring: AtomicBool,
    pub(super) transfer_permit: TransferPermit,
    pub(super) followers: FollowerAcks,
    /// Whether a membership change is in progress. Only one runs at a time.
    pub(super) changing_members: AtomicBool,
    /// Whether a removal was requested during that change. It aborts the wait for a new member to
    /// catch up.
    pub(super) removal_waits: AtomicBool,
    pub(super) in_flight: AtomicUsize,
    pub(super) applied_index: AtomicU64,
    /// The machine index that the state machine's checkpoints cover.
    pub(super) covered: AtomicU64,
    /// Batches that no leader can take now, in order. Bounded by the proposer (see `Staging`).
    pub(super) held: Mutex<VecDeque<HeldBatch<M::Context>>>,
    /// Batches that were forwarded to the leader, by number.
    pub(super) forwarded: Mutex<BTreeMap<u64, ForwardedBatch<M::Context>>>,
    pub(super) former_leaders: Mutex<FormerLeaders>,
    /// Batches that other nodes forwarded during a leadership transfer. Bounded by their proposers.
    pub(super) deferred_proposals: Mutex<Vec<(NodeId, Frame)>>,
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
    pub(super) async fn initialize(&self, raft: &Raft, members: &[NodeId]) -> Result<(), String> {
        let here = self.links.node();
        if !members.contains(&here) || self.log.last_index() > 0 {
            return Ok(());
        }
        let members: BTreeSet<u64> = members.iter().map(|node| node.0).collect();
        match raft.initialize(members).await {
            Ok(()) => Ok(()),
            // Another member initialized the group first, and its entries have already arrived.
            Err(error) if self.log.last_index() > 0 => {
                tracing::debug!(%error, "replica group was already initialized by another node");
                Ok(())
            }
            Err(error) => match raft.is_initialized().await {
                Ok(true) => Ok(()),
                // A candidate asked for a vote first, and will send its entries.
                _ if raft.metrics().borrow().current_term > 0 => Ok(()),
                _ => Err(error.to_string()),
            },
        }
    }

    pub(super) fn raft(&self) -> Option<Raft> {
        self.raft.get().cloned()
    }

    /// Returns the term in which this node is the leader, according to openraft.
    pub(super) fn leading_term(&self) -> Option<u64> {
        let metrics = self.raft.get()?.server_metrics();
        let metrics = metrics.borrow();
        (metrics.state == ServerState::Leader).then(|| metrics.vote.leader_id().get_term())
    }

    pub(super) fn term(&self) -> u64 {
        let Some(raft) = self.raft.get() else {
            return 0;
        };
        let metrics = raft.server_metrics();
        metrics.borrow().vote.leader_id().get_term()
    }

    /// Returns the last applied entry if it is of this term. Then everything that earlier terms
    /// committed is applied too.
    pub(super) fn applied_in(&self, term: u64) -> Option<LogId> {
        let applied = self.raft.get()?.data_metrics().borrow().last_applied;
        applied.filter(|last| last.leader_id.term == term)
    }

    /// Returns whether a majority has replied to this leader within the lease, according to
    /// openraft's metrics. The others elect no leader before the lease expires.
    pub(super) fn has_lease(&self) -> bool {
        let Some(raft) = self.raft.get() else {
            return false;
        };
        let since_ack_ms = raft.data_metrics().borrow().millis_since_quorum_ack;
        since_ack_ms.is_none_or(|ms| ms < self.lease_ms)
    }

    /// As `has_lease`, but exact at the time of the call. See `lease`.
    pub(super) fn has_lease_now(&self) -> bool {
        let (Some(raft), Some(term)) = (self.raft.get(), self.leading_term()) else {
            return false;
        };
        let members = Arc::clone(&raft.server_metrics().borrow().membership_config);
        let (leader, lease) = (self.links.node().0, Duration::from_millis(self.lease_ms));
        // During a membership change, both voter sets need a majority.
        let mut sets = members.membership().get_joint_config().iter();
        sets.all(|voters| self.followers.has_quorum(voters, leader, term, lease))
    }

    pub(super) fn leader(&self) -> Option<NodeId> {
        self.leadership().map(|(leader, _)| leader)
    }

    /// Returns the leader and its term.
    pub(super) fn leadership(&self) -> Option<(NodeId, u64)> {
        let metrics = self.raft.get()?.server_metrics();
        let (leader, term) = {
            let metrics = metrics.borrow();
            (metrics.current_leader, metrics.vote.leader_id().get_term())
        };
        match self.non_member.leader(term) {
            Some(AnnouncedLeader { leader, term, .. }) => Some((leader, term)),
            None => leader.map(|leader| (NodeId(leader), term)),
        }
    }

    pub(super) fn send_to_raft(&self, request: ProposerRequest) {
        if let Some(proposals) = self.proposals.get()
            && let Err(unsent) = proposals.send(request)
        {
            // Dropping it notifies its proposer, which must not happen under the caller's locks.
            self.links.runtime().spawn(async move { drop(unsent) });
        }
    }

    pub(super) fn notify_observer(&self) {
        let observer = self.observer.read().as_ref().and_then(Weak::upgrade);
        if let Some(observer) = observer {
            observer.applied(self.applied_index.load(Ordering::Acquire));
        }
    }

    pub(super) fn members(&self) -> BTreeSet<u64> {
        let Some(raft) = self.raft.get() else {
            return BTreeSet::new();
        };
        let metrics = raft.server_metrics();
        let own = Arc::clone(&metrics.borrow().membership_config);
        let voters: BTreeSet<u64> = own.membership().voter_ids().collect();
        // Use the announcement only if it is not older than the log: this node may have been added
        // since.
        if let Some(announced) = self.non_member.leader(self.term())
            && announced
                .committed
                .is_none_or(|last| Some(last) >= *own.log_id())
        {
            return announced.members;
        }
        match self.non_member.last_members() {
            last_announced
                if !last_announced.is_empty() && !voters.contains(&self.links.node().0) =>
            {
                last_announced
            }
            _ => voters,
        }
    }
}
