//! Data directories and backups of release 0.5.0 (commit c420722e) open whole.
//!
//! It wrote them for a pika client, with its clock set to the year 2100 by libfaketime, so that no
//! override and no age limit has ended, and with `limits.default_prefetch` and `limits.max_prefetch`.
//!
//! Besides the common contents, the fixtures have those below. They were written once before the large
//! messages made the journal flush to segments and checkpoints, and once afterwards. `PLACE` is
//! accordingly `checkpoint` or `journal`. In the cluster, a later checkpoint of the metadata also has
//! the definitions of `journal`, down to those of `changed-journal`.
//!
//! - The nodes read `PLACE-1.yaml` of version 1, and then also `PLACE-2.yaml` of version 2, which adopted
//!   the queue `new`. Both are in `policies.d` beside the fixtures.
//! - `intents-PLACE` has `held`, which a consumer held until the stop, and `fresh`, which nobody has had.
//! - `prefetch-PLACE` has a policy with a default and a maximum prefetch.
//! - `isolated-PLACE` isolates poison messages. A consumer crashed with `first` and `second`.
//! - `layers-PLACE` has an ordinary policy, the additive policy `added-PLACE`, an override of
//!   `delivery-limit`, and one of `max-length` that has run out.
//! - `changed-PLACE` had the `x-max-length` 1, 2 and 3 in turn, and has stopped accepting the first.
//! - `heir-PLACE` has a delivery limit of 2, and a dead letter that failed three times in another queue.
//! - `pending-PLACE` has a dead letter for the queue `target-PLACE`, which does not exist.
//! - `sluicemq.dead-letters` has `PLACE-poison`.
//! - `times` has `PLACE`, which is scheduled for the year 2200 and has a TTL.
//! - The stream `deleted-PLACE` was sealed, and deleted with `if-empty`.
//! - The policymaker `erin` has set and paused the shovel `remote-PLACE`, whose URI has her password.
//! - The metadata's log has refused changes: queues, policies, an exchange and a binding whose names
//!   begin with `refused-PLACE`, and a declaration of `filed-PLACE` with other arguments. The queue
//!   `next-PLACE` was declared after them, and has the message `PLACE`.
//!
//! The fixture `flag-off` is the cluster of release 0.4.0, after nodes 1 and 2 ran 0.5.0 without node 3.
//! They therefore did not enable `delivery_controls`. They read only `checkpoint-1.yaml`, delivered `held`
//! but not `fresh` from the queue `watermark`, logged the refused policies `refused-prefetch` and
//! `refused-isolation`, which need that flag, and then declared `next-journal`.

use std::net::SocketAddr;
use std::path::Path;

use serde_json::json;

use super::missing_node;
use super::policy_files::{
    assert_file_objects, assert_file_policies, assert_owned_by_files,
    assert_unchanged_on_a_standalone_node, await_superseded, policy_directory, with_policies,
};
use super::release::{
    ERIN, PLACES, Release, assert_common_contents, assert_default_dead_letters, assert_offers,
    await_count, column, entry, get, put, read, setting, texts,
};
use super::{can_listen, member, release_0_6_0, run_nodes};
use crate::support::{http_as, until};

const RELEASE: Release = Release {
    version: "0.5.0",
    made_by: "0.5.0 (c420722e)",
    links: [
        "127.83.46.1:25699",
        "127.83.46.2:25699",
        "127.83.46.3:25699",
    ],
    assert_contents,
};

fn assert_only_the_held_message_is_flagged(address: SocketAddr, queue: &str) {
    let messages = get(address, queue, 10);
    assert_eq!(texts(&messages), ["held", "fresh"], "{queue}");
    let flags = column(&json!(messages), "redelivered");
    assert_eq!(flags, [true, false], "{queue}");
}

