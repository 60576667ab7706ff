//! Workers that publish and then ack: the ack never outlives the publish, and a worker does not wait
//! for itself.

use std::time::Duration;

use integration_tests::request::{channel_close, connection_close};
use integration_tests::{
    BrokerProcess, Channel, ConsumerSpec, Publication, QueueSpec, SettingsFile, expect_soon,
};

use crate::accounting::{Balance, DEFAULT_QUEUE, balance};
use crate::declare;
use crate::unconfirmed::{DISK_ALARM, expect_given_up, numbered, numbers};

/// Declares `jobs` with three jobs, and `results`, which blocks its publishers.
fn with_full_results(broker: &BrokerProcess) -> Channel {
    let control = broker.channel();
    control.declare(&QueueSpec::quorum("jobs"));
    control.put_all("jobs", ["0", "1", "2"]);
    declare(&control, "results", 1, 0);
    control.put_all("results", ["a", "b"]);
    control
}

/// Takes a job on one channel, publishes its result on another or the same, and acks it.
fn work(consumer: &Channel, publisher: &Channel) {
    let job = consumer.get_soon("jobs");
    publisher.put("results", &job.text());
    consumer.ack(&job);
    consumer.sync();
}

fn present(broker: &BrokerProcess, queue: &str) -> u64 {
    balance(&broker.http(), queue).present
}

#[test]
fn an_ack_takes_effect_when_the_earlier_publish_of_another_channel_enters_its_queue() {
    let broker = BrokerProcess::start();
    let control = with_full_results(&broker);
    let worker = broker.channel();
    work(&worker, &worker.connection().channel(2));
    assert_eq!(present(&broker, "jobs"), 3);
    // This job cannot have caused the publish.
    worker.ack(&worker.get_soon("jobs"));
    expect_soon("the jobs", &2, || present(&broker, "jobs"));
    control.purge("results");
    expect_soon("the jobs", &1, || present(&broker, "jobs"));
    assert_eq!(control.take_all("results"), ["0"]);
}

#[test]
fn without_the_default_dead_letter_queue_every_later_ack_waits() {
    let broker = BrokerProcess::start_with(&["quorum.default_dead_letter_queue=false"]);
    let control = with_full_results(&broker);
    let worker = broker.channel();
    worker.put("results", "c");
    worker.ack(&worker.get_soon("jobs"));
    worker.sync();
    assert_eq!(present(&broker, "jobs"), 3);
    control.purge("results");
    expect_soon("the jobs", &2, || present(&broker, "jobs"));
}

/// Starts a broker with a short hold timeout, with or without the default dead-letter queue.
fn impatient(keeps: bool) -> BrokerProcess {
    let setting = format!("quorum.default_dead_letter_queue={keeps}");
    BrokerProcess::start_with(&["flow.hold_timeout=300ms", &setting])
}

#[test]
fn a_result_that_times_out_is_kept_once_and_ends_its_job() {
    for (keeps, shares_channel) in [(true, true), (true, false), (false, true), (false, false)] {
        let broker = impatient(keeps);
        let control = with_full_results(&broker);
        let worker = broker.channel();
        let second = worker.connection().channel(2);
        let publisher = if shares_channel { &worker } else { &second };
        worker.prefetch(1);
        worker.consume(&ConsumerSpec::of("jobs"));
        for _ in 0..3 {
            let job = worker.expect_delivery();
            publisher.put("results", &job.text());
            worker.ack(&job);
        }
        expect_soon("the jobs", &0, || present(&broker, "jobs"));
        second.close();
        worker.close();
        if keeps {
            expect_given_up(&broker, 3, "hold_timeout");
            assert_eq!(numbers(&control, DEFAULT_QUEUE, 3), [0, 1, 2]);
            assert_eq!(present(&broker, "results"), 2);
        } else {
            control.expect_ready("results", 5);
            assert_eq!(control.take_all("results"), ["a", "b", "0", "1", "2"]);
        }
    }
}

#[test]
fn a_job_stays_with_its_worker_if_its_result_times_out_before_the_ack() {
    let broker = impatient(true);
    let control = with_full_results(&broker);
    control.declare(&QueueSpec::quorum("healthy"));
    for queue in ["results", "healthy"] {
        control.bind(queue, "amq.fanout", "");
    }
    let worker = broker.channel();
    let job = worker.get_soon("jobs");
    worker.publish(&Publication::new("amq.fanout", "", "result"));
    expect_given_up(&broker, 1, "hold_timeout");
    worker.ack(&job);
    worker.close();
    assert_eq!(control.take_all("jobs"), ["1", "2"]);
    assert_eq!(control.take_all("healthy"), ["result"]);
}

#[test]
fn a_job_ends_if_its_result_is_kept_for_a_deleted_queue() {
    let broker = BrokerProcess::start();
    let control = with_full_results(&broker);
    let worker = broker.channel();
    work(&worker, &worker);
    control.delete("results");
    expect_given_up(&broker, 1, "queue_deleted");
    expect_soon("the jobs", &2, || present(&broker, "jobs"));
}

