//! Runs a cluster under load while a test injects faults, and checks the invariants at the end.

use std::ops::Range;
use std::thread::sleep;
use std::time::{Duration, Instant};

use integration_tests::{QueueSpec, expect_soon};

use crate::clients::{Clients, LOAD_QUEUES, load_queue};
use crate::history::History;
use crate::host::Machines;
use crate::invariants::{
    SHOWN_MAX, confirmed_is_not_lost, minority_confirms_nothing, order_is_kept,
    settled_stays_settled,
};
use crate::local_cluster::{NODES, TestCluster};
use crate::soak::Soak;

/// How long the cluster is left alone between two faults.
const FAULT_INTERVAL: Duration = Duration::from_secs(3);
/// How long a fault lasts: longer than an election.
pub(crate) const FAULT: Duration = Duration::from_secs(4);
/// How long the cluster may take to recover after the last fault.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// The environment variable that sets how often each scenario injects its fault.
const TURNS: &str = "SLUICEMQ_TEST_CLUSTER_TURNS";

pub(crate) fn turns() -> u64 {
    let turns = std::env::var(TURNS).ok();
    turns.map_or(1, |turns| turns.parse().expect("A number of turns."))
}

pub(crate) struct Scenario {
    pub(crate) cluster: TestCluster,
    history: History,
    clients: Clients,
    soak: Soak,
    /// Nodes without a majority, and when.
    isolated: Vec<(u64, Range<Instant>)>,
}

impl Scenario {
    /// Starts the cluster and its load in network namespaces. Returns `None` if those are
    /// unavailable.
    pub(crate) fn begin_on(machines: Machines) -> Option<Scenario> {
        let cluster = TestCluster::in_own_network(machines)?;
        let channel = cluster.channel(1);
        for number in 0..LOAD_QUEUES {
            channel.declare(&QueueSpec::quorum(&load_queue(number)));
        }
        let history = History::default();
        let nodes: Vec<_> = (1..=NODES)
            .map(|node| (node, cluster.node(node).address()))
            .collect();
        let clients = Clients::start(&nodes, &history);
        let addresses = nodes.iter().map(|(_, address)| *address);
        let soak = Soak::start(addresses);
        Some(Scenario {
            cluster,
            history,
            clients,
            soak,
            isolated: Vec::new(),
        })
    }

    /// Runs `inject`, which causes a fault and ends it. Then waits until all members have a leader
    /// again, so that the recorded fault includes the recovery even on a slow machine.
    pub(crate) fn fault(&mut self, inject: impl FnOnce(&mut TestCluster)) {
        sleep(FAULT_INTERVAL);
        self.history.fault_begins();
        inject(&mut self.cluster);
        self.cluster.expect_led((0..LOAD_QUEUES).map(load_queue));
        self.history.fault_ends();
    }

    /// As `fault`: once `cut_off` has returned, `node` reaches no majority for a while.
    pub(crate) fn isolate(&mut self, node: u64, cut_off: impl FnOnce(&mut TestCluster)) {
        let mut isolated = None;
        self.fault(|cluster| {
            cut_off(cluster);
            let begun = Instant::now();
            sleep(FAULT);
            isolated = Some((node, begun..Instant::now()));
            cluster.net().heal();
        });
        self.isolated.extend(isolated);
    }

    /// Drains the queues, and checks that the replicas agree and no invariant was violated.
    #[track_caller]
    pub(crate) fn end(self) {
        sleep(FAULT_INTERVAL);
        let Scenario {
            cluster,
            history,
            clients,
            soak,
            isolated,
        } = self;
        assert!(
            clients.stop_publishing(RECOVERY_TIMEOUT),
            "some publishes have no outcome\n{}",
            cluster.logs()
        );
        let end = Instant::now() + RECOVERY_TIMEOUT;
        let mut lost = confirmed_is_not_lost(&history.events());
        while !lost.is_empty() && Instant::now() < end {
            sleep(Duration::from_millis(200));
            lost = confirmed_is_not_lost(&history.events());
        }
        let events = history.events();
        let mut violations = lost;
        violations.extend(soak.finish());
        violations.extend(settled_stays_settled(&history));
        violations.extend(order_is_kept(&events));
        for (node, isolated) in &isolated {
            violations.extend(minority_confirms_nothing(&events, *node, isolated));
        }
        assert!(
            violations.is_empty(),
            "{} invariant violations, among them:\n{}\n{}{}",
            violations.len(),
            violations[..violations.len().min(SHOWN_MAX)].join("\n"),
            cluster.queue_report(),
            cluster.logs()
        );
        for node in 1..=NODES {
            let channel = cluster.channel(node);
            let left = || {
                (0..LOAD_QUEUES)
                    .map(|number| channel.ready(&load_queue(number)))
                    .sum::<u64>()
            };
            expect_soon(&format!("messages left as node {node} sees it"), &0, left);
        }
        cluster.expect_equal_members((0..LOAD_QUEUES).map(load_queue));
        let log = cluster.logs();
        assert!(!log.contains("task panicked"), "{log}");
        let confirmed = events
            .iter()
            .filter(|event| event.kind == crate::history::EventKind::Confirmed);
        println!("{} messages confirmed", confirmed.count());
        clients.end();
    }
}