fn assert_prefetch(address: SocketAddr, queue: &str) {
    assert_eq!(setting(address, queue, "default-prefetch"), 3, "{queue}");
    assert_eq!(setting(address, queue, "max-prefetch"), 5, "{queue}");
}

fn assert_crash_not_counted(address: SocketAddr, queue: &str) {
    assert_eq!(setting(address, queue, "isolate-poison-messages"), true);
    let messages = get(address, queue, 10);
    assert_eq!(texts(&messages), ["first", "second"], "{queue}");
    for message in &messages {
        assert_eq!(message["redelivered"], true, "{queue}");
        let count = &message["properties"]["headers"]["x-delivery-count"];
        assert_eq!(count.as_u64().unwrap_or(0), 0, "{queue}");
    }
}

fn assert_policies_combined(address: SocketAddr, queue: &str) {
    assert_eq!(setting(address, queue, "max-length"), 20, "{queue}");
    assert!(setting(address, queue, "message-ttl").is_null(), "{queue}");
    assert_eq!(setting(address, queue, "delivery-limit"), 9, "{queue}");
    let path = format!("/api/policies/shop/override:{queue}:delivery-limit");
    assert!(read(address, &path)["until_ms"].is_u64(), "{queue}");
}

fn assert_arguments_changed(address: SocketAddr, place: &str) {
    let queue = format!("changed-{place}");
    for (length, status) in [(1, 400), (2, 204), (3, 204)] {
        let arguments = json!({"x-queue-type": "quorum", "x-max-length": length});
        let body = json!({"durable": true, "arguments": arguments});
        let found = put(address, &format!("/api/queues/shop/{queue}"), &body);
        assert_eq!(found, status, "{queue}: {length}");
    }
    assert_eq!(setting(address, &queue, "max-length"), 3, "{queue}");
    assert_offers(address, &queue, &[place]);
}

fn assert_count_inherited(address: SocketAddr, place: &str) {
    let look = || get(address, &format!("heir-{place}"), 10);
    let messages = look();
    assert_eq!(texts(&messages), [place]);
    let headers = &messages[0]["properties"]["headers"];
    assert_eq!(headers["x-delivery-count"], 3, "{place}");
    // Judged by its total, the message would have left the queue at that requeue.
    until(look, |found| texts(found) == [place]);
}

fn assert_dead_letter_pending(address: SocketAddr, place: &str) {
    let target = format!("target-{place}");
    let path = format!("/api/queues/shop/{target}");
    assert_eq!(put(address, &path, &json!({"durable": true})), 201);
    let dead = until(|| get(address, &target, 10), |found| !found.is_empty());
    assert_eq!(texts(&dead), [place]);
    let death = &dead[0]["properties"]["headers"]["x-death"][0];
    assert_eq!(death["queue"], format!("pending-{place}"));
}

fn assert_shovel_kept(address: SocketAddr, name: &str) {
    let path = format!("/api/parameters/shovel/shop/{name}");
    let (status, parameter) = http_as(ERIN, address, "GET", &path, "");
    assert_eq!(status, 200, "{parameter}");
    assert!(parameter.contains("amqp://erin:engineer@"), "{parameter}");
    let definitions = read(address, "/api/definitions");
    let exported = entry(&definitions["parameters"], "name", name);
    assert_eq!(exported["sluicemq_author"]["user"], "erin");
    let look = || read(address, "/api/shovels/shop");
    until(look, |shovels| {
        let mut all = shovels.as_array().expect("a list").iter();
        all.any(|shovel| shovel["name"] == name && shovel["paused"] == true)
    });
}

/// Had a replay accepted a refused declaration, the next queue would have another id, and be empty.
fn assert_refusals_stand(address: SocketAddr) {
    for kind in ["queues", "exchanges", "policies"] {
        for name in column(&read(address, &format!("/api/{kind}/shop")), "name") {
            let name = name.as_str().expect("a text");
            let is_gone = name.starts_with("refused-") || name.starts_with("deleted-");
            assert!(!is_gone, "{kind}: {name}");
        }
    }
    assert_offers(address, "next-journal", &["journal"]);
}

