//! Fuzz harness: sends frames to node 1 of a replica group of three, which runs openraft on a
//! paused clock and an in-memory disk.
//!
//! ```text
//! input = step*
//! step  = sender u8 · kind u8 · length u8 · body
//! ```
//!
//! An even sender is node 2 and an odd one node 3. From 128 on, the body is the whole frame. With
//! bit 6 of the sender, the next frame arrives before the node has handled this one. A reply gets
//! the number of each call to its sender since the previous reply.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use openraft::EntryPayload;
use parking_lot::Mutex;
use serde::Serialize;
use storage::{FileId, LogStreamId, Position};

use super::announcement::Announcement;
use super::control::{self, ControlRecord};
use super::encoding::{AppendReply, Eligibility, Encoded, GroupStopped};
use super::network::SnapshotPiece;
use super::types::{
    Append, Command, Entry, LeaderId, LogId, Membership, SnapshotMeta, StoredMembership, Vote,
    VoteRequest, VoteResponse, leader_id,
};
use super::{LogDisk, LogDone, LogObserver, RaftGroup, RaftTimeouts, ReplayedLog, StartMode};
use crate::group::NodeId;
use crate::links::{Frame, LinkFrameKind, Links, Transport};
use crate::machine::{Abandoned, CommittedEntry, FatalError, SnapshotMachine, StateMachine};

const STREAM: LogStreamId = LogStreamId(1);
const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
/// All steps together take less time than any of the group's randomized timers.
const STEPS_MAX: usize = 32;
const STEP_TIME: Duration = Duration::from_millis(3);
/// The bit of a step's sender that omits the pause after it.
const NO_PAUSE: u8 = 64;
const RECORD_BYTES_MAX: u64 = 100;

/// The machine, disk and network of the node under test.
#[derive(Default)]
struct Environment {
    has_applied: AtomicBool,
    failure: Mutex<Option<FatalError>>,
    calls: Mutex<HashMap<NodeId, Vec<u64>>>,
}

impl StateMachine for Environment {
    type Context = ();

    fn apply(&self, _entry: CommittedEntry, _contexts: Vec<()>) -> Bytes {
        self.has_applied.store(true, Ordering::Relaxed);
        Bytes::new()
    }

    fn abandon(&self, _payload: Bytes, _contexts: Vec<()>, _why: Abandoned) {}

    fn fail(&self, why: FatalError) {
        *self.failure.lock() = Some(why);
    }
}

impl SnapshotMachine for Environment {
    type Error = io::Error;

    fn snapshot(&self, chunk: &mut dyn FnMut(Bytes) -> bool) -> io::Result<u64> {
        chunk(Bytes::from_static(b"state"));
        Ok(0)
    }

    fn install(
        &self,
        _index: u64,
        chunks: &mut dyn Iterator<Item = io::Result<Bytes>>,
    ) -> io::Result<()> {
        for chunk in chunks {
            chunk?;
        }
        self.has_applied.store(true, Ordering::Relaxed);
        Ok(())
    }
}

impl LogDisk for Environment {
    fn append(&self, stream: LogStreamId, _index: u64, payload: Bytes, done: LogDone) {
        assert!(stream != STREAM || payload.len() as u64 <= RECORD_BYTES_MAX);
        let at = Position {
            file: FileId(1),
            offset: 0,
            len: 0,
        };
        // The caller holds a lock that `done` takes.
        tokio::spawn(async move { done(Ok(Some(at))) });
    }

    fn has_capacity(&self) -> bool {
        true
    }

    fn record_bytes_max(&self) -> u64 {
        RECORD_BYTES_MAX
    }
}

impl LogObserver for Environment {
    fn durable(&self, _at: Position, _index: Option<u64>) {}
}

impl Transport for Environment {
    fn send(&self, to: NodeId, frame: Bytes) -> bool {
        let frame = Frame::parse(frame).expect("the node sends valid frames");
        if matches!(
            frame.kind,
            LinkFrameKind::Append
                | LinkFrameKind::Vote
                | LinkFrameKind::Snapshot
                | LinkFrameKind::PreVote
                | LinkFrameKind::Probe
        ) {
            self.calls.lock().entry(to).or_default().push(frame.number);
        }
        true
    }

    fn is_up(&self, _to: NodeId) -> bool {
        true
    }

