//! [`RaftGroup`], the handle of a replica group with several members.
//!
//! The leader proposes batches itself. Other nodes forward theirs to the leader and get the outcome
//! from it. While there is no leader, batches are held and `has_capacity` returns false.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use openraft::async_runtime::WatchReceiver;
use parking_lot::{Mutex, RwLock};

use super::append_stream::WINDOW_BYTES;
use super::bootstrap::{Bootstrap, InitialMemberFlag};
use super::force_new_cluster;
use super::history::LogHistory;
use super::inbox::Inbox;
use super::latest::Latest;
use super::log::{LogDisk, LogObserver, RaftLog};
use super::log_retention::LogRetention;
use super::membership::MemberChanges;
use super::open_requests::OpenRequests;
use super::options::{RaftTimeouts, StartMode};
use super::pacing::Pacing;
use super::pending::HeldBatch;
use super::replay::ReplayedLog;
use super::replica::{self, Replica};
use super::salvage::{self, EntryCopy, LogPosition, LogReport};
use super::shared::GroupState;
use super::snapshot_receive::IncomingSnapshots;
use super::survey::{self, Survey, SurveyResult};
use super::transfer_state::TransferState;
use crate::group::{
    AppliedObserver, Batch, GroupStatus, MemberChange, MemberError, NodeId, ProposeError,
    ReplicaGroup, Role,
};
use crate::links::{LinkFrameKind, Links};
use crate::machine::{Abandoned, SnapshotMachine};

/// A near follower gets one small request at a time, and every entry costs several frames, so more
/// entries in flight only make each of them smaller.
const IN_FLIGHT_WHEN_BUSY: usize = 1;
/// Enough for about 100 heartbeats.
const HEARTBEAT_INBOX_BYTES: usize = 256 << 10;
/// Enough for a leader's window, and that of its predecessor.
const ENTRY_INBOX_BYTES: usize = 2 * WINDOW_BYTES;

/// A replica group with members on several nodes.
pub struct RaftGroup<M: SnapshotMachine> {
    shared: Arc<GroupState<M>>,
    /// The size of the largest batch that this node may propose.
    proposal_bytes_max: AtomicU64,
}

impl<M: SnapshotMachine> fmt::Debug for RaftGroup<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RaftGroup")
            .field("stream", &self.replica().stream)
            .finish_non_exhaustive()
    }
}

impl<M: SnapshotMachine> RaftGroup<M> {
    /// Returns how many bytes had arrived of a snapshot for which this member had no room, unless it
    /// has caught up since.
    pub fn declined_snapshot_bytes(&self) -> Option<u64> {
        let last_index = self.replica().log.last_index();
        self.shared.incoming_snapshots.declined_bytes(last_index)
    }

    /// Returns whether this member cannot append entries before it has installed a snapshot.
    pub fn awaits_snapshot(&self) -> bool {
        self.shared.incoming_snapshots.is_busy() || self.declined_snapshot_bytes().is_some()
    }

