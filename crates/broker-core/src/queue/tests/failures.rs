//! The outcomes that the rules for failed deliveries promise, for many kinds of worker. `same_order`
//! has the promise for all that comes before a limit.

use std::sync::Arc;

use super::workers::{Fault, Run, SERIAL, Worker, for_each, settings};
use crate::queue::rules::splitmix64;
use crate::settings::{DELIVERY_LIMIT_DEFAULT, DelayedRetry, DelayedRetryKind, QueueSettings};
use crate::work_queue::WorkSettings;

const SECOND: u64 = 1_000;
const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;

const CRASHES: [Fault; 3] = [Fault::Kill, Fault::Close, Fault::RejectRestAndClose];

const CONCURRENT: Worker = Worker {
    threads: 2_000,
    ..SERIAL
};

fn prefetch(prefetch: u16, worker: Worker) -> Worker {
    Worker { prefetch, ..worker }
}

fn batches(size: u16) -> Worker {
    Worker {
        batch: size.into(),
        ..prefetch(size, SERIAL)
    }
}

fn with_faults(workers: &[Worker], faults: &[Fault]) -> Vec<Worker> {
    let with = |worker: Worker| {
        faults
            .iter()
            .copied()
            .map(move |fault| Worker { fault, ..worker })
    };
    workers.iter().copied().flat_map(with).collect()
}

fn pairs<A: Copy, B: Copy>(ones: &[A], others: &[B]) -> Vec<(A, B)> {
    let with = |one: A| others.iter().map(move |other| (one, *other));
    ones.iter().copied().flat_map(with).collect()
}

/// Returns the most deliveries that a message gets if each of them counts.
fn attempts(limit: Option<u32>) -> u32 {
    limit.unwrap_or(DELIVERY_LIMIT_DEFAULT) + 1
}

fn total_deliveries(run: &Run) -> u64 {
    run.deliveries.values().copied().map(u64::from).sum()
}

#[test]
fn an_outage_of_any_length_loses_nothing_and_costs_one_attempt_a_second() {
    let workers = [
        prefetch(1, SERIAL),
        prefetch(10, SERIAL),
        prefetch(10, CONCURRENT),
        batches(10),
    ];
    let mut cases = pairs(&pairs(&workers, &[1, 3]), &[SECOND, MINUTE]);
    cases.extend([((workers[1], 1), 10 * MINUTE), ((workers[0], 1), 24 * HOUR)]);
    for_each(cases, |&((worker, processes), ms), seed| {
        let mut run = Run::new(&settings(None), &vec![worker; processes], seed);
        run.publish(200);
        run.is_outage = true;
        run.run_for(ms);
        let prefetched = u64::from(worker.prefetch) * processes as u64;
        assert_eq!(run.deliveries.len() as u64, prefetched, "the backlog stays");
        let attempts = total_deliveries(&run) / prefetched;
        assert!(attempts <= 110 + ms / SECOND * 11 / 10, "{attempts}");
        let report = run.queue.failure_report(run.now).expect("a report");
        assert!(report.is_outage(), "{report:?}");
        assert!(run.now.since(report.since).0 >= ms - 10, "{report:?}");
        run.is_outage = false;
        assert!(run.run_until(2 * SECOND, |run| !run.acked.is_empty()));
        run.finish(5 * SECOND, "the backlog");
        assert_eq!((run.acked.len(), run.dead.len()), (200, 0));
        assert!(prefetched > 1 || run.acked.is_sorted());
    });
}

#[test]
fn a_limit_on_unacked_messages_does_not_keep_a_loop_fast() {
    let work = WorkSettings {
        max_unacked: Some(3),
        ..WorkSettings::default()
    };
    let limited = QueueSettings {
        work: Some(Arc::new(work)),
        ..settings(None)
    };
    let mut run = Run::new(&limited, &[SERIAL], 0);
    run.publish(200);
    run.is_outage = true;
    run.run_for(MINUTE);
    assert!(total_deliveries(&run) <= 3 * 170, "{:?}", run.deliveries);
}

