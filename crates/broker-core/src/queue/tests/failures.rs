//! The outcomes that the rule for failed deliveries promises, for many kinds of worker.

use super::workers::{Fault, Run, SERIAL, Worker, settings};
use crate::queue::FailurePattern;
use crate::settings::{DelayedRetry, DelayedRetryKind, QueueSettings};

const SECOND: u64 = 1_000;
const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;

const FAULTS: [Fault; 7] = [
    Fault::Nack,
    Fault::Reject,
    Fault::Kill,
    Fault::Close,
    Fault::RejectRestAndClose,
    Fault::RejectAndNackRest,
    Fault::Hang,
];

const CONCURRENT: Worker = Worker {
    threads: 2_000,
    ..SERIAL
};

/// Runs `check` for each case with a seed of its own, and reports all that fail.
/// `SLUICEMQ_TEST_SEED` selects other seeds.
#[expect(
    clippy::disallowed_methods,
    reason = "only the test reads the environment"
)]
fn for_each<T: std::fmt::Debug>(cases: impl IntoIterator<Item = T>, check: impl Fn(&T, u64)) {
    let first = std::env::var("SLUICEMQ_TEST_SEED").map_or(0, |it| it.parse().expect("a number"));
    let mut failed = Vec::new();
    for (case, seed) in cases.into_iter().zip(first..) {
        let run = std::panic::AssertUnwindSafe(|| check(&case, seed));
        if let Err(panic) = std::panic::catch_unwind(run) {
            let cause = panic.downcast_ref::<String>();
            failed.push(format!("seed {seed}: {cause:?} in {case:?}"));
        }
    }
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

fn with_each_fault(workers: &[Worker]) -> Vec<Worker> {
    let with = |worker: &Worker| FAULTS.map(|fault| Worker { fault, ..*worker });
    workers.iter().flat_map(with).collect()
}

fn prefetch(prefetch: u16, worker: Worker) -> Worker {
    Worker { prefetch, ..worker }
}

fn batches(size: u16) -> Worker {
    Worker {
        batch: size.into(),
        ..prefetch(size, SERIAL)
    }
}

fn pairs<A: Copy, B: Copy>(ones: &[A], others: &[B]) -> Vec<(A, B)> {
    let with = |one: &A| Vec::from_iter(others.iter().map(|other| (*one, *other)));
    ones.iter().flat_map(with).collect()
}

fn dead_letters_allowed(worker: &Worker, limit: Option<u32>) -> usize {
    match (worker.fault, limit) {
        (Fault::Nack, None) => 0,
        _ => 10,
    }
}

#[test]
fn an_outage_of_a_busy_queue_is_ridden_out() {
    let workers = with_each_fault(&[SERIAL, prefetch(1, SERIAL), prefetch(300, CONCURRENT)]);
    let cases = pairs(
        &pairs(&workers, &[None, Some(3)]),
        &[5 * SECOND, 10 * MINUTE],
    );
    for_each(cases, |&((worker, limit), ms), seed| {
        let mut run = Run::new(&settings(limit), &[worker; 2], seed);
        run.publish(1_500);
        assert!(run.run_until(MINUTE, |run| run.acked.len() >= 100));
        run.is_outage = true;
        run.run_for(ms);
        let faults = run.faults;
        assert!(faults <= 4 * 1_500 + ms / 100, "a hot loop of {faults}");
        run.is_outage = false;
        // A worker that hangs notices nothing until its timeout.
        let unnoticed = if worker.fault == Fault::Hang {
            2 * MINUTE
        } else {
            0
        };
        let left = run.queue.counts().messages();
        let at_once = 2 * worker.threads.min(worker.prefetch.into()) as u64;
        run.finish(
            unnoticed + 10 * SECOND + left * 13 / at_once,
            "the recovery",
        );
        assert!(
            run.dead.len() <= dead_letters_allowed(&worker, limit),
            "{:?}",
            run.dead
        );
    });
}

#[test]
fn the_acks_of_jobs_that_began_before_an_outage_cost_no_further_jobs() {
    for_each([Fault::Nack, Fault::Reject], |&fault, seed| {
        let worker = Worker {
            fault,
            job_ms: 20 * SECOND,
            ..prefetch(100, CONCURRENT)
        };
        let mut run = Run::new(&settings(Some(2)), &[worker], seed);
        run.publish(1_000);
        run.run_for(10 * SECOND);
        run.is_outage = true;
        run.run_for(MINUTE);
        assert_eq!(run.acked.len(), 100);
        assert!(run.dead.len() <= 10, "{:?}", run.dead);
    });
}

#[test]
fn an_outage_of_a_day_is_ridden_out_with_a_job_a_minute_or_a_backlog() {
    let cases = pairs(&with_each_fault(&[SERIAL]), &[true, false]);
    for_each(cases, |&(worker, has_backlog), seed| {
        let mut run = Run::new(&settings(None), &[worker], seed);
        run.is_outage = true;
        run.publish(if has_backlog { 200 } else { 0 });
        for _ in 0..if worker.fault == Fault::Nack {
            24 * 60
        } else {
            90
        } {
            run.publish((!has_backlog).into());
            run.run_for(MINUTE);
        }
        assert!(
            run.faults <= 1_000 + run.elapsed_ms() / 500,
            "{}",
            run.faults
        );
        let report = run.queue.failure_report(run.now).expect("a report");
        assert_eq!(report.pattern, FailurePattern::Outage);
        run.is_outage = false;
        run.finish(3 * MINUTE, "the recovery");
        assert!(
            run.dead.len() <= dead_letters_allowed(&worker, None),
            "{:?}",
            run.dead
        );
    });
}

#[test]
fn repeated_outages_and_failovers_in_them_cost_no_more_jobs() {
    let cases = pairs(&with_each_fault(&[SERIAL, CONCURRENT]), &[None, Some(2)]);
    for_each(cases, |&(worker, limit), seed| {
        let settings = settings(limit);
        let mut run = Run::new(&settings, &[worker], seed);
        run.publish(400);
        run.is_outage = true;
        for _ in 0..4 {
            run.run_for(if worker.fault == Fault::Hang {
                HOUR
            } else {
                MINUTE
            });
            run.fail_over(&settings);
        }
        assert!(
            run.dead.len() <= dead_letters_allowed(&worker, limit),
            "{:?}",
            run.dead
        );
        let lost = run.dead.len();
        for _ in 0..if limit.is_none() { 25 } else { 0 } {
            run.publish(20);
            run.is_outage = false;
            run.run_for(6 * SECOND);
            run.publish(20);
            run.is_outage = true;
            run.run_for(20 * SECOND);
        }
        run.is_outage = false;
        run.finish(10 * MINUTE, "the recovery");
        assert_eq!(run.dead.len(), lost);
    });
}

/// Checks that one job of 1,000 is the only dead letter, after at most so many extra faults.
fn expect_only_poison(settings: &QueueSettings, workers: &[Worker], (seed, extra): (u64, u64)) {
    let poison = [1, 2, 437, 900][seed as usize % 4];
    let mut run = Run::new(settings, workers, seed);
    run.is_bad = Box::new(move |job| job == poison);
    run.publish(1_000);
    // A nack needs witnesses, which may all have finished before it.
    run.run_for(MINUTE);
    run.publish(3);
    run.finish(24 * HOUR, "the search");
    assert_eq!(run.dead, [poison]);
    let limit = u64::from(settings.delivery_limit.expect("a limit"));
    assert!(run.faults <= limit + 1 + extra, "{} faults", run.faults);
}

#[test]
fn only_the_poison_job_is_dead_lettered() {
    let mut workers = Vec::new();
    for size in [1, 2, 9, 50, 2_000] {
        workers.extend([prefetch(size, SERIAL), prefetch(size, CONCURRENT)]);
    }
    let cases = pairs(
        &pairs(&with_each_fault(&workers), &[None, Some(4)]),
        &[1, 3],
    );
    for_each(cases, |&((worker, limit), processes), seed| {
        expect_only_poison(&settings(limit), &vec![worker; processes], (seed, 12));
    });
}

#[test]
fn a_poison_job_that_is_harder_to_find_is_still_the_only_dead_letter() {
    let slow = |job_ms, fault_ms, worker| Worker {
        job_ms,
        fault_ms,
        ..worker
    };
    let workers = [
        batches(3),
        batches(4),
        batches(100),
        slow(2_000, 1_300, CONCURRENT),
        slow(30_000, 5, CONCURRENT),
        slow(10, 45_000, SERIAL),
        slow(10, 45_000, CONCURRENT),
        Worker {
            consumers: 8,
            ..prefetch(1, SERIAL)
        },
        Worker {
            consumers: 4,
            ..slow(500, 50, prefetch(4, CONCURRENT))
        },
        Worker {
            restart_ms: 30_000,
            ..CONCURRENT
        },
    ];
    let cases = pairs(&with_each_fault(&workers), &[0, 1]);
    for_each(cases, |&(worker, _), seed| {
        // While no long job has time to finish, the crashes look like an outage.
        let extra = if worker.job_ms > 10 * SECOND { 100 } else { 30 };
        expect_only_poison(&settings(None), &[worker], (seed, extra));
    });
}

#[test]
fn a_job_that_fails_like_a_deploy_leaves_in_the_end() {
    let worker = Worker {
        fault: Fault::Close,
        fault_ms: 70_000,
        ..SERIAL
    };
    expect_only_poison(&settings(None), &[worker], (2, 60));
}

#[test]
fn delayed_retries_do_not_keep_a_poison_job_among_its_neighbours() {
    let settings = QueueSettings {
        delayed_retry: Some(DelayedRetry {
            kind: DelayedRetryKind::All,
            min_ms: 1_000,
            max_ms: 1_000,
            multiplier_permille: None,
            jitter_percent: 0,
        }),
        ..settings(Some(5))
    };
    for_each(with_each_fault(&[SERIAL, CONCURRENT]), |worker, seed| {
        expect_only_poison(&settings, &[*worker], (seed, 12));
    });
}

#[test]
fn a_lone_job_leaves_at_the_default_limit_unless_it_is_nacked() {
    for_each(with_each_fault(&[SERIAL]), |worker, seed| {
        let mut run = Run::new(&settings(None), &[*worker], seed);
        run.is_bad = Box::new(|job| job == 1);
        run.publish(1);
        run.run_for(HOUR);
        if worker.fault == Fault::Nack {
            let report = run.queue.failure_report(run.now).expect("a report");
            assert_eq!(
                (report.pattern, report.messages),
                (FailurePattern::Unwitnessed, 1)
            );
            assert_eq!(
                run.queue.declare_ok_counts().0 + run.queue.counts().unacked,
                1
            );
            run.publish(3);
            run.finish(2 * MINUTE, "the witnessed job");
        } else {
            assert_eq!(run.faults, 21);
        }
        assert_eq!(run.dead, [1]);
    });
}

#[test]
fn up_to_ten_messages_under_a_set_limit_behave_as_with_plain_counting() {
    let workers = [SERIAL, prefetch(1, SERIAL), CONCURRENT, batches(10)];
    let cases = pairs(
        &pairs(&workers, &[Fault::Nack, Fault::Reject]),
        &pairs(&[0, 3, 20], &[1, 10]),
    );
    for_each(cases, |&((worker, fault), (limit, jobs)), seed| {
        let [isolating, plain] = [true, false].map(|isolate_poison_messages| {
            let settings = QueueSettings {
                isolate_poison_messages,
                ..settings(Some(limit))
            };
            let mut run = Run::new(&settings, &[Worker { fault, ..worker }; 2], seed);
            run.is_outage = true;
            run.publish(jobs);
            run.finish(HOUR, "the jobs");
            (run.elapsed_ms(), run.dead, run.deliveries)
        });
        assert_eq!(isolating, plain);
    });
}

#[test]
fn one_broken_worker_of_three_costs_no_job() {
    let workers = with_each_fault(&[SERIAL, prefetch(1, SERIAL), CONCURRENT]);
    let cases = pairs(&workers, &[(10, 1_000), (40_000, 30)]);
    for_each(cases, |&(worker, (job_ms, jobs)), seed| {
        // Few enough that no job waits for its timeout.
        let healthy = Worker {
            job_ms,
            ..prefetch(if job_ms > SECOND { 1 } else { worker.prefetch }, worker)
        };
        let broken = Worker {
            is_broken: true,
            ..worker
        };
        let mut run = Run::new(&settings(None), &[broken, healthy, healthy], seed);
        run.publish(jobs);
        run.finish(2 * HOUR, "the pool");
        assert_eq!(run.dead, [0; 0]);
    });
}

#[test]
fn good_jobs_among_many_bad_ones_are_not_slower_than_with_plain_counting() {
    let workers = [
        SERIAL,
        prefetch(1, SERIAL),
        prefetch(2_000, SERIAL),
        CONCURRENT,
    ];
    for_each(
        pairs(&workers, &[Fault::Nack, Fault::Reject]),
        |&(worker, fault), seed| {
            let [isolating, plain] = [true, false].map(|isolate_poison_messages| {
                let settings = QueueSettings {
                    isolate_poison_messages,
                    ..settings(None)
                };
                let mut run = Run::new(&settings, &[Worker { fault, ..worker }], seed);
                run.is_bad = Box::new(|job| job % 2 == 0);
                run.publish(1_000);
                assert!(run.run_until(HOUR, |run| run.acked.len() == 500));
                let elapsed_ms = run.elapsed_ms();
                run.run_for(5 * MINUTE);
                assert!(run.dead.len() >= 450, "only {} have left", run.dead.len());
                elapsed_ms
            });
            assert!(isolating <= plain, "{isolating} ms instead of {plain}");
        },
    );
}

#[test]
fn a_run_of_bad_jobs_does_not_hide_the_good_ones_behind_it() {
    let mut run = Run::new(
        &settings(None),
        &[Worker {
            fault_ms: 10,
            ..SERIAL
        }],
        0,
    );
    run.is_bad = Box::new(|job| job <= 1_000);
    run.publish(2_000);
    // Plain counting needs 220 seconds.
    assert!(run.run_until(2 * MINUTE, |run| run.acked.len() == 1_000));
}

#[test]
fn the_newest_job_keeps_its_place_in_a_short_outage() {
    for_each((2..=10).map(|seconds| seconds * SECOND), |&ms, seed| {
        let mut run = Run::new(&settings(None), &[SERIAL], seed);
        run.publish(5_000);
        run.is_outage = true;
        run.run_for(ms);
        run.is_outage = false;
        run.finish(2 * MINUTE, "the recovery");
        assert!(!run.acked[..4_000].contains(&5_000));
    });
}

#[test]
fn twenty_deploys_cost_no_job_and_leave_no_worker_idle() {
    let slow = |job_ms, worker| Worker { job_ms, ..worker };
    let workers = [
        slow(100, SERIAL),
        slow(100, prefetch(1, SERIAL)),
        slow(100, prefetch(2_000, SERIAL)),
        slow(700, CONCURRENT),
    ];
    let stops = [Fault::Kill, Fault::Close, Fault::RejectRestAndClose];
    let cases = pairs(&pairs(&workers, &stops), &[900, 10 * SECOND]);
    for_each(cases, |&((worker, stop), life_ms), seed| {
        let mut run = Run::new(&settings(None), &[worker], seed);
        run.publish(1_000);
        for _ in 0..20 {
            run.run_for(worker.restart_ms + life_ms);
            run.stop_all(stop);
        }
        run.finish(HOUR, "the rest");
        assert_eq!(run.dead, [0; 0]);
        assert!(run.idle_ms <= 5 * SECOND, "idle for {} ms", run.idle_ms);
    });
}

#[test]
fn two_losses_of_all_connections_leave_a_hundred_workers_busy() {
    let worker = Worker {
        job_ms: 3_000,
        ..prefetch(1, SERIAL)
    };
    let mut run = Run::new(&settings(Some(1)), &[worker; 100], 0);
    run.publish(300);
    for _ in 0..2 {
        run.run_for(1_200);
        run.stop_all(Fault::Kill);
    }
    run.finish(14 * SECOND, "the pool");
    assert_eq!(run.dead, [0; 0]);
}

#[test]
fn jobs_that_are_held_for_an_hour_survive_deploys_and_return_within_seconds() {
    let settings = QueueSettings {
        consumer_timeout_ms: None,
        ..settings(None)
    };
    let holder = Worker {
        job_ms: 100 * HOUR,
        ..prefetch(2_000, CONCURRENT)
    };
    for_each([Fault::Kill, Fault::Close], |stop, seed| {
        let mut run = Run::new(&settings, &[holder], seed);
        run.publish(300);
        for _ in 0..40 {
            run.run_for(HOUR);
            run.stop_all(*stop);
            assert!(run.run_until(10 * SECOND, |run| run.queue.counts().unacked == 300));
        }
    });
}

fn single_active(limit: Option<u32>) -> QueueSettings {
    QueueSettings {
        single_active_consumer: true,
        ..settings(limit)
    }
}

#[test]
fn a_single_active_consumer_is_rid_of_a_poison_job_and_keeps_its_order() {
    let workers = with_each_fault(&[SERIAL, prefetch(1, SERIAL), CONCURRENT, batches(20)]);
    for_each(
        pairs(&workers, &[None, Some(4)]),
        |&(worker, limit), seed| {
            let mut run = Run::new(&single_active(limit), &[worker], seed);
            run.is_bad = Box::new(|job| job == 70);
            run.publish(200);
            run.finish(6 * HOUR, "the search");
            assert_eq!(run.dead, [70]);
            if worker.threads == 1 && worker.batch == 1 {
                assert!(run.acked.is_sorted(), "{:?}", run.acked);
            }
        },
    );
}

#[test]
fn in_an_outage_no_job_overtakes_one_that_plain_counting_would_still_have() {
    let cases = pairs(
        &with_each_fault(&[prefetch(1, SERIAL)]),
        &[5 * SECOND, MINUTE, 20 * MINUTE],
    );
    for_each(cases, |&(worker, ms), seed| {
        let mut run = Run::new(&single_active(None), &[worker], seed);
        run.publish(100);
        run.is_outage = true;
        run.run_for(ms);
        run.is_outage = false;
        run.finish(3 * MINUTE, "the recovery");
        assert!(
            run.dead.len() <= dead_letters_allowed(&worker, None),
            "{:?}",
            run.dead
        );
        for (at, job) in run.acked.iter().enumerate() {
            let is_overtaken = run.acked[..at].iter().any(|other| other > job);
            assert!(!is_overtaken || run.deliveries[job] > 21, "{:?}", run.acked);
        }
    });
}
