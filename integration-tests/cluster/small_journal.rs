//! Journals that hold a few thousand messages: files are flushed all the time, logs are cut, and whoever was away for a
//! moment gets a snapshot. Nothing that was confirmed may fall between journal and segments, on any member.

use std::collections::BTreeSet;
use std::time::Duration;

use integration_tests::request::queue_purge;
use integration_tests::{
    Channel, ConsumerSpec, Properties, Publication, QueueSpec, expect_soon, say,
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
/// Messages that are more than such a journal.
const JOURNAL_OF_MESSAGES: u64 = 2_500;

/// A queue, and what it must hold.
struct Line {
    name: String,
    confirmed: BTreeSet<u64>,
    published: u64,
}

impl Line {
    fn declare(cluster: &TestCluster, node: u64, spec: &QueueSpec) -> Line {
        Line {
            name: cluster.channel(node).declare(spec).name,
            confirmed: BTreeSet::new(),
            published: 0,
        }
    }

    /// Publishes and waits for nothing.
    fn pour(&mut self, channel: &Channel, count: u64) {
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
        self.pour(&channel, count);
        let acks = channel.outcomes().into_iter().filter(|(_, ack)| *ack);
        self.confirmed.extend(acks.map(|(tag, _)| before + tag));
    }

    /// So many of the confirmed ones come. Others may be in between, and what comes again may come anywhere.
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
                assert!(last < number, "{}: {number} came behind {last}", self.name);
                last = number;
            }
            channel.ack(&delivery);
        }
        channel.close();
    }

    fn expect_whole(mut self, cluster: &TestCluster) {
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
    let mut line = Line::declare(&cluster, 1, &paging("q"));
    line.fill(&cluster, 1, 500);
    for node in ALL {
        let segments = cluster.node(node).data_dir().join("segments");
        let has_any = || segments.read_dir().is_ok_and(|files| files.count() > 0);
        expect_soon("it has paged out", &true, has_any);
    }
    cluster.terminate();
    cluster.restart(&ALL);
    line.expect_whole(&cluster);
}

#[test]
fn a_member_keeps_what_it_had_before_a_snapshot_through_a_restart() {
    let mut cluster = TestCluster::of_nodes(NODES, &SMALL);
    let mut line = Line::declare(&cluster, 1, &QueueSpec::quorum("q"));
    line.fill(&cluster, 1, 50);
    cluster.expect_equal_members(std::iter::once(line.name.clone()));
    cluster.node(3).pause();
    // What the first ones find of leaders may be out of date.
    while line.confirmed.len() < 2 * JOURNAL_OF_MESSAGES as usize {
        line.fill(&cluster, 1, 500);
    }
    cluster.node(3).resume();
    cluster.expect_equal_members(std::iter::once(line.name.clone()));
    kill_and_start(&mut cluster, &[3]);
    line.expect_whole(&cluster);
}

#[test]
fn a_purge_that_no_majority_has_heard_of_leaves_no_trace_on_the_disk_of_its_leader() {
    let mut cluster = TestCluster::of_nodes(NODES, &SMALL);
    let mut line = Line::declare(&cluster, 1, &QueueSpec::quorum("q"));
    line.fill(&cluster, 1, 2 * JOURNAL_OF_MESSAGES);
    // The followers must be able to elect a leader by themselves later.
    cluster.expect_voters(std::iter::once(line.name.clone()));
    cluster.expect_equal_members(std::iter::once(line.name.clone()));
    let leader = cluster.leader("q", 1);
    let mut other = Line::declare(&cluster, leader, &QueueSpec::durable("other"));
    let (purging, followers) = (cluster.channel(leader), others(leader));
    followers.iter().for_each(|node| cluster.kill(*node));
    let answer = purging
        .connection()
        .try_call(1, &queue_purge("q"), Duration::from_secs(1));
    assert!(answer.is_none(), "{answer:?}");
    // The files before the purge are flushed.
    other.fill(&cluster, leader, JOURNAL_OF_MESSAGES / 2);
    cluster.kill(leader);
    cluster.restart(&followers);
    line.fill(&cluster, followers[0], 1);
    cluster.restart(&[leader]);
    line.expect_whole(&cluster);
}

