//! Brokers on this machine that form a cluster; three of them, as a rule.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::thread;

use integration_tests::http::Http;
use integration_tests::ports::free_addresses;
use integration_tests::{BrokerProcess, Channel, expect_soon, poll_for};
use serde_json::{Value, json};

use crate::delay_proxy::DelayProxy;
use crate::host::Machines;
use crate::net::{ALL_NODES, Net};

pub(crate) const NODES: u64 = 3;
/// How long members may differ once nothing happens any more.
const EQUAL_WITHIN: std::time::Duration = std::time::Duration::from_secs(30);
const SECRET: &str = "what the nodes of the test know";

/// Journals whose files are flushed all the time.
pub(crate) const SMALL: [&str; 2] = ["storage.journal_file_size=1MiB", "storage.journal_cap=4MiB"];
/// Ends the epoch of a silent node as early as a cluster allows.
pub(crate) const SHORT_NODE_TIMEOUT: &str = "cluster.node_timeout=3s";

pub(crate) struct TestCluster {
    /// In the order of their numbers, from 1.
    nodes: Vec<BrokerProcess>,
    addresses: Vec<SocketAddr>,
    /// Goes after the nodes.
    net: Option<Net>,
    pub(crate) machines: Machines,
}

/// Where the nodes listen for each other, and for clients, in a network of their own.
const CLUSTER_PORT: u16 = 25672;
const AMQP_PORT: u16 = 5672;

impl TestCluster {
    /// Starts the nodes side by side: none is ready before a majority is there.
    pub(crate) fn start() -> TestCluster {
        TestCluster::of_nodes(NODES, &[])
    }

    /// Starts another number of nodes, with further settings.
    pub(crate) fn of_nodes(nodes: u64, settings: &[&str]) -> TestCluster {
        let addresses = free_addresses(nodes);
        let members = named_one_by_one(&addresses);
        TestCluster::of(addresses, &members, None, Machines::default(), settings)
    }

    /// Starts nodes that each have one setting of their own.
    pub(crate) fn with_own_setting(nodes: u64, setting: fn(u64) -> String) -> TestCluster {
        let mut cluster = TestCluster::of_nodes(0, &[]);
        cluster.addresses = free_addresses(nodes);
        let members = &cluster.members(1..=nodes);
        cluster.nodes = thread::scope(|scope| {
            let starting = (1..=nodes).map(|number| {
                let (address, own) = (cluster.address(number), setting(number));
                scope.spawn(move || start_node(number, address, members, None, &[own.as_str()]))
            });
            let started = Vec::from_iter(starting).into_iter().map(|node| node.join());
            Vec::from_iter(started.map(|node| node.expect("The node must start.")))
        });
        cluster
    }

    /// Starts nodes that reach each other through one proxy in front of each node.
    pub(crate) fn behind_proxies() -> (TestCluster, Vec<DelayProxy>) {
        TestCluster::behind_proxies_with(&[])
    }

    /// As `behind_proxies`, with further settings.
    pub(crate) fn behind_proxies_with(settings: &[&str]) -> (TestCluster, Vec<DelayProxy>) {
        let addresses = free_addresses(NODES);
        let proxies = Vec::from_iter(addresses.iter().copied().map(DelayProxy::start));
        let members = named_one_by_one(&Vec::from_iter(proxies.iter().map(|own| own.address)));
        let cluster = TestCluster::of(addresses, &members, None, Machines::default(), settings);
        (cluster, proxies)
    }

    /// Starts the nodes in namespaces of their own, where they can be cut off from each other. Says
    /// so where that cannot be had.
    pub(crate) fn in_own_network(machines: Machines) -> Option<TestCluster> {
        TestCluster::in_own_network_with(machines, &SMALL)
    }

    /// As `in_own_network`, with these settings instead of small journals.
    pub(crate) fn in_own_network_with(
        machines: Machines,
        settings: &[&str],
    ) -> Option<TestCluster> {
        let net = own_network()?;
        let members = named_one_by_one(&addresses_in_own_network());
        Some(TestCluster::of(
            addresses_in_own_network(),
            &members,
            Some(net),
            machines,
            settings,
        ))
    }

