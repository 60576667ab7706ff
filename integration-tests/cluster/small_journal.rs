//! Journals that hold only a few thousand messages, so that files are flushed and logs truncated
//! constantly, and a member needs a snapshot after a short absence. No member may lose a confirmed
//! message while it moves from the journal to a segment.

use std::collections::BTreeSet;
use std::time::Duration;

use integration_tests::request::queue_purge;
use integration_tests::{
    Channel, ConsumerSpec, Properties, Publication, QueueSpec, expect_soon, print_note,
};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use crate::local_cluster::{NODES, SMALL, TestCluster, name_of, others};
use crate::replicas::members;
use crate::scenario::turns;

const ALL: [u64; 3] = [1, 2, 3];
const LOST_AFTER: Duration = Duration::from_secs(20);
const BODY_BYTES: usize = 2_000;
/// Enough messages to overflow a small journal.
const JOURNAL_MESSAGES: u64 = 2_500;

/// A queue, and the confirmed messages that it must contain.
struct TrackedQueue {
    name: String,
    confirmed: BTreeSet<u64>,
    published: u64,
}

impl TrackedQueue {
    fn declare(cluster: &TestCluster, node: u64, spec: &QueueSpec) -> TrackedQueue {
        TrackedQueue {
            name: cluster.channel(node).declare(spec).name,
            confirmed: BTreeSet::new(),
            published: 0,
        }
    }

    /// Publishes without waiting for confirms.
    fn publish(&mut self, channel: &Channel, count: u64) {
        let numbers = self.published + 1..=self.published + count;
        let message = |number| {
            Publication::to_queue(&self.name, format!("{number:<BODY_BYTES$}"))
                .with(Properties::persistent())
        };
        channel.publish_at_once(&numbers.map(message).collect::<Vec<_>>());
        self.published += count;
    }

    #[track_caller]
    fn fill(&mut self, cluster: &TestCluster, node: u64, count: u64) {
        let (channel, before) = (cluster.channel(node), self.published);
        channel.confirm_select();
        self.publish(&channel, count);
        let acks = channel.outcomes().into_iter().filter(|(_, ack)| *ack);
        self.confirmed.extend(acks.map(|(tag, _)| before + tag));
    }

    /// Consumes `count` confirmed messages and checks their order. Unconfirmed and redelivered
    /// messages may arrive in any position.
    fn take(&mut self, cluster: &TestCluster, node: u64, count: usize) {
        let channel = cluster.channel(node);
        channel.prefetch(100);
        channel.consume(&ConsumerSpec::of(&self.name));
        let (left, mut last) = (self.confirmed.len() - count, 0);
        while self.confirmed.len() > left {
            let Some(delivery) = channel.delivery_within(LOST_AFTER) else {
                panic!(
                    "{} has lost {:?}\n{}",
                    self.name,
                    self.confirmed,
                    cluster.logs()
                );
            };
            let number: u64 = delivery.text().trim().parse().expect("A number.");
            if self.confirmed.remove(&number) && !delivery.redelivered {
                assert!(
                    last < number,
                    "{}: {number} arrived after {last}",
                    self.name
                );
                last = number;
            }
            channel.ack(&delivery);
        }
        channel.close();
    }

    fn expect_no_loss(mut self, cluster: &TestCluster) {
        cluster.expect_equal_members(std::iter::once(self.name.clone()));
        self.take(cluster, 1, self.confirmed.len());
    }
}

fn paging(name: &str) -> QueueSpec {
    QueueSpec::quorum(name).argument("x-memory-limit", 200_000)
}

fn kill_and_start(cluster: &mut TestCluster, nodes: &[u64]) {
    nodes.iter().for_each(|node| cluster.kill(*node));
    cluster.restart(nodes);
}

