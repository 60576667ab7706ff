//! Tests of the openraft behaviour that the workarounds rely on. Each runs openraft as node 1 on a
//! paused clock, with the real log, and plays the other members itself.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::error::{
    Fatal, NetworkError, RPCError, RaftError, ReplicationClosed, StreamingError,
};
use openraft::network::{RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::AppendEntriesResponse::{Conflict, PartialSuccess, Success};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::storage::RaftStateMachine;
use openraft::{
    Config, EmptyNode, EntryPayload, Membership, RaftSnapshotBuilder, ServerState, Snapshot,
};
use parking_lot::Mutex;
use storage::{LogStreamId, Position};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{advance, timeout};

use super::forged;
use crate::raft::log::RaftLog;
use crate::raft::types::{
    Command, Entry, LeaderId, LogId, Raft, SnapshotContent, SnapshotMeta, StorageError,
    StoredMembership, TypeConfig, Vote,
};
use crate::raft::{LogDisk, LogDone, LogObserver, ReplayedLog};

const HEARTBEAT_MS: u64 = 200;
const LEASE_MS: u64 = 800;
/// A paused clock advances only when every task waits, so what has not happened by then needs a
/// timer or a reply.
const IDLE: Duration = Duration::from_millis(10);

type Request = AppendEntriesRequest<TypeConfig>;
type Response = AppendEntriesResponse<u64>;
type Call = (Request, oneshot::Sender<Response>);
type CallError = RPCError<u64, EmptyNode, RaftError<u64>>;

/// A disk whose records become durable at once, unless it is stalled.
#[derive(Default)]
struct Disk(Mutex<Option<Vec<LogDone>>>);

impl Disk {
    fn stall(&self) {
        *self.0.lock() = Some(Vec::new());
    }

    fn resume(&self) {
        let waiting = self.0.lock().take();
        for done in waiting.unwrap() {
            done(Ok(None));
        }
    }
}

impl LogDisk for Disk {
    fn append(&self, _: LogStreamId, _: u64, _: Bytes, done: LogDone) {
        let mut stalled = self.0.lock();
        if let Some(waiting) = stalled.as_mut() {
            waiting.push(done);
        } else {
            // The caller holds a lock that `done` takes.
            tokio::spawn(async move { done(Ok(None)) });
        }
    }

    fn has_capacity(&self) -> bool {
        true
    }

    fn record_bytes_max(&self) -> u64 {
        u64::MAX
    }
}

impl LogObserver for Disk {
    fn durable(&self, _: Position, _: Option<u64>) {}
}

/// A state machine without state or snapshots.
struct Stateless;

impl RaftSnapshotBuilder<TypeConfig> for Stateless {
    async fn build_snapshot(&mut self) -> Result<Snapshot<TypeConfig>, StorageError> {
        panic!("no test builds a snapshot")
    }
}

impl RaftStateMachine<TypeConfig> for Stateless {
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), StorageError> {
        Ok((None, StoredMembership::default()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<()>, StorageError>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        Ok(vec![(); entries.into_iter().count()])
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        Self
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<SnapshotContent>, StorageError> {
        panic!("no test receives a snapshot")
    }

    async fn install_snapshot(
        &mut self,
        _: &SnapshotMeta,
        _: Box<SnapshotContent>,
    ) -> Result<(), StorageError> {
        panic!("no test installs a snapshot")
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<TypeConfig>>, StorageError> {
        Ok(None)
    }
}

/// The other members. They grant every vote, and pass `AppendEntries` to the test.
#[derive(Clone)]
struct Peers(mpsc::UnboundedSender<Call>);

impl RaftNetworkFactory<TypeConfig> for Peers {
    type Network = Self;

    async fn new_client(&mut self, _: u64, _: &EmptyNode) -> Self {
        self.clone()
    }
}

impl RaftNetwork<TypeConfig> for Peers {
    async fn append_entries(
        &mut self,
        request: Request,
        _: RPCOption,
    ) -> Result<Response, CallError> {
        let (reply, response) = oneshot::channel();
        // If the test has ended, this drops `reply`.
        let _ = self.0.send((request, reply));
        Ok(response.await.map_err(|error| NetworkError::new(&error))?)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<u64>,
        _: RPCOption,
    ) -> Result<VoteResponse<u64>, CallError> {
        Ok(VoteResponse::new(request.vote, None, true))
    }

    async fn full_snapshot(
        &mut self,
        _: Vote,
        _: Snapshot<TypeConfig>,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<u64>, StreamingError<TypeConfig, Fatal<u64>>> {
        panic!("no test sends a snapshot")
    }
}

/// Node 1. It starts no election and sends no heartbeat by itself.
struct Member {
    raft: Raft,
    log: RaftLog,
    disk: Arc<Disk>,
    calls: mpsc::UnboundedReceiver<Call>,
}

/// Returns the id of an entry that `leader` appended as the leader of term 1.
fn id(leader: u64, index: u64) -> LogId {
    LogId::new(LeaderId::new(1, leader), index)
}

/// Returns the previous entry of a request, and its entries.
fn range(request: &Request) -> (Option<LogId>, Vec<LogId>) {
    let entries = request.entries.iter().map(|entry| entry.log_id);
    (request.prev_log_id, entries.collect())
}

impl Member {
    async fn start() -> Self {
        let config = Config {
            heartbeat_interval: HEARTBEAT_MS,
            election_timeout_min: LEASE_MS - 1,
            election_timeout_max: LEASE_MS,
            enable_elect: false,
            enable_heartbeat: false,
            ..Config::default()
        };
        let config = Arc::new(config.validate().unwrap());
        let disk = Arc::new(Disk::default());
        let state = ReplayedLog::new(LogStreamId(1), None).unwrap().into_state();
        let log = RaftLog::new(LogStreamId(1), state, disk.clone(), disk.clone());
        let (sender, calls) = mpsc::unbounded_channel();
        let raft = Raft::new(1, config, Peers(sender), log.clone(), Stateless).await;
        Self {
            raft: raft.unwrap(),
            log,
            disk,
            calls,
        }
    }

    /// Returns a follower of node 2 with the entries 0 to 3, none of them committed.
    async fn follower() -> Self {
        let member = Self::start().await;
        let voters = Membership::new(vec![BTreeSet::from([1, 2, 3])], ());
        let mut entries = vec![Entry {
            log_id: LogId::default(),
            payload: EntryPayload::Membership(voters),
        }];
        entries.extend((1..=3).map(|index| Entry {
            log_id: id(2, index),
            payload: EntryPayload::Blank,
        }));
        let request = Request {
            vote: Vote::new_committed(1, 2),
            prev_log_id: None,
            entries,
            leader_commit: None,
        };
        assert_eq!(member.receive(request).await, Success);
        member
    }

    /// Returns the leader of nodes 1 and 2, which have committed the entries 0 and 1.
    async fn leader() -> Self {
        let mut member = Self::start().await;
        let voters = BTreeSet::from([1_u64, 2]);
        member.raft.initialize(voters).await.unwrap();
        member.accept_all().await;
        assert_eq!(member.role().await, (true, Vote::new_committed(1, 1)));
        assert_eq!(member.committed().await, Some(id(1, 1)));
        member
    }

    async fn receive(&self, request: Request) -> Response {
        self.raft.append_entries(request).await.unwrap()
    }

    async fn grants(&self, request: VoteRequest<u64>) -> bool {
        self.raft.vote(request).await.unwrap().vote_granted
    }

    /// Proposes a batch. The log reports it early if it is this node's own.
    async fn propose(&self, is_own: bool) {
        let command = Command {
            payload: Bytes::new(),
            proposal: is_own.then(|| Arc::new(()) as _),
        };
        drop(self.raft.client_write_ff(command).await.unwrap());
    }

    async fn next_call(&mut self) -> Option<Call> {
        timeout(IDLE, self.calls.recv()).await.ok().flatten()
    }

    async fn accept_all(&mut self) {
        while let Some((_, reply)) = self.next_call().await {
            reply.send(Success).unwrap();
        }
    }

    /// Returns whether it leads, and its vote.
    async fn role(&self) -> (bool, Vote) {
        let role = self.raft.with_raft_state(|state| {
            (state.server_state == ServerState::Leader, *state.vote_ref())
        });
        role.await.unwrap()
    }

    async fn committed(&self) -> Option<LogId> {
        let committed = self.raft.with_raft_state(|state| state.committed);
        committed.await.unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn append_request_sets_the_vote_despite_a_lease_and_keeps_the_log() {
    let member = Member::follower().await;
    let (vote, last) = (Vote::new(2, 3), Some(id(2, 3)));
    assert!(!member.grants(VoteRequest::new(vote, last)).await);
    assert_eq!(member.receive(forged::vote_adoption(vote)).await, Conflict);
    assert_eq!(
        (member.log.vote(), member.log.last_log_id()),
        (Some(vote), last)
    );
    assert!(member.grants(VoteRequest::new(vote, last)).await);
}

#[tokio::test(start_paused = true)]
async fn leader_campaigns_only_after_it_has_adopted_a_vote_for_nobody() {
    let mut member = Member::leader().await;
    member.raft.trigger().elect().await.unwrap();
    assert_eq!(member.role().await, (true, Vote::new_committed(1, 1)));

    let nobody = forged::vote_for_nobody(2);
    assert_eq!(
        member.receive(forged::vote_adoption(nobody)).await,
        Conflict
    );
    assert_eq!(member.role().await, (false, nobody));
    let late_candidate = VoteRequest::new(Vote::new(2, 2), Some(id(1, 1)));
    assert!(!member.grants(late_candidate).await);

    member.raft.trigger().elect().await.unwrap();
    member.accept_all().await;
    assert_eq!(member.role().await, (true, Vote::new_committed(3, 1)));
}

#[tokio::test(start_paused = true)]
async fn leader_steps_down_for_a_candidate_that_does_not_exist() {
    let mut member = Member::leader().await;
    advance(Duration::from_millis(2 * LEASE_MS)).await;
    // The leader's own lease runs from its election, and acknowledgements do not renew it.
    member.propose(false).await;
    member.accept_all().await;
    assert!(member.grants(forged::step_down_request(5)).await);
    assert_eq!(member.role().await, (false, forged::vote_for_nobody(5)));
}

#[tokio::test(start_paused = true)]
async fn heartbeat_commits_no_further_than_its_previous_entry() {
    let member = Member::follower().await;
    let next_leader = Vote::new_committed(2, 3);
    for previous in [None, Some(id(2, 1))] {
        let heartbeat = forged::heartbeat(next_leader, previous, Some(id(2, 3)));
        assert_eq!(member.receive(heartbeat).await, Success);
        assert_eq!(member.committed().await, previous);
    }
    assert_eq!(member.log.last_log_id(), Some(id(2, 3)));
}

#[tokio::test(start_paused = true)]
async fn conflicting_heartbeat_truncates_only_from_its_previous_entry() {
    let member = Member::follower().await;
    let previous = Some(forged::unmatched_log_id(3));
    let heartbeat = forged::heartbeat(Vote::new_committed(2, 3), previous, Some(id(2, 3)));
    assert_eq!(member.receive(heartbeat).await, Conflict);
    assert_eq!(member.log.last_log_id(), Some(id(2, 2)));
    assert_eq!(member.committed().await, None);
}

#[tokio::test(start_paused = true)]
async fn entries_block_heartbeats_and_are_repeated_after_a_partial_success() {
    let mut member = Member::leader().await;
    member.propose(false).await;
    let (request, reply) = member.next_call().await.unwrap();
    member.raft.trigger().heartbeat().await.unwrap();
    assert!(member.next_call().await.is_none());

    let beside = forged::heartbeat_beside(&request).unwrap();
    reply.send(PartialSuccess(beside.prev_log_id)).unwrap();
    let (repeated, _reply) = member.next_call().await.unwrap();
    assert_eq!(range(&repeated), (Some(id(1, 1)), vec![id(1, 2)]));
    assert_eq!(member.committed().await, Some(id(1, 1)));
}

#[tokio::test(start_paused = true)]
async fn unanswered_entries_are_dropped_and_repeated_after_a_heartbeat_interval() {
    let mut member = Member::leader().await;
    member.propose(false).await;
    let (request, mut reply) = member.next_call().await.unwrap();
    let interval = Duration::from_millis(HEARTBEAT_MS);
    assert!(timeout(interval - IDLE, reply.closed()).await.is_err());
    assert!(timeout(2 * IDLE, reply.closed()).await.is_ok());
    let (repeated, _reply) = member.next_call().await.unwrap();
    assert_eq!(range(&repeated), range(&request));
}

#[tokio::test(start_paused = true)]
async fn commit_notice_delays_the_next_entries_which_carry_the_same_commit_index() {
    let mut member = Member::leader().await;
    let first = Some(id(1, 2));
    member.propose(false).await;
    let (_, reply) = member.next_call().await.unwrap();
    reply.send(Success).unwrap();
    let (notice, reply) = member.next_call().await.unwrap();
    assert_eq!(
        (range(&notice), notice.leader_commit),
        ((first, vec![]), first)
    );

    member.propose(false).await;
    assert!(member.next_call().await.is_none());
    reply.send(Success).unwrap();
    let (next, _reply) = member.next_call().await.unwrap();
    assert_eq!(
        (range(&next), next.leader_commit),
        ((first, vec![id(1, 3)]), first)
    );
    // The success of the notice has acknowledged no further entry.
    assert_eq!(member.committed().await, first);
}

#[tokio::test(start_paused = true)]
async fn leader_replicates_an_entry_only_after_it_is_reported_as_written() {
    let mut member = Member::leader().await;
    member.disk.stall();
    member.propose(false).await;
    assert!(member.next_call().await.is_none());
    member.disk.resume();
    let (request, _reply) = member.next_call().await.unwrap();
    assert_eq!(range(&request), (Some(id(1, 1)), vec![id(1, 2)]));
}

/// This is why `network` holds back a follower's acknowledgement until the leader has written.
#[tokio::test(start_paused = true)]
async fn entry_that_is_reported_early_commits_before_it_is_written() {
    let mut member = Member::leader().await;
    member.disk.stall();
    member.propose(true).await;
    let (request, reply) = member.next_call().await.unwrap();
    assert_eq!(range(&request), (Some(id(1, 1)), vec![id(1, 2)]));
    assert_eq!(member.committed().await, Some(id(1, 1)));
    reply.send(Success).unwrap();
    member.accept_all().await;
    assert_eq!(member.committed().await, Some(id(1, 2)));
    let written = member.log.parallel_writes().wait_until_written(2);
    assert!(timeout(IDLE, written).await.is_err());
}