    fn nodes(&self) -> Vec<NodeId> {
        NODES[1..].to_vec()
    }
}

/// Runs one input. Returns whether the node applied a batch or installed a snapshot.
///
/// # Panics
/// The group stops for any reason but a leader that contradicts a committed entry.
pub fn run(input: &[u8]) -> bool {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .expect("a runtime without threads starts");
    let environment = Arc::new(Environment::default());
    runtime.block_on(send_steps(&environment, input));
    if let Some(why) = environment.failure.lock().take() {
        assert!(matches!(why, FatalError::Diverged { .. }), "{why}");
    }
    environment.has_applied.load(Ordering::Relaxed)
}

async fn send_steps(environment: &Arc<Environment>, mut input: &[u8]) {
    let links = Links::new(NODES[0]);
    links.connect(environment.clone());
    let opening = RaftGroup::<Environment>::open(
        initial_log(),
        environment.clone(),
        &links,
        environment.clone(),
        environment.clone(),
        RaftTimeouts::default(),
        StartMode::WithMembers(&NODES),
    );
    let _group = opening.await.expect("the initial log is valid");
    for _ in 0..STEPS_MAX {
        let [sender, kind, len, rest @ ..] = input else {
            break;
        };
        let (body, rest) = rest.split_at(rest.len().min(usize::from(*len)));
        input = rest;
        let from = NODES[1 + usize::from(sender % 2)];
        let is_reply = *kind == LinkFrameKind::Reply as u8;
        let calls = is_reply.then(|| environment.calls.lock().remove(&from));
        for number in calls.flatten().unwrap_or(vec![0]) {
            let mut frame = Frame::write(LinkFrameKind::Reply, STREAM, number, body).to_vec();
            frame[0] = *kind;
            let frame = if *sender < 128 { frame } else { body.to_vec() };
            links.receive(from, frame.into());
        }
        if sender & NO_PAUSE != 0 && !input.is_empty() {
            continue;
        }
        // A paused clock advances only when every task waits.
        tokio::time::sleep(STEP_TIME).await;
        if environment.failure.lock().is_some() {
            break;
        }
    }
}

/// The log of a member that follows node 2 in term 1 and has only the first entry.
fn initial_log() -> ReplayedLog {
    let mut log = ReplayedLog::new(STREAM, None).expect("there is no saved state to read");
    let first = ControlRecord::Members {
        log_id: id(0, 0, 0),
        membership: members(&[1, 2, 3]),
    };
    for (index, record) in [
        (1, first),
        (2, ControlRecord::Vote(Vote::new_committed(1, 2))),
    ] {
        let record = control::write(&record).expect("records can be encoded");
        log.control(index, &record)
            .expect("the record was just encoded");
    }
    log
}

fn members(voters: &[u64]) -> Membership {
    Membership::new_with_defaults(vec![BTreeSet::from_iter(voters.iter().copied())], [])
}

fn id(term: u64, node: u64, index: u64) -> LogId {
    LogId::new(leader_id(term, node), index)
}

fn step<T: Serialize>(from: u8, kind: LinkFrameKind, body: &T) -> Vec<u8> {
    let body = postcard::to_vec(body).expect("messages can be encoded");
    [vec![from, kind as u8, body.len() as u8], body].concat()
}

fn batch(log_id: LogId) -> Entry {
    let command = Command {
        payload: Bytes::from_static(b"batch"),
        proposal: None,
    };
    Entry {
        log_id,
        payload: EntryPayload::Normal(command),
    }
}

fn change(log_id: LogId, membership: Membership) -> Entry {
    Entry {
        log_id,
        payload: EntryPayload::Membership(membership),
    }
}

fn append(term: u64, from: u8, previous: LogId, entries: Vec<Entry>, commit: LogId) -> Vec<u8> {
    let request = Append {
        vote: Vote::new_committed(term, from.into()),
        prev_log_id: Some(previous),
        entries,
        leader_commit: Some(commit),
    };
    step(from, LinkFrameKind::Append, &request.to_form())
}

/// Returns valid inputs: the node follows, installs a snapshot, leads, and removes itself.
pub fn seeds() -> Vec<Vec<u8>> {
    vec![following(), installing(), leading(), leaving()]
}

