//! What the fixtures of every release since 0.2.0 hold, and the ways to open them.
//!
//! Each release wrote its fixtures with journal files of 1 MiB and a cap of 2 MiB,
//! for a client of node 1. The `-backup` ones hold the archives of `sluicectl backup`. The others
//! hold the directories after a stop with `SIGTERM`, without the operator key. All of them have:
//!
//! - The vhost `shop`, the administrator `alice`, and `bob`, who monitors and may read `out`.
//! - The policy `limit`, which dead-letters to `dead`, and the operator policy `cap` for `dead`.
//! - The queues `quorum` and `classic` with 100 and 70 messages. In each, 0 to 2 were acknowledged,
//!   3 and 4 rejected, and 5 and 6 requeued.
//! - The stream `events` with ten messages, of which the name `billing` has acknowledged four.
//! - The paused queue `paused` with one message.
//! - The shovel `move` from `in` to `out`, which has moved the message `before`.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::{
    ALICE, MANAGEMENT, assert_whole, can_listen, member, request, run_cluster, run_task, stop,
    unpack,
};
use crate::support::{BrokerProcess, command, http_as, until};

/// `bob:builder`, in base64.
const BOB: &str = "Ym9iOmJ1aWxkZXI=";
/// `erin:engineer`, in base64.
pub(super) const ERIN: &str = "ZXJpbjplbmdpbmVlcg==";
/// Where the contents of a fixture since 0.4.0 are stored. The names of their objects contain this.
pub(super) const PLACES: [&str; 2] = ["checkpoint", "journal"];
pub(super) const DEAD_LETTERS: &str = "sluicemq.dead-letters";

fn status_as(credentials: &str, address: SocketAddr, method: &str, path: &str) -> u16 {
    http_as(credentials, address, method, path, "").0
}

/// Returns the first messages of a queue, and leaves them in it.
pub(super) fn get(address: SocketAddr, queue: &str, count: u32) -> Vec<Value> {
    let body = json!({"count": count, "ackmode": "ack_requeue_true", "encoding": "auto"});
    let path = format!("/api/queues/shop/{queue}/get");
    let answer = request(address, "POST", &path, &body.to_string());
    answer.as_array().expect("a list").clone()
}

/// Returns the payloads without the filling of the large ones.
pub(super) fn texts(messages: &[Value]) -> Vec<String> {
    let text = |message: &Value| {
        let payload = message["payload"].as_str().expect("a text");
        payload.trim_end_matches(['x', '-']).to_owned()
    };
    messages.iter().map(text).collect()
}

pub(super) fn read(address: SocketAddr, path: &str) -> Value {
    request(address, "GET", path, "")
}

/// Returns a field of each entry of a list.
pub(super) fn column(list: &Value, field: &str) -> Vec<Value> {
    let entries = list.as_array().expect("a list").iter();
    entries.map(|entry| entry[field].clone()).collect()
}

pub(super) fn put(address: SocketAddr, path: &str, body: &Value) -> u16 {
    http_as(ALICE, address, "PUT", path, &body.to_string()).0
}

/// Returns the entry of a list that has this value in a field.
#[track_caller]
pub(super) fn entry(list: &Value, field: &str, value: &str) -> Value {
    let mut entries = list.as_array().expect("a list").iter();
    let found = entries.find(|entry| entry[field] == value);
    found.expect("it is listed").clone()
}

/// Returns the effective value of a queue's setting.
pub(super) fn setting(address: SocketAddr, queue: &str, key: &str) -> Value {
    let answer = read(address, &format!("/api/queues/shop/{queue}/settings"));
    entry(&answer["settings"], "key", key)["value"].clone()
}

#[track_caller]
pub(super) fn assert_offers(address: SocketAddr, queue: &str, expected: &[&str]) {
    assert_eq!(texts(&get(address, queue, 10)), expected, "{queue}");
}

fn assert_users_and_policies(address: SocketAddr) {
    assert_eq!(status_as(BOB, address, "GET", "/api/nodes"), 200);
    let permissions = request(address, "GET", "/api/permissions/shop/bob", "");
    assert_eq!(permissions["read"], "^out$");
    assert_eq!(permissions["write"], "");
    let limit = request(address, "GET", "/api/policies/shop/limit", "");
    assert_eq!(limit["definition"]["dead-letter-exchange"], "rejected");
    let cap = request(address, "GET", "/api/operator-policies/shop/cap", "");
    assert_eq!(cap["definition"]["max-length"], 50);
}

fn assert_requeued_and_dead_lettered(address: SocketAddr) {
    for queue in ["quorum", "classic"] {
        let requeued = get(address, queue, 2);
        assert_eq!(texts(&requeued), [5, 6].map(|at| format!("{queue}-{at}")));
        for message in &requeued {
            assert_eq!(message["redelivered"], true, "{queue}");
            if queue == "quorum" {
                assert_eq!(message["properties"]["headers"]["x-delivery-count"], 1);
            }
        }
    }
    let dead = get(address, "dead", 10);
    assert_eq!(
        texts(&dead),
        ["quorum-3", "quorum-4", "classic-3", "classic-4"]
    );
    for (message, queue) in dead.iter().zip(["quorum", "quorum", "classic", "classic"]) {
        let death = &message["properties"]["headers"]["x-death"][0];
        assert_eq!(death["queue"], queue);
        assert_eq!(death["reason"], "rejected");
        assert_eq!(death["count"], 1);
    }
}

