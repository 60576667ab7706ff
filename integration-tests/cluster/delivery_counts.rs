//! What a change of leader does to `x-delivery-count`.

use std::time::Duration;

use integration_tests::{ConsumerSpec, Delivery, QueueSpec, Value};

use crate::local_cluster::{Trio, others};
use crate::vhost_defaults::start_with_current_rules;

fn count(delivery: &Delivery) -> i64 {
    let header = delivery.properties.get("x-delivery-count");
    header.and_then(Value::as_integer).unwrap_or(0)
}

#[test]
fn a_count_that_a_consumer_has_seen_outlives_the_leader() {
    let mut trio = Trio::start();
    let spec = QueueSpec::quorum("q").argument("x-delivery-limit", -1);
    trio.channel(1).declare(&spec);
    let leader = trio.leader("q", 1);
    let consumer = trio.channel(leader);
    consumer.consume(&ConsumerSpec::of("q"));
    consumer.put("q", "m");
    consumer.requeue(&consumer.expect_delivery());
    let second = consumer.expect_delivery();
    others(leader).iter().for_each(|node| trio.kill(*node));
    // The leader still holds its lease, but can commit nothing.
    consumer.requeue(&second);
    let third = consumer.delivery_within(Duration::from_millis(300));
    let seen = count(&third.unwrap_or(second));
    trio.kill(leader);
    trio.restart(&others(leader));
    let after = count(&trio.channel(others(leader)[0]).get_soon("q"));
    assert!(after >= seen, "the count went from {seen} to {after}");
}

#[test]
fn a_delivery_counts_if_it_is_lost_with_the_leader_and_not_if_the_leader_only_moves() {
    // A cluster logs no delivery before it has switched to the current rules.
    let (_folder, mut trio) = start_with_current_rules();
    trio.channel(1).put_all("q", ["held", "behind"]);
    let leader = trio.leader("q", 1);
    let [one, other] = others(leader);
    let (lost, survivor) = (trio.channel(leader), trio.channel(one));
    lost.get_soon("q");
    trio.kill(leader);
    survivor.expect_ready("q", 2);
    let held = survivor.get_soon("q");
    assert_eq!((held.text(), count(&held)), ("held".into(), 1));
    let next = if trio.leader("q", one) == one {
        other
    } else {
        one
    };
    trio.move_leader("q", next, one);
    let behind = survivor.get_soon("q");
    assert_eq!((behind.text(), count(&behind)), ("behind".into(), 0));
    survivor.requeue(&held);
    // The move has added nothing. A requeue so soon after a change of leader may go uncounted.
    let last = count(&survivor.get_soon("q"));
    assert!((1..=2).contains(&last), "the count is {last}");
}
