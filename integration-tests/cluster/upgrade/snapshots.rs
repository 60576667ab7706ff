//! Leadership and snapshots pass between the two releases in both directions.

use integration_tests::{QueueSpec, expect_after};
use serde_json::json;

use super::{Cluster, RECOVERY, previous_binary, publish};
use crate::local_cluster::{SMALL, name_of};

const OLD: u64 = 1;
const NEW: u64 = 3;

fn lead(cluster: &Cluster, node: u64) {
    let (http, name) = (cluster.node(node).http(), name_of(node));
    expect_after(RECOVERY, "the new leader", &true, || {
        http.send(
            "POST",
            "/api/queues/quorum/%2F/q/leader",
            Some(&json!({"node": name})),
        );
        http.get("/api/queues/%2F/q")["leader"] == name
    });
}

/// Returns whether a node has installed the queue's snapshot from one of `senders` since its last start.
fn has_installed_snapshot(log: &str, senders: &[u64]) -> bool {
    let is_from_sender = |line: &str| {
        senders
            .iter()
            .any(|sender| line.contains(&format!("from={sender}")))
    };
    log.lines()
        .rev()
        .take_while(|line| !line.contains("starting version="))
        .filter(|line| line.contains("installing a snapshot") && line.contains("stream=2"))
        .any(is_from_sender)
}

#[test]
#[ignore = "needs the previous release; run integration-tests/release/upgrade/run"]
fn each_release_catches_up_from_a_snapshot_of_the_other() {
    let Some(previous_binary) = previous_binary() else {
        return;
    };
    let mut cluster = Cluster::start(
        &previous_binary,
        &[SMALL[0], SMALL[1], "quorum.groups=1", "log.level=info"],
    );
    let publisher = cluster.node(2).channel();
    publisher.declare(&QueueSpec::quorum("q"));
    std::fs::remove_file(cluster.node(NEW).link()).expect("The link can be removed.");
    let (mut texts, mut nacks) = (Vec::new(), 0);
    let (old_nodes, new_nodes) = (&[OLD, 2][..], &[NEW][..]);
    for (senders, receiver, loses_segment) in [
        (old_nodes, NEW, false),
        (new_nodes, OLD, false),
        (old_nodes, NEW, true),
    ] {
        lead(&cluster, senders[0]);
        let process = &mut cluster.nodes[receiver as usize - 1].process;
        assert!(process.terminate().success());
        for _ in 0..80 {
            let text = format!("{:>10}", texts.len()).repeat(10_000);
            nacks += publish(&publisher, "q", &text);
            texts.push(text);
        }
        if loses_segment {
            let segment = process
                .data_dir()
                .join("segments/0000000000000000-00000001.segment");
            std::fs::remove_file(segment).expect("It exists.");
        }
        process.restart();
        expect_after(RECOVERY, "a snapshot", &true, || {
            has_installed_snapshot(&process.stderr_tail(), senders)
        });
        lead(&cluster, receiver);
        // A nacked publish may have been stored too.
        let (ready, confirmed) = (publisher.ready("q"), texts.len() as u64);
        assert!(
            (confirmed..=confirmed + nacks).contains(&ready),
            "{ready} messages are ready after {confirmed} confirms and {nacks} nacks"
        );
    }
    let mut taken = publisher.take_all("q");
    assert!(taken.len() as u64 <= texts.len() as u64 + nacks);
    taken.dedup();
    assert!(taken == texts);
}