#[test]
fn a_queue_that_has_paged_out_keeps_its_first_messages_through_a_restart() {
    let mut cluster = TestCluster::start();
    let mut queue = TrackedQueue::declare(&cluster, 1, &paging("q"));
    queue.fill(&cluster, 1, 500);
    for node in ALL {
        let segments = cluster.node(node).data_dir().join("segments");
        let has_any = || segments.read_dir().is_ok_and(|files| files.count() > 0);
        expect_soon("it has paged out", &true, has_any);
    }
    cluster.terminate();
    cluster.restart(&ALL);
    queue.expect_no_loss(&cluster);
}

#[test]
fn a_member_keeps_what_it_had_before_a_snapshot_through_a_restart() {
    let mut cluster = TestCluster::of_nodes(NODES, &SMALL);
    let mut queue = TrackedQueue::declare(&cluster, 1, &QueueSpec::quorum("q"));
    queue.fill(&cluster, 1, 50);
    cluster.expect_equal_members(std::iter::once(queue.name.clone()));
    cluster.node(3).pause();
    // The first publishes may be sent to an outdated leader, so count only confirms.
    while queue.confirmed.len() < 2 * JOURNAL_MESSAGES as usize {
        queue.fill(&cluster, 1, 500);
    }
    cluster.node(3).resume();
    cluster.expect_equal_members(std::iter::once(queue.name.clone()));
    kill_and_start(&mut cluster, &[3]);
    queue.expect_no_loss(&cluster);
}

#[test]
fn an_uncommitted_purge_deletes_nothing_from_the_disk_of_its_leader() {
    let mut cluster = TestCluster::of_nodes(NODES, &SMALL);
    let mut queue = TrackedQueue::declare(&cluster, 1, &QueueSpec::quorum("q"));
    queue.fill(&cluster, 1, 2 * JOURNAL_MESSAGES);
    // The followers must be able to elect a leader by themselves later.
    cluster.expect_voters(std::iter::once(queue.name.clone()));
    cluster.expect_equal_members(std::iter::once(queue.name.clone()));
    let leader = cluster.leader("q", 1);
    let mut other = TrackedQueue::declare(&cluster, leader, &QueueSpec::durable("other"));
    let (purging, followers) = (cluster.channel(leader), others(leader));
    followers.iter().for_each(|node| cluster.kill(*node));
    let answer = purging
        .connection()
        .try_call(1, &queue_purge("q"), Duration::from_secs(1));
    assert!(answer.is_none(), "{answer:?}");
    // The files before the purge are flushed.
    other.fill(&cluster, leader, JOURNAL_MESSAGES / 2);
    cluster.kill(leader);
    cluster.restart(&followers);
    queue.fill(&cluster, followers[0], 1);
    cluster.restart(&[leader]);
    queue.expect_no_loss(&cluster);
}

/// This could deadlock: a journal file is freed only after its entries are applied, which needs an
/// election, whose votes need journal space.
#[test]
fn nodes_that_start_with_full_journals_elect_a_leader() {
    let mut cluster = TestCluster::of_nodes(NODES, &[SMALL[0], "storage.journal_cap=2MiB"]);
    let mut queue = TrackedQueue::declare(&cluster, 1, &QueueSpec::quorum("q"));
    for _ in 0..2 {
        queue.fill(&cluster, 1, 100);
        kill_and_start(&mut cluster, &ALL);
    }
    queue.fill(&cluster, 1, JOURNAL_MESSAGES);
    queue.expect_no_loss(&cluster);
}

