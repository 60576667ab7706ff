//! A replica group of several members, as its proposers see it.
//!
//! Whoever leads proposes; the others hand their batches to the leader and hear from it what became
//! of them. While nobody leads, batches wait here, and whoever staged them sees that there is no room.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use openraft::{Config, ServerState, SnapshotPolicy};
use parking_lot::{Mutex, RwLock};
use storage::StreamId;
use tokio::sync::mpsc;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::time::Instant;

use super::adapter::{Adapter, Standing};
use super::bootstrap::{Founding, Newcomer};
use super::election::{self, Ear};
use super::followers::Followers;
use super::force_new_cluster;
use super::former_leaders::FormerLeaders;
use super::forwarding::{Forwarded, Held, Step};
use super::log::{LogDisk, LogNotes, RaftLog};
use super::network::{Network, Sending};
use super::non_member::{Believed, Outside};
use super::replay::ReplayedLog;
use super::snapshot_receive::Arriving;
use super::transfer::Leave;
use super::types::{LogId, Raft};
use crate::group::{
    AppliedObserver, Batch, GroupStatus, MemberChange, MemberError, NodeId, ProposeError,
    ReplicaGroup, Role,
};
use crate::links::{Frame, Kind, Links};
use crate::machine::{Abandoned, SnapshotMachine};

/// How patient the members of a group are with each other.
#[derive(Debug, Clone, Copy)]
pub struct RaftTimes {
    /// A leader shows itself this often.
    pub heartbeat_ms: u64,
    /// A member that hears nothing for a time between these two wants to lead.
    pub election_ms_min: u64,
    /// See `election_ms_min`.
    pub election_ms_max: u64,
}

impl Default for RaftTimes {
    /// A dead leader is replaced within two seconds, and a sync of half a second is no death: a
    /// member waits for the longest of these times and then for one between the two.
    fn default() -> Self {
        Self {
            heartbeat_ms: 200,
            election_ms_min: 450,
            election_ms_max: 800,
        }
    }
}

/// With whom a node takes part in a group.
#[derive(Debug, Clone, Copy)]
pub enum Beginning<'a> {
    /// With the members that the log names. A group that nobody knows yet begins with these, which must
    /// be the same on each of them.
    With(&'a [NodeId]),
    /// The same, but the group begins with this node only if that other one did.
    After(&'a Founding, &'a [NodeId]),
    /// The other members are gone for good, and this node goes on without them. Loses what only they had.
    Alone,
}

/// How long the leader may take to say what became of a batch.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(20);

/// Entries that stay in memory, beyond the journal, for a member that is being sent a snapshot.
const KEPT_FOR_SNAPSHOT_BYTES_MAX: usize = 512 << 20;
/// How often a group looks whether anything has changed that nobody tells it.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// A replica group with members on several nodes.
pub struct RaftGroup<M: SnapshotMachine> {
    shared: Arc<Shared<M>>,
}

pub(super) struct Shared<M: SnapshotMachine> {
    pub(super) this: Weak<Self>,
    pub(super) stream: StreamId,
    pub(super) machine: Arc<M>,
    pub(super) links: Arc<Links>,
    pub(super) log: RaftLog,
    raft: OnceLock<Raft>,
    proposals: OnceLock<mpsc::UnboundedSender<Step>>,
    pub(super) standing: Mutex<Standing>,
    /// Copy of the standing, to be read without its lock.
    pub(super) leading: AtomicBool,
    /// Whether this node leads no more and its machine is still being told.
    pub(super) letting_go: AtomicBool,
    /// Without word from a majority for so long, another member may lead already.
    pub(super) lease_ms: u64,
    pub(super) ear: Ear,
    pub(super) outside: Outside,
    pub(super) newcomer: Newcomer,
    pub(super) closed: AtomicBool,
    /// Whether leadership is on its way to another member: nothing is proposed meanwhile.
    pub(super) transferring: AtomicBool,
    pub(super) leave: Leave,
    followers: Followers,
    /// Whether a change of the members is under way: one at a time.
    pub(super) changing_members: AtomicBool,
    /// Whether a removal has been asked for meanwhile: it does not wait until a new member has caught up.
    pub(super) removal_waits: AtomicBool,
    pub(super) in_flight: AtomicUsize,
    pub(super) applied_index: AtomicU64,
    /// Machine index up to which the machine's checkpoints go.
    pub(super) covered: AtomicU64,
    /// Batches that nobody can take at the moment, in their order. Bounded by the proposer (see
    /// `Staging`).
    pub(super) held: Mutex<VecDeque<Held<M::Context>>>,
    /// Batches at the leader, by their numbers.
    pub(super) forwarded: Mutex<BTreeMap<u64, Forwarded<M::Context>>>,
    pub(super) former: Mutex<FormerLeaders>,
    /// Batches that came from other nodes while leadership was on its way. Bounded by their proposers.
    pub(super) asked: Mutex<Vec<(NodeId, Frame)>>,
    pub(super) arriving: Arriving,
    sending: Sending,
    observer: RwLock<Option<Weak<dyn AppliedObserver>>>,
}

