//! Data directories and backups of release 0.6.0 (commit c2f2eecd) open whole.
//!
//! It wrote them for a pika client, with its clock set to the year 2100 by libfaketime, so that no
//! pause and no delay has ended. `quorum` has `x-isolate-poison-messages: false`, so that its rejects counted.
//!
//! Besides the common contents, the fixtures have those below. They were written once before the large
//! messages made the journal flush to segments and checkpoints, and once afterwards. `PLACE` is
//! accordingly `checkpoint` or `journal`.
//!
//! - The nodes read `PLACE.yaml`, and `PLACE-team.yaml`, which is the set `team-PLACE` with a queue and
//!   a policy of that name. Both are in `policies.d` beside the fixtures.
//! - `ageless-PLACE` has the message `PLACE`, and got a TTL of one millisecond afterwards.
//! - `crashed-PLACE` has `first` and `second`, with which a consumer closed its connection.
//! - `converted-PLACE` was a classic queue with `first` and `second`, and got `third` as a quorum queue.
//! - `timed-PLACE` has a message, and is paused for a day.
//! - `later-PLACE` has a message that a consumer has asked to get again in a day.
//! - `overflow-PLACE` is a quorum queue with `reject-publish-dlx`.
//! - The stream `offset-PLACE` begins at the offset 1,000.
//! - The paused shovel `buffered-PLACE` reads an exchange. It has moved `first` to `fed-PLACE`, and its
//!   buffer has `second`.
//! - The policymaker `erin` has edited the paused shovel `hidden-PLACE`, whose URI has `alice`'s password.
//! - The user `slow-PLACE` has a PBKDF2 hash with 210,000 iterations.
//! - One import has created the exchange and the queue `imported-PLACE`, and their binding.
//! - `sluicemq.dead-letters` has `PLACE-poison`, and `PLACE-unrouted`, which gives way.
//!
//! The fixture `flag-off` is the cluster of release 0.5.0, after nodes 1 and 2 ran 0.6.0 without node 3.
//! They therefore did not enable `safe_defaults`. They refused the policy `refused-wait`,
//! which needs that flag, and then declared `upgrading`, which has the message `kept`.

use std::net::SocketAddr;

use serde_json::{Value, json};

use super::missing_node;
use super::policy_files::{
    assert_file_objects, assert_owned_by_files, assert_unchanged_on_a_standalone_node,
};
use super::release::{
    DEAD_LETTERS, ERIN, PLACES, Release, assert_common_contents, assert_offers, await_count,
    column, get, publish, put, read, setting, texts,
};
use super::{ALICE, can_listen, member, request, run_nodes};
use crate::support::{http_as, until};

const RELEASE: Release = Release {
    version: "0.6.0",
    made_by: "0.6.0 (c2f2eecd)",
    links: [
        "127.83.47.1:25699",
        "127.83.47.2:25699",
        "127.83.47.3:25699",
    ],
    assert_contents,
};

/// `slow-PLACE:patient` for each place, in base64.
const SLOW_USERS: [&str; 2] = [
    "c2xvdy1jaGVja3BvaW50OnBhdGllbnQ=",
    "c2xvdy1qb3VybmFsOnBhdGllbnQ=",
];

fn queue(address: SocketAddr, name: &str) -> Value {
    read(address, &format!("/api/queues/shop/{name}"))
}

fn assert_default_dead_letters(address: SocketAddr) {
    let dead = get(address, DEAD_LETTERS, 10);
    let expected = PLACES.map(|place| ["poison", "unrouted"].map(|end| format!("{place}-{end}")));
    assert_eq!(texts(&dead), expected.as_flattened());
    let gives_way =
        |message: &Value| !message["properties"]["headers"]["x-death-gives-way"].is_null();
    let found = Vec::from_iter(dead.iter().map(gives_way));
    assert_eq!(found, [false, true, false, true]);
}

fn assert_ttl_of_arrival_kept(address: SocketAddr, place: &str) {
    let name = format!("ageless-{place}");
    assert_eq!(setting(address, &name, "message-ttl"), 1);
    assert_offers(address, &name, &[place]);
}

fn assert_crash_not_counted(address: SocketAddr, name: &str) {
    let messages = get(address, name, 10);
    assert_eq!(texts(&messages), ["first", "second"], "{name}");
    for message in &messages {
        assert_eq!(message["redelivered"], true, "{name}");
        let count = &message["properties"]["headers"]["x-delivery-count"];
        assert_eq!(count.as_u64().unwrap_or(0), 0, "{name}");
    }
}

fn assert_converted(address: SocketAddr, name: &str) {
    assert_eq!(queue(address, name)["type"], "quorum");
    assert_offers(address, name, &["first", "second", "third"]);
    let path = format!("/api/queues/shop/{name}");
    assert_eq!(put(address, &path, &json!({"durable": true})), 204);
}

