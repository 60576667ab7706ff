//! Data directories and backups of release 0.4.0 (commit 5c56f01d) open whole.
//!
//! Its release build wrote them for a pika client, with its clock set to the year 2100 by libfaketime,
//! so that no deduplication window and no age limit has ended.
//!
//! Besides the common contents, the fixtures have those below; `TYPE` is `quorum` or `classic`. They
//! were written once before the large messages made the journal flush to segments and checkpoints, and
//! once afterwards. `PLACE` is accordingly `checkpoint` or `journal`.
//!
//! - `TYPE-times` has `PLACE-later`, whose delivery time is a timestamp in 2200, and `PLACE-now`.
//! - `TYPE-keys` remembers the key `PLACE-gone`, and has forgotten `PLACE-rejected`.
//! - In `TYPE-updates`, `PLACE-new` has taken the place of `PLACE-old`, before `PLACE-behind`.
//! - In `TYPE-last-PLACE`, `new` has replaced `old`, which a client held until after the backup.
//! - `TYPE-groups` has `PLACE-1` and `PLACE-2`, which fill the group `PLACE`.
//! - `TYPE-late-PLACE` has `early-1` and `early-2` from before a policy turned on its keys and groups,
//!   and then `late-1` and `late-2`. All name one group, and each text is also the key.
//! - `counts-PLACE` has a message that was requeued twice.
//! - `purged-PLACE` has `after`. A follower asked for the purge before it, if there was one.
//! - `deleted-PLACE` was deleted with `if-empty`.
//! - `sluicemq.dead-letters` has `PLACE-poison`, which the client `worker` rejected in `poison`.
//! - The nodes read `policies.d/PLACE.yaml`, which is beside the fixtures. The queue `new` of its vhost
//!   `PLACE` has the message `PLACE`, and `alice` got her permissions there over HTTP.
//! - `sluicectl policy apply` created the queue `PLACE-applied` from a file of version 2.
//!
//! In the cluster, node N has the tag `rack: rack-N`, which is its zone, and a resize to the same three
//! nodes has ended. At last, node 3 was restarted with the zone `journal`, which flushed its own journal.
//!
//! The fixture `cut-off` is another cluster, whose one replica group has grown from one member to three
//! for the queue `wide`. For each of the classic queues `saved` and `marked`, node 1 accepted
//! `NAME-before`, was cut off, accepted `NAME-1` and `NAME-2`, and stopped. The others then deleted the
//! queue. Node 1 has not learned that of `marked`. For `saved` it wrote a file of dead letters, which it
//! removes within moments. So that file was copied, and put back after a purge of its messages.

use std::net::SocketAddr;
use std::path::Path;

use serde_json::{Value, json};

use super::missing_node;
use super::policy_files::{
    assert_file_objects, assert_file_policies, assert_owned_by_files,
    assert_unchanged_on_a_standalone_node, await_superseded, policy_directory, prunable,
    with_policies,
};
use super::release::{
    DEAD_LETTERS, PLACES, Release, assert_common_contents, assert_default_dead_letters,
    assert_offers, await_count, column, get, publish, read, texts,
};
use super::{ALICE, can_listen, member, release_0_5_0, run_nodes};
use crate::support::{http_as, until};

const RELEASE: Release = Release {
    version: "0.4.0",
    made_by: "0.4.0 (5c56f01d)",
    links: [
        "127.83.44.1:25699",
        "127.83.44.2:25699",
        "127.83.44.3:25699",
    ],
    assert_contents,
};
const CUT_OFF_LINKS: [&str; 3] = [
    "127.83.45.1:25699",
    "127.83.45.2:25699",
    "127.83.45.3:25699",
];

fn publish_keyed(address: SocketAddr, queue: &str, key: &str, text: &str) {
    let headers = json!({"x-deduplication-header": key});
    assert!(publish(address, "amq.default", queue, text, headers));
}

fn assert_scheduled(address: SocketAddr, queue: &str) {
    assert_offers(address, queue, &["checkpoint-now", "journal-now"]);
    await_count(address, queue, "messages_delayed", 2);
}

fn assert_keys_known(address: SocketAddr, queue: &str) {
    for place in PLACES {
        for key in [format!("{place}-gone"), format!("{place}-rejected")] {
            publish_keyed(address, queue, &key, &key);
        }
    }
    assert_offers(address, queue, &["checkpoint-rejected", "journal-rejected"]);
}

fn assert_updated_in_place(address: SocketAddr, queue: &str) {
    let expected = [
        "checkpoint-new",
        "checkpoint-behind",
        "journal-new",
        "journal-behind",
    ];
    assert_offers(address, queue, &expected);
}

fn assert_groups_full(address: SocketAddr, queue: &str) {
    for group in PLACES {
        let message = json!({
            "routing_key": queue,
            "properties": {"headers": {"group": group}},
            "payload": "third",
            "payload_encoding": "string",
        });
        let path = "/api/exchanges/shop/amq.default/publish";
        let (status, answer) = http_as(ALICE, address, "POST", path, &message.to_string());
        assert_eq!(status, 400, "{queue}: {answer}");
        assert!(answer.contains("Check queue limits"), "{queue}: {answer}");
    }
    let mut offers = texts(&get(address, queue, 10));
    offers.sort();
    assert_eq!(offers, ["checkpoint-1", "journal-1"], "{queue}");
    await_count(address, queue, "messages", 4);
}