fn assert_stream(address: SocketAddr) {
    let path = "/api/queues/shop/events/peek?offset=0&count=20";
    let peeked = request(address, "GET", path, "");
    let rows = peeked.as_array().expect("a list").iter();
    let messages = Vec::from_iter(rows.map(|row| row["message"].clone()));
    let expected = Vec::from_iter((0..10).map(|offset| format!("event-{offset}")));
    assert_eq!(texts(&messages), expected);
    let offsets = request(address, "GET", "/api/queues/shop/events/offsets", "");
    assert_eq!(offsets[0]["name"], "billing");
    assert_eq!(offsets[0]["next_offset"], 4);
}

fn assert_paused_until_resumed(address: SocketAddr) {
    assert!(get(address, "paused", 10).is_empty());
    let resume = "/api/queues/shop/paused/resume";
    assert_eq!(status_as(ALICE, address, "PUT", resume), 204);
    let look = || texts(&get(address, "paused", 10));
    until(look, |found| *found == ["waiting"]);
}

/// Publishes a message, and returns whether it was routed.
pub(super) fn publish(
    address: SocketAddr,
    exchange: &str,
    key: &str,
    text: &str,
    headers: Value,
) -> bool {
    let message = json!({
        "routing_key": key,
        "properties": {"headers": headers},
        "payload": text,
        "payload_encoding": "string",
    });
    let path = format!("/api/exchanges/shop/{exchange}/publish");
    request(address, "POST", &path, &message.to_string())["routed"] == true
}

/// Waits until a figure of a queue has this value.
pub(super) fn await_count(address: SocketAddr, queue: &str, figure: &str, count: u32) {
    let look = || request(address, "GET", &format!("/api/queues/shop/{queue}"), "");
    until(look, |queue| queue[figure] == count);
}

fn assert_shovel_runs(address: SocketAddr) {
    assert!(publish(address, "amq.default", "in", "after", json!({})));
    await_count(address, "out", "messages_ready", 2);
    assert_eq!(texts(&get(address, "out", 10)), ["before", "after"]);
}

pub(super) fn assert_common_contents(address: SocketAddr) {
    assert_users_and_policies(address);
    // This comes before `assert_whole`, which requeues every message.
    assert_requeued_and_dead_lettered(address);
    assert_whole(address);
    assert_stream(address);
    assert_paused_until_resumed(address);
    assert_shovel_runs(address);
}

/// Checks for `PLACE-poison`, which the client `worker` rejected in `poison`.
pub(super) fn assert_default_dead_letters(address: SocketAddr) {
    let dead = get(address, DEAD_LETTERS, 10);
    assert_eq!(texts(&dead), ["checkpoint-poison", "journal-poison"]);
    for message in &dead {
        let headers = &message["properties"]["headers"];
        assert_eq!(headers["x-death"][0]["queue"], "poison");
        assert_eq!(headers["x-death"][0]["reason"], "delivery_limit");
        assert_eq!(headers["x-death-client"], "worker");
    }
}

/// The fixtures of one release.
pub(super) struct Release {
    pub(super) version: &'static str,
    /// How `restore` names the release that made a backup.
    pub(super) made_by: &'static str,
    /// The addresses in the cluster's metadata.
    pub(super) links: [&'static str; 3],
    pub(super) assert_contents: fn(SocketAddr),
}

impl Release {
    pub(super) fn open_standalone(&self) {
        let root = self.unpack("lone-node");
        self.run_standalone(&root.path().join("lone"));
    }

    pub(super) fn restore_standalone(&self) {
        self.run_standalone(&self.restored_standalone().path().join("lone"));
    }

    /// One test has both, because the two clusters have the same addresses.
    pub(super) fn open_and_restore_cluster(&self) {
        if !can_listen(self.links) {
            return;
        }
        let root = self.unpack("three-nodes");
        run_cluster(root.path(), self.links, self.assert_contents);

        let root = self.restored_cluster();
        run_cluster(root.path(), self.links, self.assert_contents);
    }

    /// Restores the backup into the directory that the fixture `lone-node` has.
    pub(super) fn restored_standalone(&self) -> TempDir {
        let root = self.unpack("lone-node-backup");
        let node = command(&root.path().join("lone"), &[]);
        self.restore(node, &root.path().join("lone-node.tar"), &[]);
        root
    }

    /// Restores the backup into the directories that the fixture `three-nodes` has.
    pub(super) fn restored_cluster(&self) -> TempDir {
        let root = self.unpack("three-nodes-backup");
        let archive = root.path().join("three-nodes.tar");
        for node in 1..=3 {
            let command = member(root.path(), self.links, node);
            self.restore(command, &archive, &["--new-cluster"]);
        }
        root
    }

    pub(super) fn unpack(&self, name: &str) -> TempDir {
        unpack(&format!("{}/{name}.tar.gz", self.version))
    }

    fn run_standalone(&self, dir: &Path) {
        let (code, report) = run_task("check-data", dir);
        assert_eq!(code, Some(0), "{report}");
        let mut program = BrokerProcess::spawn(command(dir, &["--set", MANAGEMENT]));
        (self.assert_contents)(program.listens("management"));
        stop(vec![program]);
    }

    fn restore(&self, mut node: Command, archive: &Path, options: &[&str]) {
        let output = node.arg("restore").arg(archive).args(options).output();
        let output = output.expect("it runs");
        assert!(output.status.success(), "{output:?}");
        let printed = String::from_utf8_lossy(&output.stdout);
        let ending = format!("made by SluiceMQ {}\n", self.made_by);
        assert!(printed.ends_with(&ending), "{printed}");
    }
}
