//! The time with which a cluster goes on after all of its nodes were stopped.

use integration_tests::{Properties, Publication, QueueSpec, expect_soon, print_note};

use crate::host::Machines;
use crate::local_cluster::TestCluster;

/// No test takes as long.
const TTL_MS: i64 = 600_000;
const WRONG_BY_S: i64 = 3_600;

#[test]
fn two_wrong_clocks_of_five_expire_nothing_although_they_start_first() {
    let machines =
        Machines::with_clocks().inspect_err(|why| print_note(&format!("SKIPPED: {why}")));
    // Any three nodes are then a majority of the quorum queue.
    let settings = ["cluster.group_size=5"];
    let start = |machines| TestCluster::of_nodes_in_own_network(5, machines, &settings);
    let Some(mut cluster) = machines.ok().and_then(start) else {
        return;
    };
    let (queues, publisher) = (["classic", "quorum"], cluster.channel(1));
    for spec in [QueueSpec::durable("classic"), QueueSpec::quorum("quorum")] {
        publisher.declare(&spec.argument("x-message-ttl", TTL_MS));
    }
    for queue in queues {
        for text in ["first", "second", "third"] {
            let message = Publication::to_queue(queue, text).with(Properties::persistent());
            assert!(publisher.publish_confirmed(&message));
        }
    }
    cluster.terminate();

    cluster.machines.set_clock(1, WRONG_BY_S);
    cluster.machines.set_clock(2, WRONG_BY_S);
    cluster.restart(&[1, 2, 3]);
    // The classic queue is on node 1, so a wrong clock then judges the messages of both queues.
    if cluster.leader("quorum", 1) == 3 {
        cluster.move_leader("quorum", 2, 1);
    }
    let early = cluster.channel(3);
    for queue in queues {
        let delivery = early.get_soon(queue);
        assert_eq!(delivery.text(), "first", "{queue}");
        early.ack(&delivery);
    }

    cluster.restart(&[4, 5]);
    let http = cluster.http(5);
    expect_soon("wrong clocks", &2, || http.problems("clock-differs").len());
    let late = cluster.channel(5);
    for queue in queues {
        late.expect_ready(queue, 2);
        assert_eq!(late.take_all(queue), ["second", "third"], "{queue}");
    }
}