impl<M: SnapshotMachine> fmt::Debug for RaftGroup<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RaftGroup")
            .field("stream", &self.shared.stream)
            .finish_non_exhaustive()
    }
}

impl<M: SnapshotMachine> RaftGroup<M> {
    /// Opens the group on this node. The machine must have been brought to what its checkpoints cover,
    /// and no further.
    ///
    /// # Errors
    /// openraft does not start, with its reason.
    pub async fn open(
        replayed: ReplayedLog,
        machine: Arc<M>,
        links: &Arc<Links>,
        disk: Arc<dyn LogDisk>,
        notes: Arc<dyn LogNotes>,
        times: RaftTimes,
        beginning: Beginning<'_>,
    ) -> Result<Arc<Self>, String> {
        let here = [links.node()];
        let (members, after) = match beginning {
            Beginning::With(members) => (members, None),
            Beginning::After(founding, members) => (members, Some(founding.clone())),
            Beginning::Alone => (&here[..], None),
        };
        let stream = replayed.stream();
        let covered = replayed.covered();
        let is_restored = replayed.is_restored;
        let mut state = replayed.into_state();
        state.resign(links.node());
        let log = RaftLog::new(stream, state, disk, notes);
        if is_restored {
            let logged = log.set_behind(true).await;
            logged.map_err(|error| error.to_string())?;
        }
        if let Beginning::Alone = beginning {
            let alone = force_new_cluster::stand_alone(&log, links.node()).await;
            alone.map_err(|error| error.to_string())?;
        }
        let remembers_nothing = log.is_blank() && !log.is_behind();
        let newcomer = Newcomer::new(remembers_nothing, log.is_behind(), members);
        let shared = Arc::new_cyclic(|this| Shared {
            this: Weak::clone(this),
            stream,
            machine,
            links: Arc::clone(links),
            log,
            raft: OnceLock::new(),
            proposals: OnceLock::new(),
            standing: Mutex::default(),
            leading: AtomicBool::new(false),
            letting_go: AtomicBool::new(false),
            lease_ms: times.election_ms_max,
            ear: Ear::default(),
            outside: Outside::default(),
            newcomer,
            closed: AtomicBool::new(false),
            transferring: AtomicBool::new(false),
            leave: Leave::default(),
            followers: Followers::default(),
            changing_members: AtomicBool::new(false),
            removal_waits: AtomicBool::new(false),
            in_flight: AtomicUsize::new(0),
            applied_index: AtomicU64::new(covered),
            covered: AtomicU64::new(covered),
            held: Mutex::default(),
            asked: Mutex::default(),
            forwarded: Mutex::default(),
            former: Mutex::default(),
            arriving: Arriving::default(),
            sending: Sending::default(),
            observer: RwLock::new(None),
        });
        let raft = shared.start(times).await?;
        let inbound: Weak<Shared<M>> = Arc::downgrade(&shared);
        links.register(stream, inbound);
        if remembers_nothing {
            tokio::spawn(Arc::clone(&shared).find_part(raft, members.to_vec(), after));
        } else if !shared.newcomer.is_behind() {
            shared.begin(&raft, members).await?;
        }
        Ok(Arc::new(Self { shared }))
    }

    /// See [`Beginning::After`].
    pub fn founding(&self) -> &Founding {
        &self.shared.newcomer.founding
    }

    /// Whether the group has begun, as far as that is up to this node. Before, it needs every one of its members.
    pub fn has_begun(&self) -> bool {
        let newcomer = &self.shared.newcomer;
        newcomer.is_behind() || newcomer.may_vote() && self.shared.log.last_index() > 0
    }

    /// The machine of the group.
    pub fn machine(&self) -> &Arc<M> {
        &self.shared.machine
    }

    /// Writes what must outlive journal files that hold entries up to `flushed`. Answers the last
    /// control record that is in it.
    pub fn checkpoint(&self, flushed: u64, out: &mut Vec<u8>) -> Option<u64> {
        let applied = self.shared.applied_index.load(Ordering::Acquire);
        self.shared.log.save(flushed.min(applied), out)
    }