    /// As `in_own_network`, with nodes that know of each other no more than a name that has all their
    /// addresses.
    pub(crate) fn behind_one_name() -> Option<TestCluster> {
        let net = own_network()?;
        let members = format!("1-{NODES}@{ALL_NODES}:{CLUSTER_PORT}");
        let (addresses, machines) = (addresses_in_own_network(), Machines::default());
        Some(TestCluster::of(
            addresses,
            &members,
            Some(net),
            machines,
            &[],
        ))
    }

    fn of(
        addresses: Vec<SocketAddr>,
        members: &str,
        net: Option<Net>,
        machines: Machines,
        settings: &[&str],
    ) -> TestCluster {
        let (apart, machines_of_all) = (net.is_some(), &machines);
        let nodes = thread::scope(|scope| {
            let starting: Vec<_> = (1..)
                .zip(&addresses)
                .map(|(number, address)| {
                    let machine = apart.then(|| machines_of_all.launcher(number));
                    scope.spawn(move || start_node(number, *address, members, machine, settings))
                })
                .collect();
            let started = starting.into_iter().map(|node| node.join());
            started
                .map(|node| node.expect("The node must start."))
                .collect()
        });
        TestCluster {
            nodes,
            addresses,
            net,
            machines,
        }
    }

    /// Converts a stopped standalone node into node 1, and starts it with two empty nodes.
    pub(crate) fn converted_from(mut first: BrokerProcess) -> TestCluster {
        let mut cluster = TestCluster::of_nodes(0, &[]);
        cluster.addresses = free_addresses(NODES);
        let members = cluster.members(1..=NODES);
        first.add_settings([
            "cluster.node=1".to_owned(),
            format!("cluster.nodes={members}"),
            format!("cluster.secret={SECRET}"),
            format!("listeners.cluster={}", cluster.address(1)),
        ]);
        first.expect_unready_start(None, &[], "run `sluicemq convert-to-cluster`");
        for words in ["is now node 1", "already belongs to a cluster"] {
            assert!(first.run_task("convert-to-cluster").contains(words));
        }
        first.restart();
        cluster.nodes.push(first);
        cluster.start_more_at_once(0, |_| 1..=NODES);
        cluster
    }

    /// Starts one more node, which knows those with these numbers and itself.
    pub(crate) fn start_one_more(&mut self, known: &[u64], settings: &[&str]) -> u64 {
        let number = self.nodes.len() as u64 + 1;
        let address = free_addresses(1)[0];
        self.addresses.push(address);
        let members = self.members(known.iter().copied().chain([number]));
        self.nodes
            .push(start_node(number, address, &members, None, settings));
        number
    }

    /// Starts nodes side by side, each of which knows itself and the one before it.
    pub(crate) fn in_a_chain() -> TestCluster {
        let mut cluster = TestCluster::of_nodes(0, &[]);
        cluster.start_more_at_once(NODES, |number| number.max(2) - 1..=number);
        cluster
    }

    /// Starts so many further nodes side by side, and tells each of those that `known` names for it.
    pub(crate) fn start_more_at_once(
        &mut self,
        count: u64,
        known: impl Fn(u64) -> RangeInclusive<u64>,
    ) {
        self.addresses.extend(free_addresses(count));

        let new = (1..).zip(&self.addresses).skip(self.nodes.len());
        let new =
            Vec::from_iter(new.map(|(number, at)| (number, *at, self.members(known(number)))));
        thread::scope(|scope| {
            let starting = new.iter().map(|(number, at, members)| {
                scope.spawn(|| start_node(*number, *at, members, None, &[]))
            });
            let started = Vec::from_iter(starting).into_iter().map(|node| node.join());
            self.nodes
                .extend(started.map(|node| node.expect("The node must start.")));
        });
    }

    /// As `cluster.nodes` names them.
    fn members(&self, numbers: impl Iterator<Item = u64>) -> String {
        let members = numbers.map(|number| format!("{number}@{}", self.address(number)));
        members.collect::<Vec<_>>().join(",")
    }

    /// Where the node listens for the others.
    pub(crate) fn address(&self, number: u64) -> SocketAddr {
        self.addresses[number as usize - 1]
    }

