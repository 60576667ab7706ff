//! A cluster of broker processes on this machine, with three nodes by default.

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
/// How long the replicas of an idle queue may take to converge.
const EQUAL_WITHIN: std::time::Duration = std::time::Duration::from_secs(30);
const SECRET: &str = "what the nodes of the test know";

/// Settings for a journal so small that its files are flushed constantly.
pub(crate) const SMALL: [&str; 2] = ["storage.journal_file_size=1MiB", "storage.journal_cap=4MiB"];
/// Ends the epoch of a silent node as early as a cluster allows.
pub(crate) const SHORT_NODE_TIMEOUT: &str = "cluster.node_timeout=3s";

pub(crate) struct TestCluster {
    /// In the order of their numbers, from 1.
    nodes: Vec<BrokerProcess>,
    addresses: Vec<SocketAddr>,
    /// Declared after `nodes`, so that it is dropped after them.
    net: Option<Net>,
    pub(crate) machines: Machines,
}

/// Where the nodes listen for each other, and for clients, in a network of their own.
const CLUSTER_PORT: u16 = 25672;
const AMQP_PORT: u16 = 5672;

impl TestCluster {
    /// Starts three nodes concurrently, because none is ready without a majority.
    pub(crate) fn start() -> TestCluster {
        TestCluster::of_nodes(NODES, &[])
    }

    /// Starts another number of nodes, with further settings.
    pub(crate) fn of_nodes(nodes: u64, settings: &[&str]) -> TestCluster {
        let addresses = free_addresses(nodes);
        let members = member_list(&addresses);
        TestCluster::of(addresses, &members, None, Machines::default(), settings)
    }

    /// Starts nodes that each have one setting of their own.
    pub(crate) fn with_own_setting(nodes: u64, setting: fn(u64) -> String) -> TestCluster {
        TestCluster::with_launchers(nodes, |number| (Vec::new(), vec![setting(number)]))
    }