    /// Whether the machine has applied everything up to this index, as far as the log still has it: entries
    /// that were never committed may have been replaced.
    pub fn has_applied(&self, index: u64) -> bool {
        let applied = self.shared.applied_index.load(Ordering::Acquire);
        applied >= index.min(self.shared.log.last_index())
    }

    /// The machine's checkpoints up to `flushed` are durable: the log lets go of what they cover.
    pub fn covered(&self, flushed: u64) {
        // Who gets a snapshot needs all that has come since it began, or the next one.
        if self.shared.sending.try_write().is_err()
            && self.shared.log.bytes() < KEPT_FOR_SNAPSHOT_BYTES_MAX
        {
            return;
        }
        let applied = self.shared.applied_index.load(Ordering::Acquire);
        let covered = flushed.min(applied);
        if self.shared.covered.fetch_max(covered, Ordering::AcqRel) >= covered {
            return;
        }
        let Some(raft) = self.shared.raft() else {
            return;
        };
        self.shared.links.runtime().spawn(async move {
            if let Err(error) = raft.trigger().snapshot().await {
                tracing::debug!(%error, "skipped log truncation: the replica group is stopping");
            }
        });
    }

    /// Whether this node leads and its machine knows it.
    pub fn is_leading(&self) -> bool {
        self.shared.leading.load(Ordering::Acquire)
    }

    /// Whether this node leads and a majority has said so lately: nobody else does.
    pub fn leads_surely(&self) -> bool {
        self.is_leading() && !self.shared.is_transferring() && self.shared.is_followed()
    }

    /// Who leads, as far as this node knows. Nobody while this node's machine is still letting go: what it does
    /// until then counts, and the next leader must hear of it.
    pub fn leader(&self) -> Option<NodeId> {
        match self.shared.letting_go.load(Ordering::Acquire) {
            true => None,
            false => self.shared.leader(),
        }
    }

    /// Waits for a change of the leader, or of the members.
    pub fn watch(&self) -> Option<impl Future<Output = ()> + Send + use<M>> {
        let mut metrics = self.shared.raft()?.server_metrics();
        metrics.mark_unchanged();
        Some(async move {
            // An error means that the group has ended; whoever waits looks and sees.
            let _ = metrics.changed().await;
        })
    }

    /// Ends the consensus on this node. What is in flight is abandoned.
    pub async fn shutdown(&self) {
        self.shared.log.note_committed();
        self.shared.closed.store(true, Ordering::Release);
        if let Some(raft) = self.shared.raft()
            && let Err(error) = raft.shutdown().await
        {
            tracing::warn!(stream = %self.shared.stream, %error, "failed to stop a replica group cleanly");
        }
        self.shared.give_up_forwarded(None);
        let held: Vec<_> = self.shared.held.lock().drain(..).collect();
        for Held { batch, .. } in held {
            self.shared.refuse(batch.into(), Abandoned::Closed);
        }
    }
}

impl<M: SnapshotMachine> Shared<M> {
    async fn start(self: &Arc<Self>, times: RaftTimes) -> Result<Raft, String> {
        let config = Config {
            cluster_name: format!("group-{}", self.stream.0),
            heartbeat_interval: times.heartbeat_ms,
            // What openraft draws between these goes unused: elections are begun by `election`. The
            // one is how long a vote may take, the other the lease of a leader.
            enable_elect: false,
            election_timeout_min: times.election_ms_max - 1,
            election_timeout_max: times.election_ms_max,
            install_snapshot_timeout: 60_000,
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: 0,
            // A member is fed entries as long as the log has them.
            replication_lag_threshold: u64::MAX,
            ..Config::default()
        };
        let config = config.validate().map_err(|error| error.to_string())?;
        let network = Network {
            links: Arc::clone(&self.links),
            stream: self.stream,
            leave: self.leave.clone(),
            followers: self.followers.clone(),
            sending: Arc::clone(&self.sending),
        };
        let raft = Adapter::new(self.clone())
            .start_raft(self.links.node(), config, network)
            .await
            .map_err(|error| error.to_string())?;
        let (sender, receiver) = mpsc::unbounded_channel();
        let set = self.raft.set(raft.clone()).is_ok() && self.proposals.set(sender).is_ok();
        debug_assert!(set, "a group is started once");
        tokio::spawn(propose_in_order(raft.clone(), receiver));
        tokio::spawn(follow_leader(Arc::downgrade(self), raft.clone()));
        tokio::spawn(election::hold_elections(
            Arc::downgrade(self),
            raft.clone(),
            times,
        ));
        Ok(raft)
    }

