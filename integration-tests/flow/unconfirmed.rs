//! Blocking only delays a publisher: an alarm refuses nothing, and a message without a confirm that
//! must be given up is kept in the default dead-letter queue.

use std::thread;
use std::time::{Duration, Instant};

use integration_tests::{
    BrokerProcess, Channel, Connection, ConsumerSpec, Login, Properties, Publication, QueueSpec,
    SettingsFile, Value, expect_soon,
};
use serde_json::json;

use crate::accounting::{DEFAULT_QUEUE, balance};
use crate::declare;

pub(crate) const DISK_ALARM: &str = "disk: {free_limit: 1000TiB}";
const MEMORY_ALARM: &str = "memory: {high_watermark: 1MiB}";

/// Returns a persistent message of this size that begins with its number.
pub(crate) fn numbered(queue: &str, number: usize, bytes: usize) -> Publication {
    Publication::to_queue(queue, format!("{number:<bytes$}")).with(Properties::persistent())
}

/// Consumes so many messages, and returns their numbers.
pub(crate) fn numbers(channel: &Channel, queue: &str, count: usize) -> Vec<usize> {
    let consumer = channel.consume(&ConsumerSpec::of(queue).no_ack());
    let texts = channel.expect_texts(count);
    channel.cancel(&consumer);
    Vec::from_iter(
        texts
            .iter()
            .map(|text| text.trim().parse().expect("A number.")),
    )
}

/// Waits until the default dead-letter queue has so many messages, and checks the first one's reason.
#[track_caller]
pub(crate) fn expect_given_up(broker: &BrokerProcess, count: u64, reason: &str) {
    let path = format!("/api/queues/%2F/{DEFAULT_QUEUE}");
    expect_soon("the queue's status", &200, || broker.http().status(&path));
    let channel = broker.channel();
    channel.expect_ready(DEFAULT_QUEUE, count);
    let first = channel.get_soon(DEFAULT_QUEUE);
    let shown = first.properties.get("x-first-death-reason");
    assert_eq!(shown.and_then(Value::as_text), Some(reason));
    channel.close();
}

fn redrive(broker: &BrokerProcess) {
    let path = format!("/api/queues/%2F/{DEFAULT_QUEUE}/redrive");
    let report = broker.http().post(&path, &json!({}));
    assert_eq!(report["refused"], 0, "{report}");
}

#[test]
fn an_alarm_only_delays_a_publisher_that_sends_more_than_can_be_parked() {
    const COUNT: usize = 300;
    let both = format!("{DISK_ALARM}\n{MEMORY_ALARM}");
    for (alarm, confirms) in [
        (DISK_ALARM, false),
        (DISK_ALARM, true),
        (MEMORY_ALARM, true),
        (&both, false),
    ] {
        let settings = SettingsFile::new("");
        let limits = [
            "flow.park_memory=64KiB",
            "flow.park_disk=64KiB",
            "flow.hold_timeout=200ms",
            "flow.grace=100ms",
        ];
        let broker = settings.start_broker(&limits);
        let control = broker.channel();
        control.declare(&QueueSpec::quorum("q"));
        let address = broker.address();
        settings.write(alarm);
        expect_soon("the alarm check", &503, || {
            broker.http().status("/api/health/checks/alarms")
        });
        let publisher = thread::spawn(move || {
            let publisher = Connection::open(address).channel(1);
            // A client that consumes is read at full speed, so it reaches the bounds at once.
            assert!(publisher.get("q").is_none());
            if confirms {
                publisher.confirm_select();
            }
            (0..COUNT).for_each(|number| publisher.publish(&numbered("q", number, 10_000)));
            assert!(!confirms || publisher.outcomes().iter().all(|(_, is_ack)| *is_ack));
            publisher.close();
        });
        // Longer than the timeout and the grace period.
        expect_soon("a long block", &true, || {
            let connections = broker.http().get("/api/connections");
            let mut states = connections.as_array().unwrap().iter();
            states.any(|connection| connection["state"] == "blocked")
        });
        assert!(
            control
                .delivery_within(Duration::from_millis(600))
                .is_none()
        );
        let parked =
            ["memory", "disk"].map(|it| broker.metric(&format!("sluicemq_flow_parked_{it}_bytes")));
        let least = u64::from(alarm != both);
        assert!(
            (least..200_000).contains(&(parked[0] + parked[1])),
            "{parked:?}"
        );
        settings.write("{}");
        publisher.join().unwrap();
        assert_eq!(
            numbers(&control, "q", COUNT),
            Vec::from_iter(0..COUNT),
            "{alarm}"
        );
    }
}