#[test]
fn a_member_that_was_removed_while_it_was_away_serves_other_queues_and_can_come_back() {
    let mut cluster = TestCluster::of_nodes(NODES, &SMALL);
    let mut left = TrackedQueue::declare(&cluster, 1, &QueueSpec::quorum("left"));
    let mut other = TrackedQueue::declare(&cluster, 1, &QueueSpec::quorum("other"));
    cluster.expect_voters(["left", "other"].map(String::from).into_iter());
    left.fill(&cluster, 1, 50);
    cluster.expect_equal_members(std::iter::once(left.name.clone()));
    cluster.kill(3);
    left.fill(&cluster, 1, 50);
    let (http, third) = (cluster.http(1), json!({"node": name_of(3)}));
    let replicas = "/api/queues/quorum/%2F/left/replicas";
    expect_soon("members", &2, || {
        http.send("DELETE", &format!("{replicas}/delete"), Some(&third));
        members(&http, "left").len()
    });
    cluster.restart(&[3]);
    for _ in 0..3 {
        other.fill(&cluster, 3, JOURNAL_MESSAGES);
    }
    other.expect_no_loss(&cluster);

    http.post(&format!("{replicas}/add"), &third);
    cluster.expect_voters(std::iter::once(left.name.clone()));
    kill_and_start(&mut cluster, &[3]);
    left.expect_no_loss(&cluster);
}

#[test]
fn a_member_is_removed_under_load_and_added_again_by_the_same_leader() {
    let cluster = TestCluster::of_nodes(NODES, &SMALL);
    let mut left = TrackedQueue::declare(&cluster, 1, &QueueSpec::quorum("left"));
    let mut other = TrackedQueue::declare(&cluster, 1, &QueueSpec::quorum("other"));
    cluster.expect_voters(["left", "other"].map(String::from).into_iter());
    let leader = cluster.leader("left", 1);
    let follower = leader % NODES + 1;
    let (http, member) = (cluster.http(leader), json!({"node": name_of(follower)}));
    let replicas = "/api/queues/quorum/%2F/left/replicas";
    std::thread::scope(|scope| {
        let removing = scope.spawn(|| {
            http.ok("DELETE", &format!("{replicas}/delete"), Some(&member));
            expect_soon("members", &2, || members(&http, "left").len());
        });
        while !removing.is_finished() {
            left.fill(&cluster, leader, 100);
        }
    });
    for _ in 0..3 {
        other.fill(&cluster, follower, JOURNAL_MESSAGES);
    }
    http.post(&format!("{replicas}/add"), &member);
    cluster.expect_voters(std::iter::once(left.name.clone()));
    left.expect_no_loss(&cluster);
}

#[test]
fn members_are_killed_at_random_while_backlogs_grow_and_shrink() {
    let seed = std::env::var("SLUICEMQ_TEST_SEED").ok();
    let seed = seed.map_or_else(rand::random, |seed| seed.parse().expect("A number."));
    print_note(&format!("small journals: SLUICEMQ_TEST_SEED={seed}"));
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut cluster = TestCluster::of_nodes(NODES, &SMALL);

    let mut queues = vec![TrackedQueue::declare(&cluster, 1, &paging("paging"))];
    for round in 0..3 * turns() {
        let killed = rng.random_range(1..=NODES);
        let survivor = killed % NODES + 1;
        let any = rng.random_range(0..queues.len());
        let publisher = cluster.channel(killed);
        queues[any].publish(&publisher, 500);
        cluster.kill(killed);
        queues.push(TrackedQueue::declare(
            &cluster,
            survivor,
            &QueueSpec::quorum(&format!("q{round}")),
        ));
        for any in [0, any, queues.len() - 1] {
            let queue = &mut queues[any];
            queue.fill(&cluster, survivor, rng.random_range(1..JOURNAL_MESSAGES));
            queue.take(
                &cluster,
                survivor,
                rng.random_range(0..=queue.confirmed.len()),
            );
        }
        cluster.restart(&[killed]);
        // While it catches up.
        queues[any].fill(&cluster, survivor, rng.random_range(1..500));
        let victims = [&[killed][..], &[survivor], &ALL];
        kill_and_start(&mut cluster, victims[rng.random_range(0..victims.len())]);
    }
    // Only the leader's messages can be read, so followers are checked by their counts.
    queues
        .into_iter()
        .for_each(|queue| queue.expect_no_loss(&cluster));
}
