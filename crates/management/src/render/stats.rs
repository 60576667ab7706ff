//! Renders counters with their rates.

use broker::admin::TrafficCounts;
use broker_core::queue::QueueCounts;
use management_api::{ChurnRates, MessageStats};

use crate::statistics::{HistoryRange, Readings, TrafficSeries, traffic_values};

/// The indexes of the counters that make up `deliver_get`: deliveries and gets in both ack modes.
const DELIVER_GET: [usize; 4] = [4, 5, 6, 7];

/// Like [`message_stats`], for the current counters of a channel and its series.
pub(crate) fn message_stats_of(
    counts: &TrafficCounts,
    series: Option<&TrafficSeries>,
    history: Option<HistoryRange>,
) -> Option<MessageStats> {
    let values = traffic_values(counts, &QueueCounts::default());
    message_stats(&Readings::of(series, history).with_values(&values), history)
}

/// Renders message counters and rates. A group of related counters is omitted while all of them are
/// zero. Returns `None` if every group is omitted.
// rabbitmq: message_stats
pub(crate) fn message_stats(
    readings: &Readings,
    history: Option<HistoryRange>,
) -> Option<MessageStats> {
    let mut stats = MessageStats::default();
    let counter = |index: usize| {
        let details = readings.details(index, history);
        (Some(readings.value(index)), Some(details))
    };
    let sum = |indexes: &[usize]| -> u64 { indexes.iter().map(|at| readings.value(*at)).sum() };
    let published = sum(&[0]) > 0;
    if published {
        (stats.publish, stats.publish_details) = counter(0);
    }
    let confirmed = sum(&[1, 2, 3]) > 0;
    if confirmed {
        (stats.confirm, stats.confirm_details) = counter(1);
        (stats.return_unroutable, stats.return_unroutable_details) = counter(2);
        (stats.drop_unroutable, stats.drop_unroutable_details) = counter(3);
    }
    let consumed = sum(&DELIVER_GET) + sum(&[8, 9]) > 0;
    if consumed {
        (stats.deliver, stats.deliver_details) = counter(4);
        (stats.deliver_no_ack, stats.deliver_no_ack_details) = counter(5);
        (stats.get, stats.get_details) = counter(6);
        (stats.get_no_ack, stats.get_no_ack_details) = counter(7);
        (stats.get_empty, stats.get_empty_details) = counter(8);
        (stats.ack, stats.ack_details) = counter(9);
        (stats.redeliver, stats.redeliver_details) = counter(10);
        stats.deliver_get = Some(sum(&DELIVER_GET));
        stats.deliver_get_details = Some(readings.details_of_sum(&DELIVER_GET, history));
    }
    (published || confirmed || consumed).then_some(stats)
}

/// Returns the current rate of the `message_stats` counter with this name.
pub(crate) fn rate_of(series: Option<&TrafficSeries>, counter: &str) -> Option<f64> {
    let rate = |at: usize| series.map_or(0.0, |series| series.rate(at));
    Some(match counter {
        "deliver_get" => DELIVER_GET.into_iter().map(rate).sum(),
        "publish" => rate(0),
        "confirm" => rate(1),
        "return_unroutable" => rate(2),
        "drop_unroutable" => rate(3),
        "deliver" => rate(4),
        "deliver_no_ack" => rate(5),
        "get" => rate(6),
        "get_no_ack" => rate(7),
        "get_empty" => rate(8),
        "ack" => rate(9),
        "redeliver" => rate(10),
        _ => return None,
    })
}

/// Renders an exchange's message counters. Returns `None` before its first publish.
pub(crate) fn exchange_stats(
    readings: &Readings,
    history: Option<HistoryRange>,
) -> Option<MessageStats> {
    (readings.value(0) > 0).then(|| MessageStats {
        publish_in: Some(readings.value(0)),
        publish_in_details: Some(readings.details(0, history)),
        publish_out: Some(readings.value(1)),
        publish_out_details: Some(readings.details(1, history)),
        ..MessageStats::default()
    })
}

/// Renders connection, channel and queue churn.
pub(crate) fn churn(readings: &Readings, history: Option<HistoryRange>) -> ChurnRates {
    let rate = |counter| readings.details(counter, history);
    ChurnRates {
        connection_created: readings.value(0),
        connection_created_details: rate(0),
        connection_closed: readings.value(1),
        connection_closed_details: rate(1),
        channel_created: readings.value(2),
        channel_created_details: rate(2),
        channel_closed: readings.value(3),
        channel_closed_details: rate(3),
        queue_declared: readings.value(4),
        queue_declared_details: rate(4),
        queue_created: readings.value(5),
        queue_created_details: rate(5),
        queue_deleted: readings.value(6),
        queue_deleted_details: rate(6),
    }
}

#[cfg(test)]
mod tests {
    use management_api::Rate;

    use super::*;

    #[test]
    fn message_stats_are_absent_before_the_first_event_and_complete_by_group_after_it() {
        let unused = TrafficCounts::default();
        assert_eq!(message_stats_of(&unused, None, None), None);
        let counts = TrafficCounts {
            deliver: 2,
            get: 1,
            ..unused
        };
        let stats = message_stats_of(&counts, None, None).expect("events");
        assert_eq!(
            (stats.deliver_get, stats.ack, stats.publish),
            (Some(3), Some(0), None)
        );
        assert_eq!(stats.deliver_get_details, Some(Rate::default()));
    }
}
