//! The scenarios. The main one injects faults under load, then stops them and requires the cluster
//! to converge.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster::{
    Batch, Links, LogObserver, NodeId, RaftGroup, RaftTimeouts, ReplayedLog, ReplicaGroup,
    StartMode, control_stream,
};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use storage::{Position, StreamId};
use tokio::time::{Instant, sleep};

use crate::disk::{DurableState, Incarnation, SimDisk, fork_rng};
use crate::machine::{ListMachine, ProposalId};
use crate::network::{LinkConditions, Network};
use crate::oracle::{Oracle, Violation, write_entry};

const STREAM: StreamId = StreamId(1);
/// How long the cluster may take to converge, in virtual time.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(180);
/// How long two of three members may take to continue without the third.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(15);
/// Members of a new group start within this time.
const START_SPREAD_MS: u64 = 500;
/// About ten seconds of virtual time.
const CHURN_STEPS: u32 = 1_000;

/// The longest stall. A real link that is silent for longer is closed.
const STALL_MS_MAX: u64 = 3_000;

/// The parameters of a run.
#[derive(Debug, Clone, Copy)]
pub struct Faults {
    /// Members of the group.
    pub nodes: u64,
    /// The number of steps in the fault phase. Each is a proposal or a fault.
    pub steps: u32,
    /// The minimum latency between two members.
    pub distance_ms: u64,
}

impl Default for Faults {
    fn default() -> Self {
        Self {
            nodes: 3,
            steps: 150,
            distance_ms: 0,
        }
    }
}

/// Statistics of a successful run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RunSummary {
    /// Proposals that were confirmed.
    pub confirmed: usize,
    /// Nodes that crashed and came back.
    pub crashes: u32,
    /// Links that were cut.
    pub cuts: u32,
}

/// Runs one seed to its end.
///
/// # Errors
/// The invariant that was violated.
pub fn run(seed: u64, errors: Faults) -> Result<RunSummary, Violation> {
    in_virtual_time(async { Cluster::new(seed, errors).run_with_faults().await })
}

/// Starts the members of a new group one after another, and crashes the leader as soon as it has
/// confirmed a proposal. The others must continue.
///
/// # Errors
/// The invariant that was violated.
pub fn run_early_leader_crash(seed: u64) -> Result<(), Violation> {
    in_virtual_time(async {
        Cluster::new(seed, Faults::default())
            .lose_first_leader()
            .await
    })
}

/// Transfers the leadership of a healthy group. Returns the virtual time during which no leader
/// could confirm a proposal.
///
/// # Errors
/// The invariant that was violated.
pub fn run_transfer(seed: u64) -> Result<Duration, Violation> {
    in_virtual_time(async {
        Cluster::new(seed, Faults::default())
            .measure_transfer()
            .await
    })
}

/// Makes many proposals while leadership is transferred repeatedly and links stall and reconnect.
///
/// # Errors
/// The invariant that was violated.
pub fn run_churn(seed: u64) -> Result<(), Violation> {
    in_virtual_time(async { Cluster::new(seed, Faults::default()).churn().await })
}

fn in_virtual_time<T>(run: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .start_paused(true)
        .build()
        .expect("a runtime of one thread needs nothing that can be missing");
    let outcome = runtime.block_on(run);
    runtime.shutdown_background();
    outcome
}

struct Node {
    incarnation: Incarnation,
    links: Arc<Links>,
    group: Arc<RaftGroup<ListMachine>>,
}

struct Cluster {
    rng: StdRng,
    faults: Faults,
    network: Arc<Network>,
    disks: BTreeMap<u64, Arc<Mutex<DurableState>>>,
    nodes: BTreeMap<u64, Node>,
    oracle: Arc<Oracle>,
    last_proposal: ProposalId,
    links_keep_order: bool,
    crashes: u32,
    cuts: u32,
    /// At most one disk is lost per run, because a second loss could destroy the majority.
    disk_lost: bool,
}

struct NullObserver;

impl LogObserver for NullObserver {
    fn durable(&self, _at: Position, _index: Option<u64>) {}
}

impl Cluster {
    fn new(seed: u64, faults: Faults) -> Self {
        let mut dice = StdRng::seed_from_u64(seed);
        // Real links preserve order. Elections and logs do not rely on that, but the order of
        // batches does.
        let links_keep_order = dice.random_bool(0.5);
        let weather = LinkConditions {
            lost_per_mille: dice.random_range(0..30),
            reordered_per_mille: match links_keep_order {
                true => 0,
                false => dice.random_range(1..100),
            },
            delay_ms_max: dice.random_range(1..40),
            distance_ms: faults.distance_ms,
        };
        let network = Network::new(fork_rng(&mut dice), weather);
        Self {
            rng: dice,
            faults,
            network,
            disks: (1..=faults.nodes)
                .map(|node| (node, Arc::default()))
                .collect(),
            nodes: BTreeMap::new(),
            oracle: Arc::default(),
            last_proposal: 0,
            links_keep_order,
            crashes: 0,
            cuts: 0,
            disk_lost: false,
        }
    }

