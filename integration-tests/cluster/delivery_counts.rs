//! What a change of leader does to `x-delivery-count`.

use std::time::Duration;

use integration_tests::{ConsumerSpec, Delivery, QueueSpec, Value};

use crate::local_cluster::{Trio, others};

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
