//! A stopped cluster of an earlier release starts on this one while a node is missing.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use serde_json::json;

use super::release::{Release, get, publish, texts};
use super::{ALICE, can_listen, member, request, stop};
use crate::support::{BrokerProcess, http_as, until};

const POLICY: &str = "/api/policies/shop/floor";

/// Sends a message through a quorum queue that has its members on all three nodes.
fn assert_confirms(address: SocketAddr, text: &str) {
    assert!(publish(address, "amq.default", "quorum", text, json!({})));
    let look = || texts(&get(address, "quorum", 200));
    until(look, |found| found.last().is_some_and(|last| last == text));
}

/// Sets a policy that needs the rules of release 0.6.0, and returns the status of the answer.
fn set_policy(address: SocketAddr) -> u16 {
    let policy = json!({"pattern": "^floor$", "definition": {"max-wait": 5}});
    http_as(ALICE, address, "PUT", POLICY, &policy.to_string()).0
}

fn start(links: [&str; 3], root: &Path, node: usize) -> BrokerProcess {
    BrokerProcess::spawn(member(root, links, node))
}

pub(super) fn open_with_a_majority(release: &Release) {
    if can_listen(release.links) {
        let root = release.unpack("three-nodes");
        open_without_node_3(root.path(), release.links, release.assert_contents);
    }
}

/// Opens a cluster with nodes 1 and 2, and then lets node 3 take the place of node 2.
pub(super) fn open_without_node_3(root: &Path, links: [&str; 3], assert_contents: fn(SocketAddr)) {
    let [mut first, mut second] = [1, 2].map(|node| start(links, root, node));
    let address = first.listens("management");
    second.ready();
    assert_contents(address);
    assert_confirms(address, "without node 3");
    assert_eq!(set_policy(address), 201);

    let mut third = start(links, root, 3);
    let address = third.listens("management");
    let policy = request(address, "GET", POLICY, "");
    assert_eq!(policy["definition"]["max-wait"], 5);
    stop(vec![second]);
    assert_confirms(address, "without node 2");
    assert_eq!(get(address, "quorum", 200).len(), 95 + 2);
    stop(vec![first, third]);
}

/// Node 2 runs the previous release, and could pass the log on to a node 3 that is older still.
pub(super) fn wait_beside_the_previous_release(release: &Release, previous: &Path) {
    let root = release.unpack("three-nodes");
    let mut command = Command::new(previous);
    command.args(member(root.path(), release.links, 2).get_args());
    command.env_clear().stderr(std::process::Stdio::piped());
    let mut second = BrokerProcess::spawn(command);
    let mut first = start(release.links, root.path(), 1);
    first.line_with("because node 3 has not linked");
    // The waiting node is a member of the majority, and leaves the groups to the other one.
    let address = second.listens("management");
    assert_confirms(address, "while node 1 waits");
    assert_ne!(set_policy(address), 201, "the rules have changed");
    assert!(
        !first
            .earlier_lines()
            .iter()
            .any(|line| line.contains("ready amqp="))
    );

    stop(vec![second]);
    let second = start(release.links, root.path(), 2);
    let address = first.listens("management");
    assert_confirms(address, "with two upgraded nodes");
    assert_eq!(set_policy(address), 201);
    stop(vec![first, second]);
}
