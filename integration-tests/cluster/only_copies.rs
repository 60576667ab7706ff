//! Deduplication never drops a message whose original is removed in exchange for it.

use integration_tests::{BrokerProcess, Channel, Method, Properties, Publication, QueueSpec};
use serde_json::json;

use crate::local_cluster::{TestCluster, others};

fn deduplicating(spec: QueueSpec) -> QueueSpec {
    spec.argument("x-message-deduplication", true)
        .argument("x-deduplication-window", 3_600_000)
}

fn keyed(queue: &str, key: &str, text: &str) -> Publication {
    let properties = Properties::persistent().header("x-deduplication-header", key);
    Publication::to_queue(queue, text).with(properties)
}

/// Takes a job, and acks it in a transaction that is left open.
fn begin_job(worker: Channel, queue: &str) -> Channel {
    worker.call(&Method::new("tx.select", vec![]));
    worker.ack(&worker.get_soon(queue));
    worker
}

#[test]
fn a_refused_commit_keeps_its_job() {
    let broker = BrokerProcess::start();
    let channel = broker.channel();
    channel.confirm_select();
    let spec = deduplicating(QueueSpec::durable("q"))
        .argument("x-max-length", 1)
        .argument("x-overflow", "reject-publish");
    channel.declare(&spec);
    assert!(channel.publish_confirmed(&keyed("q", "a", "job")));
    let worker = begin_job(broker.channel(), "q");
    assert!(channel.publish_confirmed(&keyed("q", "b", "waiting")));
    worker.publish(&keyed("q", "c", "next"));
    assert_eq!(worker.refused(&Method::new("tx.commit", vec![])).code, 406);
    channel.expect_ready("q", 2);
    assert_eq!(channel.take_all("q"), ["job", "waiting"]);
}

#[test]
fn a_commit_exempts_one_publish_with_the_key_that_it_acks_on_any_node() {
    let cluster = TestCluster::start();
    let channel = cluster.channel(1);
    channel.confirm_select();
    channel.declare(&deduplicating(QueueSpec::quorum("q")));
    channel.declare(&deduplicating(QueueSpec::durable("classic")));
    cluster.expect_voters(["q".to_owned()].into_iter());
    let leader = cluster.leader("q", 1);
    let [follower, _] = others(leader);
    for (queue, node) in [("q", leader), ("q", follower), ("classic", 2)] {
        let (own, other) = (format!("own-{node}"), format!("other-{node}"));
        assert!(channel.publish_confirmed(&keyed(queue, &own, "job")));
        assert!(channel.publish_confirmed(&keyed(queue, &other, "other")));
        let worker = begin_job(cluster.channel(node), queue);
        worker.publish(&keyed(queue, &other, "duplicate of the other"));
        worker.publish(&keyed(queue, &own, "next"));
        worker.publish(&keyed(queue, &own, "duplicate of the next"));
        worker.call(&Method::new("tx.commit", vec![]));
        assert_eq!(
            channel.take_all(queue),
            ["other", "next"],
            "{queue} on {node}"
        );
    }
}

#[test]
fn the_shovel_of_a_migration_moves_all_messages_with_one_key() {
    let broker = BrokerProcess::start();
    let channel = broker.channel();
    channel.declare(&QueueSpec::quorum("in"));
    channel.declare(&deduplicating(QueueSpec::quorum("out")));
    for text in ["a", "b", "c"] {
        channel.publish(&keyed("in", "k", text));
    }
    broker
        .http()
        .add_shovel("s", &json!({"dest-keep-route": true}));
    channel.expect_ready("out", 3);
}
