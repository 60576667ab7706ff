use broker::admin::{QueueLeader, QueueSample, QueueTraffic};
use management_api::Rate;

use super::collect::CounterSnapshot;
use super::*;

const QUEUE: QueueId = QueueId(1);
const START_MS: u64 = 1_000_000;

fn queue(published: u64, ready: u64) -> QueueSample {
    QueueSample {
        id: QUEUE,
        leader: QueueLeader::Local,
        is_known: true,
        spans_leaders: false,
        counts: QueueCounts {
            ready,
            ..QueueCounts::default()
        },
        traffic: QueueTraffic {
            publish: published,
            ..QueueTraffic::default()
        },
        id_range: None,
        overfull_ms: 0,
        is_blocking: false,
    }
}

fn pass_after(statistics: &mut Statistics, elapsed_ms: u64, queues: &[QueueSample]) {
    let mut snapshot = CounterSnapshot::default();
    for queue in queues {
        snapshot.add_queue(queue);
    }
    let at_ms = statistics.timeline.at_ms.max(START_MS) + elapsed_ms;
    statistics.record(at_ms, snapshot);
}

fn pass(statistics: &mut Statistics, queues: &[QueueSample]) {
    pass_after(statistics, INTERVAL_MS, queues);
}

/// Returns the statistics after one pass for each sample.
fn sampled(passes: impl IntoIterator<Item = QueueSample>) -> Statistics {
    let mut statistics = Statistics::new(None);
    for queue in passes {
        pass(&mut statistics, &[queue]);
    }
    statistics
}

fn range(statistics: &Statistics, age_s: u64, increment_s: u64) -> HistoryRange {
    statistics.range(HistoryRequest::new(age_s, Some(increment_s)))
}

fn details(statistics: &Statistics, index: usize, age_s: u64, increment_s: u64) -> Rate {
    let range = Some(range(statistics, age_s, increment_s));
    statistics
        .queue_readings(QUEUE, range)
        .details(index, range)
}

fn values(details: &Rate) -> Vec<u64> {
    let samples = details.samples.iter().flatten();
    samples.map(|sample| sample.sample).collect()
}

#[test]
fn a_rate_is_that_of_the_last_interval() {
    let mut statistics = sampled([queue(700, 10), queue(720, 5)]);
    let rates = |statistics: &Statistics| {
        let series = statistics.queue(QUEUE).unwrap();
        (series.rate(PUBLISHED), series.rate(READY))
    };
    assert_eq!(rates(&statistics), (4.0, -1.0));
    assert_eq!(statistics.queue_idle_since_ms(QUEUE), None);
    pass(&mut statistics, &[queue(720, 5)]);
    assert_eq!(rates(&statistics), (0.0, 0.0));
    let idle_since_ms = statistics.queue_idle_since_ms(QUEUE);
    assert_eq!(idle_since_ms, Some(START_MS + 10_000));
}

#[test]
fn a_history_is_cut_by_age_and_thinned_by_increment() {
    let statistics = sampled((0..6).map(|step| queue(step * 10, 0)));
    let history = details(&statistics, PUBLISHED, 20, 10);
    assert_eq!(values(&history), [50, 30, 10]);
    assert_eq!((history.avg, history.avg_rate), (Some(30.0), Some(2.0)));
    let samples = history.samples.iter().flatten();
    let times: Vec<u64> = samples.map(|it| it.timestamp - START_MS).collect();
    assert_eq!(times, [30_000, 20_000, 10_000]);
    // Nothing is known of the time before the first pass.
    assert_eq!(values(&details(&statistics, PUBLISHED, 3_600, 1)).len(), 6);
    let widest = details(&statistics, PUBLISHED, u64::MAX, u64::MAX);
    assert_eq!(values(&widest), [50]);
}

#[test]
fn an_hour_is_kept_and_an_idle_queue_keeps_no_samples() {
    let mut statistics = sampled((0..=1_000).map(|step| queue(step, step)));
    let hour = values(&details(&statistics, READY, 86_400, 5));
    assert_eq!(hour, (280..=1_000).rev().collect::<Vec<u64>>());
    assert!(statistics.sample_bytes < 8 << 10);
    for _ in 0..720 {
        pass(&mut statistics, &[queue(1_000, 1_000)]);
    }
    assert_eq!(statistics.sample_bytes, 0);
    assert_eq!(
        values(&details(&statistics, READY, 3_600, 1_800)),
        [1_000; 3]
    );
}

#[test]
fn a_late_pass_keeps_earlier_samples_at_their_times() {
    let mut statistics = sampled([queue(0, 1), queue(0, 2)]);
    pass_after(&mut statistics, 15_100, &[queue(0, 3)]);
    assert_eq!(values(&details(&statistics, READY, 60, 5)), [3, 2, 2, 2, 1]);
}