    /// Opens the group on this node. The state machine must be restored to exactly what its
    /// checkpoints cover.
    ///
    /// # Errors
    /// The reason why the log could not be written or openraft could not start.
    pub async fn open(
        replayed: ReplayedLog,
        machine: Arc<M>,
        links: &Arc<Links>,
        disk: Arc<dyn LogDisk>,
        observer: Arc<dyn LogObserver>,
        times: RaftTimeouts,
        mode: StartMode<'_>,
    ) -> Result<Arc<Self>, String> {
        let here = [links.node()];
        let (members, prerequisite) = match mode {
            StartMode::WithMembers(members) => (members, None),
            StartMode::IfInitialMember(flag, members) => (members, Some(flag.clone())),
            StartMode::ForceNewCluster => (&here[..], None),
        };
        let stream = replayed.stream();
        let mut covered = replayed.covered();
        let (is_restored, last_stop) = (replayed.is_restored, replayed.last_stop);
        let mut state = replayed.into_state();
        state.resign(links.node());
        let log = RaftLog::new(stream, state, disk, observer);
        if is_restored {
            let logged = log.set_behind(true).await;
            logged.map_err(|error| error.to_string())?;
        }
        if let StartMode::ForceNewCluster = mode {
            if machine.restored_index() > log.last_index() {
                covered = machine.restored_index();
                let skipped = force_new_cluster::skip_to(&log, covered).await;
                skipped.map_err(|error| error.to_string())?;
            }
            let forced = force_new_cluster::become_only_member(&log, links.node(), 0).await;
            forced.map_err(|error| error.to_string())?;
        }
        let is_blank = log.is_blank() && !log.is_behind();
        let is_behind = log.is_behind();
        let replica = Arc::new(Replica::new(
            Arc::clone(links),
            log,
            times.election_ms_max,
            covered,
        ));
        let bootstrap = Arc::new(Bootstrap::new(
            Arc::clone(&replica),
            is_blank,
            is_behind,
            last_stop,
            members,
        ));
        let shared = Arc::new_cyclic(|this| GroupState {
            this: Weak::clone(this),
            machine,
            open_votes: Arc::default(),
            heartbeat_inbox: Inbox::new(HEARTBEAT_INBOX_BYTES),
            entry_inbox: Inbox::new(ENTRY_INBOX_BYTES),
            transfer: TransferState::default(),
            member_changes: Arc::new(MemberChanges::new(Arc::clone(&replica))),
            replica,
            bootstrap,
            instance: Mutex::default(),
            proposals: Latest::new(),
            machine_role: Mutex::default(),
            leading: AtomicBool::new(false),
            stepping_down: AtomicBool::new(false),
            in_flight: AtomicUsize::new(0),
            held: Mutex::default(),
            forwarded: Mutex::default(),
            requests: Mutex::new(OpenRequests::new(links.node())),
            sessions: Mutex::default(),
            pacing: Pacing::default(),
            former_leaders: Mutex::default(),
            incoming_snapshots: IncomingSnapshots::default(),
            retention: LogRetention::default(),
            observer: RwLock::new(None),
        });
        let raft = shared.start(times, None).await?;
        let inbound: Weak<GroupState<M>> = Arc::downgrade(&shared);
        links.register(stream, inbound);
        if is_blank {
            tokio::spawn(Arc::clone(&shared.bootstrap).run(raft, members.to_vec(), prerequisite));
        } else if !shared.bootstrap.is_behind() {
            shared.replica.initialize(&raft, members).await?;
        }
        let proposal_bytes_max = AtomicU64::new(shared.replica.log.disk().record_bytes_max());
        Ok(Arc::new(Self {
            shared,
            proposal_bytes_max,
        }))
    }

    fn replica(&self) -> &Replica {
        &self.shared.replica
    }

    /// Refuses this node's own batches above this size. Those of other nodes are limited only by
    /// what the log can store.
    pub fn limit_proposals(&self, bytes_max: u64) {
        self.proposal_bytes_max
            .fetch_min(bytes_max, Ordering::Relaxed);
    }

    /// Returns whether this node is an initial member, for [`StartMode::IfInitialMember`].
    pub fn initial_member(&self) -> &InitialMemberFlag {
        self.shared.bootstrap.initial_member()
    }

    /// Returns whether this node has finished its part in initializing the group. Until then the
    /// group needs every one of its members.
    pub fn is_initialized(&self) -> bool {
        let bootstrap = &self.shared.bootstrap;
        bootstrap.is_behind() || bootstrap.may_vote() && self.replica().log.last_index() > 0
    }

    /// Gives up initializing the group with the members that it was opened with, if this node is
    /// still trying to. The node then waits for a leader, or for [`RaftGroup::found`].
    pub fn stop_initializing(&self) {
        self.shared.bootstrap.stop_initializing();
    }

    /// Creates the group with this node as its only member. Does nothing if this node or one of
    /// `others`, which must be all other nodes, has an entry of it. Only one node may call this.
    ///
    /// # Errors
    /// A node did not reply, or the log could not be written.
    pub async fn found(&self, others: &[NodeId]) -> Result<(), String> {
        self.shared.bootstrap.found(others).await
    }