fn assert_rules_begin_after_backlog(address: SocketAddr, queue: &str) {
    assert_offers(address, queue, &["early-1", "early-2", "late-1"]);
    publish_keyed(address, queue, "late-1", "duplicate");
    publish_keyed(address, queue, "early-1", "unknown");
    await_count(address, queue, "messages", 5);
    let peeked = read(address, &format!("/api/queues/shop/{queue}/peek?count=10"));
    let mut found = texts(&column(&peeked, "message"));
    found.sort();
    let expected = ["early-1", "early-2", "late-1", "late-2", "unknown"];
    assert_eq!(found, expected, "{queue}");
}

fn assert_requeued_and_removed(address: SocketAddr, place: &str) {
    let requeued = get(address, &format!("counts-{place}"), 10);
    assert_eq!(texts(&requeued), [place]);
    assert_eq!(requeued[0]["properties"]["headers"]["x-delivery-count"], 2);
    assert_offers(address, &format!("purged-{place}"), &["after"]);
    let deleted = format!("/api/queues/shop/deleted-{place}");
    assert_eq!(http_as(ALICE, address, "GET", &deleted, "").0, 404);
}

fn assert_owners_recorded(address: SocketAddr) {
    assert_owned_by_files(address);
    let applied = PLACES.map(|place| format!("queue shop {place}-applied"));
    assert_eq!(prunable(address, "client"), applied);
}

fn assert_contents(address: SocketAddr) {
    assert_common_contents(address);
    for kind in ["quorum", "classic"] {
        assert_scheduled(address, &format!("{kind}-times"));
        assert_keys_known(address, &format!("{kind}-keys"));
        assert_updated_in_place(address, &format!("{kind}-updates"));
        assert_groups_full(address, &format!("{kind}-groups"));
        for place in PLACES {
            assert_offers(address, &format!("{kind}-last-{place}"), &["new"]);
            assert_rules_begin_after_backlog(address, &format!("{kind}-late-{place}"));
        }
    }
    for place in PLACES {
        assert_requeued_and_removed(address, place);
    }
    assert_file_objects(address);
    assert_default_dead_letters(address);
    assert_owners_recorded(address);
}

/// A running node records its location again, so only that of a stopped one is the stored one.
fn assert_zone_of_stopped_node(stopped: usize, zone: &str) {
    let root = RELEASE.unpack("three-nodes");
    let running = (1..=3).filter(|node| *node != stopped);
    let nodes = running.map(|node| member(root.path(), RELEASE.links, node));
    run_nodes(nodes, |address| {
        let nodes = read(address, "/api/cluster/nodes");
        assert_eq!(nodes[stopped - 1]["zone"], zone, "{nodes}");
    });
}

/// Node 1 starts with the first revision of the files, and node 2 with the second. The cluster must
/// still know their order, and this release must compute the same hashes for them.
fn assert_revisions_and_resize(root: &Path) {
    let node = |number| member(root, RELEASE.links, number);
    let current = policy_directory(&RELEASE);
    let nodes = [
        with_policies(node(1), &current.join("checkpoint.yaml")),
        with_policies(node(2), &current),
        node(3),
    ];
    run_nodes(nodes, |address| {
        // Node 3 has no files, which differ from those in effect too.
        await_superseded(address, &["rabbit-1@127.83.44.1", "rabbit-3@127.83.44.3"]);
        assert_file_policies(address);
        assert_owners_recorded(address);
        let resize = read(address, "/api/cluster/resize");
        assert_eq!(resize["target"], json!([1, 2, 3]));
        assert_eq!(resize["active"], false);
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
    assert_zone_of_stopped_node(2, "rack-2");
    assert_zone_of_stopped_node(3, "journal");
    for root in [RELEASE.unpack("three-nodes"), RELEASE.restored_cluster()] {
        assert_revisions_and_resize(root.path());
    }
    release_0_5_0::open_cluster_whose_last_flag_is_off(RELEASE.links);
}

/// Those of `saved` come from the file. For `marked`, `cut-off.json` says where they begin.
fn assert_dead_letters_of_deleted_queues(address: SocketAddr) {
    await_count(address, DEAD_LETTERS, "messages_ready", 4);
    let dead = get(address, DEAD_LETTERS, 10);
    let origin = |message: &Value| message["properties"]["headers"]["x-death"][0]["queue"].clone();
    for queue in ["saved", "marked"] {
        let own = Vec::from_iter(dead.iter().filter(|own| origin(own) == queue).cloned());
        assert_eq!(texts(&own), [1, 2].map(|at| format!("{queue}-{at}")));
    }
}

fn assert_group_shrinks_again(address: SocketAddr) {
    let members = || {
        let queue = read(address, &format!("/api/queues/shop/{DEAD_LETTERS}"));
        queue["members"].as_array().map(Vec::len)
    };
    assert_eq!(members(), Some(3));
    let (status, answer) = http_as(ALICE, address, "DELETE", "/api/queues/shop/wide", "");
    assert_eq!(status, 204, "{answer}");
    until(members, |count| *count == Some(1));
}

#[test]
fn a_node_that_was_cut_off_publishes_its_dead_letters_and_an_enlarged_group_shrinks() {
    if !can_listen(CUT_OFF_LINKS) {
        return;
    }
    let root = RELEASE.unpack("cut-off");
    let nodes = (1..=3).map(|number| {
        let mut node = member(root.path(), CUT_OFF_LINKS, number);
        node.args(["--set", "quorum.groups=1", "--set", "cluster.group_size=1"]);
        node
    });
    run_nodes(nodes, |address| {
        assert_dead_letters_of_deleted_queues(address);
        assert_group_shrinks_again(address);
    });
}
