//! What a change of leader or a restart does to `x-delivery-count` and `redelivered`.

use std::time::Duration;

use integration_tests::request::basic_reject;
use integration_tests::{
    BrokerProcess, Channel, ConsumerSpec, Delivery, QueueSpec, Value, expect_soon,
};

use crate::local_cluster::{TestCluster, others};
use crate::vhost_defaults::start_with_current_rules;

pub(crate) fn count(delivery: &Delivery) -> i64 {
    let header = delivery.properties.get("x-delivery-count");
    header.and_then(Value::as_integer).unwrap_or(0)
}

/// Returns a queue that logs no deliveries, so that only requeues count.
fn without_limit() -> QueueSpec {
    QueueSpec::quorum("q").argument("x-delivery-limit", -1)
}

fn reject(channel: &Channel, delivery: &Delivery) {
    channel.send(&basic_reject(delivery.tag, true));
}

#[test]
fn a_count_that_a_consumer_has_seen_outlives_the_leader() {
    let mut cluster = TestCluster::start();
    cluster.channel(1).declare(&without_limit());
    let leader = cluster.leader("q", 1);
    let consumer = cluster.channel(leader);
    consumer.consume(&ConsumerSpec::of("q"));
    consumer.put("q", "m");
    reject(&consumer, &consumer.expect_delivery());
    let second = consumer.expect_delivery();
    others(leader).iter().for_each(|node| cluster.kill(*node));
    // The leader still holds its lease, but can commit nothing.
    reject(&consumer, &second);
    let third = consumer.delivery_within(Duration::from_millis(300));
    let seen = count(&third.unwrap_or(second));
    cluster.kill(leader);
    cluster.restart(&others(leader));
    let after = count(&cluster.channel(others(leader)[0]).get_soon("q"));
    assert!(after >= seen, "the count went from {seen} to {after}");
}

#[test]
fn a_delivery_counts_if_it_is_lost_with_the_leader_and_not_if_the_leader_only_moves() {
    // A cluster logs no delivery before it has switched to the current rules.
    let (_dir, mut cluster) = start_with_current_rules();
    cluster.channel(1).put_all("q", ["held", "behind"]);
    let leader = cluster.leader("q", 1);
    let [one, other] = others(leader);
    let (lost, survivor) = (cluster.channel(leader), cluster.channel(one));
    lost.get_soon("q");
    cluster.kill(leader);
    survivor.expect_ready("q", 2);
    let held = survivor.get_soon("q");
    assert_eq!((held.text(), count(&held)), ("held".into(), 1));
    let next = if cluster.leader("q", one) == one {
        other
    } else {
        one
    };
    cluster.move_leader("q", next, one);
    let behind = survivor.get_soon("q");
    assert_eq!((behind.text(), count(&behind)), ("behind".into(), 0));
    reject(&survivor, &held);
    // The reject counts, and the move has added nothing.
    assert_eq!(count(&survivor.get_soon("q")), 2);
}

#[test]
fn a_requeue_counts_although_its_leader_dies_before_reading_it() {
    let mut cluster = TestCluster::start();
    cluster.channel(1).declare(&without_limit());
    cluster.expect_voters(["q".to_owned()].into_iter());
    let leader = cluster.leader("q", 1);
    let client = cluster.channel(others(leader)[0]);
    client.put("q", "m");
    reject(&client, &client.get_soon("q"));
    let second = client.get_soon("q");
    assert_eq!(count(&second), 1);
    cluster.node(leader).pause();
    reject(&client, &second);
    client.sync();
    cluster.kill(leader);
    client.expect_ready("q", 1);
    assert_eq!(count(&client.get_soon("q")), 2);
}

#[test]
fn a_node_that_stops_during_an_election_leaves_its_requeues_with_the_next_leader() {
    let mut cluster = TestCluster::of_nodes(3, &["quorum.groups=1"]);
    cluster.channel(1).declare(&QueueSpec::quorum("q"));
    cluster.expect_voters(["q".to_owned()].into_iter());
    // The metadata keeps its leader, so that the end of the epoch does not wait for an election.
    let staying = cluster.metadata_leader(1);
    let [stopping, leader] = others(staying);
    cluster.move_leader("q", leader, leader);
    expect_soon("the leader", &leader, || cluster.leader("q", stopping));
    let (holder, survivor) = (cluster.channel(stopping), cluster.channel(staying));
    holder.put_all("q", ["held"]);
    holder.consume(&ConsumerSpec::of("q"));
    holder.expect_delivery();
    // After this check, the delivery is old enough for a new leader to know of it.
    holder.expect_no_delivery();

    cluster.kill(leader);
    std::thread::scope(|scope| {
        scope.spawn(|| cluster.terminate_nodes(&[stopping]));
        // A client that ignored the close would delay the stop until after the election.
        assert_eq!(holder.expect_close().code, 320);
        drop(holder);
    });
    cluster.restart(&[stopping]);
    let again = survivor.get_soon("q");
    assert_eq!((again.text(), count(&again)), ("held".into(), 0));
}

#[test]
fn a_requeue_just_before_or_after_a_move_of_the_leader_counts_once() {
    let cluster = TestCluster::start();
    let client = cluster.channel(1);
    client.declare(&without_limit());
    cluster.expect_voters(["q".to_owned()].into_iter());
    client.put("q", "m");
    let mut held = client.get_soon("q");
    for (requeues, next) in (1..).zip([1, 2, 3, 1, 2, 3]) {
        if requeues % 2 == 0 {
            reject(&client, &held);
            cluster.move_leader("q", next, 1);
        } else {
            cluster.move_leader("q", next, 1);
            reject(&client, &held);
        }
        held = client.get_soon("q");
        assert_eq!(count(&held), requeues);
    }
}

#[test]
fn the_redelivered_flag_from_a_crash_survives_a_clean_restart() {
    let mut broker = BrokerProcess::start();
    let connect = |broker: &BrokerProcess| broker.channel();
    let holder = connect(&broker);
    holder.declare(&without_limit());
    holder.put("q", "m");
    assert!(!holder.get_soon("q").redelivered);
    broker.kill9();
    broker.restart();
    connect(&broker).expect_ready("q", 1);
    broker.terminate();
    broker.restart();
    assert!(connect(&broker).get_soon("q").redelivered);
}