    async fn run_with_faults(mut self) -> Result<RunSummary, Violation> {
        for node in 1..=self.faults.nodes {
            self.start(node).await;
        }
        for _ in 0..self.faults.steps {
            self.step().await;
            self.oracle.check_history()?;
        }
        self.converge().await?;
        Ok(RunSummary {
            confirmed: self.oracle.confirmed_count(),
            crashes: self.crashes,
            cuts: self.cuts,
        })
    }

    async fn lose_first_leader(mut self) -> Result<(), Violation> {
        self.network.heal();
        for node in 1..=self.faults.nodes {
            self.start(node).await;
            let pause = self.rng.random_range(0..START_SPREAD_MS);
            sleep(Duration::from_millis(pause)).await;
        }
        self.confirm_one(1, CONVERGENCE_TIMEOUT).await?;
        let leader = self.nodes[&1].group.status().leader;
        let leader = leader.expect("who confirmed it leads").0;
        self.crash(leader).await;
        let survivor = self.nodes.keys().next().copied();
        self.confirm_one(survivor.expect("two are left"), ELECTION_TIMEOUT)
            .await
    }

    async fn measure_transfer(mut self) -> Result<Duration, Violation> {
        self.network.heal();
        for node in 1..=self.faults.nodes {
            self.start(node).await;
        }
        self.confirm_one(1, CONVERGENCE_TIMEOUT).await?;
        let group = Arc::clone(&self.nodes[&1].group);
        let leader = group.status().leader.expect("who confirmed it leads");
        let next = NodeId(leader.0 % self.faults.nodes + 1);
        let transfer = group.transfer_leader(next);
        transfer.expect("the next one is a member");
        let asked = Instant::now();
        while self.nodes[&next.0].group.status().leader != Some(next) {
            if asked.elapsed() > ELECTION_TIMEOUT {
                return Err(Violation::Stuck {
                    what: "leadership is not handed over",
                });
            }
            sleep(Duration::from_millis(1)).await;
        }
        let pause = asked.elapsed();
        self.confirm_one(next.0, CONVERGENCE_TIMEOUT).await?;
        Ok(pause)
    }

    async fn churn(mut self) -> Result<(), Violation> {
        self.converge().await?;
        for _ in 0..CHURN_STEPS {
            match self.rng.random_range(0..100) {
                0 => self.stall(),
                1..12 => self.transfer(),
                12..30 => self.renew_link(),
                _ => {
                    let node = self.any_node();
                    self.propose(node);
                }
            }
            sleep(Duration::from_millis(self.rng.random_range(0..20))).await;
        }
        self.converge().await
    }

    /// Proposes through this node until a proposal is confirmed.
    async fn confirm_one(&mut self, node: u64, timeout: Duration) -> Result<(), Violation> {
        let end = Instant::now() + timeout;
        let mut tickets = Vec::new();
        while !tickets
            .iter()
            .any(|ticket| self.oracle.is_confirmed(*ticket))
        {
            if Instant::now() > end {
                return Err(Violation::Stuck {
                    what: "no proposal is confirmed",
                });
            }
            tickets.extend(self.propose(node));
            sleep(Duration::from_millis(500)).await;
        }
        Ok(())
    }

    /// Starts a node from its durable state.
    async fn start(&mut self, node: u64) {
        let platter = Arc::clone(&self.disks[&node]);
        let replayed = replay(&platter.lock());
        tracing::info!(node, covered = replayed.covered(), "start");
        let life = Incarnation::begin(&platter);
        let links = Links::new(NodeId(node));
        self.network.join(&links);
        let machine = Arc::new(ListMachine::new(life.clone(), Arc::clone(&self.oracle)));
        let disk = SimDisk::start(life.clone(), fork_rng(&mut self.rng), 20);
        let members: Vec<NodeId> = (1..=self.faults.nodes).map(NodeId).collect();
        let times = RaftTimeouts::default();
        let notes = Arc::new(NullObserver);
        let group = RaftGroup::open(
            replayed,
            machine,
            &links,
            disk,
            notes,
            times,
            StartMode::WithMembers(&members),
        )
        .await
        .expect("a group opens on a sound disk");
        self.nodes.insert(
            node,
            Node {
                incarnation: life,
                links,
                group,
            },
        );
    }

    /// Crashes the node. Unsynced records are lost.
    async fn crash(&mut self, node: u64) {
        let Some(Node {
            incarnation: life,
            links,
            group,
        }) = self.nodes.remove(&node)
        else {
            return;
        };
        tracing::info!(node, "crash");
        life.end();
        self.network.leave(NodeId(node));
        drop(links);
        group.shutdown().await;
        self.crashes += 1;
    }

    /// Crashes the node and restarts it with an empty disk.
    async fn lose_disk(&mut self, node: u64) {
        if self.disk_lost {
            return;
        }
        self.disk_lost = true;
        tracing::info!(node, "the disk is lost");
        self.crash(node).await;
        self.disks.insert(node, Arc::default());
        self.start(node).await;
    }

    fn any_node(&mut self) -> u64 {
        self.rng.random_range(1..=self.faults.nodes)
    }

