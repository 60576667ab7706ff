//! Only the job that crashes its worker is dead-lettered, also through a follower and a failover.

use integration_tests::{Channel, ConsumerSpec, QueueSpec, expect_soon};

use crate::local_cluster::{TestCluster, others};

const JOBS: usize = 1_000;
const POISON: usize = 437;

fn fill(channel: &Channel, is_single_active: bool) {
    channel.declare(&QueueSpec::quorum("dead"));
    let queue = QueueSpec::quorum("q")
        .argument("x-single-active-consumer", is_single_active)
        .argument("x-delivery-limit", 3)
        .argument("x-dead-letter-exchange", "")
        .argument("x-dead-letter-routing-key", "dead");
    channel.declare(&queue);
    channel.put_all("q", (0..JOBS).map(|number| number.to_string()));
}

/// Processes jobs until all healthy ones are done, or until it crashes at the poison job. Returns whether it has crashed.
fn work(worker: &Channel, done: &mut Vec<usize>) -> bool {
    worker.consume(&ConsumerSpec::of("q"));
    loop {
        let delivery = worker.expect_delivery();
        let job = delivery.text().parse().expect("A number.");
        if job == POISON {
            worker.sync();
            worker.connection().drop_socket();
            return true;
        }
        worker.ack(&delivery);
        done.push(job);
        if done.len() == JOBS - 1 {
            return false;
        }
    }
}

fn healthy_jobs() -> Vec<usize> {
    (0..JOBS).filter(|job| *job != POISON).collect()
}

/// Runs workers on a node until all healthy jobs are done. Returns those, and the number of crashes.
fn work_all(cluster: &mut TestCluster, node: u64, killed: Option<u64>) -> (Vec<usize>, u32) {
    let (mut done, mut crashes) = (Vec::new(), 0);
    while work(&cluster.channel(node), &mut done) {
        crashes += 1;
        // Otherwise the next worker could get later jobs before the last one's have returned.
        cluster.channel(node).expect_consumers("q", 0);
        if let Some(leader) = killed.filter(|_| crashes == 2) {
            cluster.kill(leader);
        }
    }
    (done, crashes)
}

#[test]
fn only_the_poison_job_is_dead_lettered_and_its_attempts_count_the_suspects() {
    for (is_single_active, expected) in [(true, &[563; 4][..]), (false, &[563, 563, 563, 563, 1])] {
        let mut cluster = TestCluster::start();
        fill(&cluster.channel(1), is_single_active);
        let [near, far] = others(cluster.leader("q", 1));
        let (done, crashes) = work_all(&mut cluster, near, None);
        assert_eq!((done, crashes as usize), (healthy_jobs(), expected.len()));
        let letter = cluster.channel(far).get_soon("dead");
        assert_eq!(letter.text(), POISON.to_string());
        let attempts = letter.lost_attempts();
        let suspects = (attempts.iter()).filter_map(|own| own.get("suspects")?.as_integer());
        assert_eq!(Vec::from_iter(suspects), expected);
    }
}

#[test]
fn a_failover_costs_no_healthy_job_and_a_single_active_consumer_keeps_its_order() {
    for is_single_active in [true, false] {
        let mut cluster = TestCluster::start();
        fill(&cluster.channel(1), is_single_active);
        let leader = cluster.leader("q", 1);
        let [near, _] = others(leader);
        let (mut done, _) = work_all(&mut cluster, near, Some(leader));
        if !is_single_active {
            // The new leader keeps what a client of the silent node may hold, and serves later jobs.
            done.sort_unstable();
        }
        assert_eq!(done, healthy_jobs(), "single active: {is_single_active}");
        let reader = cluster.channel(near);
        reader.expect_ready("dead", 1);
        assert_eq!(reader.take_all("dead"), [POISON.to_string()]);
    }
}

#[test]
fn the_channels_of_one_connection_share_a_crash_on_any_node() {
    let cluster = TestCluster::start();
    let admin = cluster.channel(1);
    for node in 1..=3 {
        let queue = format!("q{node}");
        admin.declare(&QueueSpec::quorum(&queue).argument("x-delivery-limit", 1));
        admin.put_all(&queue, ["a", "b"]);
        for _ in 0..2 {
            let connection = cluster.node(node).connect();
            for channel in [1, 2].map(|number| connection.channel(number)) {
                channel.prefetch(1);
                channel.consume(&ConsumerSpec::of(&queue));
                channel.expect_delivery();
                channel.sync();
            }
            connection.drop_socket();
            admin.expect_consumers(&queue, 0);
            admin.expect_ready(&queue, 2);
        }
        let why = format!("/api/queues/%2F/{queue}/why");
        expect_soon("the suspects", &true, || {
            let text = cluster.http(1).get(&why)["text"].to_string();
            text.contains("2 messages beyond the limit")
        });
    }
}

#[test]
fn twenty_deploys_dead_letter_a_few_jobs_instead_of_the_prefetch() {
    let cluster = TestCluster::start();
    let admin = cluster.channel(1);
    fill(&admin, false);
    for deploy in 0..20 {
        let worker = cluster.channel(deploy % 3 + 1);
        worker.consume(&ConsumerSpec::of("q"));
        (0..5).for_each(|_| worker.ack(&worker.expect_delivery()));
        worker.sync();
        match deploy % 2 {
            0 => worker.connection().close(),
            _ => worker.connection().drop_socket(),
        }
        admin.expect_consumers("q", 0);
    }
    let left = || admin.ready("q") + admin.ready("dead");
    expect_soon("the jobs that are left", &(JOBS as u64 - 100), left);
    assert!(admin.ready("dead") <= 10);
}
