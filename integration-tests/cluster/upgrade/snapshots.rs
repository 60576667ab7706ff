//! Leadership and snapshots pass between the two releases in both directions.

use integration_tests::{QueueSpec, expect_after};
use serde_json::json;

use super::{RECOVERY, Upgrade, previous_binary, publish};
use crate::local_cluster::{SMALL, name_of};

const OLD: u64 = 1;
const NEW: u64 = 3;

fn lead(upgrade: &Upgrade, node: u64) {
    let (http, name) = (upgrade.node(node).http(), name_of(node));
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
    let mut upgrade = Upgrade::start(
        &previous_binary,
        &[SMALL[0], SMALL[1], "quorum.groups=1", "log.level=info"],
    );
    let publisher = upgrade.node(2).channel();
    publisher.declare(&QueueSpec::quorum("q"));
    upgrade.link(NEW).remove();
    let mut texts = Vec::new();
    for (sender, receiver, loses_segment) in
        [(OLD, NEW, false), (NEW, OLD, false), (OLD, NEW, true)]
    {
        lead(&upgrade, sender);
        let process = upgrade.cluster.node_mut(receiver);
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
        lead(&upgrade, receiver);
        assert_eq!(publisher.ready("q"), texts.len() as u64);
    }
    assert!(publisher.take_all("q") == texts);
}
