//! Data directories and backups of release 0.3.0 (commit 1880f233) open whole.
//!
//! Its clock was set to the year 2100 with libfaketime, so that neither the deduplication window,
//! which is at most seven days, nor the age limit of the default dead-letter queue has ended.
//!
//! Besides the common contents, the fixtures have the queues below; `TYPE` is `quorum` or `classic`.
//! Each got messages before the journal was flushed to segments and checkpoint appendices, and
//! afterwards. `PLACE` is accordingly `segment` or `journal`.
//!
//! - `TYPE-times` has `PLACE-later`, which is scheduled for the year 2200, and `PLACE-now`.
//! - `TYPE-keys` has `PLACE-held`, and remembers `PLACE-gone`. Each text is also the key.
//! - `TYPE-groups` has `a1`, `a2` and `b1` in a segment, and `b2`, `c1` and `c2` in the journal. The
//!   letter is the group.
//! - `TYPE-rate` has two messages, and a policy of one delivery a day.
//! - `counts` has `segment`, requeued twice before the flush and twice after it, and `journal`,
//!   requeued twice.
//! - `sluicemq.dead-letters` has `PLACE-poison`, which exceeded the delivery limit of `poison`.
//!
//! The shovel `copy` from `amq.topic` to `amq.direct` has a prefetch of 1. It has moved `before` to
//! the queue `copies`, which is bound with the key `bound`.

use std::env;
use std::net::SocketAddr;

use serde_json::json;

use super::missing_node;
use super::release::{Release, assert_common_contents, await_count, get, publish, texts};
use crate::support::until;

const RELEASE: Release = Release {
    version: "0.3.0",
    made_by: "0.3.0 (1880f233)",
    links: [
        "127.83.43.1:25699",
        "127.83.43.2:25699",
        "127.83.43.3:25699",
    ],
    assert_contents,
};

fn assert_scheduled(address: SocketAddr, queue: &str) {
    assert_eq!(
        texts(&get(address, queue, 10)),
        ["segment-now", "journal-now"],
        "{queue}"
    );
    await_count(address, queue, "messages_delayed", 2);
}

fn assert_keys_known(address: SocketAddr, queue: &str) {
    for key in [
        "segment-gone",
        "segment-held",
        "journal-gone",
        "journal-held",
        "new",
    ] {
        let headers = json!({"x-deduplication-header": key});
        assert!(publish(address, "amq.default", queue, key, headers));
    }
    assert_eq!(
        texts(&get(address, queue, 10)),
        ["segment-held", "journal-held", "new"],
        "{queue}"
    );
}

fn assert_grouped(address: SocketAddr, queue: &str) {
    let mut offers = texts(&get(address, queue, 10));
    offers.sort();
    assert_eq!(offers, ["a1", "b1", "c1"], "{queue}");
    await_count(address, queue, "messages", 6);
}

/// A queue starts with no deliveries saved up.
fn assert_rate_limited(address: SocketAddr, queue: &str) {
    await_count(address, queue, "messages_ready", 2);
    assert!(get(address, queue, 10).is_empty(), "{queue}");
}

fn assert_delivery_counts(address: SocketAddr) {
    let messages = get(address, "counts", 10);
    assert_eq!(texts(&messages), ["segment", "journal"]);
    for (message, count) in messages.iter().zip([4, 2]) {
        assert_eq!(message["properties"]["headers"]["x-delivery-count"], count);
    }
}

fn assert_default_dead_letters(address: SocketAddr) {
    let dead = get(address, "sluicemq.dead-letters", 10);
    assert_eq!(texts(&dead), ["segment-poison", "journal-poison"]);
    for message in &dead {
        let death = &message["properties"]["headers"]["x-death"][0];
        assert_eq!(death["queue"], "poison");
        assert_eq!(death["reason"], "delivery_limit");
    }
}

/// If the shovel kept the unroutable message, that would fill its prefetch.
fn assert_exchange_shovel_drops_unroutable(address: SocketAddr) {
    let send = |key| publish(address, "amq.topic", key, "after", json!({}));
    // The source exchange routes once the shovel has bound its queue.
    until(|| send("unbound"), |is_routed| *is_routed);
    assert!(send("bound"));
    await_count(address, "copies", "messages_ready", 2);
    assert_eq!(texts(&get(address, "copies", 10)), ["before", "after"]);
}

fn assert_contents(address: SocketAddr) {
    assert_common_contents(address);
    for kind in ["quorum", "classic"] {
        assert_scheduled(address, &format!("{kind}-times"));
        assert_keys_known(address, &format!("{kind}-keys"));
        assert_grouped(address, &format!("{kind}-groups"));
        assert_rate_limited(address, &format!("{kind}-rate"));
    }
    assert_delivery_counts(address);
    assert_default_dead_letters(address);
    assert_exchange_shovel_drops_unroutable(address);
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
fn a_cluster_opens_whole_and_its_backup_is_restored_whole() {
    RELEASE.open_and_restore_cluster();
    missing_node::open_with_a_majority(&RELEASE);
}

#[test]
#[ignore = "needs the previous release; run integration-tests/release/upgrade/run"]
fn a_node_does_not_serve_while_the_cluster_may_run_three_releases() {
    let previous = env::var_os("SLUICEMQ_TEST_PREVIOUS_BINARY").expect("the script names it");
    missing_node::wait_beside_the_previous_release(&RELEASE, previous.as_ref());
}
