//! The end time of a pause survives a restart, and also holds if it passes while the broker is down.

use std::time::UNIX_EPOCH;

use integration_tests::{BrokerProcess, QueueSpec, expect_soon};
use serde_json::{Value, json};

/// Pauses a queue, and returns the end that it reports.
fn pause(broker: &BrokerProcess, queue: &str, duration_ms: Option<u64>) -> Option<u64> {
    let path = format!("/api/queues/%2F/{queue}/pause");
    broker
        .http()
        .put(&path, &json!({"duration_ms": duration_ms}));
    shown(broker, queue)["paused_until_ms"].as_u64()
}

fn shown(broker: &BrokerProcess, queue: &str) -> Value {
    broker.http().get(&format!("/api/queues/%2F/{queue}"))
}

#[test]
fn a_pause_ends_at_its_latest_end_time_across_a_restart() {
    let mut broker = BrokerProcess::start();
    let channel = broker.channel();
    for queue in ["long", "open", "short"] {
        channel.declare(&QueueSpec::quorum(queue));
        channel.put_all(queue, ["m"]);
        pause(&broker, queue, Some(2_000));
    }
    let long = pause(&broker, "long", Some(3_600_000)).expect("It has an end.");
    assert_eq!(pause(&broker, "open", None), None);
    let short = pause(&broker, "short", Some(2_000)).expect("It has an end.");

    broker.kill9();
    let has_passed = || {
        UNIX_EPOCH
            .elapsed()
            .is_ok_and(|now| now.as_millis() > u128::from(short))
    };
    expect_soon("the end time has passed", &true, has_passed);
    broker.restart();

    let channel = broker.channel();
    assert_eq!(channel.get_soon("short").text(), "m");
    assert!(shown(&broker, "short")["paused_until_ms"].is_null());
    assert_eq!(shown(&broker, "long")["paused_until_ms"], long);
    for queue in ["long", "open"] {
        assert!(channel.get(queue).is_none(), "{queue}");
    }
}
