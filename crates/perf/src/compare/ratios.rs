//! The statistics of a comparison: the median, minimum and maximum of each metric, and the
//! per-round ratios of the first target to each other target.

use serde::Serialize;

use super::TargetResult;
use crate::report::{RunReport, round};
use crate::stats::Percentiles;

/// A metric of a run that is compared between targets.
#[derive(Clone, Copy)]
pub(super) struct Metric {
    pub(super) name: &'static str,
    pub(super) unit: &'static str,
    read: fn(&RunReport) -> Option<f64>,
}

fn positive(number: f64) -> Option<f64> {
    (number > 0.0).then_some(number)
}

fn of(percentiles: Option<Percentiles>, pick: fn(&Percentiles) -> f64) -> Option<f64> {
    percentiles.as_ref().map(pick)
}

pub(super) const METRICS: &[Metric] = &[
    Metric {
        name: "published",
        unit: "/s",
        read: |report| positive(report.publish_rate),
    },
    Metric {
        name: "confirmed",
        unit: "/s",
        read: |report| positive(report.confirm_rate),
    },
    Metric {
        name: "consumed",
        unit: "/s",
        read: |report| positive(report.consume_rate),
    },
    Metric {
        name: "rounds",
        unit: "/s",
        read: |report| positive(report.churn_rate),
    },
    Metric {
        name: "broker CPU",
        unit: "µs/message",
        read: |report| report.broker.cpu_us_per_message.and_then(positive),
    },
    Metric {
        name: "broker RSS, peak",
        unit: "MiB",
        read: |report| {
            let bytes = report.broker.rss_peak_bytes?;
            Some(round(bytes as f64 / 1_048_576.0, 1))
        },
    },
    Metric {
        name: "fsyncs",
        unit: "",
        read: |report| report.broker.fsyncs.map(|count| count as f64),
    },
    Metric {
        name: "latency p50",
        unit: "µs",
        read: |report| of(report.latency_us, |us| us.p50),
    },
    Metric {
        name: "latency p99",
        unit: "µs",
        read: |report| of(report.latency_us, |us| us.p99),
    },
    Metric {
        name: "latency p99.9",
        unit: "µs",
        read: |report| of(report.latency_us, |us| us.p999),
    },
    Metric {
        name: "confirm p50",
        unit: "µs",
        read: |report| of(report.confirm_latency_us, |us| us.p50),
    },
    Metric {
        name: "confirm p99",
        unit: "µs",
        read: |report| of(report.confirm_latency_us, |us| us.p99),
    },
    Metric {
        name: "round p50",
        unit: "µs",
        read: |report| of(report.churn_latency_us, |us| us.p50),
    },
    Metric {
        name: "round p99",
        unit: "µs",
        read: |report| of(report.churn_latency_us, |us| us.p99),
    },
    Metric {
        name: "tool CPU",
        unit: "µs/message",
        read: |report| report.tool.cpu_us_per_message.and_then(positive),
    },
];

/// The median, minimum and maximum over the rounds.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Spread {
    pub(crate) median: f64,
    pub(crate) min: f64,
    pub(crate) max: f64,
}

impl Spread {
    pub(super) fn of(numbers: &[f64]) -> Option<Self> {
        let mut sorted = numbers.to_vec();
        sorted.sort_by(f64::total_cmp);
        let middle = sorted.len() / 2;
        let upper = *sorted.get(middle)?;
        let median = if sorted.len() % 2 == 1 {
            upper
        } else {
            f64::midpoint(sorted[middle - 1], upper)
        };
        Some(Self {
            median,
            min: *sorted.first()?,
            max: *sorted.last()?,
        })
    }
}

/// One metric across all targets.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct MetricComparison {
    pub(crate) figure: &'static str,
    pub(crate) unit: &'static str,
    /// In the order of the targets; `None` if no round has the metric.
    pub(crate) targets: Vec<Option<Spread>>,
    /// The first target's value divided by another's in the same round, in the order of the other
    /// targets.
    pub(crate) ratios: Vec<Option<Spread>>,
}

/// Compares the targets in every metric that at least one of them has.
pub(super) fn compare(results: &[TargetResult]) -> Vec<MetricComparison> {
    METRICS
        .iter()
        .map(|figure| compare_metric(figure, results))
        .filter(|comparison| comparison.targets.iter().any(Option::is_some))
        .collect()
}

fn compare_metric(figure: &Metric, results: &[TargetResult]) -> MetricComparison {
    let numbers: Vec<Vec<Option<f64>>> = results
        .iter()
        .map(|target| {
            let rounds = target.completed_rounds();
            rounds
                .into_iter()
                .map(|report| report.and_then(figure.read))
                .collect()
        })
        .collect();
    let spread = |rounds: &Vec<Option<f64>>| {
        let present: Vec<f64> = rounds.iter().copied().flatten().collect();
        Spread::of(&present)
    };
    let ratios = match numbers.split_first() {
        Some((first, others)) => others
            .iter()
            .map(|other| Spread::of(&pairwise(first, other)))
            .collect(),
        None => Vec::new(),
    };
    MetricComparison {
        figure: figure.name,
        unit: figure.unit,
        targets: numbers.iter().map(spread).collect(),
        ratios,
    }
}

/// Returns the ratios for the rounds that both targets completed.
fn pairwise(first: &[Option<f64>], other: &[Option<f64>]) -> Vec<f64> {
    first
        .iter()
        .zip(other)
        .filter_map(|(first, other)| first.zip(*other))
        .filter(|(_, other)| *other != 0.0)
        .map(|(first, other)| round(first / other, 4))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spread_has_the_median_minimum_and_maximum() {
        let spread = |numbers: &[f64]| Spread::of(numbers).map(|s| (s.median, s.min, s.max));
        assert_eq!(spread(&[3.0, 1.0, 2.0]), Some((2.0, 1.0, 3.0)));
        assert_eq!(spread(&[4.0, 1.0, 2.0, 3.0]), Some((2.5, 1.0, 4.0)));
        assert_eq!(spread(&[7.0]), Some((7.0, 7.0, 7.0)));
        assert_eq!(spread(&[]), None);
    }

    #[test]
    fn ratios_are_taken_round_by_round_and_skip_failed_rounds() {
        let first = [Some(10.0), Some(20.0), None, Some(5.0)];
        let other = [Some(5.0), None, Some(1.0), Some(10.0)];
        assert_eq!(pairwise(&first, &other), [2.0, 0.5]);
        assert!(pairwise(&[Some(1.0)], &[Some(0.0)]).is_empty());
    }
}