    /// Starts each node through the launcher and with the settings that `node` returns for its number.
    pub(crate) fn with_launchers(
        nodes: u64,
        node: impl Fn(u64) -> (Vec<String>, Vec<String>),
    ) -> TestCluster {
        let mut cluster = TestCluster::of_nodes(0, &[]);
        cluster.addresses = free_addresses(nodes);
        let members = &cluster.members(1..=nodes);
        cluster.nodes = thread::scope(|scope| {
            let starting = (1..=nodes).map(|number| {
                let (address, (launcher, settings)) = (cluster.address(number), node(number));
                scope.spawn(move || {
                    let settings = Vec::from_iter(settings.iter().map(String::as_str));
                    launch_node(number, address, members, &launcher, &settings)
                })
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
        let members = member_list(&Vec::from_iter(proxies.iter().map(|proxy| proxy.address)));
        let cluster = TestCluster::of(addresses, &members, None, Machines::default(), settings);
        (cluster, proxies)
    }

    /// Starts the nodes in network namespaces, where they can be partitioned. Reports a skipped
    /// test and returns `None` if namespaces are unavailable.
    pub(crate) fn in_own_network(machines: Machines) -> Option<TestCluster> {
        TestCluster::in_own_network_with(machines, &SMALL)
    }

    /// As `in_own_network`, with these settings instead of small journals.
    pub(crate) fn in_own_network_with(
        machines: Machines,
        settings: &[&str],
    ) -> Option<TestCluster> {
        TestCluster::of_nodes_in_own_network(NODES, machines, settings)
    }

    /// As `in_own_network_with`, with another number of nodes.
    pub(crate) fn of_nodes_in_own_network(
        nodes: u64,
        machines: Machines,
        settings: &[&str],
    ) -> Option<TestCluster> {
        let (net, addresses) = (own_network(nodes)?, addresses_in_own_network(nodes));
        let members = member_list(&addresses);
        Some(TestCluster::of(
            addresses,
            &members,
            Some(net),
            machines,
            settings,
        ))
    }

    /// As `in_own_network`, with nodes that discover each other through one host name that resolves
    /// to all their addresses.
    pub(crate) fn behind_one_name() -> Option<TestCluster> {
        let net = own_network(NODES)?;
        let members = format!("1-{NODES}@{ALL_NODES}:{CLUSTER_PORT}");
        let (addresses, machines) = (addresses_in_own_network(NODES), Machines::default());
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
        let (has_namespaces, machines_of_all) = (net.is_some(), &machines);
        let nodes = thread::scope(|scope| {
            let starting: Vec<_> = (1..)
                .zip(&addresses)
                .map(|(number, address)| {
                    let machine = has_namespaces.then(|| machines_of_all.launcher(number));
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

    /// Starts a standalone node, which counts as node 1.
    pub(crate) fn standalone_on(machines: Machines) -> TestCluster {
        let launcher = machines.launcher(1);
        let launcher = Vec::from_iter(launcher.iter().map(String::as_str));
        let nodes = vec![BrokerProcess::start_with_launcher(&launcher, &[], &[])];
        TestCluster {
            nodes,
            addresses: Vec::new(),
            net: None,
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
        for expected in ["is now node 1", "already belongs to a cluster"] {
            assert!(
                first
                    .run_subcommand("convert-to-cluster")
                    .contains(expected)
            );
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

    /// Starts nodes concurrently, each configured with only itself and its predecessor.
    pub(crate) fn in_a_chain() -> TestCluster {
        let mut cluster = TestCluster::of_nodes(0, &[]);
        cluster.start_more_at_once(NODES, |number| number.max(2) - 1..=number);
        cluster
    }

    /// Starts `count` more nodes concurrently. `known` returns the `cluster.nodes` of each.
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

    /// Formats these nodes as a value of `cluster.nodes`.
    fn members(&self, numbers: impl Iterator<Item = u64>) -> String {
        let members = numbers.map(|number| format!("{number}@{}", self.address(number)));
        members.collect::<Vec<_>>().join(",")
    }

    /// Where the node listens for the others.
    pub(crate) fn address(&self, number: u64) -> SocketAddr {
        self.addresses[number as usize - 1]
    }

    /// Restarts a stopped node, with extra options for this start only.
    pub(crate) fn restart_with(&mut self, number: u64, options: &[&str]) {
        self.nodes[number as usize - 1].restart_once_with(options);
    }

    /// Restarts stopped nodes concurrently, with extra options for this start only.
    pub(crate) fn restart_all_with(&mut self, numbers: &[u64], options: &[&str]) {
        thread::scope(|scope| {
            for (number, node) in (1..).zip(&mut self.nodes) {
                if numbers.contains(&number) {
                    scope.spawn(move || node.restart_once_with(options));
                }
            }
        });
    }

    /// Restarts all nodes, which must be stopped, at new cluster addresses.
    pub(crate) fn restart_at_new_addresses(&mut self) {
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

    pub(crate) fn node_mut(&mut self, number: u64) -> &mut BrokerProcess {
        &mut self.nodes[number as usize - 1]
    }

    /// Returns the nodes' network. Panics unless they run in network namespaces.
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

    /// Restarts `ahead`, which cannot become ready alone, runs `meanwhile`, and restarts `rest`.
    pub(crate) fn restart_ahead(&mut self, ahead: u64, meanwhile: impl FnOnce(), rest: &[u64]) {
        self.restart_several_ahead(&[ahead], meanwhile, rest);
    }

    /// Restarts `ahead`, waits until one of them has logged a text, and restarts `rest`.
    pub(crate) fn restart_in_turn(
        &mut self,
        ahead: &[u64],
        (node, text): (u64, &'static str),
        rest: &[u64],
    ) {
        let is_logged = self.node(node).watch_log(text);
        self.restart_several_ahead(ahead, || expect_soon(text, &true, is_logged), rest);
    }

    /// Starts a node whose history has diverged, and waits until it has rolled back and is ready.
    pub(crate) fn restart_diverged(&mut self, number: u64) {
        self.nodes[number as usize - 1].restart_until_ready_after("rolled back to the history");
    }

    fn restart_several_ahead(&mut self, ahead: &[u64], meanwhile: impl FnOnce(), rest: &[u64]) {
        let (first, later): (Vec<_>, Vec<_>) = (1..)
            .zip(&mut self.nodes)
            .filter(|(number, _)| ahead.contains(number) || rest.contains(number))
            .partition(|(number, _)| ahead.contains(number));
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

    /// Stops all nodes gracefully and concurrently.
    pub(crate) fn terminate(&mut self) {
        self.terminate_nodes(&Vec::from_iter(1..=self.nodes.len() as u64));
    }

    /// Stops these nodes gracefully and concurrently.
    pub(crate) fn terminate_nodes(&mut self, numbers: &[u64]) {
        numbers
            .iter()
            .for_each(|number| self.node(*number).send_term());
        for number in numbers {
            let node = &mut self.nodes[*number as usize - 1];
            let status = node.wait_for_exit();
            assert!(
                integration_tests::broker_process::is_clean_exit(status),
                "{status}: {}",
                node.stderr_tail()
            );
        }
    }

    /// Kills a node and empties its data directory.
    pub(crate) fn lose_disk(&mut self, number: u64) {
        self.kill(number);
        self.empty_disk(number);
    }

    /// Empties the data directory of a stopped node.
    pub(crate) fn empty_disk(&mut self, number: u64) {
        self.nodes[number as usize - 1].empty_disk();
    }

    /// Waits until every member of these queues is running and is a voter.
    #[track_caller]
    pub(crate) fn expect_voters(&self, queues: impl Iterator<Item = String>) {
        self.expect_of_members(queues, "that vote", &NODES, |members| {
            let voting = members
                .iter()
                .filter(|member| member["Membership"] == "voter" && member["Term"].is_u64());
            voting.count() as u64
        });
    }

    /// Waits until each of these queues has one leader and two followers.
    #[track_caller]
    pub(crate) fn expect_led(&self, queues: impl Iterator<Item = String>) {
        let wanted = (1, NODES - 1);
        self.expect_of_members(queues, "that lead or follow", &wanted, |members| {
            let count = |state| {
                let in_state = members
                    .iter()
                    .filter(|member| member["Raft State"] == state);
                in_state.count() as u64
            };
            (count("leader"), count("follower"))
        });
    }

    /// Waits until `count` returns `wanted` for the member statuses of each queue.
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
            let poll = || {
                let response = http.get(&path);
                count(response.as_array().map_or(&[], Vec::as_slice))
            };
            expect_soon(&format!("members of {queue} {what}"), wanted, poll);
        }
    }

    /// Waits until all members of each queue report the same applied index and message count.
    #[track_caller]
    pub(crate) fn expect_equal_members(&self, queues: impl Iterator<Item = String>) {
        let http = self.http(1);
        for queue in queues {
            let path = format!("/api/queues/quorum/%2F/{queue}/status");
            let equal = || {
                let response = http.get(&path);
                let members = response.as_array().cloned().unwrap_or_default();
                let copies: Vec<_> = members
                    .iter()
                    .map(|member| (&member["Last Applied"], &member["Messages"]))
                    .map(|(applied, messages)| (applied.as_u64(), messages.as_u64()))
                    .collect();
                let first = copies.first().copied();
                let same = copies
                    .iter()
                    .all(|copy| Some(*copy) == first && copy.0.is_some());
                (copies.len() == NODES as usize && same, response.to_string())
            };
            let what = format!("the members of {queue} differ");
            poll_for(EQUAL_WITHIN, &what, equal, |(same, _)| *same);
        }
    }

    /// Stops one node gracefully and restarts it.
    pub(crate) fn stop_and_start(&mut self, number: u64) {
        self.terminate_nodes(&[number]);
        self.restart_with(number, &[]);
    }

    /// Waits until `seen_from` knows a leader of the queue, and returns that leader.
    pub(crate) fn leader(&self, queue: &str, seen_from: u64) -> u64 {
        let path = format!("/api/queues/%2F/{queue}");
        self.await_leader(seen_from, &path, "/leader")
    }

    /// Waits until `seen_from` knows a leader of the metadata, and returns that leader.
    pub(crate) fn metadata_leader(&self, seen_from: u64) -> u64 {
        self.await_leader(seen_from, "/api/cluster/groups", "/0/leader")
    }

    /// Waits until the response for `path` names a node at this JSON pointer, and returns that node.
    fn await_leader(&self, seen_from: u64, path: &str, pointer: &str) -> u64 {
        let http = self.http(seen_from);
        let poll = || number_of(http.get(path).pointer(pointer)?.as_str()?);
        expect_soon(&format!("{path} has a leader"), &true, || poll().is_some());
        poll().expect("It was there a moment ago.")
    }

    /// Waits until this node has noticed that another one is gone.
    #[track_caller]
    pub(crate) fn expect_missed(&self, seen_from: u64) {
        let path = "/api/health/checks/reached-target-cluster-size";
        expect_soon("a node is reported as down", &503, || {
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

    /// Returns the counts of all queues, so that a failure shows whether messages are lost or
    /// stuck.
    pub(crate) fn queue_report(&self) -> String {
        let columns = "name,leader,messages_ready,messages_unacknowledged,consumers";
        let path = format!("/api/queues?columns={columns}");
        // The test may be failing because a node is down, so try each in turn.
        let ask = |node| catch_unwind(AssertUnwindSafe(|| self.http(node).get(&path))).ok();
        let queues = (1..=NODES).find_map(ask).unwrap_or_default();
        let queues = queues.as_array().into_iter().flatten();
        queues.map(|queue| format!("{queue}\n")).collect()
    }

    /// Asks the node `asked_at` to transfer the queue's leadership to the node `to`.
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

    /// Returns the tail of each node's log, for a failure message.
    pub(crate) fn logs(&self) -> String {
        let nodes = (1..).zip(&self.nodes);
        nodes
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
    let Some(machine) = machine else {
        return launch_node(number, address, members, &[], further);
    };
    let launcher: Vec<String> = Net::launcher(number).into_iter().chain(machine).collect();
    // The same after each start, so that clients find it again.
    let amqp = format!(
        "listeners.amqp={}",
        SocketAddr::new(address.ip(), AMQP_PORT)
    );
    let management = format!("listeners.management={}", SocketAddr::new(address.ip(), 0));
    let settings: [&str; 4] = [
        &amqp,
        &management,
        "auth.loopback_users=[]",
        "disk.free_limit=16MiB",
    ];
    let settings = [&settings, further].concat();
    launch_node(number, address, members, &launcher, &settings)
}

fn launch_node(
    number: u64,
    address: SocketAddr,
    members: &str,
    launcher: &[String],
    further: &[&str],
) -> BrokerProcess {
    let node = format!("cluster.node={number}");
    let listener = format!("listeners.cluster={address}");
    let environment = [
        ("SLUICEMQ__CLUSTER__NODES", members),
        ("SLUICEMQ__CLUSTER__SECRET", SECRET),
    ];
    let launcher = Vec::from_iter(launcher.iter().map(String::as_str));
    let settings: [&str; 2] = [&node, &listener];
    let settings = [&settings, further].concat();
    BrokerProcess::start_with_launcher(&launcher, &settings, &environment)
}

fn member_list(addresses: &[SocketAddr]) -> String {
    let members = (1..).zip(addresses);
    let members = members.map(|(node, at)| format!("{node}@{at}"));
    members.collect::<Vec<_>>().join(",")
}

/// Builds the network, or reports a skipped test if that is not possible.
fn own_network(nodes: u64) -> Option<Net> {
    let net = Net::build(nodes);
    net.inspect_err(|why| {
        integration_tests::print_note(&format!("SKIPPED: a test in network namespaces: {why}"))
    })
    .ok()
}

fn addresses_in_own_network(nodes: u64) -> Vec<SocketAddr> {
    (1..=nodes)
        .map(|node| SocketAddr::new(Net::address(node), CLUSTER_PORT))
        .collect()
}