#[test]
fn beyond_the_memory_limit_the_history_is_shorter_and_still_exact() {
    let mut statistics = Statistics {
        sample_bytes_max: 20_000,
        ..Statistics::default()
    };
    for step in 0..200 {
        let busy = (0..100).map(|id| QueueSample {
            id: QueueId(id),
            ..queue(step, 0)
        });
        pass(&mut statistics, &busy.collect::<Vec<_>>());
        assert!(statistics.sample_bytes <= 20_000);
    }
    let kept = values(&details(&statistics, PUBLISHED, 3_600, 5));
    assert!((10..100).contains(&kept.len()), "{kept:?}");
    assert!(kept.iter().copied().eq((0..200).rev().take(kept.len())));
    let of_node = statistics.node_range(HistoryRequest::new(3_600, Some(5)));
    assert_eq!(of_node.slots().count(), 200);
}

#[test]
fn a_deleted_queue_frees_its_samples() {
    let mut statistics = sampled([queue(0, 0), queue(9, 9)]);
    assert!(statistics.sample_bytes > 0);
    pass(&mut statistics, &[]);
    assert_eq!(statistics.sample_bytes, 0);
    assert_eq!(values(&details(&statistics, READY, 60, 5)), [0; 3]);
}

#[test]
fn unknown_values_leave_a_gap_until_it_is_an_hour_old() {
    let unknown = QueueSample {
        is_known: false,
        ..queue(0, 0)
    };
    let mut statistics = sampled([queue(7, 7), unknown, unknown, queue(7, 7)]);
    let history = details(&statistics, READY, 60, 5);
    assert_eq!(values(&history), [7, 7]);
    assert_eq!((history.rate, history.avg), (0.0, Some(7.0)));
    let samples = history.samples.iter().flatten();
    let times: Vec<u64> = samples.map(|it| it.timestamp - START_MS).collect();
    assert_eq!(times, [20_000, 5_000]);
    for _ in 0..722 {
        pass(&mut statistics, &[queue(7, 7)]);
    }
    assert!(statistics.gaps.series(&QUEUE).is_none());
}

#[test]
fn counters_that_span_leaders_lose_no_traffic_at_a_change() {
    let led_by = |(node, published): (u64, u64)| QueueSample {
        leader: QueueLeader::Remote(node),
        spans_leaders: true,
        ..queue(published, 0)
    };
    let statistics = sampled([(1, 0), (1, 0), (1, 10), (2, 400)].map(led_by));
    let samples = values(&details(&statistics, PUBLISHED, 60, 5));
    assert_eq!(samples, [400, 10, 0, 0]);
}

#[test]
fn the_counters_of_a_new_leader_add_no_traffic() {
    let led_by = |node: u64, published: u64| QueueSample {
        leader: QueueLeader::Remote(node),
        ..queue(published, 0)
    };
    let statistics = sampled([
        queue(100, 0),
        queue(110, 0),
        led_by(2, 5_000),
        led_by(2, 5_020),
        // The same leader has restarted.
        led_by(2, 1),
        led_by(2, 4),
    ]);
    let samples = values(&details(&statistics, PUBLISHED, 60, 5));
    assert_eq!(samples, [33, 30, 30, 10, 10, 0]);
}

#[test]
fn the_leader_counts_the_time_for_which_a_queue_blocks() {
    let blocking = |overfull_ms: u64, is_blocking: bool| QueueSample {
        overfull_ms,
        is_blocking,
        ..queue(1, 1)
    };
    let statistics = sampled([
        blocking(0, false),
        // It was overfull only between two passes.
        blocking(300, false),
        blocking(300, false),
        // It is at its memory limit.
        blocking(300, true),
        QueueSample {
            leader: QueueLeader::Remote(2),
            ..blocking(5_300, true)
        },
        blocking(0, false),
    ]);
    let range = Some(range(&statistics, 60, 5));
    let history = Readings::of(statistics.blocked(QUEUE), range).details(BLOCKED, range);
    assert_eq!(values(&history), [5_300, 5_300, 5_300, 300, 300, 0]);
}

#[test]
fn a_node_with_a_shorter_history_adds_no_rate_before_its_start() {
    let old = sampled([0, 10, 20, 30].map(|published| queue(published, 0)));
    let young = sampled([100, 105].map(|published| queue(published, 0)));
    let read = |node: &Statistics| Readings::of(node.queue(QUEUE), Some(range(node, 60, 5)));
    let mut sum = read(&young);
    sum.add(&read(&old));
    let history = sum.details(PUBLISHED, Some(range(&young, 60, 5)));
    assert_eq!(values(&history), [135, 120, 110, 100]);
    assert_eq!((sum.value(PUBLISHED), history.rate), (135, 3.0));
}