/// No file can go before its entries are applied, which takes an election, whose votes take a file.
#[test]
fn nodes_that_start_with_full_journals_elect_a_leader() {
    let mut cluster = TestCluster::of_nodes(NODES, &[SMALL[0], "storage.journal_cap=2MiB"]);
    let mut line = Line::declare(&cluster, 1, &QueueSpec::quorum("q"));
    for _ in 0..2 {
        line.fill(&cluster, 1, 100);
        kill_and_start(&mut cluster, &ALL);
    }
    line.fill(&cluster, 1, JOURNAL_OF_MESSAGES);
    line.expect_whole(&cluster);
}

#[test]
fn a_member_that_was_removed_while_it_was_away_serves_other_queues_and_can_come_back() {
    let mut cluster = TestCluster::of_nodes(NODES, &SMALL);
    let mut left = Line::declare(&cluster, 1, &QueueSpec::quorum("left"));
    let mut other = Line::declare(&cluster, 1, &QueueSpec::quorum("other"));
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
        other.fill(&cluster, 3, JOURNAL_OF_MESSAGES);
    }
    other.expect_whole(&cluster);

    http.post(&format!("{replicas}/add"), &third);
    cluster.expect_voters(std::iter::once(left.name.clone()));
    kill_and_start(&mut cluster, &[3]);
    left.expect_whole(&cluster);
}

#[test]
fn a_member_is_removed_under_load_and_added_again_by_the_same_leader() {
    let cluster = TestCluster::of_nodes(NODES, &SMALL);
    let mut left = Line::declare(&cluster, 1, &QueueSpec::quorum("left"));
    let mut other = Line::declare(&cluster, 1, &QueueSpec::quorum("other"));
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
        other.fill(&cluster, follower, JOURNAL_OF_MESSAGES);
    }
    http.post(&format!("{replicas}/add"), &member);
    cluster.expect_voters(std::iter::once(left.name.clone()));
    left.expect_whole(&cluster);
}

#[test]
fn members_are_killed_at_random_while_backlogs_grow_and_shrink() {
    let seed = std::env::var("SLUICEMQ_TEST_SEED").ok();
    let seed = seed.map_or_else(rand::random, |seed| seed.parse().expect("A number."));
    say(&format!("small journals: SLUICEMQ_TEST_SEED={seed}"));
    let mut dice = SmallRng::seed_from_u64(seed);
    let mut cluster = TestCluster::of_nodes(NODES, &SMALL);

    let mut lines = vec![Line::declare(&cluster, 1, &paging("paging"))];
    for round in 0..3 * turns() {
        let away = dice.random_range(1..=NODES);
        let there = away % NODES + 1;
        let any = dice.random_range(0..lines.len());
        let pouring = cluster.channel(away);
        lines[any].pour(&pouring, 500);
        cluster.kill(away);
        lines.push(Line::declare(
            &cluster,
            there,
            &QueueSpec::quorum(&format!("q{round}")),
        ));
        for any in [0, any, lines.len() - 1] {
            let line = &mut lines[any];
            line.fill(&cluster, there, dice.random_range(1..JOURNAL_OF_MESSAGES));
            line.take(&cluster, there, dice.random_range(0..=line.confirmed.len()));
        }
        cluster.restart(&[away]);
        // While it catches up.
        lines[any].fill(&cluster, there, dice.random_range(1..500));
        let victims = [&[away][..], &[there], &ALL];
        kill_and_start(&mut cluster, victims[dice.random_range(0..victims.len())]);
    }
    // A member's messages are seen only when it leads, but its count tells.
    lines
        .into_iter()
        .for_each(|line| line.expect_whole(&cluster));
}
