//! Replica groups on three nodes whose links or disks are slow, on a paused clock.
#![allow(clippy::unwrap_used)]

#[path = "support/instant_disk.rs"]
mod instant_disk;

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{BufMut, Bytes};
use cluster::{
    Abandoned, BATCH_BYTES, Batch, CommittedEntry, InspectedFrame, Links, LogDisk, LogDone,
    MemberChange, NodeId, RaftGroup, RaftTimeouts, ReplayedLog, ReplicaGroup, SnapshotMachine,
    StartMode, StateMachine, Transport,
};
use parking_lot::Mutex;
use storage::LogStreamId;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::instant_disk::InstantDisk;

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const BYTES_A_SECOND: usize = 256 << 10;
const LATENCY: Duration = Duration::from_millis(2);

/// The links that drop all frames, each as its sender and its receiver.
#[derive(Default)]
struct Cuts {
    links: Mutex<Vec<(NodeId, NodeId)>>,
    /// An isolated node whose links are known to be down.
    stopped: Mutex<Option<NodeId>>,
}

impl Cuts {
    fn cut_links_to(&self, node: NodeId) {
        self.links.lock().extend(NODES.map(|from| (from, node)));
    }

    fn isolate(&self, node: NodeId) {
        self.cut_links_to(node);
        self.links.lock().extend(NODES.map(|to| (node, to)));
    }

    fn stop(&self, node: NodeId) {
        self.isolate(node);
        *self.stopped.lock() = Some(node);
    }

    fn heal(&self) {
        self.links.lock().clear();
    }
}

/// The bytes of the frames with entries that were sent to each node.
#[derive(Default)]
struct Traffic(Mutex<HashMap<NodeId, usize>>);

impl Traffic {
    fn record(&self, to: NodeId, frame: &[u8]) {
        if matches!(InspectedFrame::of(frame), Some(InspectedFrame::Other(kind, _)) if kind == "Append")
        {
            *self.0.lock().entry(to).or_default() += frame.len();
        }
    }

    /// Counts batches of `BATCH_BYTES`. All headers and small entries together are less than one.
    fn full_batches_to(&self, node: NodeId) -> usize {
        self.0.lock().get(&node).copied().unwrap_or(0) / BATCH_BYTES
    }
}

/// A disk that completes writes at once, except while it is stalled.
#[derive(Default)]
struct StallingDisk {
    /// The waiting writes, during a stall.
    stalled: Mutex<Option<Vec<LogDone>>>,
}

impl StallingDisk {
    fn stall(&self) {
        *self.stalled.lock() = Some(Vec::new());
    }

    fn resume(&self) {
        let waiting = self.stalled.lock().take().unwrap();
        for done in waiting {
            InstantDisk.append(LogStreamId(0), 0, Bytes::new(), done);
        }
    }
}

impl LogDisk for StallingDisk {
    fn append(&self, stream: LogStreamId, index: u64, payload: Bytes, done: LogDone) {
        match self.stalled.lock().as_mut() {
            Some(waiting) => waiting.push(done),
            None => InstantDisk.append(stream, index, payload, done),
        }
    }

    fn has_capacity(&self) -> bool {
        true
    }

    fn record_bytes_max(&self) -> u64 {
        u64::MAX
    }
}

/// The outgoing links of one node. Frames that are not urgent wait for each other.
struct SlowTransport {
    from: NodeId,
    nodes: HashMap<NodeId, Arc<Links>>,
    busy_until: Mutex<HashMap<NodeId, Instant>>,
    cuts: Arc<Cuts>,
    traffic: Arc<Traffic>,
}

impl SlowTransport {
    fn deliver_at(&self, time: Instant, to: NodeId, frame: Bytes) -> bool {
        self.traffic.record(to, &frame);
        if self.cuts.links.lock().contains(&(self.from, to)) {
            return true;
        }
        let (from, links) = (self.from, self.nodes[&to].clone());
        tokio::spawn(async move {
            sleep_until(time).await;
            links.receive(from, frame);
        });
        true
    }
}

impl Transport for SlowTransport {
    fn send(&self, to: NodeId, frame: Bytes) -> bool {
        let (now, mut busy_until) = (Instant::now(), self.busy_until.lock());
        let end = busy_until.entry(to).or_insert(now);
        let seconds = frame.len() as f64 / BYTES_A_SECOND as f64;
        *end = now.max(*end) + LATENCY + Duration::from_secs_f64(seconds);
        self.deliver_at(*end, to, frame)
    }

