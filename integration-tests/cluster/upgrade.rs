//! A rolling upgrade from the previous release under load, by the steps of `docs/reference/upgrading.md`.
//! `integration-tests/release/upgrade/run` builds that release and runs the test.

mod passwords;
mod policy_files;
mod snapshots;
mod work_queues;

use std::collections::BTreeSet;
use std::env;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use integration_tests::http::Http;
use integration_tests::ports::free_addresses;
use integration_tests::programs::built;
use integration_tests::stream::{reader, start_reading, stream};
use integration_tests::{
    BrokerProcess, Channel, Properties, Publication, QueueSpec, expect_after, expect_soon,
};
use serde_json::{Value, json};
use tempfile::TempDir;

use self::policy_files::PolicyFiles;
use crate::clients::{Clients, LOAD_QUEUES, load_queue};
use crate::history::{EventKind, History};
use crate::invariants::{confirmed_is_not_lost, order_is_kept};
use crate::local_cluster::{NODES, TestCluster, others};

const PREVIOUS_BINARY: &str = "SLUICEMQ_TEST_PREVIOUS_BINARY";
const PREVIOUS_VERSION: &str = "0.6.0";
const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The feature flag of this release, as the metadata's log and its checkpoints name it.
const FLAG: &str = "exact_rules";
/// Why the previous release refuses a data directory that this one has opened.
const NEWER_FORMAT: &str = "has format version 8, but this release supports only versions up to 7";
const ALL: [u64; 3] = [1, 2, 3];
/// The time for the cluster to recover from a restart. The previous release is not optimised.
const RECOVERY: Duration = Duration::from_secs(60);
/// Runs the program at `$0` as long as it exists, and afterwards the broker under test, `$1`.
const LAUNCHER: &str = r#"if [ -e "$0" ]; then shift; exec "$0" "$@"; fi; exec "$@""#;

/// A link to the previous release. A node that is launched through it runs that release while it exists.
struct ReleaseLink {
    directory: TempDir,
}

impl ReleaseLink {
    fn to(previous_binary: &Path) -> ReleaseLink {
        let directory = tempfile::tempdir().expect("A temporary directory.");
        let link = ReleaseLink { directory };
        link.create(previous_binary);
        link
    }

    fn path(&self) -> PathBuf {
        self.directory.path().join("sluicemq")
    }

    fn launcher(&self) -> [String; 4] {
        let path = self.path();
        ["sh", "-c", LAUNCHER, path.to_str().expect("UTF-8.")].map(str::to_owned)
    }

    fn create(&self, previous_binary: &Path) {
        symlink(previous_binary, self.path()).expect("A link can be made.");
    }

    fn remove(&self) {
        std::fs::remove_file(self.path()).expect("The link can be removed.");
    }

    fn exists(&self) -> bool {
        self.path().exists()
    }

    fn node<'a>(&'a self, process: &'a BrokerProcess) -> Node<'a> {
        Node {
            process,
            link: self,
        }
    }
}

/// A node of either release.
#[derive(Clone, Copy)]
struct Node<'a> {
    process: &'a BrokerProcess,
    link: &'a ReleaseLink,
}

