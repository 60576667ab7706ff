//! A member that needs a snapshot while its group is under load, on a paused clock.
#![allow(clippy::unwrap_used)]

#[path = "support/instant_disk.rs"]
mod instant_disk;

use std::collections::{BTreeMap, HashMap};
use std::io::{self, Cursor, Read, Seek, SeekFrom, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cluster::{
    Abandoned, Batch, CommittedEntry, Links, MemberChange, NodeId, RaftGroup, RaftTimeouts,
    ReplayedLog, ReplicaGroup, Scratch, SnapshotMachine, StartMode, StateMachine, Transport,
};
use parking_lot::Mutex;
use storage::LogStreamId;
use tokio::time::{Instant, sleep, sleep_until};

use crate::instant_disk::InstantDisk;

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const BYTES_A_SECOND: usize = 16 << 20;
const LATENCY: Duration = Duration::from_millis(1);
/// A snapshot has this many chunks of 1 MiB, and so takes two seconds.
const SNAPSHOT_CHUNKS: usize = 32;
/// The number of entries that no checkpoint covers.
const UNCOVERED_ENTRIES: u64 = 20;
/// Batches of this size take a fifth of a link.
const LARGE_BATCH_BYTES: usize = 32 << 10;
const SMALL_BATCH_BYTES: usize = 100;

/// The state of the links to the third node.
#[derive(Clone, Copy, PartialEq)]
enum Third {
    Up,
    Down,
    /// They are up, but the node handles nothing.
    Hanging,
    /// Those from the node are down too.
    Isolated,
}

struct TestTransport {
    from: NodeId,
    nodes: HashMap<NodeId, Arc<Links>>,
    busy_until: Mutex<HashMap<NodeId, Instant>>,
    third: Arc<Mutex<Third>>,
}

impl TestTransport {
    fn state(&self, to: NodeId) -> Third {
        match *self.third.lock() {
            Third::Isolated if [self.from, to].contains(&NODES[2]) => Third::Down,
            state if to == NODES[2] => state,
            _ => Third::Up,
        }
    }

    fn deliver_at(&self, time: Instant, to: NodeId, frame: Bytes) -> bool {
        let (from, links) = (self.from, self.nodes[&to].clone());
        if self.state(to) == Third::Up {
            tokio::spawn(async move {
                sleep_until(time).await;
                links.receive(from, frame);
            });
        }
        self.is_up(to)
    }
}

impl Transport for TestTransport {
    fn send(&self, to: NodeId, frame: Bytes) -> bool {
        let (now, mut busy_until) = (Instant::now(), self.busy_until.lock());
        let end = busy_until.entry(to).or_insert(now);
        let seconds = frame.len() as f64 / BYTES_A_SECOND as f64;
        *end = now.max(*end) + Duration::from_secs_f64(seconds);
        self.deliver_at(*end + LATENCY, to, frame)
    }

    fn send_urgent(&self, to: NodeId, frame: Bytes) -> bool {
        self.deliver_at(Instant::now() + LATENCY, to, frame)
    }

    fn is_up(&self, to: NodeId) -> bool {
        self.state(to) != Third::Down
    }
}

/// A scratch file whose size counts in `used_bytes` until it is dropped.
struct CountedFile {
    content: Cursor<Vec<u8>>,
    used_bytes: Arc<AtomicU64>,
}

impl Read for CountedFile {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.content.read(into)
    }
}

impl Write for CountedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.content.write(bytes)?;
        self.used_bytes.fetch_add(written as u64, Ordering::Relaxed);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for CountedFile {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.content.seek(to)
    }
}

impl Drop for CountedFile {
    fn drop(&mut self) {
        let bytes = self.content.get_ref().len() as u64;
        self.used_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }
}

/// The state machine and the scratch storage of one member.
#[derive(Default)]
struct Member {
    /// The first byte and the size of each applied batch, by index.
    applied: Mutex<BTreeMap<u64, (u8, usize)>>,
    /// The index of each installed snapshot.
    installed: Mutex<Vec<u64>>,
    disk_bytes: u64,
    used_bytes: Arc<AtomicU64>,
}

impl StateMachine for Member {
    type Context = ();

    fn apply(&self, entry: CommittedEntry, _: Vec<()>) -> Bytes {
        let summary = (entry.payload[0], entry.payload.len());
        self.applied.lock().insert(entry.index, summary);
        Bytes::new()
    }

    fn abandon(&self, _: Bytes, _: Vec<()>, _: Abandoned) {}
}

impl SnapshotMachine for Member {
    type Error = io::Error;

    fn snapshot(&self, chunk: &mut dyn FnMut(Bytes) -> bool) -> io::Result<u64> {
        let bytes = Bytes::from(vec![0_u8; 1 << 20]);
        for _ in 0..SNAPSHOT_CHUNKS {
            chunk(bytes.clone());
        }
        Ok(0)
    }

