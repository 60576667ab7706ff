//! A stopped cluster of a release without epochs starts on this one while a node is missing.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use serde_json::json;

use super::release::{Release, get, publish, texts};
use super::{can_listen, member, stop};
use crate::support::{Program, until};

/// Sends a message through a quorum queue that has its members on all three nodes.
fn assert_confirms(address: SocketAddr, text: &str) {
    assert!(publish(address, "amq.default", "quorum", text, json!({})));
    let look = || texts(&get(address, "quorum", 200));
    until(look, |found| found.last().is_some_and(|last| last == text));
}

fn start(release: &Release, root: &Path, node: usize) -> Program {
    Program::start(member(root, release.links, node))
}

/// Opens the cluster with nodes 1 and 2, and then lets node 3 take the place of node 2.
pub(super) fn open_with_a_majority(release: &Release) {
    if !can_listen(release.links) {
        return;
    }
    let root = release.unpack("three-nodes");
    let [mut first, mut second] = [1, 2].map(|node| start(release, root.path(), node));
    let address = first.listens("management");
    second.ready();
    (release.assert_contents)(address);
    assert_confirms(address, "without node 3");

    let mut third = start(release, root.path(), 3);
    let address = third.listens("management");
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
    let mut second = Program::start(command);
    let mut first = start(release, root.path(), 1);
    first.line_with("because node 3 has not linked");
    // The waiting node is a member of the majority, and leaves the groups to the other one.
    let address = second.listens("management");
    assert_confirms(address, "while node 1 waits");
    assert!(!first.log.iter().any(|line| line.contains("ready amqp=")));

    stop(vec![second]);
    let second = start(release, root.path(), 2);
    assert_confirms(first.listens("management"), "with two upgraded nodes");
    stop(vec![first, second]);
}