#[test]
fn a_connection_that_is_not_read_outlives_its_heartbeat_timeout() {
    let settings = SettingsFile::new(DISK_ALARM);
    let broker = settings.start_broker(&["flow.park_memory=1KiB"]);
    let login = Login {
        heartbeat_s: 1,
        ..Login::without_capabilities()
    };
    let publisher = Connection::open_as(broker.address(), &login).channel(1);
    publisher.declare(&QueueSpec::quorum("q"));
    assert!(publisher.get("q").is_none());
    (0..3).for_each(|number| publisher.publish(&numbered("q", number, 2_000)));
    assert!(publisher.delivery_within(Duration::from_secs(4)).is_none());
    settings.write("{}");
    publisher.close();
    assert_eq!(numbers(&broker.channel(), "q", 3), [0, 1, 2]);
}

#[test]
fn a_hold_timeout_keeps_all_that_was_sent_before_the_client_saw_the_close() {
    let broker = BrokerProcess::start_with(&[
        "flow.hold_timeout=500ms",
        "flow.park_memory=8KiB",
        "flow.park_disk=8KiB",
    ]);
    let (control, publisher) = (broker.channel(), broker.channel());
    declare(&control, "q", 1, 0);
    control.put_all("q", ["0", "1"]);
    assert!(
        publisher
            .get("q")
            .inspect(|first| publisher.requeue(first))
            .is_some()
    );
    (2..12).for_each(|number| publisher.publish(&numbered("q", number, 5_000)));
    assert_eq!(publisher.expect_close().code, 406);
    expect_given_up(&broker, 10, "hold_timeout");
    assert_eq!(
        balance(&broker.http(), "q").removed["default_dead_letter_queue"],
        10
    );

    assert_eq!(control.delete("q"), 2);
    control.declare(&QueueSpec::quorum("q"));
    redrive(&broker);
    assert_eq!(numbers(&control, "q", 10), Vec::from_iter(2..12));
}

#[test]
fn a_channel_with_nothing_waiting_outlives_the_hold_timeout() {
    let broker = BrokerProcess::start_with(&["flow.hold_timeout=300ms"]);
    let (idle, waiting) = (broker.channel(), broker.channel());
    declare(&idle, "q", 1, 0);
    idle.put("q", "a");
    idle.put("q", "b");
    idle.expect_ready("q", 2);
    // This channel is blocked later, so its close shows that the timeout has passed for both.
    waiting.put("q", "c");
    assert_eq!(waiting.expect_close().code, 406);
    expect_given_up(&broker, 1, "hold_timeout");
    idle.sync();
    idle.close();
}

#[test]
fn an_orderly_stop_keeps_what_is_parked_and_what_is_left_in_the_socket() {
    let settings = SettingsFile::new(DISK_ALARM);
    let mut broker = settings.start_broker(&[]);
    let publisher = broker.channel();
    publisher.declare(&QueueSpec::durable("q"));
    publisher.publish(&numbered("q", 0, 10_000));
    publisher.connection().wait_for(0, &["connection.blocked"]);
    (1..40).for_each(|number| publisher.publish(&numbered("q", number, 10_000)));
    broker.send_term();
    assert_eq!(publisher.connection().expect_close(0).code, 320);
    drop(publisher);
    broker.wait_for_exit();
    settings.write("{}");
    broker.restart();
    expect_given_up(&broker, 40, "node_stopped");
    redrive(&broker);
    assert_eq!(numbers(&broker.channel(), "q", 40), Vec::from_iter(0..40));
}

#[test]
fn deleting_a_queue_leaves_its_blocked_publisher_open() {
    let broker = BrokerProcess::start();
    let (control, publisher) = (broker.channel(), broker.channel());
    declare(&control, "q", 1, 0);
    control.put_all("q", ["a", "b"]);
    publisher.put("q", "c");
    publisher.sync();
    control.delete("q");
    expect_given_up(&broker, 1, "queue_deleted");
    publisher.sync();
    publisher.close();
}

#[test]
fn a_publisher_that_retries_each_nack_does_not_spin() {
    let broker = BrokerProcess::start_with(&["flow.hold_timeout=100ms"]);
    let (control, publisher) = (broker.channel(), broker.channel());
    declare(&control, "q", 1, 0);
    control.put_all("q", ["a", "b"]);
    let message = Publication::to_queue("q", "c");
    assert!(!publisher.publish_confirmed(&message));
    let began = Instant::now();
    assert!(!publisher.publish_confirmed(&message) && !publisher.publish_confirmed(&message));
    assert!(
        began.elapsed() >= Duration::from_secs(1),
        "{:?}",
        began.elapsed()
    );
    control.purge("q");
    expect_soon("a confirm", &true, || publisher.publish_confirmed(&message));
}
