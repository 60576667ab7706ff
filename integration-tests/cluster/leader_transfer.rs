//! Leadership transfers under load, with all nodes running. Consumers keep their unacknowledged
//! messages and no ack is lost, so every message is delivered exactly once.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{JoinHandle, spawn};
use std::time::Duration;

use integration_tests::{Connection, ConsumerSpec, Publication, QueueSpec, expect_soon};

use crate::local_cluster::{NODES, TestCluster};
use crate::scenario::turns;

const QUEUE: &str = "cluster.0";
const PREFETCH: u16 = 20;
/// Deliveries that a consumer keeps before it acks them all.
const KEPT: usize = 7;
/// How long a consumer waits before it acks what it has.
const TIMEOUT: Duration = Duration::from_millis(20);
/// The backlog at the start of a transfer: more than is consumed before it completes.
const BACKLOG: usize = 20_000;
/// Enough clients that some send a request just as the leader changes.
const CHURN_CLIENTS: usize = 12;

/// The deliveries of each message, by its body.
type Received = Arc<Mutex<HashMap<String, Vec<String>>>>;

/// Consumes until `running` is cleared. If `acks` is set, acks in batches.
fn consume(
    cluster: &TestCluster,
    (node, acks): (u64, bool),
    running: &Arc<AtomicBool>,
    received: &Received,
) -> JoinHandle<()> {
    let (address, running, received) = (
        cluster.node(node).address(),
        running.clone(),
        received.clone(),
    );
    let (ready, begun) = std::sync::mpsc::channel();
    let consumer = spawn(move || {
        let channel = Connection::open(address).channel(1);
        channel.prefetch(PREFETCH);
        let consumer = ConsumerSpec::of(QUEUE);
        channel.consume(&if acks { consumer } else { consumer.no_ack() });
        ready.send(()).expect("The test waits.");
        let mut kept = Vec::new();
        while running.load(Ordering::Acquire) || !kept.is_empty() {
            let delivery = channel.delivery_within(TIMEOUT);
            let idle = delivery.is_none();
            if let Some(delivery) = delivery {
                let how = format!("node {node}, redelivered {}", delivery.redelivered);
                let mut received = received.lock().expect("No consumer panics.");
                received.entry(delivery.text()).or_default().push(how);
                if acks {
                    kept.push(delivery);
                }
            }
            if idle || kept.len() >= KEPT {
                kept.drain(..).for_each(|delivery| channel.ack(&delivery));
            }
        }
    });
    begun.recv().expect("It consumes.");
    consumer
}

#[test]
fn a_transfer_duplicates_no_message_with_manual_acks() {
    change_leaders(true);
}

#[test]
fn a_transfer_duplicates_no_message_with_automatic_acks() {
    change_leaders(false);
}

/// Starts and cancels consumers as fast as possible, and checks that none is left. The channel is
/// still open then, because closing it would remove leaked consumers.
fn churn_consumers(address: SocketAddr, running: &AtomicBool) {
    let channel = Connection::open(address).channel(1);
    while running.load(Ordering::Acquire) {
        let tag = channel.consume(&ConsumerSpec::of(QUEUE));
        channel.cancel(&tag);
    }
    channel.expect_consumers(QUEUE, 0);
}

#[test]
fn consumer_churn_during_a_transfer_leaks_no_consumer() {
    let cluster = TestCluster::start();
    cluster.channel(1).declare(&QueueSpec::quorum(QUEUE));
    // Check after each transfer, because the next one would also remove leaked consumers.
    for _ in 0..(4 * NODES).max(turns()) {
        let running = Arc::new(AtomicBool::new(true));
        let nodes = (1..=NODES).cycle().take(CHURN_CLIENTS);
        let clients: Vec<_> = nodes
            .map(|node| (cluster.node(node).address(), running.clone()))
            .map(|(address, running)| spawn(move || churn_consumers(address, &running)))
            .collect();
        let next = request_transfer(&cluster);
        expect_soon("the leader", &next, || cluster.leader(QUEUE, 1));
        running.store(false, Ordering::Release);
        for client in clients {
            client.join().expect("No client panics.");
        }
    }
}

/// Requests a leadership transfer, and returns the next leader.
fn request_transfer(cluster: &TestCluster) -> u64 {
    let next = cluster.leader(QUEUE, 1) % NODES + 1;
    cluster.move_leader(QUEUE, next, 1);
    next
}

#[track_caller]
fn change_leaders(acks: bool) {
    let cluster = TestCluster::start();
    let publisher = cluster.channel(1);
    publisher.declare(&QueueSpec::quorum(QUEUE));
    publisher.confirm_select();
    let (running, received) = (Arc::new(AtomicBool::new(true)), Received::default());
    let consumers: Vec<_> = (1..=NODES)
        .map(|node| consume(&cluster, (node, acks), &running, &received))
        .collect();
    let mut published = 0;
    for turn in 0..(2 * NODES).max(turns()) {
        for _ in 0..BACKLOG {
            publisher.publish(&Publication::to_queue(QUEUE, format!("{published}")));
            published += 1;
        }
        let next = request_transfer(&cluster);
        let refused = publisher.outcomes().iter().filter(|(_, ok)| !ok).count();
        assert_eq!(
            refused,
            0,
            "nothing is refused in turn {turn}\n{}",
            cluster.logs()
        );
        expect_soon("the leader", &next, || cluster.leader(QUEUE, 1));
    }
    let arrived = || received.lock().expect("No consumer panics.").len();
    // A busy machine may need long for the backlog, so only a lack of progress fails.
    loop {
        let before = arrived();
        if before == published {
            break;
        }
        let what = format!("a further message after {before} of {published}");
        expect_soon(&what, &true, || arrived() > before);
    }
    running.store(false, Ordering::Release);
    for consumer in consumers {
        consumer.join().expect("No consumer panics.");
    }
    publisher.expect_ready(QUEUE, 0);
    let received = received.lock().expect("No consumer panics.");
    let twice: Vec<_> = received
        .iter()
        .filter(|(_, times)| times.len() > 1)
        .collect();
    assert!(
        twice.is_empty(),
        "{} of {published} messages were redelivered: {:?}\n{}",
        twice.len(),
        &twice[..twice.len().min(5)],
        cluster.logs()
    );
}
