//! Measures an idle broker: the memory per connection and per queue, and the start time with that
//! many queues. Prints the results and asserts nothing.
//!
//! ```text
//! cargo bench -p sluicemq-in-process-tests --bench idle -- [COUNT]
//! ```

mod definitions;

use std::thread::sleep;
use std::time::{Duration, Instant};

use integration_tests::request::queue_declare;
use integration_tests::{BrokerProcess, Connection, QueueSpec};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

const DEFAULT_COUNT: u64 = 10_000;
/// Time for the broker to free the temporary memory of opening or declaring.
const SETTLE_TIME: Duration = Duration::from_secs(35);
/// Time for the broker to take samples for its statistics.
const SAMPLING_TIME: Duration = Duration::from_secs(6);
/// The most declarations in flight.
const WINDOW: u64 = 500;

fn main() {
    let count = std::env::args()
        .skip(1)
        .find_map(|word| word.parse().ok())
        .unwrap_or(DEFAULT_COUNT);
    allow_files(count + 100);
    connections(count);
    for (kind, spec) in [
        ("classic", QueueSpec::durable as fn(&str) -> QueueSpec),
        ("quorum", QueueSpec::quorum),
    ] {
        queues(count, kind, spec);
    }
}

/// The broker inherits the limit.
fn allow_files(count: u64) {
    let limit = getrlimit(Resource::Nofile);
    let wanted = Rlimit {
        current: limit
            .maximum
            .map_or(Some(count), |most| Some(most.min(count))),
        maximum: limit.maximum,
    };
    if limit.current.is_some_and(|current| current < count) {
        setrlimit(Resource::Nofile, wanted)
            .expect("A soft limit can be raised up to the hard one.");
    }
}

fn connections(count: u64) {
    let broker = BrokerProcess::start();
    let empty = broker.rss_bytes();
    let begun = Instant::now();
    let open: Vec<(Connection, _)> = (0..count)
        .map(|_| {
            let connection = Connection::open(broker.address());
            let channel = connection.channel(1);
            (connection, channel)
        })
        .collect();
    let took = begun.elapsed();
    sleep(SETTLE_TIME);
    println!(
        "{count} connections with a channel each: {:.1} KiB each, opened in {:.1} s",
        each_kib(broker.rss_bytes(), empty, count),
        took.as_secs_f64()
    );
    drop(open);
}

fn queues(count: u64, kind: &str, spec: fn(&str) -> QueueSpec) {
    let mut broker = BrokerProcess::start();
    let connection = Connection::open(broker.address());
    let channel = connection.channel(1);
    // What a broker needs to declare any queue is not counted.
    channel.declare(&spec("first"));
    sleep(SAMPLING_TIME);
    let empty = broker.rss_bytes();
    let begun = Instant::now();
    for queue in 0..count {
        channel.send(&queue_declare(&spec(&name(queue))));
        if queue >= WINDOW {
            channel.wait_for(&["queue.declare-ok"]);
        }
    }
    for _ in 0..count.min(WINDOW) {
        channel.wait_for(&["queue.declare-ok"]);
    }
    let declared = begun.elapsed();
    sleep(SAMPLING_TIME);
    let grown = broker.rss_bytes();
    broker.terminate();
    let begun = Instant::now();
    broker.restart();
    let started = begun.elapsed();
    sleep(SAMPLING_TIME);
    println!(
        "{count} {kind} queues: declared in {:.1} s, {:.2} KiB each, {:.2} KiB after a restart, which took {:.2} s; \
         {:.2} KiB of that are metadata",
        declared.as_secs_f64(),
        each_kib(grown, empty, count),
        each_kib(broker.rss_bytes(), empty, count),
        started.as_secs_f64(),
        each_kib(definitions::bytes(kind, (0..count).map(name)), 0, count)
    );
}

fn name(queue: u64) -> String {
    format!("idle.{queue}")
}

fn each_kib(full: u64, empty: u64, count: u64) -> f64 {
    full.saturating_sub(empty) as f64 / 1024.0 / count as f64
}