impl Node<'_> {
    /// Returns the version and the commit of the program that the node runs.
    fn release(&self) -> Value {
        let version = if self.link.exists() {
            PREVIOUS_VERSION
        } else {
            VERSION
        };
        let printed = self.process.run_subcommand("--version");
        json!([version, printed.split(['(', ')']).nth(1)])
    }

    /// Returns whether the node has stored the flag. No route shows it, but the metadata is JSON.
    fn has_flag(&self) -> bool {
        let mut grep = Command::new("grep");
        grep.args(["-rqsF", FLAG]).arg(self.process.data_dir());
        grep.status().expect("grep can be run.").success()
    }

    fn channel(&self) -> Channel {
        self.process.channel()
    }

    fn http(&self) -> Http {
        self.process.http()
    }

    /// Runs `sluicectl` against this node until it succeeds, and returns its output.
    #[track_caller]
    fn sluicectl(&self, command: &str) -> String {
        let program = match env::var_os("BINARIES_DIR") {
            Some(directory) => PathBuf::from(directory).join("sluicectl"),
            None => built("sluicectl"),
        };
        let address = self.process.management().expect("It is served.");
        let metrics = self.process.metrics().expect("It is served.");
        let run = || {
            let mut sluicectl = Command::new(&program);
            // The user's saved contexts and variables must not point it at another broker.
            sluicectl.env_clear().env("HOME", self.process.data_dir());
            sluicectl.env("SLUICECTL_URL", format!("http://{address}"));
            sluicectl.env("SLUICECTL_HEALTH_URL", format!("http://{metrics}"));
            let output = sluicectl.args(command.split(' ')).output();
            output.expect("sluicectl can be run.")
        };
        let deadline = Instant::now() + RECOVERY;
        loop {
            let output = run();
            if output.status.success() {
                return String::from_utf8_lossy(&output.stdout).into_owned();
            }
            assert!(Instant::now() < deadline, "{command}: {output:?}");
        }
    }
}

/// A cluster during its upgrade, and what it must keep.
struct Upgrade {
    cluster: TestCluster,
    /// In the order of the nodes.
    links: [ReleaseLink; 3],
    files: PolicyFiles,
    history: History,
    /// The texts that the stream, the queue `backlog` and node 1's `classic` have confirmed.
    streamed: Vec<String>,
    backlog: Vec<String>,
    classic: Vec<String>,
}

impl Upgrade {
    /// Starts three nodes of the previous release, which keep their AMQP ports across restarts.
    fn start(previous_binary: &Path, further: &[&str]) -> Upgrade {
        let links = ALL.map(|_| ReleaseLink::to(previous_binary));
        let (amqp, files) = (free_addresses(NODES), PolicyFiles::new());
        let cluster = TestCluster::with_launchers(NODES, |number| {
            let index = number as usize - 1;
            let mut settings = vec![
                format!("listeners.amqp={}", amqp[index]),
                format!("node.zone=zone-{number}"),
                files.setting(),
            ];
            settings.extend(further.iter().map(|setting| (*setting).to_owned()));
            (Vec::from(links[index].launcher()), settings)
        });
        Upgrade {
            cluster,
            links,
            files,
            history: History::default(),
            streamed: Vec::new(),
            backlog: Vec::new(),
            classic: Vec::new(),
        }
    }

    fn link(&self, number: u64) -> &ReleaseLink {
        &self.links[number as usize - 1]
    }