    pub(super) async fn begin(&self, raft: &Raft, members: &[NodeId]) -> Result<(), String> {
        let here = self.links.node();
        if !members.contains(&here) || self.log.last_index() > 0 {
            return Ok(());
        }
        let members: BTreeSet<u64> = members.iter().map(|node| node.0).collect();
        match raft.initialize(members).await {
            Ok(()) => Ok(()),
            // The others were faster: their first entries are here already.
            Err(error) if self.log.last_index() > 0 => {
                tracing::debug!(%error, "replica group was already initialized by another node");
                Ok(())
            }
            Err(error) => match raft.is_initialized().await {
                Ok(true) => Ok(()),
                // Somebody asked for a vote first: it will send its entries.
                _ if raft.metrics().borrow().current_term > 0 => Ok(()),
                _ => Err(error.to_string()),
            },
        }
    }

    pub(super) fn raft(&self) -> Option<Raft> {
        self.raft.get().cloned()
    }

    /// The term in which this node leads, as the consensus sees it.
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

    /// The last entry that is applied here, if it is of this term. Then so is all that earlier terms have committed.
    pub(super) fn applied_in(&self, term: u64) -> Option<LogId> {
        let applied = self.raft.get()?.data_metrics().borrow().last_applied;
        applied.filter(|last| last.leader_id.term == term)
    }

    /// Whether a majority has answered this leader lately. The others elect nobody before.
    pub(super) fn has_lease(&self) -> bool {
        let Some(raft) = self.raft.get() else {
            return false;
        };
        let silent_ms = raft.data_metrics().borrow().millis_since_quorum_ack;
        silent_ms.is_none_or(|ms| ms < self.lease_ms)
    }

    /// As `has_lease`, at this very moment.
    fn is_followed(&self) -> bool {
        let (Some(raft), Some(term)) = (self.raft.get(), self.leading_term()) else {
            return false;
        };
        let members = Arc::clone(&raft.server_metrics().borrow().membership_config);
        let (leader, lease) = (
            (self.links.node().0, term),
            Duration::from_millis(self.lease_ms),
        );
        // While the members change there are two sets of them.
        let mut sets = members.membership().get_joint_config().iter();
        sets.all(|voters| self.followers.are_majority(voters, leader, lease))
    }

    pub(super) fn leader(&self) -> Option<NodeId> {
        self.leadership().map(|(leader, _)| leader)
    }

    /// Who leads, and in which term.
    pub(super) fn leadership(&self) -> Option<(NodeId, u64)> {
        let metrics = self.raft.get()?.server_metrics();
        let (leader, term) = {
            let metrics = metrics.borrow();
            (metrics.current_leader, metrics.vote.leader_id().get_term())
        };
        match self.outside.leader(term) {
            Some(Believed { leader, term, .. }) => Some((leader, term)),
            None => leader.map(|leader| (NodeId(leader), term)),
        }
    }

    pub(super) fn hand_to_raft(&self, step: Step) {
        if let Some(proposals) = self.proposals.get()
            && let Err(unsent) = proposals.send(step)
        {
            // Dropping it tells its source, which must not happen under the caller's locks.
            self.links.runtime().spawn(async move { drop(unsent) });
        }
    }

    pub(super) fn tell_observer(&self) {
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
        let known: BTreeSet<u64> = own.membership().voter_ids().collect();
        // It may have been taken in since.
        if let Some(believed) = self.outside.leader(self.term())
            && believed
                .committed
                .is_none_or(|last| Some(last) >= *own.log_id())
        {
            return believed.members;
        }
        match self.outside.last_members() {
            shown if !shown.is_empty() && !known.contains(&self.links.node().0) => shown,
            _ => known,
        }
    }
}

/// Hands commands to openraft in the order in which they were proposed.
async fn propose_in_order(raft: Raft, mut steps: mpsc::UnboundedReceiver<Step>) {
    // openraft complains of answers that nobody takes.
    let mut answers = VecDeque::new();
    while let Some(step) = steps.recv().await {
        let command = match step {
            Step::Propose(command) => command,
            Step::Tell(taken) => {
                // It is asked behind the batches. A group that has ended took all that it will.
                let _ = raft.with_raft_state(|_| ()).await;
                let _ = taken.send(());
                continue;
            }
        };
        // A failure reaches the source through the command itself.
        match raft.client_write_ff(command).await {
            Ok(answer) => answers.push_back(answer),
            Err(error) => tracing::debug!(%error, "dropped a batch: the replica group has stopped"),
        }
        while let Some(front) = answers.front_mut()
            && !matches!(front.try_recv(), Err(TryRecvError::Empty))
        {
            answers.pop_front();
        }
    }
}