    fn scratch(&self) -> io::Result<Box<dyn Scratch>> {
        Ok(Box::new(CountedFile {
            content: Cursor::default(),
            used_bytes: self.used_bytes.clone(),
        }))
    }

    fn scratch_bytes_free(&self) -> u64 {
        let used_bytes = self.used_bytes.load(Ordering::Relaxed);
        self.disk_bytes.saturating_sub(used_bytes)
    }

    fn install(
        &self,
        index: u64,
        _: &mut dyn Iterator<Item = io::Result<Bytes>>,
    ) -> io::Result<()> {
        self.installed.lock().push(index);
        Ok(())
    }
}

/// A group that the first node leads.
struct Group {
    members: Vec<Arc<RaftGroup<Member>>>,
    third: Arc<Mutex<Third>>,
}

impl Group {
    /// Returns a group whose third member is down and has missed entries that are purged.
    async fn with_third_behind(disk_bytes: u64) -> Self {
        let third = Arc::new(Mutex::new(Third::Up));
        let nodes = HashMap::from(NODES.map(|node| (node, Links::new(node))));
        for (node, links) in &nodes {
            links.connect(Arc::new(TestTransport {
                from: *node,
                nodes: nodes.clone(),
                busy_until: Mutex::default(),
                third: third.clone(),
            }));
        }
        let mut members = Vec::new();
        for node in NODES {
            let member = Arc::new(Member {
                disk_bytes,
                ..Member::default()
            });
            let opening = RaftGroup::<Member>::open(
                ReplayedLog::new(LogStreamId(1), None).unwrap(),
                member,
                &nodes[&node],
                Arc::new(InstantDisk),
                Arc::new(InstantDisk),
                RaftTimeouts::default(),
                StartMode::WithMembers(&NODES),
            );
            members.push(opening.await.unwrap());
        }
        let group = Self { members, third };
        for _ in 0..10 {
            sleep(Duration::from_secs(3)).await;
            if group.members[0].has_quorum_lease() {
                group.set_third(Third::Down);
                for _ in 0..20 {
                    group.load(SMALL_BATCH_BYTES).await;
                }
                return group;
            }
            // This fails until the node knows that it is a member.
            let _ = group.members[0].transfer_leader(NODES[0]);
        }
        panic!("the first member never leads");
    }

    fn set_third(&self, state: Third) {
        *self.third.lock() = state;
    }

    fn applied_index(&self, member: usize) -> u64 {
        self.members[member].status().applied_index
    }

    /// The size of the leader's scratch files.
    fn kept_bytes(&self) -> u64 {
        self.members[0].machine().used_bytes.load(Ordering::Relaxed)
    }

    /// Proposes ten batches in 100 ms, and then compacts the logs.
    async fn load(&self, batch_bytes: usize) {
        for _ in 0..10 {
            let batch = Batch::<()> {
                payload: vec![self.applied_index(0) as u8; batch_bytes].into(),
                contexts: Vec::new(),
                logged: true,
            };
            self.members[0].propose(batch).unwrap();
            sleep(Duration::from_millis(10)).await;
        }
        for member in &self.members {
            let applied = member.status().applied_index;
            member.compact_log(applied.saturating_sub(UNCOVERED_ENTRIES));
        }
    }

    /// Keeps up the load until `condition`, and returns the most bytes that the leader kept meanwhile.
    async fn load_until(
        &self,
        what: &str,
        (batch_bytes, seconds_max): (usize, u64),
        condition: impl Fn() -> bool,
    ) -> u64 {
        let (end, mut kept_max) = (Instant::now() + Duration::from_secs(seconds_max), 0_u64);
        while !condition() {
            assert!(Instant::now() < end, "never: {what}");
            self.load(batch_bytes).await;
            kept_max = kept_max.max(self.kept_bytes());
        }
        kept_max
    }

    /// Brings the third member back under load, and checks that one snapshot is enough for it.
    /// Returns the most bytes that the leader kept.
    async fn catch_up(&self) -> u64 {
        self.set_third(Third::Up);
        let is_current = || self.applied_index(2) + 5 >= self.applied_index(0);
        let kept_max = self
            .load_until("it catches up", (LARGE_BATCH_BYTES, 15), is_current)
            .await;
        sleep(Duration::from_secs(2)).await;
        let [leader, third] = [0, 2].map(|member: usize| self.members[member].machine());
        let installed = third.installed.lock().clone();
        assert_eq!(installed.len(), 1, "snapshots at {installed:?}");
        let after_snapshot = |member: &Member| {
            let mut applied = member.applied.lock().clone();
            applied.split_off(&(installed[0] + 1))
        };
        assert_eq!(after_snapshot(third), after_snapshot(leader));
        assert_eq!(self.kept_bytes(), 0);
        kept_max
    }

