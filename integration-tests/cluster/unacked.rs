//! A consumer keeps its unacknowledged messages when the queue's leader dies, whatever the queue's
//! settings are.

use std::time::Duration;

use integration_tests::request::channel_close;
use integration_tests::{Channel, ConsumerSpec, Publication, QueueSpec};

use crate::local_cluster::{TestCluster, others};

/// The leader of a new queue `q`, and a consumer of it on another node.
fn consume(cluster: &TestCluster, spec: &QueueSpec) -> (u64, Channel) {
    cluster.channel(1).declare(spec);
    let leader = cluster.leader("q", 1);
    let consumer = cluster.channel(others(leader)[0]);
    consumer.consume(&ConsumerSpec::of("q"));
    (leader, consumer)
}

#[test]
fn a_new_leader_excludes_unacked_messages_from_the_length_limit() {
    let mut cluster = TestCluster::start();
    let (leader, consumer) = consume(
        &cluster,
        &QueueSpec::quorum("q").argument("x-max-length", 3),
    );
    consumer.put_all("q", (0..20).map(|number| number.to_string()));
    let held = consumer.expect_deliveries(20);
    let publishers = others(leader).map(|node| cluster.channel(node));
    cluster.kill(leader);
    cluster.expect_missed(others(leader)[0]);
    // These publishes wait for the next leader, and are the first requests that it receives.
    publishers
        .iter()
        .for_each(|own| own.publish(&Publication::to_queue("q", "new")));
    consumer.expect_consumers("q", 1);
    consumer.requeue(&held[0]);
    while consumer.expect_delivery().text() != "0" {}
}

#[test]
fn a_new_leader_does_not_redeliver_an_unacked_retry() {
    let mut cluster = TestCluster::start();
    let spec = QueueSpec::quorum("q")
        .argument("x-delayed-retry-type", "all")
        .argument("x-delayed-retry-min", 200);
    let (leader, consumer) = consume(&cluster, &spec);
    consumer.put("q", "first");
    consumer.requeue(&consumer.expect_delivery());
    consumer.expect_delivery();
    cluster.kill(leader);
    consumer.expect_consumers("q", 1);
    consumer.expect_no_delivery();
    consumer.put("q", "second");
    assert_eq!(consumer.expect_texts(1), ["second"]);
}

#[test]
fn only_the_deliveries_of_a_minority_leader_are_flagged_redelivered() {
    const MESSAGES: usize = 1_000;
    let mut cluster = TestCluster::start();
    cluster.channel(1).declare(&QueueSpec::quorum("q"));
    let leader = cluster.leader("q", 1);
    let channel = cluster.channel(leader);
    channel.prefetch(1);
    channel.consume(&ConsumerSpec::of("q"));
    (0..MESSAGES).for_each(|number| channel.put_all("q", [number.to_string()]));
    others(leader).iter().for_each(|node| cluster.kill(*node));
    let taken = std::iter::from_fn(|| channel.delivery_within(Duration::from_millis(300)));
    let taken = taken.inspect(|delivery| channel.ack(delivery)).count();
    cluster.kill(leader);
    cluster.restart(&others(leader));
    let next = cluster.channel(others(leader)[0]);
    // What the consumer held is requeued when the epoch of its node ends.
    next.expect_ready("q", MESSAGES as u64);
    next.consume(&ConsumerSpec::of("q"));
    let again = next.expect_deliveries(MESSAGES);
    let marked = again
        .iter()
        .take_while(|delivery| delivery.redelivered)
        .count();
    assert!(
        (taken..MESSAGES / 2).contains(&marked),
        "{taken} were taken, {marked} are marked"
    );
}

#[test]
fn an_ack_before_a_channel_close_on_a_follower_survives_a_crash_of_all_nodes() {
    let mut cluster = TestCluster::start();
    let (leader, consumer) = consume(&cluster, &QueueSpec::quorum("q"));
    consumer.put("q", "m");
    consumer.ack(&consumer.expect_delivery());
    consumer.close();
    cluster.kill(leader);
    others(leader).iter().for_each(|node| cluster.kill(*node));
    cluster.restart(&[1, 2, 3]);
    assert_eq!(cluster.channel(1).ready("q"), 0);
}

/// Two of four nodes are no majority for the metadata, while the only member of a group elects itself.
#[test]
fn an_ack_counts_though_the_leader_is_back_before_it_knows_the_queue() {
    let mut nodes = TestCluster::of_nodes(4, &[]);
    let spec = QueueSpec::quorum("q").argument("x-quorum-initial-group-size", 1);
    let (leader, consumer) = consume(&nodes, &spec);
    let staying = others(leader)[0];
    consumer.put_all("q", ["acked", "left"]);
    let held = consumer.expect_deliveries(2);
    let rest = Vec::from_iter((1..=4).filter(|node| ![leader, staying].contains(node)));
    rest.iter().for_each(|node| nodes.kill(*node));
    nodes.kill(leader);
    consumer.ack(&held[0]);
    // The close waits until the leader says that the ack is in its log, or for three seconds.
    nodes.restart_ahead(leader, || consumer.close(), &rest);
    assert_eq!(nodes.channel(staying).get_soon("q").text(), "left");
}

#[test]
fn an_ack_counts_though_the_leader_has_given_the_message_to_another_meanwhile() {
    let cluster = TestCluster::start();
    let spec = QueueSpec::quorum("q").argument("x-consumer-disconnected-timeout", 1_000);
    let (leader, consumer) = consume(&cluster, &spec);
    consumer.put_all("q", ["m"]);
    let held = consumer.expect_delivery();
    let (away, other) = (cluster.node(others(leader)[0]), cluster.channel(leader));
    away.pause();
    other.consume(&ConsumerSpec::of("q"));
    assert!(other.expect_delivery().redelivered);
    away.resume();
    other.expect_consumers("q", 2);
    consumer.ack(&held);
    consumer.close();
    other.close();
    assert_eq!(cluster.channel(leader).take_all("q"), [""; 0]);
}

#[test]
fn a_close_waits_for_its_acks_however_long_the_group_has_been_stalled() {
    let mut cluster = TestCluster::start();
    cluster.channel(1).declare(&QueueSpec::quorum("q"));
    let leader = cluster.leader("q", 1);
    let [first, second] = [(); 2].map(|()| cluster.channel(leader));
    first.put_all("q", ["a", "b"]);
    let held = [&first, &second].map(|channel| channel.get_soon("q"));
    others(leader).iter().for_each(|node| cluster.kill(*node));
    first.ack(&held[0]);
    first.close();
    second.ack(&held[1]);
    let closed =
        second
            .connection()
            .try_call(second.number(), &channel_close(), Duration::from_secs(1));
    assert!(closed.is_none(), "no majority knows of its ack");
    second.wait_for(&["channel.close-ok"]);
}
