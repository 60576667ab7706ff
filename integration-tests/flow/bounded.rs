//! Publishers that ignore flow control: memory stays within the sum of the budgets, and consumers
//! on the same connection keep working.

use std::cell::Cell;
use std::io::Write;
use std::time::{Duration, Instant};

use integration_tests::connection::encode_publish;
use integration_tests::{
    BrokerProcess, Connection, ConsumerSpec, Properties, Publication, QueueSpec, expect_after,
};

use crate::declare;

const MIB: u64 = 1 << 20;
const YEAR_2100_MS: i64 = 4_102_444_800_000;
const BODY_BYTES: usize = 256 << 10;
/// How much each publisher tries to send.
const FLOOD_BYTES: u64 = 400 * MIB;

/// The allowed memory growth: parked messages, data staged for the journal, and socket and
/// allocator buffers.
const GROWTH_MAX: u64 = 4 * MIB + 64 * MIB + 32 * MIB;

/// Publishes until everything is sent, a write times out or the broker closes the connection.
/// Returns the number of bytes sent.
fn flood(connection: Connection, confirm: bool) -> u64 {
    let channel = connection.channel(1);
    if confirm {
        channel.confirm_select();
    }
    let bytes = encode_publish(
        1,
        &Publication::to_queue("q", vec![b'x'; BODY_BYTES]),
        connection.frame_max(),
    );
    drop(channel);
    let mut stream = connection.into_stream();
    let timeout = Some(Duration::from_secs(2));
    stream
        .set_write_timeout(timeout)
        .expect("A timeout above zero can be set.");
    let mut sent = 0;
    while sent < FLOOD_BYTES {
        // A partial write is not counted, and nothing is sent after it.
        if stream.write_all(&bytes).is_err() {
            break;
        }
        sent += bytes.len() as u64;
    }
    sent
}

#[test]
fn a_publisher_that_ignores_everything_is_not_read_and_costs_little_memory() {
    for confirm in [true, false] {
        let broker = BrokerProcess::start();
        let control = broker.channel();
        declare(&control, "q", 1, 0);
        let before = broker.rss_bytes();
        let sent = flood(broker.connect(), confirm);
        assert!(
            sent < FLOOD_BYTES / 2,
            "{sent} bytes were taken (confirm {confirm})"
        );
        let growth = broker.rss_bytes().saturating_sub(before);
        assert!(
            growth < GROWTH_MAX,
            "memory grew by {growth} (confirm {confirm})"
        );
        control.sync();
    }
}

#[test]
fn exceeding_the_parking_budget_until_the_timeout_closes_only_the_publishing_channel() {
    let broker = BrokerProcess::start_with(&["flow.park_disk=16MiB", "flow.hold_timeout=3s"]);
    let control = broker.channel();
    declare(&control, "q", 1, 0);
    control.declare(&QueueSpec::durable("mine"));
    let before = broker.rss_bytes();
    let connection = broker.connect();
    let (publisher, consumer) = (connection.channel(1), connection.channel(2));
    consumer.consume(&ConsumerSpec::of("mine"));
    let body = vec![b'x'; BODY_BYTES];
    // The connection is not read from when both parking budgets are exceeded until the timeout.
    let end = Instant::now() + Duration::from_secs(30);
    let close = loop {
        assert!(Instant::now() < end, "the channel must be closed");
        let received = connection.wait_within(1, &["channel.close"], Duration::from_millis(1));
        match received {
            Ok((close, _)) => break close,
            Err(_) => publisher.publish(&Publication::to_queue("q", &body)),
        }
    };
    assert_eq!(close.number(0), 406);
    let growth = broker.rss_bytes().saturating_sub(before);
    assert!(growth < GROWTH_MAX, "memory grew by {growth}");
    control.put("mine", "still there");
    assert_eq!(consumer.expect_texts(1), ["still there"]);
}

#[test]
fn a_message_that_is_larger_than_the_parking_budget_waits_too() {
    let broker = BrokerProcess::start_with(&["flow.park_memory=1MiB", "flow.park_disk=1MiB"]);
    let (control, publisher) = (broker.channel(), broker.channel());
    declare(&control, "q", 1, 0);
    control.put_all("q", ["a", "b"]);
    publisher.publish(&Publication::to_queue("q", vec![b'x'; 2 << 20]));
    publisher.connection().wait_for(0, &["connection.blocked"]);
    control.purge("q");
    publisher.close();
    assert_eq!(control.ready("q"), 1);
}

#[test]
fn the_number_of_small_blocked_messages_is_bounded() {
    // Half of an eighth of the watermark, at 320 bytes each.
    const WAITING_MAX: u64 = 256 * MIB / 16 / 320 + 1;
    const COUNT: u64 = WAITING_MAX + 1_000;
    let broker = BrokerProcess::start_with(&["memory.high_watermark=256MiB"]);
    let (control, flooder, other) = (broker.channel(), broker.channel(), broker.channel());
    declare(&control, "q", 1, 0);
    // A client that consumes is read at full speed.
    assert!(flooder.get("q").is_none());
    control.put_all("q", ["a", "b"]);
    flooder.confirm_select();
    let message = Publication::to_queue("q", "twelve bytes");
    (0..COUNT).for_each(|_| flooder.publish(&message));
    // Their contents are far below `flow.park_memory`, so only their number can cause this.
    flooder.wait_for(&["basic.nack"]);
    assert!(broker.http().problems("memory-alarm").is_empty());

    other.confirm_select();
    other.publish(&message);
    other.sync();
    flooder.close();
    control.purge("q");
    assert_eq!(other.outcomes(), [(1, true)], "the flood leaves it room");
}