    fn send_urgent(&self, to: NodeId, frame: Bytes) -> bool {
        self.deliver_at(Instant::now() + LATENCY, to, frame)
    }

    fn is_up(&self, to: NodeId) -> bool {
        *self.cuts.stopped.lock() != Some(to)
    }
}

/// The state machine of one member.
#[derive(Default)]
struct Member {
    applied: AtomicUsize,
    step_downs: AtomicUsize,
}

impl StateMachine for Member {
    type Context = ();

    fn apply(&self, _: CommittedEntry, _: Vec<()>) -> Bytes {
        self.applied.fetch_add(1, Ordering::Relaxed);
        Bytes::new()
    }

    fn abandon(&self, _: Bytes, _: Vec<()>, _: Abandoned) {}

    fn become_follower(&self) {
        self.step_downs.fetch_add(1, Ordering::Relaxed);
    }
}

impl SnapshotMachine for Member {
    type Error = io::Error;

    fn snapshot(&self, _: &mut dyn FnMut(Bytes) -> bool) -> io::Result<u64> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn install(&self, _: u64, _: &mut dyn Iterator<Item = io::Result<Bytes>>) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

async fn until(what: &str, condition: impl Fn() -> bool) {
    let waiting = async {
        while !condition() {
            sleep(Duration::from_millis(100)).await;
        }
    };
    let waited = timeout(Duration::from_secs(60), waiting).await;
    waited.unwrap_or_else(|_| panic!("never: {what}"));
}

/// Opens a group on all nodes, and returns its members once the first of them leads.
async fn open_group(
    nodes: &HashMap<NodeId, Arc<Links>>,
    stream: LogStreamId,
) -> Vec<Arc<RaftGroup<Member>>> {
    open_group_on(nodes, stream, &Default::default()).await
}

async fn open_group_on(
    nodes: &HashMap<NodeId, Arc<Links>>,
    stream: LogStreamId,
    disks: &[Arc<StallingDisk>; 3],
) -> Vec<Arc<RaftGroup<Member>>> {
    open_group_with(nodes, stream, disks, RaftTimeouts::default()).await
}

async fn open_group_with(
    nodes: &HashMap<NodeId, Arc<Links>>,
    stream: LogStreamId,
    disks: &[Arc<StallingDisk>; 3],
    times: RaftTimeouts,
) -> Vec<Arc<RaftGroup<Member>>> {
    let mut members = Vec::new();
    for (node, disk) in NODES.into_iter().zip(disks) {
        let member = Arc::new(Member::default());
        let opening = RaftGroup::<Member>::open(
            ReplayedLog::new(stream, None).unwrap(),
            member,
            &nodes[&node],
            disk.clone(),
            Arc::new(InstantDisk),
            times,
            StartMode::WithMembers(&NODES),
        );
        members.push(opening.await.unwrap());
    }
    for _ in 0..10 {
        sleep(Duration::from_secs(3)).await;
        if members[0].has_quorum_lease() {
            return members;
        }
        // This fails until the node knows that it is a member.
        let _ = members[0].transfer_leader(NODES[0]);
    }
    panic!("the first member never leads");
}

fn connect_nodes() -> HashMap<NodeId, Arc<Links>> {
    connect_nodes_with(&Arc::default())
}

fn connect_nodes_with(cuts: &Arc<Cuts>) -> HashMap<NodeId, Arc<Links>> {
    connect_counted_nodes(cuts, &Arc::default())
}

fn connect_counted_nodes(cuts: &Arc<Cuts>, traffic: &Arc<Traffic>) -> HashMap<NodeId, Arc<Links>> {
    let nodes = HashMap::from(NODES.map(|node| (node, Links::new(node))));
    for (node, links) in &nodes {
        links.connect(Arc::new(SlowTransport {
            from: *node,
            nodes: nodes.clone(),
            busy_until: Mutex::default(),
            cuts: cuts.clone(),
            traffic: traffic.clone(),
        }));
    }
    nodes
}

/// Proposes a batch of this size, and waits until it is on the leader's links.
async fn propose(leader: &RaftGroup<Member>, bytes: usize) {
    let batch = Batch::<()> {
        payload: vec![0_u8; bytes].into(),
        contexts: Vec::new(),
        logged: true,
    };
    leader.propose(batch).unwrap();
    sleep(LATENCY).await;
}

#[tokio::test(start_paused = true)]
async fn an_entry_that_takes_seconds_to_transmit_costs_no_group_its_leader() {
    let nodes = connect_nodes();
    let groups = [
        open_group(&nodes, LogStreamId(1)).await,
        open_group(&nodes, LogStreamId(2)).await,
        open_group(&nodes, LogStreamId(3)).await,
    ];
    let leaderships = || {
        let members = groups.iter().flatten();
        Vec::from_iter(members.map(|member| {
            let step_downs = member.machine().step_downs.load(Ordering::Relaxed);
            (member.status().term, step_downs)
        }))
    };
    let before = leaderships();
    // The second group's entry waits behind the first one's, and the third group is idle.
    for (group, bytes) in groups.iter().zip([4 * BYTES_A_SECOND, 1]) {
        propose(&group[0], bytes).await;
    }
    until("both entries are applied everywhere", || {
        for group in &groups {
            assert!(group[0].has_quorum_lease(), "a leader may not deliver");
        }
        let mut members = groups[..2].iter().flatten();
        members.all(|member| member.machine().applied.load(Ordering::Relaxed) == 1)
    })
    .await;
    assert_eq!(leaderships(), before);
}

#[tokio::test(start_paused = true)]
async fn a_leadership_transfer_does_not_wait_for_the_entry_of_another_group() {
    let nodes = connect_nodes();
    let busy = open_group(&nodes, LogStreamId(1)).await;
    let transferred = open_group(&nodes, LogStreamId(2)).await;
    propose(&busy[0], 4 * BYTES_A_SECOND).await;
    transferred[0].transfer_leader(NODES[1]).unwrap();
    until("the successor leads", || transferred[1].has_quorum_lease()).await;
    assert_eq!(busy[0].machine().applied.load(Ordering::Relaxed), 0);
    assert!(transferred[1].leads_by_transfer());
}

#[tokio::test(start_paused = true)]
async fn a_successor_that_regains_its_lease_no_longer_leads_by_transfer() {
    let cuts = Arc::<Cuts>::default();
    let nodes = connect_nodes_with(&cuts);
    let group = open_group(&nodes, LogStreamId(1)).await;
    let successor = &group[1];
    group[0].transfer_leader(NODES[1]).unwrap();
    until("the successor leads", || successor.is_leading()).await;
    let term = successor.status().term;
    assert!(successor.leads_by_transfer());

    // The others still hear it, so its lease expires long before they would start an election.
    cuts.cut_links_to(NODES[1]);
    until("its lease expires", || !successor.is_leading()).await;
    cuts.heal();
    until("it leads again", || successor.is_leading()).await;
    assert_eq!(successor.status().term, term);
    assert!(!successor.leads_by_transfer());
}

/// Delivers a `TimeoutNow` of group 1 from the first node to the second, whatever links are cut.
fn deliver_permit(nodes: &HashMap<NodeId, Arc<Links>>, body: &[u8]) {
    const TIMEOUT_NOW: u8 = 7;
    let mut frame = vec![TIMEOUT_NOW];
    frame.put_u32_le(1);
    frame.put_u64_le(0);
    frame.put_slice(body);
    nodes[&NODES[1]].receive(NODES[0], frame.into());
}

/// Proposes a batch, and waits until every member has applied it.
async fn replicate(group: &[Arc<RaftGroup<Member>>], proposer: usize) {
    let applied = |member: &RaftGroup<Member>| member.machine().applied.load(Ordering::Relaxed);
    let before = applied(&group[proposer]);
    propose(&group[proposer], 1).await;
    until("every member applies the batch", || {
        group.iter().all(|member| applied(member) > before)
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_late_permit_does_not_depose_the_leader_that_abandoned_its_transfer() {
    // The permit arrives before the successor learns of the new term, or after.
    for has_caught_up in [false, true] {
        let cuts = Arc::<Cuts>::default();
        let nodes = connect_nodes_with(&cuts);
        let group = open_group(&nodes, LogStreamId(1)).await;
        let (leader, term) = (&group[0], group[0].status().term);
        cuts.cut_links_to(NODES[1]);
        leader.transfer_leader(NODES[1]).unwrap();
        until("the leader resumes", || leader.has_quorum_lease()).await;
        let new_term = leader.status().term;
        assert!(new_term > term, "it relies on a lease that it has waived");
        assert!(leader.leads_by_transfer());

        cuts.heal();
        if has_caught_up {
            replicate(&group, 0).await;
        }
        deliver_permit(&nodes, &postcard::to_vec(&(term, true)).unwrap());
        replicate(&group, 0).await;
        assert!(leader.has_quorum_lease());
        assert!(group.iter().all(|member| member.status().term == new_term));
    }
}

#[tokio::test(start_paused = true)]
async fn batches_that_wait_for_an_abandoned_transfer_are_committed_in_the_new_term() {
    let cuts = Arc::<Cuts>::default();
    let group = open_group(&connect_nodes_with(&cuts), LogStreamId(1)).await;
    cuts.cut_links_to(NODES[1]);
    group[0].transfer_leader(NODES[1]).unwrap();
    propose(&group[0], 1).await;
    propose(&group[2], 1).await;
    until("both batches are applied", || {
        group[0].machine().applied.load(Ordering::Relaxed) == 2
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_is_cut_off_during_its_transfer_does_not_depose_the_next_one() {
    let cuts = Arc::<Cuts>::default();
    let group = open_group(&connect_nodes_with(&cuts), LogStreamId(1)).await;
    let (start, term) = (Instant::now(), group[0].status().term);
    cuts.isolate(NODES[0]);
    group[0].transfer_leader(NODES[1]).unwrap();
    until("the transfer has timed out and another node leads", || {
        let is_replaced = group[1..].iter().any(|member| member.has_quorum_lease());
        is_replaced && start.elapsed() > Duration::from_secs(10)
    })
    .await;
    assert_eq!(group[0].status().term, term);
    let next_term = group[1].status().term;
    cuts.heal();
    replicate(&group, 0).await;
    assert!(group.iter().all(|member| member.status().term == next_term));
}

#[tokio::test(start_paused = true)]
async fn a_leader_does_not_transfer_while_too_few_members_could_vote() {
    let (cuts, stream) = (Arc::<Cuts>::default(), LogStreamId(1));
    let nodes = connect_nodes_with(&cuts);
    let open = async |node| {
        let opening = RaftGroup::<Member>::open(
            ReplayedLog::new(stream, None).unwrap(),
            Arc::default(),
            &nodes[&node],
            Arc::new(InstantDisk),
            Arc::new(InstantDisk),
            RaftTimeouts::default(),
            StartMode::WithMembers(&NODES[..2]),
        );
        opening.await.unwrap()
    };
    let founders = [open(NODES[0]).await, open(NODES[1]).await];
    let leading = || founders.iter().position(|own| own.has_quorum_lease());
    until("a founder leads", || leading().is_some()).await;
    let place = leading().unwrap();
    let (leader, joiner) = (&founders[place], open(NODES[2]).await);
    leader.change_members(MemberChange::Add(NODES[2])).unwrap();
    until("the node has joined", || joiner.status().members.len() == 3).await;
    replicate(&[leader.clone(), joiner.clone()], 0).await;

    cuts.stop(NODES[1 - place]);
    assert!(!joiner.status().votes);
    // A node that is being drained repeats its request like this.
    until("the new member leads, once it may vote", || {
        leader.transfer_leader(NODES[2]).unwrap();
        joiner.has_quorum_lease()
    })
    .await;
}

/// Asks for the removal of the second member while the third cannot help to commit. The first two
/// must keep committing, and the removal must succeed after `recover`.
async fn expect_removal_only_after(group: &[Arc<RaftGroup<Member>>], recover: impl FnOnce()) {
    let remove = || group[0].change_members(MemberChange::Remove(NODES[1]));
    for _ in 0..20 {
        remove().unwrap();
        sleep(Duration::from_secs(1)).await;
        replicate(&group[..2], 0).await;
    }
    assert_eq!(group[0].status().members, NODES);

    recover();
    until("the member is removed", || remove().is_err()).await;
    replicate(&[group[0].clone(), group[2].clone()], 0).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_is_not_removed_while_it_replaces_a_stopped_one_in_the_majority() {
    let cuts = Arc::<Cuts>::default();
    let group = open_group(&connect_nodes_with(&cuts), LogStreamId(1)).await;
    // The stopped member has the whole log.
    replicate(&group, 0).await;
    cuts.stop(NODES[2]);
    expect_removal_only_after(&group, || {
        cuts.heal();
        *cuts.stopped.lock() = None;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_member_is_not_removed_while_it_replaces_a_lagging_one_in_the_majority() {
    let disks: [Arc<StallingDisk>; 3] = Default::default();
    let group = open_group_on(&connect_nodes(), LogStreamId(1), &disks).await;
    replicate(&group, 0).await;
    disks[2].stall();
    replicate(&group[..2], 0).await;
    expect_removal_only_after(&group, || disks[2].resume()).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_that_is_always_behind_does_not_prevent_a_repeated_removal() {
    let disks: [Arc<StallingDisk>; 3] = Default::default();
    let group = open_group_on(&connect_nodes(), LogStreamId(1), &disks).await;
    replicate(&group, 0).await;
    // Each attempt begins with a new entry, which the third member stores only 3 s later.
    for _ in 0..2 {
        disks[2].stall();
        replicate(&group[..2], 0).await;
        let removal = MemberChange::Remove(NODES[1]);
        group[0].change_members(removal).unwrap();
        sleep(Duration::from_secs(3)).await;
        assert_eq!(group[0].status().members, NODES);
        disks[2].resume();
        sleep(Duration::from_secs(1)).await;
    }
    assert_eq!(group[0].status().members, [NODES[0], NODES[2]]);
    replicate(&[group[0].clone(), group[2].clone()], 0).await;
}

#[tokio::test(start_paused = true)]
async fn a_stopped_member_is_removed() {
    let cuts = Arc::<Cuts>::default();
    let group = open_group(&connect_nodes_with(&cuts), LogStreamId(1)).await;
    cuts.stop(NODES[2]);
    let removal = MemberChange::Remove(NODES[2]);
    group[0].change_members(removal).unwrap();
    until("the member is removed", || {
        group[0].status().members == NODES[..2]
    })
    .await;
    replicate(&group[..2], 0).await;
}

#[tokio::test(start_paused = true)]
async fn a_repeated_permit_starts_only_one_election() {
    let nodes = connect_nodes();
    let group = open_group(&nodes, LogStreamId(1)).await;
    let term = group[0].status().term;
    let body = postcard::to_vec(&(term, true)).unwrap();
    deliver_permit(&nodes, &body);
    deliver_permit(&nodes, &body);
    until("the successor leads", || group[1].has_quorum_lease()).await;
    assert!(group[1].leads_by_transfer());
    assert_eq!(group[1].status().term, term + 1);
}

/// Twice the 4 MiB that a leader leaves unanswered, in batches of `BATCH_BYTES`.
const BACKLOG_BATCHES: usize = 32;

/// Proposes the backlog on the first member, and returns how many batches are applied after it.
async fn propose_backlog(group: &[Arc<RaftGroup<Member>>]) -> usize {
    let before = group[0].machine().applied.load(Ordering::Relaxed);
    for _ in 0..BACKLOG_BATCHES {
        propose(&group[0], BATCH_BYTES).await;
    }
    before + BACKLOG_BATCHES
}

async fn until_applied(members: &[Arc<RaftGroup<Member>>], batches: usize) {
    until("the members apply the backlog", || {
        members
            .iter()
            .all(|member| member.machine().applied.load(Ordering::Relaxed) == batches)
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_with_a_stalled_disk_is_sent_one_window_and_later_only_the_rest() {
    let traffic = Arc::<Traffic>::default();
    let disks: [Arc<StallingDisk>; 3] = Default::default();
    let nodes = connect_counted_nodes(&Arc::default(), &traffic);
    let group = open_group_on(&nodes, LogStreamId(1), &disks).await;
    // After this the leader knows where each log ends, and sends without waiting for replies.
    replicate(&group, 0).await;

    disks[2].stall();
    let batches = propose_backlog(&group).await;
    until_applied(&group[..2], batches).await;
    // The request that fills the window may exceed it, by about 1 MiB.
    let (window, sent) = (BACKLOG_BATCHES / 2, traffic.full_batches_to(NODES[2]));
    assert!((window..=window + 4).contains(&sent), "{sent} batches");

    disks[2].resume();
    until_applied(&group, batches).await;
    assert_eq!(traffic.full_batches_to(NODES[2]), BACKLOG_BATCHES);
}

#[tokio::test(start_paused = true)]
async fn no_entry_is_sent_twice_over_a_slow_link() {
    let traffic = Arc::<Traffic>::default();
    let nodes = connect_counted_nodes(&Arc::default(), &traffic);
    let group = open_group(&nodes, LogStreamId(1)).await;
    // Each batch takes a second to transmit, which is longer than any timeout of the group.
    let batches = propose_backlog(&group).await;
    until_applied(&group, batches).await;
    let sent = NODES.map(|node| traffic.full_batches_to(node));
    assert_eq!(sent, [0, BACKLOG_BATCHES, BACKLOG_BATCHES]);
}

/// The outgoing links of one node, which take no time unless a test sets `delay`.
struct InstantTransport {
    from: NodeId,
    nodes: HashMap<NodeId, Arc<Links>>,
    frames: AtomicUsize,
    delay: Mutex<Option<Duration>>,
}

impl Transport for InstantTransport {
    fn send(&self, to: NodeId, frame: Bytes) -> bool {
        self.frames.fetch_add(1, Ordering::Relaxed);
        let (from, links) = (self.from, self.nodes[&to].clone());
        let delay = *self.delay.lock();
        tokio::spawn(async move {
            if let Some(delay) = delay {
                sleep(delay).await;
            }
            links.receive(from, frame);
        });
        true
    }

    fn send_urgent(&self, to: NodeId, frame: Bytes) -> bool {
        self.send(to, frame)
    }

    fn is_up(&self, _: NodeId) -> bool {
        true
    }
}

fn connect_instant_nodes() -> (HashMap<NodeId, Arc<Links>>, [Arc<InstantTransport>; 3]) {
    let nodes = HashMap::from(NODES.map(|node| (node, Links::new(node))));
    let transports = NODES.map(|from| {
        let transport = Arc::new(InstantTransport {
            from,
            nodes: nodes.clone(),
            frames: AtomicUsize::new(0),
            delay: Mutex::default(),
        });
        nodes[&from].connect(transport.clone());
        transport
    });
    (nodes, transports)
}

#[tokio::test(start_paused = true)]
async fn a_commit_notice_travels_with_an_entry_that_is_already_proposed() {
    let (nodes, transports) = connect_instant_nodes();
    let disks = <[Arc<StallingDisk>; 3]>::default();
    let group = open_group_on(&nodes, LogStreamId(1), &disks).await;
    let frames = || transports[0].frames.load(Ordering::Relaxed);
    let mut fewest_frames = usize::MAX;
    for round in 1..=5 {
        let before = frames();
        disks.iter().for_each(|disk| disk.stall());
        propose(&group[0], 1).await;
        // The second proposal is made while the first one waits for the disks.
        tokio::join!(biased; propose(&group[0], 1), async { disks.iter().for_each(|disk| disk.resume()) });
        for member in &group {
            assert_eq!(member.machine().applied.load(Ordering::Relaxed), 2 * round);
        }
        fewest_frames = fewest_frames.min(frames() - before);
    }
    // Each follower gets two entries and one notice. A round can also have heartbeats.
    assert_eq!(fewest_frames, 6);
}

#[tokio::test(start_paused = true)]
async fn a_spare_member_gets_fewer_requests_and_replaces_one_that_stalls() {
    let (nodes, transports) = connect_instant_nodes();
    let disks = <[Arc<StallingDisk>; 3]>::default();
    let times = RaftTimeouts {
        commit_notice_delay_ms: 5,
        ..RaftTimeouts::default()
    };
    let group = open_group_with(&nodes, LogStreamId(1), &disks, times).await;
    let applied = |member: usize| group[member].machine().applied.load(Ordering::Relaxed);
    transports[0].frames.store(0, Ordering::Relaxed);
    for count in 1..=100 {
        propose(&group[0], 1).await;
        assert_eq!(applied(0), count, "a commit waits for a spare member");
    }
    let frames = transports[0].frames.load(Ordering::Relaxed);
    assert!(frames < 180, "{frames} frames for 100 entries");

    for disk in &disks[1..] {
        disk.stall();
        let count = applied(0) + 5;
        for _ in 0..5 {
            propose(&group[0], 1).await;
        }
        assert_eq!(applied(0), count, "a commit waits for a stalled member");
        disk.resume();
    }
    until("all members have applied everything", || {
        (0..3).all(|member| applied(member) == 110)
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn an_entry_does_not_wait_for_the_previous_reply_after_a_link_has_become_slow() {
    const ROUND_TRIP: Duration = Duration::from_millis(300);
    let (nodes, transports) = connect_instant_nodes();
    let group = open_group(&nodes, LogStreamId(1)).await;
    replicate(&group, 0).await;
    let applied = || group[0].machine().applied.load(Ordering::Relaxed);
    let before = applied();

    for transport in &transports {
        *transport.delay.lock() = Some(ROUND_TRIP / 2);
    }
    propose(&group[0], 1).await;
    propose(&group[0], 1).await;
    sleep(ROUND_TRIP + ROUND_TRIP / 4).await;
    assert_eq!(applied(), before + 2);
}