fn assert_waits_go_on(address: SocketAddr, place: &str) {
    let timed = format!("timed-{place}");
    await_count(address, &timed, "messages", 1);
    assert!(queue(address, &timed)["paused_until_ms"].is_u64());
    assert_offers(address, &timed, &[]);
    let later = format!("later-{place}");
    await_count(address, &later, "messages_delayed", 1);
    assert_offers(address, &later, &[]);
}

fn assert_initial_offset(address: SocketAddr, place: &str) {
    let path = format!("/api/queues/shop/offset-{place}/peek?offset=0");
    let peeked = read(address, &path);
    assert_eq!(column(&peeked, "offset"), [1000]);
    assert_eq!(texts(&column(&peeked, "message")), [place]);
}

fn assert_buffer_kept(address: SocketAddr, place: &str) {
    let target = format!("fed-{place}");
    assert_offers(address, &target, &["first"]);
    let resume = format!("/api/shovels/vhost/shop/buffered-{place}/resume");
    assert_eq!(http_as(ALICE, address, "PUT", &resume, "").0, 204);
    let look = || texts(&get(address, &target, 10));
    until(look, |found| *found == ["first", "second"]);
}

fn assert_password_hidden(address: SocketAddr, place: &str) {
    let path = format!("/api/parameters/shovel/shop/hidden-{place}");
    let (status, shown) = http_as(ERIN, address, "GET", &path, "");
    assert_eq!(status, 200, "{shown}");
    assert!(shown.contains("amqp://alice:********@"), "{shown}");
    let stored = read(address, &path);
    assert_eq!(stored["value"]["reconnect-delay"], 9);
    assert!(stored.to_string().contains("amqp://alice:wonderland@"));
}

fn assert_imported(address: SocketAddr, place: &str) {
    let name = format!("imported-{place}");
    assert!(publish(address, &name, "", "new", json!({})));
    assert_offers(address, &name, &[place, "new"]);
}

/// An empty file of a set would prune that set's queue.
fn assert_owned_by_set(address: SocketAddr, name: &str) {
    let definitions = json!({"vhosts": [{"name": "shop"}]});
    let files = json!({"objects": {"name": name, "prune": true, "definitions": definitions}});
    let path = "/api/policy-files/plan?owner=broker";
    let plan = request(address, "POST", path, &files.to_string());
    assert_eq!(column(&plan["objects"], "name"), [name]);
}

fn assert_contents(address: SocketAddr) {
    assert_common_contents(address);
    assert_default_dead_letters(address);
    for (place, slow_user) in PLACES.into_iter().zip(SLOW_USERS) {
        assert_ttl_of_arrival_kept(address, place);
        assert_crash_not_counted(address, &format!("crashed-{place}"));
        assert_converted(address, &format!("converted-{place}"));
        assert_waits_go_on(address, place);
        let overflow = setting(address, &format!("overflow-{place}"), "overflow");
        assert_eq!(overflow, "reject-publish-dlx");
        assert_initial_offset(address, place);
        assert_buffer_kept(address, place);
        assert_password_hidden(address, place);
        assert_eq!(http_as(slow_user, address, "GET", "/api/whoami", "").0, 200);
        assert_imported(address, place);
        assert_owned_by_set(address, &format!("team-{place}"));
    }
    assert_file_objects(address);
    assert_owned_by_files(address);
}

/// The test of release 0.5.0's cluster calls this, because that cluster has the same addresses.
pub(super) fn open_cluster_whose_last_flag_is_off(links: [&str; 3]) {
    let root = RELEASE.unpack("flag-off");
    let nodes = (1..=3).map(|node| member(root.path(), links, node));
    run_nodes(nodes, |address| {
        assert_common_contents(address);
        // The flag is on now, and yet what was refused without it stays refused.
        let policy = json!({"pattern": "^upgrading$", "definition": {"max-wait": 1000}});
        assert_eq!(put(address, "/api/policies/shop/accepted", &policy), 201);
        let refused = "/api/policies/shop/refused-wait";
        assert_eq!(http_as(ALICE, address, "GET", refused, "").0, 404);
        assert_offers(address, "upgrading", &["kept"]);
    });
}

#[test]
fn a_standalone_node_opens_whole() {
    RELEASE.open_standalone();
}

#[test]
fn the_backup_of_a_standalone_node_is_restored_whole() {
    RELEASE.restore_standalone();
}

#[test]
fn the_policy_files_of_a_standalone_node_are_still_in_effect() {
    assert_unchanged_on_a_standalone_node(&RELEASE, 4);
}

/// One test has all of this, because the clusters have the same addresses.
#[test]
fn a_cluster_opens_whole_and_its_backup_is_restored_whole() {
    if !can_listen(RELEASE.links) {
        return;
    }
    RELEASE.open_and_restore_cluster();
    missing_node::open_with_a_majority(&RELEASE);
}