    /// Starts a node that has ended, this once with further options.
    pub(crate) fn restart_with(&mut self, number: u64, options: &[&str]) {
        self.nodes[number as usize - 1].restart_once_with(options);
    }

    /// Starts nodes that have ended side by side, this once with further options.
    pub(crate) fn restart_all_with(&mut self, numbers: &[u64], options: &[&str]) {
        thread::scope(|scope| {
            for (number, node) in (1..).zip(&mut self.nodes) {
                if numbers.contains(&number) {
                    scope.spawn(move || node.restart_once_with(options));
                }
            }
        });
    }

    /// Starts all nodes, which have ended, where nobody has reached them before.
    pub(crate) fn restart_elsewhere(&mut self) {
        self.addresses = free_addresses(self.nodes.len() as u64);
        let members = self.members(1..=self.nodes.len() as u64);
        let members = &format!("cluster.nodes={members}");
        thread::scope(|scope| {
            for (node, address) in self.nodes.iter_mut().zip(&self.addresses) {
                let listener = format!("listeners.cluster={address}");
                scope.spawn(move || {
                    node.restart_once_with(&["--set", members, "--set", &listener]);
                });
            }
        });
    }

    /// Exchanges the data directories of two nodes that have ended.
    pub(crate) fn swap_disks(&mut self, numbers: [usize; 2]) {
        let nodes = self
            .nodes
            .get_disjoint_mut(numbers.map(|number| number - 1));
        let [one, other] = nodes.expect("Two different nodes.");
        one.swap_disk(other);
    }

    pub(crate) fn node(&self, number: u64) -> &BrokerProcess {
        &self.nodes[number as usize - 1]
    }

    /// The network between the nodes, which they must have.
    pub(crate) fn net(&self) -> &Net {
        self.net
            .as_ref()
            .expect("The nodes are in their own network.")
    }

    /// A channel on this node.
    pub(crate) fn channel(&self, number: u64) -> Channel {
        self.node(number).channel()
    }

    pub(crate) fn http(&self, number: u64) -> Http {
        self.node(number).http()
    }

    pub(crate) fn kill(&mut self, number: u64) {
        self.nodes[number as usize - 1].kill9();
    }

    pub(crate) fn restart(&mut self, numbers: &[u64]) {
        self.restart_all_with(numbers, &[]);
    }

    /// Starts a node that cannot get ready without the others, and those only after something else was done.
    pub(crate) fn restart_ahead(&mut self, ahead: u64, meanwhile: impl FnOnce(), rest: &[u64]) {
        let (first, later): (Vec<_>, Vec<_>) = (1..)
            .zip(&mut self.nodes)
            .filter(|(number, _)| *number == ahead || rest.contains(number))
            .partition(|(number, _)| *number == ahead);
        thread::scope(|scope| {
            for (_, node) in first {
                scope.spawn(|| node.restart());
            }
            meanwhile();
            for (_, node) in later {
                scope.spawn(|| node.restart());
            }
        });
    }

    /// Ends all nodes in order, side by side.
    pub(crate) fn terminate(&mut self) {
        self.terminate_nodes(&Vec::from_iter(1..=self.nodes.len() as u64));
    }

    /// Ends these nodes in order, side by side.
    pub(crate) fn terminate_nodes(&mut self, numbers: &[u64]) {
        numbers
            .iter()
            .for_each(|number| self.node(*number).send_term());
        for number in numbers {
            let node = &mut self.nodes[*number as usize - 1];
            let status = node.wait_for_end();
            assert!(
                integration_tests::broker_process::is_clean_exit(status),
                "{status}: {}",
                node.stderr_tail()
            );
        }
    }

    /// Kills a node and takes everything from its disk.
    pub(crate) fn lose_disk(&mut self, number: u64) {
        self.kill(number);
        self.empty_disk(number);
    }

    /// Takes everything from the disk of a node that has ended.
    pub(crate) fn empty_disk(&mut self, number: u64) {
        self.nodes[number as usize - 1].empty_disk();
    }

    /// Waits until every member of these queues is there and has a vote.
    #[track_caller]
    pub(crate) fn expect_voters(&self, queues: impl Iterator<Item = String>) {
        self.expect_of_members(queues, "that vote", &NODES, |members| {
            let voting = members
                .iter()
                .filter(|member| member["Membership"] == "voter" && member["Term"].is_u64());
            voting.count() as u64
        });
    }

