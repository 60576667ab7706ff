//! A cluster under load that things happen to, and the judgement in the end.

use std::ops::Range;
use std::thread::sleep;
use std::time::{Duration, Instant};

use integration_tests::{QueueSpec, expect_soon};

use crate::clients::{Clients, LINES, line};
use crate::history::History;
use crate::host::Machines;
use crate::invariants::{
    SHOWN_MAX, confirmed_is_not_lost, minority_confirms_nothing, order_is_kept,
    settled_stays_settled,
};
use crate::local_cluster::{NODES, TestCluster};
use crate::soak::Soak;

/// How long the cluster is left alone between two faults.
const CALM: Duration = Duration::from_secs(3);
/// How long a fault lasts: longer than an election.
pub(crate) const FAULT: Duration = Duration::from_secs(4);
/// How long the cluster may take to come right once the faults have stopped.
const COMES_RIGHT_WITHIN: Duration = Duration::from_secs(60);
/// How often each scenario happens; more by hand.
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
    alone: Vec<(u64, Range<Instant>)>,
}

impl Scenario {
    /// Starts cluster and load in a network of their own, on machines like these; `None` where that
    /// cannot be had.
    pub(crate) fn begin_on(machines: Machines) -> Option<Scenario> {
        let cluster = TestCluster::in_own_network(machines)?;
        let channel = cluster.channel(1);
        for number in 0..LINES {
            channel.declare(&QueueSpec::quorum(&line(number)));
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
            alone: Vec::new(),
        })
    }

    /// Something happens to the cluster and is over when this returns: all members have found their leaders
    /// again, however slow the machine is.
    pub(crate) fn fault(&mut self, happens: impl FnOnce(&mut TestCluster)) {
        sleep(CALM);
        self.history.fault_begins();
        happens(&mut self.cluster);
        self.cluster.expect_led((0..LINES).map(line));
        self.history.fault_ends();
    }

    /// As `fault`: once `cut_off` has returned, `node` reaches no majority for a while.
    pub(crate) fn fault_alone(&mut self, node: u64, cut_off: impl FnOnce(&mut TestCluster)) {
        let mut alone = None;
        self.fault(|cluster| {
            cut_off(cluster);
            let begun = Instant::now();
            sleep(FAULT);
            alone = Some((node, begun..Instant::now()));
            cluster.net().heal();
        });
        self.alone.extend(alone);
    }

    /// The faults are over: everything drains, all members hold the same, and nothing that was seen
    /// breaks a rule.
    #[track_caller]
    pub(crate) fn end(self) {
        sleep(CALM);
        let Scenario {
            cluster,
            history,
            clients,
            soak,
            alone,
        } = self;
        assert!(
            clients.stop_publishing(COMES_RIGHT_WITHIN),
            "some publishes have no outcome\n{}",
            cluster.logs()
        );
        let end = Instant::now() + COMES_RIGHT_WITHIN;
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
        for (node, alone) in &alone {
            violations.extend(minority_confirms_nothing(&events, *node, alone));
        }
        assert!(
            violations.is_empty(),
            "{} rules are broken, among them:\n{}\n{}{}",
            violations.len(),
            violations[..violations.len().min(SHOWN_MAX)].join("\n"),
            cluster.queues_now(),
            cluster.logs()
        );
        for node in 1..=NODES {
            let channel = cluster.channel(node);
            let left = || {
                (0..LINES)
                    .map(|number| channel.ready(&line(number)))
                    .sum::<u64>()
            };
            expect_soon(&format!("messages left as node {node} sees it"), &0, left);
        }
        cluster.expect_equal_members((0..LINES).map(line));
        let words = cluster.logs();
        assert!(!words.contains("task panicked"), "{words}");
        let confirmed = events
            .iter()
            .filter(|event| event.what == crate::history::What::Confirmed);
        println!("{} messages confirmed", confirmed.count());
        clients.end();
    }
}