    async fn step(&mut self) {
        match self.rng.random_range(0..100) {
            0..67 => {
                let node = self.any_node();
                self.propose(node);
            }
            67..70 => self.stall(),
            70..76 => {
                let node = self.any_node();
                match self.nodes.contains_key(&node) {
                    true => self.crash(node).await,
                    false => self.start(node).await,
                }
            }
            76..84 => self.cut(),
            84..90 => self.network.heal(),
            90 => {
                let node = self.any_node();
                self.lose_disk(node).await;
            }
            91..96 => {
                let node = self.any_node();
                self.checkpoint(node);
            }
            _ => self.transfer(),
        }
        let pause = self.rng.random_range(0..200);
        sleep(Duration::from_millis(pause)).await;
    }

    fn propose(&mut self, proposer: u64) -> Option<ProposalId> {
        let node = self.nodes.get(&proposer)?;
        // The proposer is responsible for bounding held batches.
        if node.group.in_flight() > 50 {
            return None;
        }
        self.last_proposal += 1;
        let ticket = self.last_proposal;
        let batch = Batch {
            payload: write_entry(ticket, proposer),
            contexts: vec![ticket],
            logged: true,
        };
        node.group.propose(batch).ok()?;
        Some(ticket)
    }

    fn transfer(&mut self) {
        let (node, to) = (self.any_node(), self.any_node());
        if let Some(node) = self.nodes.get(&node) {
            // A refusal, by a node that is not a member or not the leader, is not an error.
            let _ = node.group.transfer_leader(NodeId(to));
        }
    }

    fn stall(&mut self) {
        let (from, to) = (NodeId(self.any_node()), NodeId(self.any_node()));
        let time = Duration::from_millis(self.rng.random_range(0..STALL_MS_MAX));
        self.network.stall(from, to, time);
    }

    /// Makes a node abandon its calls to another, as when the link from that node reconnects.
    fn renew_link(&mut self) {
        let (node, other) = (self.any_node(), self.any_node());
        if let Some(node) = self.nodes.get(&node) {
            node.links.went_down(NodeId(other));
        }
    }

    fn cut(&mut self) {
        let (a, b) = (NodeId(self.any_node()), NodeId(self.any_node()));
        if a == b {
            return;
        }
        self.network.cut(a, b);
        if self.rng.random_bool(0.7) {
            self.network.cut(b, a);
        }
        self.cuts += 1;
    }

    /// Checkpoints the node's state machine and purges its log.
    fn checkpoint(&mut self, node: u64) {
        let Some(Node { group, .. }) = self.nodes.get(&node) else {
            return;
        };
        let applied = group.status().applied_index;
        tracing::info!(node, applied, "checkpoint");
        let mut saved = Vec::new();
        if group.checkpoint(applied, &mut saved).is_none() {
            return;
        }
        let mut platter = self.disks[&node].lock();
        platter.saved = Some(saved);
        platter.save_machine(group.machine().entries(), applied);
        drop(platter);
        group.compact_log(applied);
    }

    /// Ends the faults and starts all nodes. Then requires that a proposal is confirmed, and that
    /// all members vote and have the same state.
    async fn converge(&mut self) -> Result<(), Violation> {
        self.network.heal();
        for node in 1..=self.faults.nodes {
            if !self.nodes.contains_key(&node) {
                self.start(node).await;
            }
        }
        let end = Instant::now() + CONVERGENCE_TIMEOUT;
        self.confirm_one(1, CONVERGENCE_TIMEOUT).await?;
        tracing::info!("the faults are over, and something is confirmed");
        let behind = |cluster: &Self| {
            let last = cluster.oracle.last_index();
            let mut members = cluster.nodes.values().map(|node| node.group.status());
            members.any(|member| member.applied_index < last || !member.votes)
        };
        while behind(self) {
            if Instant::now() > end {
                return Err(Violation::Stuck {
                    what: "a member does not catch up, or does not get its vote",
                });
            }
            sleep(Duration::from_millis(500)).await;
        }
        let members: Vec<_> = self
            .nodes
            .iter()
            .map(|(number, node)| (*number, node.group.machine().entries()))
            .collect();
        for (node, entries) in &members {
            let indexes: Vec<_> = entries.iter().map(|(index, _)| index).collect();
            tracing::debug!(node, ?indexes, "in the end");
        }
        if self.links_keep_order {
            self.oracle.check_order()?;
        }
        self.oracle.check_final_state(&members)
    }
}

fn replay(platter: &DurableState) -> ReplayedLog {
    let mut replayed =
        ReplayedLog::new(STREAM, platter.saved.as_deref()).expect("what was saved can be read");
    for (offset, record) in platter.records.iter().enumerate() {
        let at = Position {
            file: storage::FileId(1),
            offset: offset as u32,
            len: record.payload.len() as u32,
        };
        if record.stream == control_stream(STREAM) {
            replayed
                .control(record.index, &record.payload)
                .expect("a control record can be read");
        } else {
            replayed
                .batch(record.index, record.payload.clone(), at)
                .expect("a batch has a leader");
        }
    }
    replayed
}
