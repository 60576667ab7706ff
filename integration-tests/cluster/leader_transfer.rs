//! Leaders change under load while all nodes live: what clients have in hand stays theirs, and what they
//! have settled stays settled. So every message comes once.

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
/// What waits when the leader is asked to go: more than is consumed until it is gone.
const BACKLOG: usize = 20_000;
/// So many clients, that some are sure to ask at the very moment of a change.
const COMING_AND_GOING: usize = 12;

/// How often each message came, and to whom.
type Came = Arc<Mutex<HashMap<String, Vec<String>>>>;

/// Takes messages and acks them in runs, if they need it, until it is told to stop.
fn consume(
    cluster: &TestCluster,
    (node, acks): (u64, bool),
    go_on: &Arc<AtomicBool>,
    came: &Came,
) -> JoinHandle<()> {
    let (address, go_on, came) = (cluster.node(node).address(), go_on.clone(), came.clone());
    let (ready, begun) = std::sync::mpsc::channel();
    let consumer = spawn(move || {
        let channel = Connection::open(address).channel(1);
        channel.prefetch(PREFETCH);
        let consumer = ConsumerSpec::of(QUEUE);
        channel.consume(&if acks { consumer } else { consumer.no_ack() });
        ready.send(()).expect("The test waits.");
        let mut kept = Vec::new();
        while go_on.load(Ordering::Acquire) || !kept.is_empty() {
            let delivery = channel.delivery_within(TIMEOUT);
            let idle = delivery.is_none();
            if let Some(delivery) = delivery {
                let how = format!("node {node}, redelivered {}", delivery.redelivered);
                let mut came = came.lock().expect("No consumer panics.");
                came.entry(delivery.text()).or_default().push(how);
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
fn no_message_comes_twice_when_only_its_leader_changes() {
    change_leaders(true);
}

#[test]
fn nor_does_one_that_needs_no_ack() {
    change_leaders(false);
}

/// Consumers begin and are cancelled as fast as they can. None may be left while their channel is open: its end would tidy up.
fn come_and_go(address: SocketAddr, go_on: &AtomicBool) {
    let channel = Connection::open(address).channel(1);
    while go_on.load(Ordering::Acquire) {
        let tag = channel.consume(&ConsumerSpec::of(QUEUE));
        channel.cancel(&tag);
    }
    channel.expect_consumers(QUEUE, 0);
}

#[test]
fn consumers_that_come_and_go_meanwhile_leave_nothing_behind() {
    let cluster = TestCluster::start();
    cluster.channel(1).declare(&QueueSpec::quorum(QUEUE));
    // Each change is judged by itself: the next one would tidy up, too.
    for _ in 0..(4 * NODES).max(turns()) {
        let go_on = Arc::new(AtomicBool::new(true));
        let nodes = (1..=NODES).cycle().take(COMING_AND_GOING);
        let clients: Vec<_> = nodes
            .map(|node| (cluster.node(node).address(), go_on.clone()))
            .map(|(address, go_on)| spawn(move || come_and_go(address, &go_on)))
            .collect();
        let next = ask_leader_to_go(&cluster);
        expect_soon("the leader", &next, || cluster.leader(QUEUE, 1));
        go_on.store(false, Ordering::Release);
        for client in clients {
            client.join().expect("No client panics.");
        }
    }
}

/// Answers who is to lead next.
fn ask_leader_to_go(cluster: &TestCluster) -> u64 {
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
    let (go_on, came) = (Arc::new(AtomicBool::new(true)), Came::default());
    let consumers: Vec<_> = (1..=NODES)
        .map(|node| consume(&cluster, (node, acks), &go_on, &came))
        .collect();
    let mut published = 0;
    for turn in 0..(2 * NODES).max(turns()) {
        for _ in 0..BACKLOG {
            publisher.publish(&Publication::to_queue(QUEUE, format!("{published}")));
            published += 1;
        }
        let next = ask_leader_to_go(&cluster);
        let refused = publisher.outcomes().iter().filter(|(_, ok)| !ok).count();
        assert_eq!(
            refused,
            0,
            "nothing is refused in turn {turn}\n{}",
            cluster.logs()
        );
        expect_soon("the leader", &next, || cluster.leader(QUEUE, 1));
    }
    let arrived = || came.lock().expect("No consumer panics.").len();
    // A busy machine may need long for the backlog, so only a lack of progress fails.
    loop {
        let before = arrived();
        if before == published {
            break;
        }
        let what = format!("a further message after {before} of {published}");
        expect_soon(&what, &true, || arrived() > before);
    }
    go_on.store(false, Ordering::Release);
    for consumer in consumers {
        consumer.join().expect("No consumer panics.");
    }
    publisher.expect_ready(QUEUE, 0);
    let came = came.lock().expect("No consumer panics.");
    let twice: Vec<_> = came.iter().filter(|(_, times)| times.len() > 1).collect();
    assert!(
        twice.is_empty(),
        "{} of {published} messages came again: {:?}\n{}",
        twice.len(),
        &twice[..twice.len().min(5)],
        cluster.logs()
    );
}