    /// Asks this node and `others` what they have of the group. All other nodes count as removed.
    pub async fn survey(&self, others: &[NodeId]) -> Survey {
        survey::run(self.replica(), &self.shared.bootstrap, others).await
    }

    /// Makes this node the only member if the survey found the majority lost and this node's log the
    /// newest. Entries that only removed nodes had are lost. Those nodes must never return, and no
    /// other node may call this from the start of the survey until this returns.
    pub async fn continue_alone(&self, survey: &Survey) {
        let best = self.replica().node();
        if survey.result() == (SurveyResult::MajorityLost { best }) {
            self.shared.restart_alone(survey.highest_term()).await;
        }
    }

    /// Returns what this node has of the log, for a member whose own is damaged.
    pub fn log_report(&self) -> LogReport {
        self.replica().log.inspect(salvage::report_of)
    }

    /// Returns the leaders of this node's log, for a member whose own has diverged.
    pub fn log_history(&self) -> LogHistory {
        self.replica().log.inspect(|log| {
            let last = log.last_log_id();
            LogHistory::new(log.history_up_to(last), last)
        })
    }

    /// Returns whether this member has crashed, and has not caught up since.
    pub fn may_lack_last_write(&self) -> bool {
        self.shared.bootstrap.may_lack_last_write()
    }

    /// Returns entries for a damaged member, from `last` backwards and above machine index `after`.
    pub fn log_copies(&self, last: LogPosition, after: u64) -> Vec<EntryCopy> {
        self.replica()
            .log
            .inspect(|log| salvage::copies_of(log, last, after))
    }

    /// Returns the group's state machine.
    pub fn machine(&self) -> &Arc<M> {
        &self.shared.machine
    }

    /// Writes the Raft state that must outlive the journal files with entries up to `flushed`.
    /// Returns the index of the last control record that it includes.
    ///
    /// The state includes the entries up to the index that `carried_up_to` returns, so that their files can
    /// be released before they are applied. That index must follow [`LogObserver::truncated`].
    pub fn checkpoint(
        &self,
        flushed: u64,
        carried_up_to: impl FnOnce() -> u64,
        out: &mut Vec<u8>,
    ) -> Option<u64> {
        let applied = self.replica().applied_index();
        self.replica()
            .log
            .save(flushed.min(applied), carried_up_to, out)
    }

    /// Keeps this member from voting until it has caught up, and logs that.
    pub async fn mark_behind(&self, why: &str) {
        self.shared.bootstrap.mark_behind(why).await;
    }

    /// Returns whether the state machine has applied the log up to this index, or to its end if it
    /// is shorter. Uncommitted entries may have been truncated.
    pub fn has_applied(&self, index: u64) -> bool {
        let applied = self.replica().applied_index();
        applied >= index.min(self.replica().log.last_index())
    }

    /// Returns the last applied index and the bytes of the later entries up to `index`, or `None` if
    /// [`Self::has_applied`].
    pub fn unapplied_up_to(&self, index: u64) -> Option<(u64, u64)> {
        let (applied, log) = (self.replica().applied_index(), &self.replica().log);
        (applied < index.min(log.last_index()))
            .then(|| (applied, log.bytes_between(applied, index) as u64))
    }

    /// Returns the size of the entries that are in memory. It takes linear time.
    pub fn log_bytes(&self) -> u64 {
        self.replica().log.bytes() as u64
    }

    /// Purges the log up to `flushed`. Call it when the state machine's checkpoints up to there are
    /// durable. Entries that a member needs after its snapshot are written to scratch storage
    /// instead, which blocks.
    pub fn compact_log(&self, flushed: u64) {
        let shared = &self.shared;
        shared
            .retention
            .compact_log(&shared.replica, &*shared.machine, flushed);
    }

    /// Returns whether this node is the leader and its state machine has been told so.
    pub fn is_leading(&self) -> bool {
        self.shared.leading.load(Ordering::Acquire)
    }

    /// Returns whether this node is the leader and a majority has acknowledged it within the lease,
    /// so that no other node can be.
    pub fn has_quorum_lease(&self) -> bool {
        self.is_leading()
            && !self.shared.transfer.is_in_progress()
            && self.replica().has_lease_now()
    }

