//! An incident looks the same from every node, also after its node has died.

use integration_tests::{ConsumerSpec, QueueSpec, expect_soon};
use serde_json::{Value, json};

use crate::classic_queues::sluicectl;
use crate::local_cluster::{TestCluster, others};

/// Returns the queue's timeouts in the list and in `why`, and its dead letters in the problem.
fn seen_by(cluster: &TestCluster, node: u64) -> Value {
    let http = cluster.http(node);
    let incidents = http.get("/api/incidents/%2F/jobs?all_nodes=true");
    let incidents = incidents.as_array().into_iter().flatten();
    let timeouts = incidents.filter(|own| own["kind"] == "delivery-timed-out");
    let why = http.get("/api/queues/%2F/jobs/why");
    let problem = Value::from(http.problems("delivery-limit-exceeded"));
    let names_target = |text: &Value| text.to_string().contains("queue 'dead'");
    json!([
        timeouts.count(),
        why["figures"]["timeouts_last_hour"],
        why["figures"]["redeliveries"],
        problem[0]["count"],
        names_target(&problem[0]["next"]) && names_target(&why["text"]),
    ])
}

#[test]
fn timeouts_and_dead_letters_are_shown_by_all_nodes_and_outlive_the_leader() {
    let mut cluster = TestCluster::start();
    let spec = QueueSpec::quorum("jobs")
        .argument("x-consumer-timeout", 200)
        .argument("x-consumer-timeout-action", "return")
        .argument("x-delivery-limit", 1)
        .argument("x-dead-letter-exchange", "")
        .argument("x-dead-letter-routing-key", "dead");
    cluster.channel(1).declare(&QueueSpec::quorum("dead"));
    cluster.channel(1).declare(&spec);
    cluster.expect_voters(["jobs", "dead"].map(str::to_owned).into_iter());
    let leader = cluster.leader("jobs", 1);
    let worker = cluster.channel(leader);
    worker.put("jobs", "hangs");
    worker.consume(&ConsumerSpec::of("jobs"));
    worker.expect_deliveries(2);
    cluster.channel(leader).expect_ready("dead", 1);
    let expected = json!([2, 2, 1, 1, true]);
    for node in 1..=3 {
        expect_soon("the incident", &expected, || seen_by(&cluster, node));
    }
    let own_lists = [1, 2, 3].map(|node| {
        cluster
            .http(node)
            .get("/api/incidents?all_nodes=false")
            .to_string()
    });
    assert_eq!(
        own_lists.concat().matches("delivery-timed-out").count(),
        2,
        "a script that asks every node gets each incident once"
    );
    let of_first_node = if leader == 1 { 2 } else { 0 };
    for (option, wanted) in [
        ("", 2),
        (" --all-nodes", 2),
        (" --this-node", of_first_node),
    ] {
        let (_, listed) = sluicectl(&cluster, &format!("list incidents{option}"));
        let found = listed.matches("delivery-timed-out").count();
        assert_eq!(found, wanted, "{listed}");
    }
    for node in others(leader) {
        let http = cluster.http(node);
        let listed = http.get("/api/incidents").to_string();
        assert_eq!(listed.matches("delivery-timed-out").count(), 2, "{listed}");
        let risks = http.get("/api/diagnosis").to_string();
        assert!(risks.contains("has had 2 consumer timeouts"), "{risks}");
    }
    cluster.kill(leader);
    for node in others(leader) {
        cluster.channel(node).expect_ready("jobs", 0);
        expect_soon("the incident after the failover", &expected, || {
            seen_by(&cluster, node)
        });
    }
    cluster.restart(&[leader]);
    expect_soon("the incident on the restarted node", &expected, || {
        seen_by(&cluster, leader)
    });
}
