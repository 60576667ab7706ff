//! What a broker costs that has nothing to do: memory of an idle connection and of an idle queue, and
//! the time of a start with all those queues. Prints figures and asserts nothing.
//!
//! ```text
//! cargo bench -p integration-tests --bench idle -- [COUNT]
//! ```

mod definitions;

use std::ops::Range;
use std::thread::sleep;
use std::time::{Duration, Instant};

use integration_tests::request::queue_declare;
use integration_tests::{BrokerProcess, Connection, QueueSpec};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

const COUNT_USUALLY: u64 = 10_000;
/// Time for the broker to give back what it needed to open or declare.
const SETTLES_WITHIN: Duration = Duration::from_secs(35);
/// Time for the broker to take its first samples for statistics.
const SAMPLES_WITHIN: Duration = Duration::from_secs(11);
/// Declares that wait for their answers at once.
const WINDOW: u64 = 500;

fn main() {
    let count = std::env::args()
        .skip(1)
        .find_map(|word| word.parse().ok())
        .unwrap_or(COUNT_USUALLY);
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
    sleep(SETTLES_WITHIN);
    println!(
        "{count} connections with a channel each: {:.1} KiB each, opened in {:.1} s",
        each_kib(broker.rss_bytes(), empty, count),
        took.as_secs_f64()
    );
    drop(open);
}

/// The second lot of queues against the first: what any broker needs that has written and recovered is not theirs.
fn queues(count: u64, kind: &str, spec: fn(&str) -> QueueSpec) {
    let mut broker = BrokerProcess::start();
    let first = Lot::declared(&mut broker, 0..count, spec);
    let second = Lot::declared(&mut broker, count..2 * count, spec);
    println!(
        "{count} {kind} queues: declared in {:.1} s, a start takes {:.2} s; as many again take {:.2} KiB each after a \
         start, of which {:.2} are metadata",
        first.declared_in.as_secs_f64(),
        first.started_in.as_secs_f64(),
        each_kib(second.rss_bytes, first.rss_bytes, count),
        each_kib(definitions::bytes(kind, (0..count).map(name)), 0, count)
    );
}

/// What was measured when a broker got more queues and was started again.
struct Lot {
    declared_in: Duration,
    started_in: Duration,
    rss_bytes: u64,
}

impl Lot {
    fn declared(
        broker: &mut BrokerProcess,
        numbers: Range<u64>,
        spec: fn(&str) -> QueueSpec,
    ) -> Lot {
        let channel = Connection::open(broker.address()).channel(1);
        let (begun, mut unanswered) = (Instant::now(), 0);
        for queue in numbers {
            channel.send(&queue_declare(&spec(&name(queue))));
            match unanswered < WINDOW {
                true => unanswered += 1,
                false => drop(channel.wait_for(&["queue.declare-ok"])),
            }
        }
        for _ in 0..unanswered {
            channel.wait_for(&["queue.declare-ok"]);
        }
        let declared_in = begun.elapsed();
        broker.terminate();
        let begun = Instant::now();
        broker.restart();
        let started_in = begun.elapsed();
        sleep(SAMPLES_WITHIN);
        Lot {
            declared_in,
            started_in,
            rss_bytes: broker.rss_bytes(),
        }
    }
}

fn name(queue: u64) -> String {
    format!("idle.{queue}")
}

fn each_kib(full: u64, empty: u64, count: u64) -> f64 {
    full.saturating_sub(empty) as f64 / 1024.0 / count as f64
}