    /// Waits until every member of these queues follows a leader, or is the one.
    #[track_caller]
    pub(crate) fn expect_led(&self, queues: impl Iterator<Item = String>) {
        let wanted = (1, NODES - 1);
        self.expect_of_members(queues, "that lead or follow", &wanted, |members| {
            let count = |state| {
                let in_state = members.iter().filter(|own| own["Raft State"] == state);
                in_state.count() as u64
            };
            (count("leader"), count("follower"))
        });
    }

    /// Waits until the members of each queue, as they say themselves, come to this.
    #[track_caller]
    fn expect_of_members<T: PartialEq + std::fmt::Debug>(
        &self,
        queues: impl Iterator<Item = String>,
        what: &str,
        wanted: &T,
        count: impl Fn(&[Value]) -> T,
    ) {
        let http = self.http(1);
        for queue in queues {
            let path = format!("/api/queues/quorum/%2F/{queue}/status");
            let look = || {
                let said = http.get(&path);
                count(said.as_array().map_or(&[], Vec::as_slice))
            };
            expect_soon(&format!("members of {queue} {what}"), wanted, look);
        }
    }

    /// Waits until all members of each queue say the same of it.
    #[track_caller]
    pub(crate) fn expect_equal_members(&self, queues: impl Iterator<Item = String>) {
        let http = self.http(1);
        for queue in queues {
            let path = format!("/api/queues/quorum/%2F/{queue}/status");
            let equal = || {
                let said = http.get(&path);
                let members = said.as_array().cloned().unwrap_or_default();
                let copies: Vec<_> = members
                    .iter()
                    .map(|member| (&member["Last Applied"], &member["Messages"]))
                    .map(|(applied, messages)| (applied.as_u64(), messages.as_u64()))
                    .collect();
                let first = copies.first().copied();
                let same = copies
                    .iter()
                    .all(|copy| Some(*copy) == first && copy.0.is_some());
                (copies.len() == NODES as usize && same, said.to_string())
            };
            let what = format!("the members of {queue} differ");
            poll_for(EQUAL_WITHIN, &what, equal, |(same, _)| *same);
        }
    }

    /// Ends one node in order and starts it again.
    pub(crate) fn stop_and_start(&mut self, number: u64) {
        self.terminate_nodes(&[number]);
        self.restart_with(number, &[]);
    }

    /// Which node leads the queue, as this node sees it, once somebody does.
    pub(crate) fn leader(&self, queue: &str, seen_from: u64) -> u64 {
        let http = self.http(seen_from);
        let path = format!("/api/queues/%2F/{queue}");
        let look = || http.get(&path)["leader"].as_str().and_then(number_of);
        expect_soon("somebody leads", &true, || look().is_some());
        look().expect("It was there a moment ago.")
    }

    /// Waits until this node has noticed that another one is gone.
    #[track_caller]
    pub(crate) fn expect_missed(&self, seen_from: u64) {
        let path = "/api/health/checks/reached-target-cluster-size";
        expect_soon("a node is missed", &503, || {
            self.http(seen_from).status(path)
        });
    }

    /// Waits until this node no longer has the queue. For a transient queue of a lost node, that
    /// shows that the node's epoch has ended.
    #[track_caller]
    pub(crate) fn expect_deleted(&self, queue: &str, seen_from: u64) {
        let path = format!("/api/queues/%2F/{queue}");
        expect_soon(&format!("the status of {queue}"), &404, || {
            self.http(seen_from).status(&path)
        });
    }

    /// Waits until the queue has so many messages, ready or unacknowledged, as this node sees it.
    #[track_caller]
    pub(crate) fn expect_messages(&self, queue: &str, wanted: u64, seen_from: u64) {
        let path = format!("/api/queues/%2F/{queue}");
        expect_soon(&format!("messages in {queue}"), &Some(wanted), || {
            self.http(seen_from).get(&path)["messages"].as_u64()
        });
    }