    /// Lets the third member hang under load, and checks that the leader gives up its entries for
    /// good. Returns the most bytes that the leader kept.
    async fn hang(&self, load: (usize, u64)) -> u64 {
        self.set_third(Third::Hanging);
        self.load_until("entries are kept", load, || self.kept_bytes() > 0)
            .await;
        let kept_max = self
            .load_until("they are given up", load, || self.kept_bytes() == 0)
            .await;
        for _ in 0..20 {
            self.load(SMALL_BATCH_BYTES).await;
            assert_eq!(self.kept_bytes(), 0);
        }
        kept_max
    }
}

#[tokio::test(start_paused = true)]
async fn one_snapshot_is_enough_under_load_and_the_entries_after_it_wait_on_disk() {
    let group = Group::with_third_behind(u64::MAX).await;
    assert!(group.catch_up().await > 100 * LARGE_BATCH_BYTES as u64);
}

#[tokio::test(start_paused = true)]
async fn without_disk_space_the_entries_wait_in_memory() {
    let group = Group::with_third_behind(0).await;
    assert_eq!(group.catch_up().await, 0);
}

#[tokio::test(start_paused = true)]
async fn entries_that_waited_in_memory_are_purged_without_further_load() {
    const UNCOVERED_BYTES: u64 = UNCOVERED_ENTRIES * LARGE_BATCH_BYTES as u64;
    let group = Group::with_third_behind(0).await;
    let log_bytes = || group.members[0].log_bytes();
    group.set_third(Third::Up);
    let is_kept = || log_bytes() > 4 * UNCOVERED_BYTES;
    group
        .load_until("entries are kept", (LARGE_BATCH_BYTES, 15), is_kept)
        .await;
    // The load ends during the snapshot, as it does when the log raises a memory alarm.
    sleep(Duration::from_secs(15)).await;
    assert_eq!(group.applied_index(2), group.applied_index(0));
    assert_eq!(group.members[2].machine().installed.lock().len(), 1);
    assert!(log_bytes() < 2 * UNCOVERED_BYTES, "{}", log_bytes());
}

#[tokio::test(start_paused = true)]
async fn entries_kept_for_a_stalled_member_are_purged_and_it_catches_up_later() {
    let group = Group::with_third_behind(u64::MAX).await;
    group.hang((SMALL_BATCH_BYTES, 90)).await;
    group.catch_up().await;
}

#[tokio::test(start_paused = true)]
async fn the_entries_take_at_most_half_of_the_disk_space() {
    const DISK_BYTES: u64 = 16 << 20;
    let group = Group::with_third_behind(DISK_BYTES).await;
    assert!(group.hang((LARGE_BATCH_BYTES, 10)).await <= DISK_BYTES / 2);
}

#[tokio::test(start_paused = true)]
async fn a_change_of_members_that_a_snapshot_has_replaced_does_not_block_the_next() {
    let group = Group::with_third_behind(u64::MAX).await;
    group.catch_up().await;
    let (third, load) = (&group.members[2], (SMALL_BATCH_BYTES, 20));
    let let_third_lead = async || {
        third.transfer_leader(NODES[2]).unwrap();
        let leads = || third.has_quorum_lease();
        group.load_until("the third leads", load, leads).await;
    };
    let_third_lead().await;
    group.set_third(Third::Isolated);
    let removal = MemberChange::Remove(NODES[1]);
    third.change_members(removal).unwrap();
    let is_purged = || group.applied_index(0) > group.applied_index(2) + 10 * UNCOVERED_ENTRIES;
    group.load_until("it is behind", load, is_purged).await;
    third.machine().installed.lock().clear();
    group.catch_up().await;

    let_third_lead().await;
    third.change_members(removal).unwrap();
    let is_removed = || third.committed_members() == Some(vec![NODES[0], NODES[2]]);
    group.load_until("it is removed", load, is_removed).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_that_continues_alone_purges_entries_that_it_had_applied_before() {
    let group = Group::with_third_behind(u64::MAX).await;
    group.catch_up().await;
    group.set_third(Third::Isolated);
    sleep(Duration::from_secs(5)).await;
    let third = &group.members[2];
    let covered = group.applied_index(2) - UNCOVERED_ENTRIES / 2;
    third.continue_alone(&third.survey(&[]).await).await;
    sleep(Duration::from_millis(1)).await;
    third.compact_log(covered);
    sleep(Duration::from_secs(3)).await;
    assert_eq!(third.status().members, [NODES[2]]);
    assert_eq!(third.log_report().covered, covered);
}