    /// Returns the members, if this node is certainly the leader and no change of them is
    /// uncommitted. The members in [`ReplicaGroup::status`] can be outdated or be revoked.
    pub fn committed_members(&self) -> Option<Vec<NodeId>> {
        let metrics = self.replica().raft()?.server_metrics();
        let stored = Arc::clone(&metrics.borrow_watched().membership_config);
        let applied = self.replica().applied_index();
        let is_applied = stored.log_id().is_some_and(|id| id.index < applied);
        match &stored.membership().get_joint_config()[..] {
            [voters] if is_applied && self.has_quorum_lease() => {
                Some(voters.iter().copied().map(NodeId).collect())
            }
            _ => None,
        }
    }

    /// Makes a removed member a learner, which gets the log but has no vote, unless it has left the
    /// cluster. Call it on every node, directly after opening the group.
    pub fn keep_learners(&self) {
        self.replica().keeps_learners.store(true, Ordering::Release);
    }

    /// Returns the voters and the learners, according to this node's log.
    pub fn logged_nodes(&self) -> Vec<NodeId> {
        let Some(raft) = self.replica().raft() else {
            return Vec::new();
        };
        let stored = Arc::clone(&raft.server_metrics().borrow_watched().membership_config);
        let nodes = stored.membership().nodes();
        nodes.map(|(node, _)| NodeId(*node)).collect()
    }

    /// Starts to remove a learner, if this node is the leader and no change is in progress.
    pub fn remove_learner(&self, node: NodeId) {
        if self.committed_members().is_some() {
            self.shared.member_changes.remove_learner(node.0);
        }
    }

    /// Starts to replace another member by `new` once that has caught up. It is one change, so a
    /// failure leaves the group with its old or its new members. Returns false if this node is not
    /// the leader, or if a change is in progress.
    pub fn replace_member(&self, old: NodeId, new: NodeId) -> bool {
        old != self.replica().node()
            && self.committed_members().is_some()
            && self.shared.member_changes.replace_member(old.0, new.0)
    }

    /// Returns whether this node is the leader because the previous one chose it as its successor,
    /// or because its own transfer failed, and has not stepped down since.
    pub fn leads_by_transfer(&self) -> bool {
        let term = self.replica().leading_term();
        term.is_some_and(|term| self.shared.transfer.is_permitted(term))
    }

    /// Returns the leader, as far as this node knows. Returns `None` while the local state machine
    /// is stepping down, because what it does until then is valid and must be reported to the next
    /// leader.
    pub fn leader(&self) -> Option<NodeId> {
        if self.shared.stepping_down.load(Ordering::Acquire) {
            None
        } else {
            self.replica().leader()
        }
    }

    /// Returns a future that completes when the leader or the membership changes.
    pub fn watch(&self) -> Option<impl Future<Output = ()> + Send + use<M>> {
        let change = replica::next_change(&self.replica().raft()?);
        Some(async move {
            // If the group has stopped, the caller sees that when it checks the state.
            change.await;
        })
    }

    /// Stops Raft on this node and abandons the batches in flight.
    pub async fn shutdown(&self) {
        self.replica().log.note_committed();
        self.replica().closed.store(true, Ordering::Release);
        if let Some(raft) = self.replica().raft()
            && let Err(error) = raft.shutdown().await
        {
            tracing::warn!(stream = %self.replica().stream, %error, "failed to stop a replica group cleanly");
        }
        self.shared.abandon_forwarded(None);
        self.shared.abandon_requests();
        let held: Vec<_> = self.shared.held.lock().drain(..).collect();
        for HeldBatch { batch, .. } in held {
            self.shared.refuse(batch.into(), Abandoned::Closed);
        }
    }
}

