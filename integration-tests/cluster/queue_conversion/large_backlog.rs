//! Measures what the conversion of a large backlog costs on three nodes, under traffic.
//!
//! ```sh
//! cargo build --release
//! cargo test --release --test cluster -- --ignored --nocapture large_backlog
//! ```
//!
//! `SLUICEMQ_TEST_BACKLOG` is the number of messages of 1 KiB, a million by default.

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

use integration_tests::{Channel, Connection, ConsumerSpec, Properties, Publication, QueueSpec};

use super::convert_command;
use crate::local_cluster::TestCluster;

const QUEUE: &str = "backlog";
const BODY_BYTES: usize = 1024;
const FILL_BATCH: u64 = 500;
/// Each client passes so many messages and then rests, which makes up to 1,000 a second.
const BURST: u64 = 10;
const REST: Duration = Duration::from_millis(10);
const SAMPLE_EVERY: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(2);

fn publish(channel: &Channel, numbers: Range<u64>) {
    let publications = Vec::from_iter(numbers.map(|number| {
        let body = format!("{number:<BODY_BYTES$}");
        Publication::to_queue(QUEUE, body).with(Properties::persistent())
    }));
    channel.confirm_select();
    channel.publish_at_once(&publications);
    assert!(channel.outcomes().iter().all(|(_, is_ack)| *is_ack));
}

/// Publishes from `next` on. Returns the number after the last, and the longest wait for confirms.
fn run_publisher(node: SocketAddr, mut next: u64, is_running: &AtomicBool) -> (u64, Duration) {
    let (channel, mut longest) = (Connection::open(node).channel(1), Duration::ZERO);
    while is_running.load(Ordering::Relaxed) {
        let started = Instant::now();
        publish(&channel, next..next + BURST);
        longest = longest.max(started.elapsed());
        next += BURST;
        sleep(REST);
    }
    (next, longest)
}

/// A consumer that checks the order.
struct Reader {
    channel: Channel,
    next: u64,
}

impl Reader {
    fn new(node: SocketAddr) -> Self {
        let channel = Connection::open(node).channel(1);
        channel.prefetch(100);
        channel.consume(&ConsumerSpec::of(QUEUE));
        Self { channel, next: 0 }
    }

    /// Takes one message, and returns how long it has waited for it.
    fn take(&mut self) -> Duration {
        let started = Instant::now();
        let delivery = self.channel.expect_delivery();
        let number: u64 = delivery.text().trim_end().parse().expect("a number");
        assert!(
            number == self.next || (number < self.next && delivery.redelivered),
            "got {number} in place of {}",
            self.next
        );
        self.next = self.next.max(number + 1);
        self.channel.ack(&delivery);
        started.elapsed()
    }
}

/// The memory and the disk space of each node, in bytes.
fn usage(cluster: &TestCluster) -> [(u64, u64); 3] {
    [1, 2, 3].map(|node| {
        (
            cluster.node(node).rss_bytes(),
            cluster.node(node).disk_bytes(),
        )
    })
}

#[test]
#[ignore = "a benchmark; run it alone, with an optimised broker"]
fn a_large_backlog_is_converted_with_short_pauses() {
    let backlog: u64 = std::env::var("SLUICEMQ_TEST_BACKLOG").map_or(1_000_000, |text| {
        text.parse().expect("SLUICEMQ_TEST_BACKLOG is a number.")
    });
    let cluster = TestCluster::of_nodes(3, &[]);
    let channel = cluster.channel(1);
    channel.declare(&QueueSpec::durable(QUEUE));
    for first in (0..backlog).step_by(FILL_BATCH as usize) {
        publish(&channel, first..backlog.min(first + FILL_BATCH));
    }
    let before = usage(&cluster);

    let [is_publishing, is_running] = [true; 2].map(|is_on| Arc::new(AtomicBool::new(is_on)));
    let (node, flag) = (cluster.node(2).address(), is_publishing.clone());
    let publisher = spawn(move || run_publisher(node, backlog, &flag));
    let mut command = convert_command(cluster.node(3), &[QUEUE]);
    let (node, flag) = (cluster.node(3).address(), is_running.clone());
    let consumer = spawn(move || {
        let (mut reader, mut longest) = (Reader::new(node), Duration::ZERO);
        while flag.load(Ordering::Relaxed) {
            longest = (0..BURST).map(|_| reader.take()).fold(longest, Ord::max);
            sleep(REST);
        }
        // Only now, because the consumer may have caught up and be waiting for a message.
        is_publishing.store(false, Ordering::Relaxed);
        let (published, publisher_pause) = publisher.join().expect("All is confirmed.");
        while reader.next < published {
            reader.take();
        }
        (published, publisher_pause, longest)
    });

    let (started, mut peak) = (Instant::now(), before);
    let mut sample = || {
        for (peak, (memory, disk)) in peak.iter_mut().zip(usage(&cluster)) {
            *peak = (peak.0.max(memory), peak.1.max(disk));
        }
        sleep(SAMPLE_EVERY);
    };
    let conversion = spawn(move || command.status().expect("sluicectl runs."));
    while !conversion.is_finished() {
        sample();
    }
    let took = started.elapsed();
    // A pause that the switch has caused ends within this time, or is too long.
    while started.elapsed() < took + 2 * PAUSE_MAX {
        sample();
    }
    is_running.store(false, Ordering::Relaxed);
    assert!(conversion.join().expect("It has ended.").success());
    let (published, publisher_pause, consumer_pause) = consumer.join().expect("All has arrived.");

    println!("converted {backlog} messages in {took:.1?}; all {published} arrived in order");
    println!("longest pause: publisher {publisher_pause:.2?}, consumer {consumer_pause:.2?}");
    for (node, (before, peak)) in (1..).zip(before.into_iter().zip(peak)) {
        let [memory, peak_memory, disk, extra] =
            [before.0, peak.0, before.1, peak.1 - before.1].map(|bytes| bytes >> 20);
        println!(
            "node {node}: memory {memory} MiB, at most {peak_memory} MiB; \
             disk {disk} MiB, at most {extra} MiB more"
        );
    }
    assert!(publisher_pause.max(consumer_pause) <= PAUSE_MAX);
}
