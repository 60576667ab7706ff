//! How a cluster of three local nodes carries many quorum queues: time to declare them, memory and
//! idle CPU, and how long consumers wait when the node that leads everything dies. Prints figures and
//! asserts nothing.
//!
//! ```text
//! cargo bench -p sluicemq-integration-tests --bench quorum-queues -- [QUEUES]
//! ```

#[allow(dead_code, reason = "the tests of the cluster use the rest")]
mod delay_proxy;
#[allow(dead_code, reason = "the tests of the cluster use the rest")]
mod host;
#[allow(dead_code, reason = "the tests of the cluster use the rest")]
mod local_cluster;
#[allow(dead_code, reason = "the tests of the cluster use the rest")]
mod net;

use std::thread::sleep;
use std::time::{Duration, Instant};

use integration_tests::request::queue_declare;
use integration_tests::{Channel, ConsumerSpec, Properties, Publication, QueueSpec};

use crate::local_cluster::{NODES, TestCluster};

const DEFAULT_QUEUES: u32 = 10_000;
/// The maximum number of declarations in flight.
const WINDOW: u32 = 200;
/// How long the idle cluster is watched.
const IDLE: Duration = Duration::from_secs(20);
/// The time allowed for background work after the declarations.
const SETTLES_WITHIN: Duration = Duration::from_secs(10);
/// More queues than there are replica groups: each group has one among the first.
const GROUPS: u32 = 8;

fn name(queue: u32) -> String {
    format!("many.{queue}")
}

fn main() {
    let queues = std::env::args()
        .skip(1)
        .find_map(|word| word.parse().ok())
        .unwrap_or(DEFAULT_QUEUES);
    let mut cluster = TestCluster::start();
    let empty_rss = rss_mib(&cluster);
    declare(&cluster, queues);
    sleep(SETTLES_WITHIN);
    println!("memory, empty:     {empty_rss} MiB on the three nodes");
    println!(
        "memory:            {} MiB on the three nodes",
        rss_mib(&cluster)
    );
    idle(&cluster);
    fail_over(&mut cluster);
}

fn declare(cluster: &TestCluster, queues: u32) {
    let channel = cluster.channel(1);
    let begun = Instant::now();
    let mut answered = 0;
    for queue in 0..queues {
        channel.send(&queue_declare(&QueueSpec::quorum(&name(queue))));
        if queue - answered >= WINDOW {
            channel.wait_for(&["queue.declare-ok"]);
            answered += 1;
        }
    }
    for _ in answered..queues {
        channel.wait_for(&["queue.declare-ok"]);
    }
    let took = begun.elapsed();
    println!(
        "declare:           {queues} quorum queues in {:.1} s, {:.0} a second",
        took.as_secs_f64(),
        f64::from(queues) / took.as_secs_f64()
    );
}

fn rss_mib(cluster: &TestCluster) -> u64 {
    (1..=NODES)
        .map(|node| cluster.node(node).rss_bytes())
        .sum::<u64>()
        >> 20
}

fn idle(cluster: &TestCluster) {
    let cpu = || -> Duration { (1..=NODES).map(|node| cluster.node(node).cpu_time()).sum() };
    let before = cpu();
    sleep(IDLE);
    let used = cpu() - before;
    println!(
        "idle CPU:          {:.1} % of a core on the three nodes together",
        used.as_secs_f64() / IDLE.as_secs_f64() * 100.0
    );
}

/// Kills a node that leads all groups, and measures the time until new messages are delivered.
fn fail_over(cluster: &mut TestCluster) {
    for queue in 0..GROUPS {
        cluster.move_leader(&name(queue), 1, 2);
    }
    let consumer = cluster.channel(2);
    for queue in 0..GROUPS {
        consumer.consume(&ConsumerSpec::of(&name(queue)));
    }
    let publisher = cluster.channel(3);
    publisher.confirm_select();
    cluster.kill(1);
    let died = Instant::now();
    let mut slowest = Duration::ZERO;
    for queue in 0..GROUPS {
        until_confirmed(&publisher, &name(queue));
        let delivery = consumer.delivery_within(Duration::from_secs(30));
        let delivery = delivery.expect("It was confirmed.");
        consumer.ack(&delivery);
        if queue == 0 {
            println!(
                "fail-over:         first delivery {:.2} s after the kill",
                died.elapsed().as_secs_f64()
            );
        }
        slowest = died.elapsed();
    }
    println!(
        "fail-over:         all groups deliver {:.2} s after the kill",
        slowest.as_secs_f64()
    );
}

fn until_confirmed(publisher: &Channel, queue: &str) {
    let publication = Publication::to_queue(queue, "after").with(Properties::persistent());
    // A group whose leader has just died may nack.
    while !publisher.publish_confirmed(&publication) {
        sleep(Duration::from_millis(10));
    }
}