    fn node(&self, number: u64) -> Node<'_> {
        self.link(number).node(self.cluster.node(number))
    }

    /// Returns whether a node has the previous release, even one that is down.
    fn is_mixed(&self) -> bool {
        self.links.iter().any(ReleaseLink::exists)
    }

    fn declare(&self) {
        let channel = self.node(1).channel();
        let named = ["backlog", "in", "out", "dead"].map(str::to_owned);
        for queue in (0..LOAD_QUEUES).map(load_queue).chain(named) {
            channel.declare(&QueueSpec::quorum(&queue));
        }
        let rejecting = QueueSpec::quorum("rejecting")
            .argument("x-dead-letter-exchange", "")
            .argument("x-dead-letter-routing-key", "dead")
            .argument("x-dead-letter-strategy", "at-least-once")
            .argument("x-overflow", "reject-publish");
        for queue in [rejecting, stream("events"), QueueSpec::durable("classic")] {
            channel.declare(&queue);
        }
        work_queues::declare(channel);
        self.node(1)
            .http()
            .add_shovel("s", &json!({"reconnect-delay": 0.1}));
    }

    /// Stops one node, and checks the cluster without it.
    fn stop(&mut self, number: u64) {
        self.node(number).sluicectl("await_online_quorum_plus_one");
        self.cluster.terminate_nodes(&[number]);
        self.check(&format!("node {number} is down"), &others(number));
    }

    fn upgrade(&mut self, number: u64) {
        self.stop(number);
        self.link(number).remove();
        self.cluster.restart_with(number, &[]);
        self.node(number).sluicectl("health ready");
        self.check(&format!("node {number} is upgraded"), &ALL);
    }

    /// Returns an upgraded node to the previous release. That release must refuse the directory, whose
    /// formats are newer, and so begins with an empty one.
    fn go_back(&mut self, number: u64, previous_binary: &Path) {
        self.stop(number);
        self.link(number).create(previous_binary);
        self.cluster
            .node(number)
            .expect_unready_start(None, &[], NEWER_FORMAT);
        self.cluster.empty_disk(number);
        self.cluster.restart_with(number, &[]);
        self.node(number).sluicectl("health ready");
        self.check(&format!("node {number} has gone back"), &ALL);
    }

    /// Checks everything through each running node.
    fn check(&mut self, state: &str, running: &[u64]) {
        println!("checking: {state}");
        self.expect_load_confirmed(running);
        self.files.revise();
        for &number in running {
            self.expect_versions(number, running);
            expect_zones(self.node(number));
            self.files.check(self.node(number));
            let channel = self.node(number).channel();
            let text = format!("{}: {state}, through node {number}", self.backlog.len());
            work_queues::check(self.node(number).channel(), &text, &self.backlog);
            for queue in ["backlog", "events", "in", "rejecting"] {
                publish(&channel, queue, &text);
            }
            self.backlog.push(text.clone());
            self.streamed.push(text.clone());
            if running.contains(&1) {
                // It is nacked until this node knows that node 1 is back.
                let publication =
                    Publication::to_queue("classic", &text).with(Properties::persistent());
                expect_soon("a confirm from classic", &true, || {
                    channel.publish_confirmed(&publication)
                });
                self.classic.push(text.clone());
            }
            expect_after(RECOVERY, "the shovel's message", &true, || {
                channel.take_all("out").contains(&text)
            });
            expect_after(RECOVERY, "the dead letter", &true, || {
                if let Some(delivery) = channel.get("rejecting") {
                    channel.discard(&delivery);
                }
                channel.take_all("dead").contains(&text)
            });
            let reading = start_reading(channel, 1000, &reader("events", "first"));
            expect_in_order(&self.streamed, || reading.expect_delivery().text());
        }
        self.expect_flag(state);
        self.expect_queries_answered(running);
    }

    /// Checks that the nodes answer each other's queries, whichever release asks. The redrive goes to
    /// the queue's leader, whose filter must leave every message where it is.
    fn expect_queries_answered(&self, running: &[u64]) {
        let request = json!({"to": {"queue": "out"}, "filter": {"type": "none"}});
        for &number in running {
            let http = self.node(number).http();
            expect_after(RECOVERY, "the redrive's status", &200, || {
                http.send("POST", "/api/queues/%2F/backlog/redrive", Some(&request))
                    .status
            });
            expect_after(RECOVERY, "the nodes with clients", &running.len(), || {
                let rows = http.get("/api/connections");
                let rows = rows.as_array().expect("A list.").iter();
                BTreeSet::from_iter(rows.map(|row| row["node"].to_string())).len()
            });
        }
    }

    /// Checks that the upgraded cluster refuses the previous release, even on an empty directory.
    fn expect_no_way_back(&mut self, number: u64, previous_binary: &Path) {
        self.cluster.terminate_nodes(&[number]);
        self.link(number).create(previous_binary);
        self.cluster.empty_disk(number);
        self.cluster
            .node(number)
            .expect_unready_start(None, &[], "too new for this node");
    }

    /// Checks that the flag is off while a node has the previous release, even one that is down, and
    /// that it then turns on by itself.
    fn expect_flag(&self, state: &str) {
        for node in ALL.map(|number| self.node(number)) {
            if self.is_mixed() {
                assert!(!node.has_flag(), "{FLAG} is on: {state}");
            } else {
                expect_after(RECOVERY, FLAG, &true, || node.has_flag());
            }
        }
    }

    /// Waits until every queue of the load confirms a further publish through each running node.
    fn expect_load_confirmed(&self, running: &[u64]) {
        let since = Instant::now();
        let pairs = |node: &u64| Vec::from_iter((0..LOAD_QUEUES).map(|queue| (*node, queue)));
        let expected = BTreeSet::from_iter(running.iter().flat_map(pairs));
        expect_after(RECOVERY, "confirms by node and queue", &expected, || {
            let events = self.history.events().into_iter();
            events
                .filter(|event| event.at > since && event.kind == EventKind::Confirmed)
                .filter(|event| running.contains(&event.node))
                .map(|event| (event.node, event.id.queue))
                .collect::<BTreeSet<_>>()
        });
    }

    /// Checks the node lists of a node.
    fn expect_versions(&self, asked: u64, running: &[u64]) {
        let node = self.node(asked);
        let expected = ALL.map(|number| {
            if running.contains(&number) {
                self.node(number).release()
            } else {
                json!([null, null])
            }
        });
        for path in ["/api/nodes", "/api/cluster/nodes"] {
            expect_soon(&format!("{path} of node {asked}"), &expected, || {
                let rows = node.http().get(path);
                [&rows[0], &rows[1], &rows[2]]
                    .map(|row| json!([row["sluicemq_version"], row["sluicemq_commit"]]))
            });
        }
        for command in ["cluster nodes", "status"] {
            expect_soon(&format!("the versions in `{command}`"), &true, || {
                let printed = node.sluicectl(command);
                let mut versions = expected.iter().filter_map(|pair| pair[0].as_str());
                versions.all(|version| printed.contains(version))
            });
        }
    }

    /// Makes a queue of the previous release a work queue, by an additive policy set through node 3.
    fn enable_deduplication(&self) {
        let policy = json!({
            "pattern": "^rejecting$",
            "additive": true,
            "definition": {"message-deduplication": true},
        });
        let http = self.node(3).http();
        expect_after(RECOVERY, "the policy's status", &201, || {
            http.send("PUT", "/api/policies/%2F/keys", Some(&policy))
                .status
        });
    }

    fn expect_deduplication(&self) {
        let channel = self.node(1).channel();
        let keyed = Publication::to_queue("rejecting", "once")
            .with(Properties::persistent().header("x-deduplication-header", "k"));
        for _ in 0..2 {
            assert!(channel.publish_confirmed(&keyed));
        }
        let taken = channel.take_all("rejecting");
        assert_eq!(taken.iter().filter(|text| *text == "once").count(), 1);
    }

    /// Stops the load, and checks that every confirmed message has arrived in its order.
    fn expect_nothing_lost(&self, clients: Clients) {
        assert!(
            clients.stop_publishing(RECOVERY),
            "some publishes have no outcome"
        );
        let none = Vec::<String>::new();
        expect_after(RECOVERY, "lost messages", &none, || {
            confirmed_is_not_lost(&self.history.events())
        });
        assert_eq!(order_is_kept(&self.history.events()), none);
        clients.end();
        let channel = self.node(2).channel();
        for (queue, texts) in [("backlog", &self.backlog), ("classic", &self.classic)] {
            expect_in_order(texts, || channel.get_soon(queue).text());
        }
        work_queues::expect_all_kept(self.node(2), &self.backlog);
        for node in ALL.map(|number| self.node(number)) {
            let log = node.process.stderr_tail();
            assert!(!log.contains("task panicked"), "{log}");
        }
    }
}