#[test]
fn two_workers_that_feed_each_other_get_out_of_their_deadlock() {
    const JOBS: usize = 6;
    for keeps in [true, false] {
        let broker = impatient(keeps);
        let control = broker.channel();
        let ring = [("orders", "payments"), ("payments", "orders")];
        for (queue, _) in ring {
            declare(&control, queue, JOBS as i32 - 1, 2);
            control.put_all(queue, ["job"; JOBS]);
            control.expect_ready(queue, JOBS as u64);
        }
        let workers = ring.map(|(source, target)| {
            let worker = broker.channel();
            worker.prefetch(2);
            worker.consume(&ConsumerSpec::of(source));
            (worker, target)
        });
        for _ in 0..JOBS {
            for (worker, target) in &workers {
                let job = worker.expect_delivery();
                assert_eq!(job.text(), "job");
                worker.put(target, "result");
                worker.ack(&job);
            }
        }
        for (queue, _) in ring {
            expect_soon("the acks", &Some(JOBS as u64), || {
                balance(&broker.http(), queue).removed.get("acked").copied()
            });
        }
        expect_soon("the results", &(2 * JOBS as u64), || {
            let balances = ring.map(|(queue, _)| balance(&broker.http(), queue));
            let kept = |it: &Balance| it.removed.get("default_dead_letter_queue").copied();
            (balances.iter().map(|it| it.present + kept(it).unwrap_or(0))).sum::<u64>()
        });
    }
}

#[test]
fn without_dead_letters_a_timeout_admits_one_message_for_each_delivery() {
    let broker = BrokerProcess::start_with(&[
        "flow.hold_timeout=3s",
        "quorum.default_dead_letter_queue=false",
    ]);
    let control = with_full_results(&broker);
    let worker = broker.channel();
    worker.get_soon("jobs");
    (0..20).for_each(|_| worker.put("results", "flood"));
    control.expect_ready("results", 3);
    control.expect_ready("results", 4);
    worker.sync();
}

#[test]
fn a_close_keeps_the_acked_job_until_its_result_is_stored_and_requeues_the_others() {
    for closes_connection in [false, true] {
        let broker = BrokerProcess::start();
        let control = with_full_results(&broker);
        let worker = broker.channel();
        worker.consume(&ConsumerSpec::of("jobs"));
        let jobs = worker.expect_deliveries(3);
        worker.put("results", "result");
        worker.ack(&jobs[0]);
        let (number, close, reply) = if closes_connection {
            (0, connection_close(), "connection.close-ok")
        } else {
            (1, channel_close(), "channel.close-ok")
        };
        worker.connection().send(number, &close);
        control.expect_ready("jobs", 2);
        control.expect_consumers("jobs", 0);
        assert_eq!(present(&broker, "jobs"), 3);
        control.purge("results");
        worker.connection().wait_for(number, &[reply]);
        assert_eq!(control.take_all("jobs"), ["1", "2"]);
        assert_eq!(control.take_all("results"), ["result"]);
    }
}

#[test]
fn a_lost_connection_returns_the_job_whose_result_waits() {
    let broker = BrokerProcess::start();
    let control = with_full_results(&broker);
    let worker = broker.channel();
    work(&worker, &worker);
    worker.connection().drop_socket();
    control.expect_ready("jobs", 3);
}

#[test]
fn jobs_outlast_their_timeout_and_a_stop_during_an_alarm() {
    let settings = SettingsFile::new("");
    let mut broker = settings.start_broker(&[]);
    let worker = broker.channel();
    worker.declare(&QueueSpec::quorum("jobs").argument("x-consumer-timeout", 1_500));
    worker.declare(&QueueSpec::quorum("results"));
    broker.channel().put_all("jobs", ["0", "1", "2"]);
    settings.write(DISK_ALARM);
    expect_soon("the alarm check", &503, || {
        broker.http().status("/api/health/checks/alarms")
    });
    worker.consume(&ConsumerSpec::of("jobs"));
    for job in worker.expect_deliveries(3) {
        worker.put("results", &job.text());
        worker.ack(&job);
    }
    worker.connection().wait_for(0, &["connection.blocked"]);
    assert!(worker.delivery_within(Duration::from_secs(3)).is_none());
    worker.sync();
    broker.send_term();
    assert_eq!(worker.connection().expect_close(0).code, 320);
    drop(worker);
    broker.wait_for_exit();
    settings.write("{}");
    broker.restart();
    assert_eq!(numbers(&broker.channel(), "jobs", 3), [0, 1, 2]);
}

#[test]
fn a_worker_retries_into_its_full_queue_once_for_each_delivery() {
    let broker = BrokerProcess::start();
    let (control, worker) = (broker.channel(), broker.channel());
    declare(&control, "jobs", 2, 0);
    control.put_all("jobs", ["a", "b", "c"]);
    control.put("jobs", "blocked");
    let retry = Publication::to_queue("jobs", "retry");
    worker.prefetch(1);
    worker.consume(&ConsumerSpec::of("jobs"));
    for _ in 0..20 {
        let job = worker.expect_delivery();
        assert!(worker.publish_confirmed(&retry));
        worker.ack(&job);
    }
    // A worker that acks first has its next delivery when its retry is checked again.
    worker.ack(&worker.expect_delivery());
    assert!(worker.publish_confirmed(&retry));

    // A requeue frees nothing, so it returns no pass.
    let mut job = worker.expect_delivery();
    for _ in 0..5 {
        worker.publish(&retry);
        worker.requeue(&job);
        job = worker.expect_delivery();
    }
    assert!(worker.delivery_within(Duration::from_millis(500)).is_none());
    assert!(present(&broker, "jobs") <= 4);
}

#[test]
fn a_connection_drains_the_queue_that_it_floods_without_confirms() {
    const COUNT: usize = 200;
    let broker = BrokerProcess::start();
    let client = broker.channel();
    declare(&client, "q", 5, 2);
    client.prefetch(3);
    client.consume(&ConsumerSpec::of("q"));
    (0..COUNT).for_each(|number| client.publish(&numbered("q", number, 10)));
    for number in 0..COUNT {
        let delivery = client.expect_delivery();
        assert_eq!(delivery.text().trim(), number.to_string());
        client.ack(&delivery);
    }
    client.close();
    assert_eq!(present(&broker, "q"), 0);
}
