//! What the policy files beside the fixtures since 0.4.0 have created.
//!
//! Each place has a file of version 2, with a user and the vhost `PLACE`. The queue `new` there has the
//! message `PLACE`, and `alice` got her permissions there over HTTP.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};

use super::release::{PLACES, Release, column, read};
use super::{MANAGEMENT, request, stop};
use crate::support::{BrokerProcess, command, http_as, until};

/// The user of each place's policy file, and its name with the password `singer` in base64.
const FILE_USERS: [(&str, &str); 2] = [("carol", "Y2Fyb2w6c2luZ2Vy"), ("dave", "ZGF2ZTpzaW5nZXI=")];

fn assert_objects_in(address: SocketAddr, vhost: &str, (user, credentials): (&str, &str)) {
    let (status, answer) = http_as(credentials, address, "GET", "/api/whoami", "");
    assert_eq!(status, 200, "{user}: {answer}");
    let of_user = |path: &str| read(address, &format!("/api/{path}/{user}"));
    assert_eq!(of_user("users")["limits"]["max-connections"], 7);
    assert_eq!(of_user(&format!("permissions/{vhost}"))["read"], "^new$");
    let topics = of_user(&format!("topic-permissions/{vhost}"));
    assert_eq!(column(&topics, "write"), ["^new"]);

    let of_vhost = |kind: &str, rest: &str| read(address, &format!("/api/{kind}/{vhost}{rest}"));
    assert_eq!(of_vhost("vhosts", "")["description"], "From a file");
    assert_eq!(of_vhost("vhost-limits", "")[0]["value"]["max-queues"], 10);
    assert_eq!(of_vhost("exchanges", "/orders")["type"], "topic");
    let bindings = of_vhost("bindings", "/e/orders/q/new");
    assert_eq!(column(&bindings, "routing_key"), ["new.#"]);
    assert_eq!(bindings[0]["arguments"]["weight"], 1);
    let queue = of_vhost("queues", "/new");
    assert_eq!(queue["arguments"]["x-max-length-bytes"], 1 << 20);
    let get = r#"{"count":10,"ackmode":"ack_requeue_true","encoding":"auto"}"#;
    let messages = request(
        address,
        "POST",
        &format!("/api/queues/{vhost}/new/get"),
        get,
    );
    assert_eq!(column(&messages, "payload"), [vhost]);
}

/// Checks the objects that stay when a node starts without the files.
pub(super) fn assert_file_objects(address: SocketAddr) {
    for (vhost, user) in PLACES.into_iter().zip(FILE_USERS) {
        assert_objects_in(address, vhost, user);
    }
}

/// Returns what files of this owner would prune if they named nothing but the vhost `shop`.
pub(super) fn prunable(address: SocketAddr, owner: &str) -> Vec<String> {
    let files = json!({"objects": {"prune": true, "definitions": {"vhosts": [{"name": "shop"}]}}});
    let path = format!("/api/policy-files/plan?owner={owner}");
    let plan = request(address, "POST", &path, &files.to_string());
    let describe = |object: &Value| {
        let words = ["kind", "vhost", "name"].into_iter();
        Vec::from_iter(words.filter_map(|field| object[field].as_str())).join(" ")
    };
    let objects = plan["objects"].as_array().expect("a list").iter();
    let mut names = Vec::from_iter(objects.map(describe));
    names.sort();
    names
}

pub(super) fn assert_owned_by_files(address: SocketAddr) {
    let mut expected = Vec::new();
    for (vhost, (user, _)) in PLACES.into_iter().zip(FILE_USERS) {
        expected.extend([
            format!("binding {vhost} orders -> queue new, key 'new.#'"),
            format!("exchange {vhost} orders"),
            format!("limit {vhost} max-queues"),
            format!("permissions {vhost} {user}"),
            format!("queue {vhost} new"),
            format!("user {user}"),
            format!("user_limit {user}/max-connections"),
        ]);
    }
    expected.sort();
    let mut found = prunable(address, "broker");
    // A standalone node removes the files' upstreams when it starts without them.
    found.retain(|name| !name.starts_with("parameter "));
    assert_eq!(found, expected);
}

pub(super) fn assert_file_policies(address: SocketAddr) {
    for vhost in PLACES {
        let answer = read(address, &format!("/api/queues/{vhost}/new/settings"));
        let settings = answer["settings"].as_array().expect("a list");
        for (key, value) in [
            ("delivery-limit", json!(5)),
            ("record-acks", json!(true)),
            ("max-length", json!(100)),
            ("hold-timeout", json!(30_000)),
        ] {
            let found = settings.iter().find(|setting| setting["key"] == key);
            assert_eq!(
                found.expect("it is listed")["value"],
                value,
                "{vhost}: {key}"
            );
        }
        // The list of parameters leaves out those of files.
        let upstream = format!("parameter {vhost} federation-upstream/unused");
        assert!(prunable(address, "broker").contains(&upstream), "{vhost}");
    }
}

pub(super) fn policy_directory(release: &Release) -> PathBuf {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures");
    fixtures.join(release.version).join("policies.d")
}

pub(super) fn with_policies(mut node: Command, path: &Path) -> Command {
    node.arg("--set");
    node.arg(format!("policies.path={}", path.display()));
    node
}

/// Waits until exactly these nodes report that their files are an earlier revision.
pub(super) fn await_superseded(address: SocketAddr, expected: &[&str]) {
    let superseded = || {
        let problems = read(address, "/api/problems");
        let all = problems["items"].as_array().expect("a list").iter();
        let wanted = all.filter(|problem| problem["kind"] == "files-superseded");
        Vec::from_iter(wanted.map(|problem| problem["object"]["name"].clone()))
    };
    until(superseded, |nodes| {
        nodes.len() == expected.len() && expected.iter().all(|name| nodes.contains(&json!(name)))
    });
}

/// Starts the stored node and the restored one with the files, which have this many policies.
pub(super) fn assert_unchanged_on_a_standalone_node(release: &Release, policies: u32) {
    for root in [release.unpack("lone-node"), release.restored_standalone()] {
        let node = command(&root.path().join("lone"), &["--set", MANAGEMENT]);
        let mut program = BrokerProcess::spawn(with_policies(node, &policy_directory(release)));
        let line = program.line_with("policy files applied");
        let ending = format!("policies={policies} changes=0");
        assert!(line.ends_with(&ending), "{line}");
        assert_file_policies(program.listens("management"));
        stop(vec![program]);
    }
}