impl<M: SnapshotMachine> ReplicaGroup<M::Context> for RaftGroup<M> {
    fn propose(&self, batch: Batch<M::Context>) -> Result<u64, ProposeError<M::Context>> {
        let (bytes, bytes_max) = (
            batch.payload.len() as u64,
            self.proposal_bytes_max.load(Ordering::Relaxed),
        );
        if bytes > bytes_max {
            return Err(ProposeError::TooLarge {
                bytes,
                bytes_max,
                batch,
            });
        }
        self.shared.submit(batch);
        Ok(self.replica().log.last_index() + 1)
    }

    fn in_flight(&self) -> usize {
        self.shared.in_flight.load(Ordering::Acquire)
    }

    fn in_flight_when_busy(&self) -> usize {
        let paced = self.shared.pacing.in_flight_max();
        paced.unwrap_or(IN_FLIGHT_WHEN_BUSY)
    }

    fn has_capacity(&self) -> bool {
        self.replica().log.disk().has_capacity()
            && self.shared.held.lock().is_empty()
            && !self.shared.requests.lock().has_unsent()
    }

    fn status(&self) -> GroupStatus {
        let leader = self.replica().leader();
        let role = match leader {
            Some(_) if self.is_leading() => Role::Leader,
            Some(leader) if leader != self.replica().node() => Role::Follower,
            _ => Role::Leaderless,
        };
        GroupStatus {
            role,
            leader,
            term: self.replica().term(),
            votes: self.shared.bootstrap.may_vote(),
            members: self.replica().members().into_iter().map(NodeId).collect(),
            last_index: self.replica().log.last_index(),
            applied_index: self.replica().applied_index(),
        }
    }

    fn commit_index(&self) -> u64 {
        let applied = self.replica().applied_index();
        applied.max(self.replica().log.commit_index())
    }

    fn has_caught_up(&self) -> bool {
        let first = self.replica().first_reported_commit.get();
        self.is_leading() || first.is_some_and(|id| self.replica().applied_index() > id.index)
    }

    fn change_members(&self, change: MemberChange) -> Result<(), MemberError> {
        let mut members = self.replica().members();
        match change {
            MemberChange::Add(node) if !members.insert(node.0) => {
                return Err(MemberError::AlreadyMember(node));
            }
            MemberChange::Remove(node) if !members.remove(&node.0) => {
                return Err(MemberError::NotAMember(node));
            }
            MemberChange::Remove(node) if members.is_empty() => {
                return Err(MemberError::LastMember(node));
            }
            _ => {}
        }
        match self.replica().leader() {
            Some(leader) if leader != self.replica().node() => {
                // The leader looks up only this node in the set, which may otherwise be out of date.
                let (MemberChange::Add(node) | MemberChange::Remove(node)) = change;
                if let Ok(body) = postcard::to_vec(&(&members, node.0)) {
                    self.replica()
                        .send(leader, LinkFrameKind::Members, 0, &body);
                }
            }
            _ => self.shared.member_changes.set_members(members),
        }
        Ok(())
    }

    fn is_lagging(&self, member: NodeId) -> bool {
        let Some(raft) = self.replica().raft() else {
            return false;
        };
        let term = self.replica().leading_term();
        if term.is_some_and(|term| self.shared.cannot_take_over(member, term)) {
            return true;
        }
        let metrics = raft.data_metrics();
        let metrics = metrics.borrow_watched();
        let replicated = metrics
            .replication
            .as_ref()
            .and_then(|all| all.get(&member.0));
        replicated.is_some_and(|replicated| *replicated < metrics.last_applied)
    }

    fn transfer_leader(&self, to: NodeId) -> Result<(), MemberError> {
        if !self.replica().members().contains(&to.0) {
            return Err(MemberError::NotAMember(to));
        }
        match self.replica().leader() {
            Some(leader) if leader != self.replica().node() => {
                if let Ok(body) = postcard::to_vec(&to.0) {
                    // A failed send is treated like a leader that ignores the request.
                    self.replica()
                        .send(leader, LinkFrameKind::TransferRequest, 0, &body);
                }
            }
            _ => Arc::clone(&self.shared).start_transfer(to),
        }
        Ok(())
    }

    fn set_observer(&self, observer: Weak<dyn AppliedObserver>) {
        *self.shared.observer.write() = Some(observer);
    }
}
