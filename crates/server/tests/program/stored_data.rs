//! Data directories of release 0.1.0 open whole, and the loss of a file is noticed from then on.
//!
//! The fixtures `lone-node` and `three-nodes` were written by that release with journal files of 1 MiB. They hold the vhost
//! `shop`, the user `alice`, the policy `limit`, and the queues `quorum` and `classic` with 100 and
//! 70 messages, of which the first five were acknowledged. In the cluster, `classic` is on node 1.

mod damage;
mod missing_node;
mod policy_files;
mod release;
mod release_0_2_0;
mod release_0_3_0;
mod release_0_4_0;
mod release_0_5_0;
mod release_0_6_0;

use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::Command;

use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

use crate::support::{BrokerProcess, command, http, http_as, refused, temp_dir, until};

/// `alice:wonderland`, in base64.
const ALICE: &str = "YWxpY2U6d29uZGVybGFuZA==";
const MANAGEMENT: &str = "listeners.management=127.0.0.1:0";
/// The cluster's metadata names these addresses, so the nodes dial them wherever they listen.
const LINKS: [&str; 3] = [
    "127.83.41.1:25699",
    "127.83.41.2:25699",
    "127.83.41.3:25699",
];

fn unpack(fixture: &str) -> TempDir {
    let root = temp_dir();
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures");
    let status = Command::new("tar")
        .arg("-xzf")
        .arg(fixtures.join(fixture))
        .arg("-C")
        .arg(root.path())
        .status();
    assert!(status.expect("tar can be run").success());
    root
}

fn request(address: SocketAddr, method: &str, path: &str, body: &str) -> Value {
    let (status, answer) = http_as(ALICE, address, method, path, body);
    assert_eq!(status, 200, "{path}: {answer}");
    serde_json::from_str(&answer).expect("the answer is JSON")
}

/// Asserts that the queue holds exactly these messages, and leaves them in it.
fn assert_messages(address: SocketAddr, queue: &str, numbers: impl Iterator<Item = u32>) {
    let path = format!("/api/queues/shop/{queue}/get");
    let body = r#"{"count":200,"ackmode":"ack_requeue_true","encoding":"auto"}"#;
    let answer = request(address, "POST", &path, body);
    let messages = answer.as_array().expect("a list").iter();
    let mut found: Vec<&str> = messages
        .map(|message| message["payload"].as_str().expect("a text"))
        .collect();
    let filling = "x".repeat(20_000);
    let mut expected: Vec<String> = numbers
        .map(|number| format!("{queue}-{number}-{filling}"))
        .collect();
    found.sort_unstable();
    expected.sort_unstable();
    assert!(found == expected, "{queue}: {} messages", found.len());
}

fn assert_whole(address: SocketAddr) {
    let policy = request(address, "GET", "/api/policies/shop/limit", "");
    assert_eq!(policy["definition"]["max-length"], 1000);
    assert_messages(address, "quorum", 5..100);
    assert_messages(address, "classic", 5..70);
}

fn stop(programs: Vec<BrokerProcess>) {
    for program in &programs {
        program.signal(Signal::TERM);
    }
    for program in programs {
        let (status, log) = program.end();
        assert_eq!(status.code(), Some(0), "{log}");
    }
}

/// Runs `check-data` or `accept-loss`; returns the exit code and all output.
fn run_task(task: &str, dir: &Path) -> (Option<i32>, String) {
    let output = command(dir, &[task]).arg(dir).output().expect("it runs");
    let text = [output.stdout, output.stderr].concat();
    (
        output.status.code(),
        String::from_utf8_lossy(&text).into_owned(),
    )
}