impl Drop for Upgrade {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("{}", self.cluster.logs());
        }
    }
}

/// Checks that a node knows the zones of all nodes, including one that is down.
fn expect_zones(node: Node<'_>) {
    let expected = ALL.map(|number| json!(format!("zone-{number}")));
    expect_after(RECOVERY, "the zones", &expected, || {
        let rows = node.http().get("/api/cluster/nodes");
        [0, 1, 2].map(|index: usize| rows[index]["zone"].clone())
    });
}

#[track_caller]
fn publish(channel: &Channel, queue: &str, text: &str) {
    publish_with(channel, queue, text, Properties::persistent());
}

/// Publishes to a quorum queue or a stream, which must confirm even while its leader changes.
#[track_caller]
fn publish_with(channel: &Channel, queue: &str, text: &str, properties: Properties) {
    let publication = Publication::to_queue(queue, text).with(properties);
    assert!(channel.publish_confirmed(&publication), "{queue} nacked");
}

/// Asserts that `next` returns these texts, each once.
#[track_caller]
fn expect_in_order(expected: &[String], next: impl Fn() -> String) {
    let texts = Vec::from_iter(expected.iter().map(|_| next()));
    assert_eq!(texts, expected);
}

fn previous_binary() -> Option<PathBuf> {
    let path = env::var_os(PREVIOUS_BINARY);
    if path.is_none() {
        integration_tests::print_note(&format!("SKIPPED: {PREVIOUS_BINARY} is not set"));
    }
    Some(std::fs::canonicalize(path?).expect("It exists."))
}

