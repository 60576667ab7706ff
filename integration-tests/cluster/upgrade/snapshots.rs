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
    let mut texts = Vec::new();
    for (sender, receiver, loses_segment) in
        [(OLD, NEW, false), (NEW, OLD, false), (OLD, NEW, true)]
    {
        lead(&cluster, sender);
        let process = &mut cluster.nodes[receiver as usize - 1].process;
        assert!(process.terminate().success());
        for _ in 0..80 {
            let text = format!("{:>10}", texts.len()).repeat(10_000);
            publish(&publisher, "q", &text);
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
            // The log also has the snapshots of earlier starts.
            let log = process.stderr_tail();
            let since_start = log.rsplit("starting version=").next().unwrap_or_default();
            since_start.lines().any(|line| {
                line.contains("installing a snapshot")
                    && line.contains("stream=2")
                    && line.contains(&format!("from={sender}"))
            })
        });
        lead(&cluster, receiver);
        assert_eq!(publisher.ready("q"), texts.len() as u64);
    }
    assert!(publisher.take_all("q") == texts);
}
