//! A member that has lost data files fetches the replicated ones from its peers.

use std::path::PathBuf;

use serde_json::json;

use crate::backup::{declare, publish, take_numbered};
use crate::local_cluster::{SMALL, TestCluster};

const MESSAGES: u32 = 150;

/// Both queues have segments on node 3, which is stopped. The classic queue lives on `home`.
fn with_node_3_stopped(home: u64) -> TestCluster {
    let mut cluster = TestCluster::of_nodes(3, &SMALL);
    declare(&cluster.channel(home));
    publish(&cluster.channel(1), &["quorum", "classic"], 0..MESSAGES);
    cluster.expect_equal_members(["quorum".to_owned()].into_iter());
    cluster.terminate_nodes(&[3]);
    cluster
}

/// Deletes the newest file of node 3 in this directory whose name begins with `prefix`.
fn delete_newest(cluster: &TestCluster, directory: &str, prefix: &str, extension: &str) {
    let entries = std::fs::read_dir(cluster.node(3).data_dir().join(directory));
    let names = entries
        .expect("It exists.")
        .map(|entry| entry.expect("An entry.").path());
    let matches = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        name.starts_with(prefix) && name.ends_with(extension)
    };
    std::fs::remove_file(names.filter(matches).max().expect("A file."))
        .expect("It can be removed.");
}

/// Restarts node 3, and reads the quorum queue from its copy.
#[track_caller]
fn expect_whole_copy(cluster: &mut TestCluster) {
    cluster.restart(&[3]);
    cluster.expect_voters(["quorum".to_owned()].into_iter());
    cluster.expect_equal_members(["quorum".to_owned()].into_iter());
    let target = json!({"node": "rabbit-3@127.0.0.1"});
    let path = "/api/queues/quorum/%2F/quorum/leader";
    integration_tests::expect_soon("the leader", &3, || {
        cluster.http(1).send("POST", path, Some(&target));
        cluster.leader("quorum", 3)
    });
    assert_eq!(take_numbered(&cluster.channel(3), "quorum"), MESSAGES);
    assert!(
        cluster
            .node(3)
            .data_dir()
            .join("set-aside-1/checkpoints")
            .exists()
    );
}

#[test]
fn a_lost_segment_of_a_quorum_queue_is_refetched_and_classic_queues_stay() {
    let mut cluster = with_node_3_stopped(3);
    delete_newest(&cluster, "segments", "0000000000000000-", ".segment");
    expect_whole_copy(&mut cluster);
    publish(&cluster.channel(3), &["classic"], MESSAGES..MESSAGES + 5);
    cluster.stop_and_start(3);
    assert_eq!(take_numbered(&cluster.channel(3), "classic"), MESSAGES + 5);
}

#[test]
fn a_lost_journal_file_is_refetched_by_a_member_without_classic_queues() {
    let mut cluster = with_node_3_stopped(1);
    delete_newest(&cluster, "journal", "", ".journal");
    expect_whole_copy(&mut cluster);
}

#[test]
fn the_loss_of_classic_messages_must_be_accepted_first() {
    let mut cluster = with_node_3_stopped(3);
    delete_newest(&cluster, "journal", "", ".journal");
    cluster
        .node(3)
        .expect_unready_start(None, &[], "sluicemq accept-loss");
    let dir = cluster.node(3).data_dir().to_str().expect("UTF-8.");
    let accepted = cluster.node(3).try_task(&["accept-loss", dir]);
    assert!(accepted.status.success(), "{accepted:?}");
    expect_whole_copy(&mut cluster);
    assert!(take_numbered(&cluster.channel(3), "classic") > MESSAGES / 2);
}
