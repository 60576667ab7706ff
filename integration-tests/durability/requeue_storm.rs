//! A consumer requeues every message as fast as it can. Disk usage must stay bounded, and every
//! message must survive kill -9.

use std::io::Write;
use std::time::Instant;

use integration_tests::request::{basic_consume, basic_nack};
use integration_tests::wire::frame::{METHOD, frame};
use integration_tests::{BrokerProcess, ConsumerSpec, QueueSpec, print_note};

use crate::flood::{DISK_BYTES_MAX, Scanner, number, publish};
use crate::from_environment;

/// The number of requeues. `SLUICEMQ_TEST_STORM_RETURNS` overrides it.
const REQUEUES: u64 = 2_000_000;
/// The number of messages in the queue.
const MESSAGES: u64 = 4_000;
/// The consumer requeues a quarter of its prefetch at a time.
const PREFETCH: u16 = 2_000;
/// The number of requeues between samples of the disk usage.
const SAMPLE_EVERY: u64 = 200_000;

/// Requeues this many deliveries, and returns the peak disk usage in bytes.
fn requeue_deliveries(broker: &BrokerProcess, queue: &str, requeues: u64) -> u64 {
    let connection = broker.connect();
    connection.channel(1).prefetch(PREFETCH);
    connection.send(1, &basic_consume(&ConsumerSpec::of(queue)));
    let mut stream = connection.into_stream();
    let reading = stream.try_clone().expect("A socket can be cloned.");
    let mut scanner = Scanner::new(reading);
    let (mut delivered, mut requeued, mut sampled_at) = (0, 0, 0);
    let mut peak_bytes = 0;
    while requeued < requeues {
        scanner.read(|method, arguments| {
            if method == (60, 60) {
                // The consumer tag, then the delivery tag.
                delivered = number(&arguments[1 + usize::from(arguments[0])..]);
            }
        });
        if delivered - requeued >= u64::from(PREFETCH) / 4 {
            let nack = frame(METHOD, 1, &basic_nack(delivered, true, true).encode());
            stream
                .write_all(&nack)
                .expect("The broker must keep reading.");
            requeued = delivered;
        }
        if requeued - sampled_at >= SAMPLE_EVERY {
            sampled_at = requeued;
            peak_bytes = peak_bytes.max(broker.disk_bytes());
        }
    }
    peak_bytes
}

#[test]
fn constant_requeuing_uses_bounded_disk_and_loses_nothing() {
    let requeues = from_environment("SLUICEMQ_TEST_STORM_RETURNS", REQUEUES);
    let mut broker = BrokerProcess::start();
    let channel = broker.channel();
    let unlimited = QueueSpec::durable("storm").argument("x-queue-type", "quorum");
    let unslowed = unlimited.argument("x-isolate-poison-messages", false);
    channel.declare(&unslowed.argument("x-delivery-limit", -1));
    publish(broker.address(), "storm", MESSAGES);
    let started = Instant::now();
    let peak_bytes = requeue_deliveries(&broker, "storm", requeues);
    let took = started.elapsed();
    print_note(&format!(
        "{requeues} requeues in {took:?}, at most {peak_bytes} bytes on disk"
    ));
    assert!(
        peak_bytes <= DISK_BYTES_MAX,
        "expected at most {DISK_BYTES_MAX} bytes on disk; got {peak_bytes}"
    );
    drop(channel);
    broker.kill9();
    broker.restart();
    let channel = broker.channel();
    channel.expect_ready("storm", MESSAGES);
    let counted = channel.get_soon("storm");
    let headers = format!("{:?}", counted.properties);
    assert!(headers.contains("x-acquired-count"), "{headers}");
}