#[test]
fn a_lone_node_opens_whole_and_then_refuses_to_start_without_a_segment() {
    let root = unpack("0.1.0/lone-node.tar.gz");
    let dir = root.path().join("lone");
    let node = || command(&dir, &["--set", MANAGEMENT]);
    let (code, report) = run_task("check-data", &dir);
    assert_eq!(code, Some(0), "{report}");
    let mut program = BrokerProcess::spawn(node());
    assert_whole(program.listens("management"));
    stop(vec![program]);

    // It holds the messages 0 to 12 of `classic`.
    let segment = dir.join("segments/0000000000000001-00000001.segment");
    fs::remove_file(&segment).expect("it is there");
    let loss = format!(
        "{} is missing (affected: queue 'classic' in vhost 'shop')",
        segment.display()
    );
    let (code, log) = refused(node());
    assert_eq!(code, Some(70), "{log}");
    let accept = format!("`sluicemq accept-loss {}`", dir.display());
    assert!(log.contains(&loss) && log.contains(&accept), "{log}");
    for (task, expected) in [("check-data", 1), ("accept-loss", 0)] {
        let (code, output) = run_task(task, &dir);
        assert_eq!(code, Some(expected), "{output}");
        assert!(output.contains(&loss), "{output}");
    }

    let mut program = BrokerProcess::spawn(node());
    let address = program.listens("management");
    assert_messages(address, "quorum", 5..100);
    assert_messages(address, "classic", 13..70);
}

/// The fixture's log holds a refused declaration of `refused` with `x-queue-master-locator`, and then
/// the queues `kept` and `dead`. A message with the key `caf\xe9` is in the first, and a dead letter
/// of it in the second. `kept` is bound to `amq.direct` with the key U+F7E9.
#[test]
fn a_policy_file_that_only_the_upgrade_reads_needs_consent_for_its_losses() {
    let root = unpack("0.3.0/lone-node.tar.gz");
    let policies = root.path().join("forgotten");
    fs::create_dir(&policies).expect("it is writable");
    let text = "vhosts: {shop: {policies: [{name: old, pattern: '^quorum$', priority: 99, definition: {max-length: 1}}]}}";
    fs::write(policies.join("old.yml"), text).expect("it is writable");
    let path = format!("policies.path={}", policies.display());
    for _ in 0..2 {
        let node = command(
            &root.path().join("lone"),
            &["--set", MANAGEMENT, "--set", &path],
        );
        let mut program = BrokerProcess::spawn(node);
        let address = program.listens("management");
        let problems = || request(address, "GET", "/api/problems", "").to_string();
        until(problems, |text| text.contains("files-await-consent"));
        assert_eq!(
            http_as(ALICE, address, "GET", "/api/policies/shop/old", "").0,
            404
        );
        stop(vec![program]);
    }
}

#[test]
fn escaped_keys_are_read_and_a_refused_declaration_stays_refused() {
    let root = unpack("0.1.0/routing-keys.tar.gz");
    let mut program =
        BrokerProcess::spawn(command(&root.path().join("keys"), &["--set", MANAGEMENT]));
    let address = program.listens("management");
    let post = |path: &str, body: &str| -> Value {
        let (status, answer) = http(address, "POST", path, body);
        assert_eq!(status, 200, "{path}: {answer}");
        serde_json::from_str(&answer).expect("the answer is JSON")
    };
    assert_eq!(http(address, "GET", "/api/queues/%2F/refused", "").0, 404);

    let publish =
        r#"{"routing_key":"\uf7e9","properties":{},"payload":"new","payload_encoding":"string"}"#;
    assert_eq!(
        post("/api/exchanges/%2F/amq.direct/publish", publish)["routed"],
        true
    );
    let get = r#"{"count":2,"ackmode":"ack_requeue_false","encoding":"auto"}"#;
    let kept = post("/api/queues/%2F/kept/get", get);
    assert_eq!(kept[0]["routing_key"], "Not UTF-8, base64 is: Y2Fm6Q==");
    assert_eq!(kept[1]["routing_key"], "\u{F7E9}");
    let dead = post("/api/queues/%2F/dead/get", get);
    let death = &dead[0]["properties"]["headers"]["x-death"][0];
    assert_eq!(death["routing-keys"][0], "caf\u{F7E9}");
}