fn following() -> Vec<u8> {
    let (first, second, replaced) = (id(1, 2, 1), id(1, 2, 2), id(2, 3, 2));
    let removal = change(id(2, 3, 3), members(&[2, 3]));
    let announcement = Announcement {
        term: 2,
        members: BTreeSet::from([2, 3]),
    };
    let candidate = VoteRequest::new(Vote::new(2, 3), Some(second));
    [
        append(1, 2, id(0, 0, 0), vec![batch(first), batch(second)], first),
        step(3, LinkFrameKind::PreVote, &Some(second).to_form()),
        step(3, LinkFrameKind::Probe, &()),
        step(2, LinkFrameKind::TransferNotice, &()),
        step(3, LinkFrameKind::Vote, &(candidate.to_form(), 1_u64)),
        append(2, 3, first, vec![batch(replaced), removal], replaced),
        step(
            3,
            LinkFrameKind::LeaderAnnouncement,
            &(announcement, Some(id(2, 3, 3)).to_form()),
        ),
        step(3, LinkFrameKind::Outcome, &1_u8),
    ]
    .concat()
}

/// The three steps of a snapshot that ends at `last`, from the leader of that entry.
fn snapshot(last: LogId, last_membership: StoredMembership) -> Vec<u8> {
    let meta = SnapshotMeta {
        last_log_id: Some(last),
        last_membership,
    };
    let LeaderId { term, node_id } = last.leader_id;
    let vote = Vote::new_committed(term, node_id);
    let bytes = Bytes::from_static(b"state");
    let pieces = [
        SnapshotPiece::Begin { vote, meta },
        SnapshotPiece::Chunk { number: 0, bytes },
        SnapshotPiece::End { chunks: 1 },
    ];
    let steps = pieces.map(|piece| step(node_id as u8, LinkFrameKind::Snapshot, &piece));
    steps.concat()
}

fn installing() -> Vec<u8> {
    let (last, next) = (id(1, 2, 9), id(1, 2, 10));
    let membership = StoredMembership::new(Some(id(0, 0, 0)), members(&[1, 2, 3]));
    [
        snapshot(last, membership),
        append(1, 2, last, vec![batch(next)], next),
    ]
    .concat()
}

fn vote_reply(from: u8, vote: Vote, is_granted: bool) -> Vec<u8> {
    let response = VoteResponse::new(vote, None, is_granted);
    step(from, LinkFrameKind::Reply, &Ok(response).to_form())
}

fn append_reply(from: u8, response: AppendReply) -> Vec<u8> {
    let eligibility = Eligibility {
        can_lead: true,
        may_vote: true,
    };
    step(
        from,
        LinkFrameKind::Reply,
        &(Ok::<_, GroupStopped>(response), eligibility),
    )
}

fn success(from: u8) -> Vec<u8> {
    append_reply(from, AppendReply::Success)
}

/// Node 2 transfers its leadership to the node, and votes for it in term 2.
fn elected() -> Vec<u8> {
    [
        step(2, LinkFrameKind::TimeoutNow, &(1_u64, true)),
        vote_reply(2, Vote::new(2, 1), true),
    ]
    .concat()
}

/// Asks for these voters, in the form that names no single node.
fn ask_for_voters(voters: &[u64]) -> Vec<u8> {
    step(3, LinkFrameKind::Members, &voters)
}

/// Node 3 forwards a batch to the leader of this term.
fn forward_batch(term: u64) -> Vec<u8> {
    let body = (term.to_le_bytes(), b"batch");
    step(3, LinkFrameKind::ProposeInTerm, &body)
}

fn leading() -> Vec<u8> {
    [
        elected(),
        success(2).repeat(3),
        forward_batch(2),
        forward_batch(2),
        success(2).repeat(5),
        step(
            3,
            LinkFrameKind::Members,
            &(BTreeSet::from([1_u64, 2]), 3_u64),
        ),
        success(2).repeat(4),
        step(2, LinkFrameKind::TransferRequest, &2_u64),
    ]
    .concat()
}

/// The node leads, removes itself, and is asked for another change before it has stepped down.
fn leaving() -> Vec<u8> {
    let both = [success(2), success(3)].concat();
    [
        elected(),
        both.repeat(2),
        forward_batch(2),
        both.repeat(2),
        ask_for_voters(&[2, 3]),
        both.repeat(6),
        ask_for_voters(&[2]),
        both.repeat(3),
    ]
    .concat()
}

#[cfg(test)]
mod tests;
