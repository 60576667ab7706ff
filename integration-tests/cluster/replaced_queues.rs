//! A node that was cut off reports no success for a queue that the others have replaced meanwhile.

use std::thread;

use integration_tests::connection::TIMEOUT;
use integration_tests::request::{queue_delete, queue_purge};
use integration_tests::{QueueSpec, expect_soon};
use serde_json::json;

use crate::host::Machines;
use crate::local_cluster::{TestCluster, others};

const CUT_OFF: u64 = 3;
const QUEUES: [&str; 5] = ["purged", "deleted", "http-purged", "http-deleted", "paused"];

#[test]
fn requests_to_a_cut_off_node_succeed_only_if_they_reach_the_present_queue() {
    let settings = ["quorum.groups=1"];
    let Some(cluster) = TestCluster::in_own_network_with(Machines::default(), &settings) else {
        return;
    };
    let other = cluster.channel(1);
    for queue in QUEUES {
        other.declare(&QueueSpec::quorum(queue));
    }
    cluster.expect_voters(QUEUES.map(str::to_owned).into_iter());
    cluster.move_leader("purged", 1, 1);
    expect_soon("the leader", &1, || cluster.leader("purged", CUT_OFF));
    let (purger, deleter) = (cluster.channel(CUT_OFF), cluster.channel(CUT_OFF));
    let files = json!({"objects": {"definitions": {"vhosts": [{"name": "/"}]}}});
    let apply = "/api/policy-files/apply";
    cluster.http(CUT_OFF).post(apply, &files);

    for node in others(CUT_OFF) {
        cluster.net().partition(CUT_OFF, node);
    }
    expect_soon("whether it is cut off", &true, || {
        let log = cluster.node(CUT_OFF).stderr_tail();
        log.contains("metadata lease expired")
    });
    for queue in QUEUES {
        other.delete(queue);
        other.declare(&QueueSpec::quorum(queue));
        other.put_all(queue, ["new"]);
    }
    let unchanged = cluster.http(CUT_OFF).send("POST", apply, Some(&files));
    assert_eq!(unchanged.status, 503, "{unchanged:?}");

    purger.send(&queue_purge("purged"));
    deleter.send(&queue_delete("deleted"));
    let requests = [
        ("DELETE", "/api/queues/%2F/http-purged/contents"),
        ("DELETE", "/api/queues/%2F/http-deleted"),
        ("PUT", "/api/queues/%2F/paused/pause"),
    ];
    let statuses = thread::scope(|scope| {
        let running = requests.map(|(method, path)| {
            let http = cluster.http(CUT_OFF);
            scope.spawn(move || http.send(method, path, None).status)
        });
        cluster.net().heal();
        running.map(|request| request.join().expect("It does not panic."))
    });
    assert!(
        statuses.iter().all(|status| [204, 503].contains(status)),
        "{statuses:?}"
    );
    let answers = [(&purger, "queue.purge-ok"), (&deleter, "queue.delete-ok")];
    let [is_purged, is_deleted] = answers.map(|(channel, answer)| {
        let received = channel
            .connection()
            .wait_within(channel.number(), &[answer], TIMEOUT);
        received.is_ok()
    });

    let exists = |queue: &str| cluster.http(1).status(&format!("/api/queues/%2F/{queue}")) == 200;
    assert_eq!(other.ready("purged") == 0, is_purged);
    assert_eq!(exists("deleted"), !is_deleted);
    assert_eq!(other.ready("http-purged") == 0, statuses[0] == 204);
    assert_eq!(exists("http-deleted"), statuses[1] != 204);
    assert_eq!(
        cluster.http(1).get("/api/queues/%2F/paused")["state"] == "paused",
        statuses[2] == 204
    );
    assert_eq!(other.delete("never-declared"), 0);
}