#[test]
fn the_nacked_jobs_of_one_customer_stay_and_hold_no_others_up() {
    let cases = pairs(&[SERIAL, CONCURRENT], &[false, true]);
    for_each(cases, |&(worker, single_active_consumer), seed| {
        let settings = QueueSettings {
            single_active_consumer,
            ..settings(None)
        };
        let mut run = Run::new(&settings, &[worker], seed);
        run.is_bad = Box::new(|job| job % 10 == 1);
        run.publish(100);
        run.run_for(MINUTE);
        assert_eq!(run.acked.len(), 90);
        let before = total_deliveries(&run);
        run.run_for(MINUTE);
        assert!(total_deliveries(&run) - before <= 10 * 61);
        run.publish(2);
        assert!(run.run_until(100, |run| run.acked.contains(&102)));
        run.is_bad = Box::new(|_| false);
        run.finish(2 * SECOND, "the customer's jobs");
        assert_eq!((run.acked.len(), run.dead.len()), (102, 0));
    });
}

#[test]
fn any_number_of_failing_jobs_leave_at_exactly_their_limit_without_a_wait() {
    let workers = [prefetch(1, SERIAL), SERIAL, CONCURRENT];
    let limits = [None, Some(0), Some(2), Some(120)];
    let mut cases = pairs(&with_faults(&workers, &[Fault::Reject]), &limits);
    cases.extend(pairs(&workers, &limits[1..]));
    for_each(
        pairs(&cases, &[1, 5, 60]),
        |&((worker, limit), nth), seed| {
            let is_bad = move |job: u64| job.is_multiple_of(nth);
            let runs = [true, false].map(|isolate_poison_messages| {
                let settings = QueueSettings {
                    isolate_poison_messages,
                    ..settings(limit)
                };
                let mut run = Run::new(&settings, &[worker], seed);
                run.is_bad = Box::new(is_bad);
                run.publish(60);
                run.finish(MINUTE, "the queue");
                run
            });
            let [run, plain] = &runs;
            assert_eq!(run.dead.len() as u64, 60 / nth);
            for (job, deliveries) in &run.deliveries {
                let expected = if is_bad(*job) { attempts(limit) } else { 1 };
                assert_eq!(*deliveries, expected, "job {job}");
            }
            assert_eq!(run.elapsed_ms(), plain.elapsed_ms());
        },
    );
}

/// Checks that only the one bad job is dead-lettered, after at most one crash more than with plain counting.
fn check_one_bad_job(settings: &QueueSettings, workers: &[Worker], seed: u64) -> Run {
    let jobs = 100 + u64::from(workers[0].prefetch);
    let bad = 1 + splitmix64(seed) % 100;
    let mut run = Run::new(settings, workers, seed);
    run.is_bad = Box::new(move |job| job == bad);
    run.publish(jobs);
    run.finish(24 * HOUR, "the queue");
    assert_eq!(run.dead, [bad]);
    assert_eq!(run.acked.len() as u64, jobs - 1);
    let most = u64::from(attempts(settings.delivery_limit)) + 1;
    assert!(run.faults <= most, "{} crashes", run.faults);
    run
}

#[test]
fn a_job_that_ends_its_worker_takes_no_other_along() {
    let several_channels = Worker {
        consumers: 4,
        ..SERIAL
    };
    let kinds = |count| {
        let unbatched = [SERIAL, CONCURRENT, several_channels].map(|it| prefetch(count, it));
        unbatched.into_iter().chain([batches(count)])
    };
    let workers = Vec::from_iter([1, 2, 50].into_iter().flat_map(kinds));
    let workers = pairs(&with_faults(&workers, &CRASHES), &[1, 4]);
    let cases = pairs(&workers, &[None, Some(1), Some(5)]);
    for_each(cases, |&((worker, processes), limit), seed| {
        check_one_bad_job(&settings(limit), &vec![worker; processes], seed);
    });
}

#[test]
fn the_largest_prefetch_loses_only_the_bad_job_too() {
    let workers = [
        prefetch(2_000, SERIAL),
        prefetch(2_000, CONCURRENT),
        batches(2_000),
    ];
    for_each(with_faults(&workers, &CRASHES), |worker, seed| {
        check_one_bad_job(&settings(Some(2)), &[*worker], seed);
    });
}