/// This fixture was written by a later build that did not run links yet and logged parameters exactly
/// as release 0.1.0 does. It has one message in the queue `in`, the shovel `valid` from there to `out`,
/// the shovel `invalid`, and a policy with two federation keys that selects an invalid upstream.
#[test]
fn links_that_were_stored_unchecked_run_or_are_shown_as_failed() {
    let root = unpack("links-without-authors.tar.gz");
    let mut program =
        BrokerProcess::spawn(command(&root.path().join("links"), &["--set", MANAGEMENT]));
    let address = program.listens("management");
    let list = |path: &str| -> Value {
        serde_json::from_str(&http(address, "GET", path, "").1).unwrap_or_default()
    };
    let shovels = until(|| list("/api/shovels"), |all| all[1]["forwarded"] == 1);
    assert_eq!(shovels[0]["name"], "invalid");
    assert_eq!(shovels[0]["state"], "terminated");
    let reason = shovels[0]["reason"].to_string();
    assert!(
        reason.contains("not a valid URI") && !reason.contains("s3cret"),
        "{reason}"
    );
    let get = r#"{"count":1,"ackmode":"ack_requeue_false","encoding":"auto"}"#;
    let (_, moved) = http(address, "POST", "/api/queues/%2F/out/get", get);
    assert!(moved.contains(r#""stored""#), "{moved}");
    until(
        || list("/api/federation-links"),
        |all| all[0]["status"] == "error",
    );
}

fn member(root: &Path, links: [&str; 3], node: usize) -> Command {
    let [one, two, three] = links;
    let settings = [
        MANAGEMENT.to_owned(),
        format!("cluster.nodes=1@{one},2@{two},3@{three}"),
        format!("cluster.node={node}"),
        format!("listeners.cluster={}", links[node - 1]),
        "cluster.secret=known to all three nodes".to_owned(),
    ];
    let options: Vec<&str> = settings
        .iter()
        .flat_map(|setting| ["--set", setting.as_str()])
        .collect();
    command(&root.join(format!("node-{node}")), &options)
}

/// Starts the nodes, runs the check against the first, and stops them.
fn run_nodes(nodes: impl IntoIterator<Item = Command>, check: impl Fn(SocketAddr)) {
    let mut programs = Vec::from_iter(nodes.into_iter().map(BrokerProcess::spawn));
    let addresses = Vec::from_iter(
        programs
            .iter_mut()
            .map(|program| program.listens("management")),
    );
    check(addresses[0]);
    stop(programs);
}

fn run_cluster(root: &Path, links: [&str; 3], check: fn(SocketAddr)) {
    run_nodes((1..=3).map(|node| member(root, links, node)), check);
}

/// Returns whether the nodes of a stored cluster can listen on their addresses, or prints why not.
fn can_listen(links: [&str; 3]) -> bool {
    for address in links {
        if let Err(error) = TcpListener::bind(address) {
            println!("SKIPPED: a stored cluster: cannot listen on {address}: {error}");
            return false;
        }
    }
    true
}

#[test]
fn a_cluster_opens_whole_and_a_member_that_lost_a_segment_refetches_it() {
    if !can_listen(LINKS) {
        return;
    }
    let root = unpack("0.1.0/three-nodes.tar.gz");
    missing_node::open_without_node_3(root.path(), LINKS, assert_whole);

    let root = unpack("0.1.0/three-nodes.tar.gz");
    run_cluster(root.path(), LINKS, assert_whole);

    let dir = root.path().join("node-2");
    fs::remove_file(dir.join("segments/0000000000000000-00000001.segment")).expect("it is there");
    run_cluster(root.path(), LINKS, assert_whole);
    assert!(
        dir.join("segments/0000000000000000-00000002.segment")
            .exists()
    );
}