#[test]
#[ignore = "needs the previous release; run integration-tests/release/upgrade/run"]
fn three_nodes_are_upgraded_one_by_one_under_load() {
    let Some(previous_binary) = previous_binary() else {
        return;
    };
    let mut upgrade = Upgrade::start(&previous_binary, &[]);
    upgrade.declare();
    let addresses = ALL.map(|number| (number, upgrade.node(number).process.address()));
    let clients = Clients::start(&addresses, &upgrade.history);
    upgrade.check("no node is upgraded", &ALL);
    passwords::set(&upgrade, 1, "before");
    upgrade.upgrade(3);
    passwords::set(&upgrade, 3, "during");
    passwords::expect_logins(&upgrade, &["before", "during"]);
    upgrade.enable_deduplication();
    // The way back is open for as long as one node runs the previous release.
    upgrade.upgrade(2);
    upgrade.go_back(3, &previous_binary);
    for number in [1, 3] {
        upgrade.upgrade(number);
    }
    passwords::set(&upgrade, 3, "after");
    passwords::expect_logins(&upgrade, &["before", "during", "after"]);
    upgrade.expect_deduplication();
    upgrade.expect_nothing_lost(clients);
    upgrade.expect_no_way_back(3, &previous_binary);
}

#[test]
#[ignore = "needs the previous release; run integration-tests/release/upgrade/run"]
fn the_previous_release_refuses_the_data_and_the_backup_of_an_upgraded_node() {
    let Some(previous_binary) = previous_binary() else {
        return;
    };
    let link = ReleaseLink::to(&previous_binary);
    let launcher = link.launcher();
    let mut process =
        BrokerProcess::start_with_launcher(&launcher.each_ref().map(String::as_str), &[], &[]);
    assert!(process.terminate().success());
    assert!(!link.node(&process).has_flag());
    link.remove();
    process.restart();
    expect_after(RECOVERY, FLAG, &true, || link.node(&process).has_flag());
    let archive = link.directory.path().join("backup.tar");
    let archive = archive.to_str().expect("UTF-8.");
    link.node(&process).sluicectl(&format!("backup {archive}"));
    assert!(process.terminate().success());

    link.create(&previous_binary);
    process.expect_unready_start(None, &[], NEWER_FORMAT);
    process.empty_disk();
    let output = process.try_subcommand(&["restore", archive]);
    let refusal = format!("the backup was made by release {VERSION}; restore it with that release");
    assert!(!output.status.success(), "{output:?}");
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(printed.contains(&refusal), "{printed}");
}