#[test]
fn a_worker_that_nacks_its_prefetch_as_it_closes_loses_only_the_bad_job() {
    let workers = with_faults(&[SERIAL, CONCURRENT], &[Fault::RejectAndNackRest]);
    for_each(workers, |worker, seed| {
        check_one_bad_job(&settings(None), &[*worker], seed);
    });
}

#[test]
fn delayed_retries_do_not_keep_the_neighbours_of_a_crash_together() {
    let delayed = QueueSettings {
        delayed_retry: Some(DelayedRetry {
            kind: DelayedRetryKind::All,
            min_ms: SECOND,
            max_ms: 5 * SECOND,
            multiplier_permille: None,
            jitter_percent: 0,
        }),
        ..settings(Some(3))
    };
    let workers = with_faults(&[SERIAL, CONCURRENT, batches(10)], &CRASHES);
    for_each(workers, |worker, seed| {
        check_one_bad_job(&delayed, &[*worker], seed);
    });
}

#[test]
fn a_serial_worker_gets_the_healthy_jobs_of_a_crash_in_order() {
    let workers = with_faults(&[SERIAL], &[Fault::Kill, Fault::Close]);
    let cases = pairs(&workers, &[false, true]);
    for_each(cases, |&(worker, single_active_consumer), seed| {
        let settings = QueueSettings {
            single_active_consumer,
            ..settings(None)
        };
        let run = check_one_bad_job(&settings, &[worker], seed);
        assert!(run.acked.is_sorted(), "{:?}", run.acked);
    });
}

#[test]
fn a_job_that_keeps_ending_channels_leaves_in_the_end() {
    let slow = |job_ms, fault_ms, restart_ms| Worker {
        job_ms,
        fault_ms,
        restart_ms,
        ..prefetch(5, CONCURRENT)
    };
    let workers = [
        slow(10, 2 * MINUTE, 300),
        slow(5 * MINUTE, 2, 300),
        slow(5 * MINUTE, 2 * MINUTE, 5 * MINUTE),
    ];
    let workers = with_faults(&workers, &[Fault::Kill, Fault::Close, Fault::Hang]);
    let cases = pairs(&pairs(&workers, &[1, 3]), &[false, true]);
    for_each(
        cases,
        |&((worker, processes), single_active_consumer), seed| {
            let settings = QueueSettings {
                single_active_consumer,
                ..settings(Some(3))
            };
            let mut run = Run::new(&settings, &vec![worker; processes], seed);
            run.is_bad = Box::new(|job| job == 3);
            run.publish(2_000);
            run.run_until(HOUR, |run| run.faults == 4);
            run.fail_over(&settings);
            assert!(run.run_until(5 * HOUR, |run| run.dead.contains(&3)));
            assert!(run.dead.len() <= 5, "{:?}", run.dead);
        },
    );
}

#[test]
fn crashes_and_deploys_of_everything_cost_no_more_than_plain_counting_and_idle_nobody() {
    let long = |worker| Worker {
        job_ms: 30 * SECOND,
        ..worker
    };
    let workers = [
        prefetch(1, SERIAL),
        prefetch(10, SERIAL),
        prefetch(10, CONCURRENT),
        batches(10),
    ]
    .map(long);
    let workers = pairs(&with_faults(&workers, &CRASHES), &[1, 3]);
    let cases = pairs(&pairs(&workers, &[None, Some(2)]), &[false, true]);
    for_each(cases, |&(((worker, processes), limit), is_outage), seed| {
        let [run, plain] = [true, false].map(|isolate_poison_messages| {
            let settings = QueueSettings {
                isolate_poison_messages,
                ..settings(limit)
            };
            let mut run = Run::new(&settings, &vec![worker; processes], seed);
            run.is_outage = is_outage;
            run.publish(30 * u64::from(worker.prefetch) * processes as u64);
            for _ in 0..25 {
                run.run_for(worker.restart_ms + 1);
                if is_outage {
                    run.run_for(worker.fault_ms);
                } else {
                    run.stop_all(worker.fault);
                }
            }
            run
        });
        assert!(run.dead.len() <= plain.dead.len(), "{:?}", run.dead);
        let is_beyond_limit = |job| run.deliveries[job] >= attempts(limit);
        assert!(run.dead.iter().all(is_beyond_limit));
        assert_eq!(run.idle_ms, 0);
    });
}