fn assert_contents(address: SocketAddr) {
    assert_common_contents(address);
    assert_default_dead_letters(address);
    for place in PLACES {
        assert_only_the_held_message_is_flagged(address, &format!("intents-{place}"));
        assert_prefetch(address, &format!("prefetch-{place}"));
        assert_crash_not_counted(address, &format!("isolated-{place}"));
        assert_policies_combined(address, &format!("layers-{place}"));
        assert_arguments_changed(address, place);
        assert_count_inherited(address, place);
        assert_dead_letter_pending(address, place);
        assert_shovel_kept(address, &format!("remote-{place}"));
    }
    await_count(address, "times", "messages_delayed", 2);
    assert_refusals_stand(address);
    assert_offers(address, "next-checkpoint", &["checkpoint"]);
    assert_file_objects(address);
    assert_owned_by_files(address);
}

fn assert_policy_of_version_1(address: SocketAddr, place: &str) {
    let queue = format!("filed-{place}");
    assert_eq!(setting(address, &queue, "message-ttl"), 86_400_000);
    assert_eq!(setting(address, &queue, "dead-letter-exchange"), "rejected");
}

/// Starts node 1 with the first revision, which has only a file of version 1, and node 2 with one of
/// both versions. The cluster must know both as earlier ones, so this release must compute their hashes.
fn assert_revisions(root: &Path) {
    let current = policy_directory(&RELEASE);
    let second = root.join("second-revision");
    std::fs::create_dir(&second).expect("it is writable");
    for name in ["checkpoint-1.yaml", "checkpoint-2.yaml"] {
        std::fs::copy(current.join(name), second.join(name)).expect("it is writable");
    }
    let paths = [current.join("checkpoint-1.yaml"), second, current];
    let nodes =
        (1..=3).map(|node| with_policies(member(root, RELEASE.links, node), &paths[node - 1]));
    run_nodes(nodes, |address| {
        await_superseded(address, &["rabbit-1@127.83.46.1", "rabbit-2@127.83.46.2"]);
        assert_file_policies(address);
        for place in PLACES {
            assert_policy_of_version_1(address, place);
        }
    });
}

/// The test of release 0.4.0's cluster calls this, because that cluster has the same addresses.
pub(super) fn open_cluster_whose_last_flag_is_off(links: [&str; 3]) {
    let root = RELEASE.unpack("flag-off");
    let file = policy_directory(&RELEASE).join("checkpoint-1.yaml");
    let nodes = (1..=3).map(|node| with_policies(member(root.path(), links, node), &file));
    run_nodes(nodes, |address| {
        assert_common_contents(address);
        let messages = get(address, "watermark", 10);
        assert_eq!(texts(&messages), ["held", "fresh"]);
        assert_eq!(messages[0]["redelivered"], true);
        assert_policy_of_version_1(address, "checkpoint");
        // The flag is on now, and yet what was refused without it stays refused.
        let policy = json!({"pattern": "^watermark$", "definition": {"max-prefetch": 5}});
        assert_eq!(put(address, "/api/policies/shop/accepted", &policy), 201);
        assert_refusals_stand(address);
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
    assert_unchanged_on_a_standalone_node(&RELEASE, 6);
}

/// One test has all of this, because the clusters have the same addresses.
#[test]
fn a_cluster_opens_whole_and_its_backup_is_restored_whole() {
    if !can_listen(RELEASE.links) {
        return;
    }
    RELEASE.open_and_restore_cluster();
    missing_node::open_with_a_majority(&RELEASE);
    for root in [RELEASE.unpack("three-nodes"), RELEASE.restored_cluster()] {
        assert_revisions(root.path());
    }
    release_0_6_0::open_cluster_whose_last_flag_is_off(RELEASE.links);
}