/// Tells the machine and the proposers when the leader changes.
async fn follow_leader<M: SnapshotMachine>(group: Weak<Shared<M>>, raft: Raft) {
    let mut metrics = raft.server_metrics();
    let mut last_leader = None;
    loop {
        metrics.mark_unchanged();
        let Some(shared) = group.upgrade() else {
            return;
        };
        let leader = shared.leader();
        shared.show_outside();
        shared.settle_standing(&mut shared.standing.lock());
        if leader != last_leader {
            tracing::info!(stream = %shared.stream, leader = leader.map(|node| node.0), "leader");
            shared
                .former
                .lock()
                .replaced(last_leader, leader, Instant::now());
            last_leader = leader;
        }
        if !shared.closed.load(Ordering::Acquire) {
            shared.log.note_committed();
        }
        shared.finish_change(&raft);
        shared.give_up_replaced();
        // The answer may have been lost on its way.
        shared.give_up(|batch| batch.since.elapsed() > ANSWER_TIME_MAX);
        shared.release_held();
        // A link that comes up later is noticed by the clock.
        let next = shared.links.next_look(LOOK_EVERY);
        drop(shared);
        let changed = tokio::time::timeout_at(next, metrics.changed()).await;
        if let Ok(Err(_)) = changed {
            break;
        }
    }
    if let Some(shared) = group.upgrade()
        && !shared.closed.load(Ordering::Acquire)
        && let Err(why) = raft.with_raft_state(|_| ()).await
    {
        let why = format!(
            "the replica group of stream {} has stopped: {why}",
            shared.stream
        );
        tracing::error!("{why}");
        shared.machine.fail(&why);
    }
}

impl<M: SnapshotMachine> ReplicaGroup<M::Context> for RaftGroup<M> {
    fn propose(&self, batch: Batch<M::Context>) -> Result<u64, ProposeError<M::Context>> {
        let (bytes, bytes_max) = (
            batch.payload.len() as u64,
            self.shared.log.disk().record_bytes_max(),
        );
        if bytes > bytes_max {
            return Err(ProposeError::TooLarge {
                bytes,
                bytes_max,
                batch,
            });
        }
        self.shared.take(batch);
        Ok(self.shared.log.last_index() + 1)
    }

    fn in_flight(&self) -> usize {
        self.shared.in_flight.load(Ordering::Acquire)
    }

    fn has_room(&self) -> bool {
        self.shared.log.disk().has_room() && self.shared.held.lock().is_empty()
    }

    fn status(&self) -> GroupStatus {
        let leader = self.shared.leader();
        let role = match leader {
            Some(_) if self.is_leading() => Role::Leader,
            Some(leader) if leader != self.shared.links.node() => Role::Follower,
            _ => Role::Leaderless,
        };
        GroupStatus {
            role,
            leader,
            term: self.shared.term(),
            votes: self.shared.newcomer.may_vote(),
            members: self.shared.members().into_iter().map(NodeId).collect(),
            last_index: self.shared.log.last_index(),
            applied_index: self.shared.applied_index.load(Ordering::Acquire),
        }
    }

    fn commit_index(&self) -> u64 {
        let applied = self.shared.applied_index.load(Ordering::Acquire);
        applied.max(self.shared.log.commit_index())
    }

    fn change_members(&self, change: MemberChange) -> Result<(), MemberError> {
        let mut members = self.shared.members();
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
        match self.shared.leader() {
            Some(leader) if leader != self.shared.links.node() => {
                // The set is for leaders of the release before: this node's may be out of date.
                let (MemberChange::Add(node) | MemberChange::Remove(node)) = change;
                if let Ok(body) = postcard::to_stdvec(&(&members, node.0)) {
                    let stream = self.shared.stream;
                    self.shared
                        .links
                        .send(leader, Kind::Members, stream, 0, &body);
                }
            }
            _ => self.shared.set_members(members),
        }
        Ok(())
    }

    fn transfer_leader(&self, to: NodeId) -> Result<(), MemberError> {
        if !self.shared.members().contains(&to.0) {
            return Err(MemberError::NotAMember(to));
        }
        let links = &self.shared.links;
        match self.shared.leader() {
            Some(leader) if leader != links.node() => {
                if let Ok(body) = postcard::to_stdvec(&to.0) {
                    // A leader that cannot be told is as good as one that does not do it.
                    links.send(leader, Kind::HandOver, self.shared.stream, 0, &body);
                }
            }
            _ => Arc::clone(&self.shared).hand_over(to),
        }
        Ok(())
    }

    fn observe(&self, observer: Weak<dyn AppliedObserver>) {
        *self.shared.observer.write() = Some(observer);
    }
}