#[test]
fn a_watermark_above_the_available_memory_gives_way_to_the_default() {
    let watermark = |settings: &[&str]| {
        let broker = BrokerProcess::start_with(settings);
        let nodes = broker.http().get("/api/nodes");
        nodes[0]["mem_limit"].as_u64().expect("a watermark")
    };
    let replaced = watermark(&["memory.high_watermark=900000GiB"]);
    assert!(replaced.abs_diff(watermark(&[])) <= 1, "{replaced}");
}

#[test]
fn the_memory_alarm_clears_when_the_queue_that_caused_it_is_purged() {
    let broker = BrokerProcess::start_with(&["memory.high_watermark=100MiB"]);
    let control = broker.channel();
    control.declare(&QueueSpec::quorum("deep"));
    // The index of scheduled messages cannot be paged out, so only the purge can end the alarm.
    let connection = broker.connect();
    let scheduled = Properties::persistent().header("x-opt-delivery-time", YEAR_2100_MS);
    let message = Publication::to_queue("deep", "x").with(scheduled);
    let bytes = encode_publish(1, &message, connection.frame_max()).repeat(1_000);
    drop(connection.channel(1));
    let stream = connection.into_stream();
    let timeout = Some(Duration::from_secs(2));
    stream
        .set_write_timeout(timeout)
        .expect("A timeout above zero can be set.");
    // On a busy machine, a write can also time out without an alarm.
    let sent = Cell::new(0);
    expect_after(Duration::from_secs(120), "the memory alarm", &true, || {
        while let Ok(written) = (&stream).write(&bytes[sent.get()..]) {
            sent.set((sent.get() + written) % bytes.len());
        }
        !broker.http().problems("memory-alarm").is_empty()
    });
    drop(stream);
    control.purge("deep");
    let publisher = broker.channel();
    publisher.confirm_select();
    assert!(publisher.publish_confirmed(&Publication::to_queue("deep", "y")));
}

/// Returns the duration of the long test. A shorter run checks the same bounds.
fn flood_time() -> Duration {
    let seconds = std::env::var("SLUICEMQ_TEST_FLOOD_SECONDS").ok();
    let seconds = seconds.and_then(|seconds| seconds.parse().ok());
    Duration::from_secs(seconds.unwrap_or(600))
}

/// Publishes at full speed until `end` without reading, and reconnects when it is disconnected.
fn publish_ignoring_flow_control(
    broker: &BrokerProcess,
    confirm: bool,
    shared: bool,
    end: Instant,
) {
    while Instant::now() < end {
        let connection = broker.connect();
        let channel = connection.channel(1);
        if confirm {
            channel.confirm_select();
        }
        let consumer = connection.channel(2);
        if shared {
            consumer.consume(&ConsumerSpec::of("mine"));
        }
        let publication = Publication::to_queue("q", vec![b'x'; 16 << 10]);
        let bytes = encode_publish(1, &publication, connection.frame_max());
        drop((channel, consumer));
        let mut stream = connection.into_stream();
        stream
            .set_write_timeout(Some(Duration::from_millis(200)))
            .expect("A timeout above zero can be set.");
        let mut left: &[u8] = &bytes;
        while Instant::now() < end {
            match stream.write(left) {
                Ok(written) if written == left.len() => left = &bytes,
                Ok(written) => left = &left[written..],
                // The broker is not reading, so retry.
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {}
                Err(_) => break,
            }
        }
    }
}

#[test]
#[ignore = "takes ten minutes, or SLUICEMQ_TEST_FLOOD_SECONDS"]
fn memory_stays_bounded_while_clients_of_every_kind_ignore_everything() {
    let broker = BrokerProcess::start_with(&["flow.hold_timeout=20s"]);
    let control = broker.channel();
    declare(&control, "q", 1, 0);
    control.declare(&QueueSpec::durable("mine"));
    let before = broker.rss_bytes();
    let end = Instant::now() + flood_time();
    let mut highest = 0;
    std::thread::scope(|scope| {
        for (confirm, shared) in [(true, true), (true, false), (false, true), (false, false)] {
            let broker = &broker;
            scope.spawn(move || publish_ignoring_flow_control(broker, confirm, shared, end));
        }
        while Instant::now() < end {
            std::thread::sleep(Duration::from_secs(1));
            highest = highest.max(broker.rss_bytes());
        }
    });
    let growth = highest.saturating_sub(before);
    println!("memory grew by {growth} bytes at most");
    // Each of the four channels has its own `flow.park_memory` budget.
    assert!(growth < GROWTH_MAX + 3 * 4 * MIB, "memory grew by {growth}");
    control.sync();
    assert_eq!(control.ready("q"), 2, "nothing came in above the capacity");
}

#[test]
fn a_declaration_logs_only_some_of_its_unknown_arguments() {
    let broker = BrokerProcess::start();
    let queue = (0..50).fold(QueueSpec::durable("q"), |queue, number| {
        queue.argument(&format!("x-unknown-{number}"), 1)
    });
    broker.channel().declare(&queue);
    let log = broker.stderr_tail();
    assert_eq!(
        log.matches("an argument of a declaration").count(),
        10,
        "{log}"
    );
    assert!(log.contains("further arguments of a declaration"), "{log}");
}