    /// Where the messages of all queues are, for a failure: it tells those that are lost from those that are stuck.
    pub(crate) fn queues_now(&self) -> String {
        let columns = "name,leader,messages_ready,messages_unacknowledged,consumers";
        let path = format!("/api/queues?columns={columns}");
        // The failure that is being told may be that of a node: another one is asked then.
        let ask = |node| catch_unwind(AssertUnwindSafe(|| self.http(node).get(&path))).ok();
        let queues = (1..=NODES).find_map(ask).unwrap_or_default();
        let queues = queues.as_array().into_iter().flatten();
        queues.map(|queue| format!("{queue}\n")).collect()
    }

    /// Asks a node that another lead the queue from now on.
    pub(crate) fn move_leader(&self, queue: &str, to: u64, asked_at: u64) {
        let path = format!("/api/queues/quorum/%2F/{queue}/leader");
        // A node in a network of its own has another host in its name.
        let nodes = self.http(asked_at).get("/api/cluster/nodes");
        let names = nodes.as_array().into_iter().flatten();
        let name = names
            .filter_map(|node| node["name"].as_str())
            .find(|name| name.starts_with(&format!("rabbit-{to}@")));
        let next = json!({"node": name.expect("The node must be a member.")});
        self.http(asked_at).post(&path, &next);
    }

    /// The ends of the nodes' logs, for a failure.
    pub(crate) fn logs(&self) -> String {
        let words = (1..).zip(&self.nodes);
        words
            .map(|(number, node)| format!("node {number}:\n{}\n", node.stderr_tail()))
            .collect()
    }
}

/// The other two of three nodes.
pub(crate) fn others(node: u64) -> [u64; 2] {
    [node % NODES + 1, (node + 1) % NODES + 1]
}

pub(crate) fn name_of(node: u64) -> String {
    format!("rabbit-{node}@127.0.0.1")
}

/// The number in a name such as `rabbit-2@host`.
fn number_of(name: &str) -> Option<u64> {
    name.strip_prefix("rabbit-")?
        .split('@')
        .next()?
        .parse()
        .ok()
}

fn start_node(
    number: u64,
    address: SocketAddr,
    members: &str,
    machine: Option<Vec<String>>,
    further: &[&str],
) -> BrokerProcess {
    let node = format!("cluster.node={number}");
    let listener = format!("listeners.cluster={address}");
    let environment = [
        ("SLUICEMQ__CLUSTER__NODES", members),
        ("SLUICEMQ__CLUSTER__SECRET", SECRET),
    ];
    if let Some(machine) = machine {
        let launcher: Vec<String> = Net::launcher(number).into_iter().chain(machine).collect();
        let launcher: Vec<&str> = launcher.iter().map(String::as_str).collect();
        // The same after each start, so that clients find it again.
        let amqp = format!(
            "listeners.amqp={}",
            SocketAddr::new(address.ip(), AMQP_PORT)
        );
        let management = format!("listeners.management={}", SocketAddr::new(address.ip(), 0));
        let settings: [&str; 6] = [
            &node,
            &listener,
            &amqp,
            &management,
            "auth.loopback_users=[]",
            "disk.free_limit=16MiB",
        ];
        let settings = [&settings, further].concat();
        return BrokerProcess::start_by(&launcher, &settings, &environment);
    }
    let settings: [&str; 2] = [&node, &listener];
    let settings: Vec<&str> = settings
        .into_iter()
        .chain(further.iter().copied())
        .collect();
    BrokerProcess::start_in(&settings, &environment)
}

fn named_one_by_one(addresses: &[SocketAddr]) -> String {
    let members = (1..).zip(addresses);
    let members = members.map(|(node, at)| format!("{node}@{at}"));
    members.collect::<Vec<_>>().join(",")
}

/// Says so where it cannot be had.
fn own_network() -> Option<Net> {
    let net = Net::build(NODES);
    net.inspect_err(|why| {
        integration_tests::say(&format!("SKIPPED: a test in network namespaces: {why}"))
    })
    .ok()
}

fn addresses_in_own_network() -> Vec<SocketAddr> {
    let nodes = 1..=NODES;
    nodes
        .map(|node| SocketAddr::new(Net::address(node), CLUSTER_PORT))
        .collect()
}
