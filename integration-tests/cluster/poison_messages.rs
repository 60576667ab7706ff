//! A queue with a single active consumer finds the job that crashes its worker, and keeps its order.

use integration_tests::{Channel, ConsumerSpec, QueueSpec, Value};

use crate::local_cluster::{TestCluster, others};

const JOBS: usize = 1_000;
const POISON: usize = 437;

fn fill(channel: &Channel) {
    channel.declare(&QueueSpec::quorum("dead"));
    let queue = QueueSpec::quorum("q")
        .argument("x-single-active-consumer", true)
        .argument("x-delivery-limit", 3)
        .argument("x-dead-letter-exchange", "")
        .argument("x-dead-letter-routing-key", "dead");
    channel.declare(&queue);
    channel.put_all("q", (0..JOBS).map(|number| number.to_string()));
}

/// Processes jobs until the last one, or until it crashes at the poison job. Returns whether it has crashed.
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
        if job == JOBS - 1 {
            return false;
        }
    }
}

fn healthy_jobs() -> Vec<usize> {
    (0..JOBS).filter(|job| *job != POISON).collect()
}

#[test]
fn only_the_poison_job_is_dead_lettered_and_its_attempts_show_the_search() {
    let cluster = TestCluster::start();
    fill(&cluster.channel(1));
    let [near, far] = others(cluster.leader("q", 1));
    let (mut done, mut crashes) = (Vec::new(), 0);
    while work(&cluster.channel(near), &mut done) {
        crashes += 1;
    }
    assert_eq!((done, crashes), (healthy_jobs(), 6));
    let letter = cluster.channel(far).get_soon("dead");
    assert_eq!(letter.text(), POISON.to_string());
    let Some(Value::Array(attempts)) = letter.properties.get("x-death-attempts") else {
        panic!("no attempts: {letter:?}");
    };
    let suspects = attempts.iter().map(|attempt| match attempt {
        Value::Table(own) if own.get("end") == Some(&"connection-lost".into()) => {
            own.get("suspects").and_then(Value::as_integer)
        }
        _ => None,
    });
    let suspects = Vec::from_iter(suspects.flatten());
    assert_eq!(suspects, [563, 563, 1, 1, 1, 1]);
}

#[test]
fn the_search_keeps_the_order_through_a_failover() {
    let mut cluster = TestCluster::start();
    fill(&cluster.channel(1));
    let leader = cluster.leader("q", 1);
    let [near, _] = others(leader);
    let (mut done, mut crashes) = (Vec::new(), 0);
    while work(&cluster.channel(near), &mut done) {
        crashes += 1;
        if crashes == 3 {
            cluster.kill(leader);
        }
    }
    assert_eq!(done, healthy_jobs());
    let reader = cluster.channel(near);
    reader.expect_ready("dead", 1);
    assert_eq!(reader.take_all("dead"), [POISON.to_string()]);
}

#[test]
fn twenty_deploys_dead_letter_nothing() {
    let cluster = TestCluster::start();
    fill(&cluster.channel(1));
    for deploy in 0..20 {
        let worker = cluster.channel(deploy % 3 + 1);
        worker.consume(&ConsumerSpec::of("q"));
        (0..5).for_each(|_| worker.ack(&worker.expect_delivery()));
        worker.sync();
        match deploy % 2 {
            0 => worker.connection().close(),
            _ => worker.connection().drop_socket(),
        }
    }
    let reader = cluster.channel(1);
    reader.expect_ready("q", JOBS as u64 - 100);
    assert_eq!(reader.ready("dead"), 0);
}
