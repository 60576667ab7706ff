//! Writes the Prometheus text format. Families appear in the order of their first sample. Each has
//! one `TYPE` and one `HELP` line, followed by all its samples.
//!
//! The crate `prometheus-client` cannot write RabbitMQ's names. It appends `_total` to every
//! counter, and RabbitMQ has counters without it, such as `rabbitmq_raft_term`.
// prometheus: exposition formats, text-based format

use std::collections::HashMap;
use std::fmt::{Display, Write};

use super::audience::Audience;
use super::table::Metric;

pub(super) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Tells the operator of an untrusted scraper why series are missing.
const PUBLIC_NOTICE: &str =
    "# Names are left out, because management.metrics_trusted_networks lacks this address.\n";

/// The type of a metric family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MetricType {
    Counter,
    Gauge,
    Histogram,
    Untyped,
}

impl MetricType {
    fn name(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
            Self::Untyped => "untyped",
        }
    }
}

/// Label names and values, in output order.
pub(super) type Labels<'a> = &'a [(&'a str, &'a str)];

/// A scrape response under construction. It leaves out the samples that its audience may not see.
#[derive(Debug)]
pub(super) struct Exposition {
    audience: Audience,
    families: Vec<Family>,
    by_name: HashMap<String, usize>,
    /// Reused to join prefixes and names, so that a sample needs no allocation.
    name_buffer: String,
}

#[derive(Debug)]
struct Family {
    head: String,
    samples: String,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum SampleValue {
    Integer(u64),
    Float(f64),
}

/// A value of a metric: a number, or an `Option` for a sample that can be absent.
pub(super) trait MetricValue {
    fn sample(self) -> Option<SampleValue>;
}

impl MetricValue for u64 {
    fn sample(self) -> Option<SampleValue> {
        Some(SampleValue::Integer(self))
    }
}

impl MetricValue for usize {
    fn sample(self) -> Option<SampleValue> {
        (self as u64).sample()
    }
}

impl MetricValue for f64 {
    fn sample(self) -> Option<SampleValue> {
        // An empty sum is -0.0, and adding zero removes its sign.
        Some(SampleValue::Float(self + 0.0))
    }
}

impl<V: MetricValue> MetricValue for Option<V> {
    fn sample(self) -> Option<SampleValue> {
        self?.sample()
    }
}

impl Exposition {
    pub(super) fn new(audience: Audience) -> Self {
        Self {
            audience,
            families: Vec::new(),
            by_name: HashMap::new(),
            name_buffer: String::new(),
        }
    }

    /// Adds a sample, unless the value is `None`. The first sample of a family creates the family.
    pub(super) fn add(
        &mut self,
        kind: MetricType,
        name: &str,
        help: &str,
        labels: Labels<'_>,
        value: impl MetricValue,
    ) {
        if let Some(number) = value.sample().filter(|_| self.audience.sees(labels)) {
            let family = self.family(kind, name, help);
            write_sample(&mut family.samples, name, labels, number);
        }
    }

    /// Adds a family that may have no samples.
    pub(super) fn declare(&mut self, kind: MetricType, name: &str, help: &str) {
        self.family(kind, name, help);
    }

    /// Adds one object's sample of each metric in `table`, with `prefix` before the metric's name.
    pub(super) fn add_table<T, V: MetricValue>(
        &mut self,
        prefix: &str,
        table: &[Metric<T, V>],
        labels: Labels<'_>,
        object: &T,
    ) {
        let mut name = std::mem::take(&mut self.name_buffer);
        for metric in table {
            name.clear();
            name.extend([prefix, metric.name]);
            let value = (metric.value)(object);
            self.add(metric.kind, &name, metric.help, labels, value);
        }
        self.name_buffer = name;
    }

    /// Adds a histogram. `classes` holds each bucket's upper bound and its own count, which is not
    /// cumulative. `above` counts the values beyond the last bound.
    pub(super) fn add_histogram(
        &mut self,
        name: &str,
        help: &str,
        labels: Labels<'_>,
        classes: &[(impl Display, u64)],
        above: u64,
        sum: SampleValue,
    ) {
        if !self.audience.sees(labels) {
            return;
        }
        let samples = &mut self.family(MetricType::Histogram, name, help).samples;
        let bucket = format!("{name}_bucket");
        let bounded = classes
            .iter()
            .map(|(bound, count)| (bound.to_string(), *count));
        let mut cumulative = 0;
        for (bound, count) in bounded.chain([("+Inf".to_owned(), above)]) {
            cumulative += count;
            let labels = [labels, &[("le", &bound)]].concat();
            write_sample(samples, &bucket, &labels, SampleValue::Integer(cumulative));
        }
        let count = SampleValue::Integer(cumulative);
        write_sample(samples, &format!("{name}_count"), labels, count);
        write_sample(samples, &format!("{name}_sum"), labels, sum);
    }

    fn family(&mut self, kind: MetricType, name: &str, help: &str) -> &mut Family {
        let at = match self.by_name.get(name) {
            Some(at) => *at,
            None => {
                debug_assert!(!name.is_empty(), "a family has a name");
                let head = format!("# TYPE {name} {}\n# HELP {name} {help}\n", kind.name());
                self.families.push(Family {
                    head,
                    samples: String::new(),
                });
                self.by_name
                    .insert(name.to_owned(), self.families.len() - 1);
                self.families.len() - 1
            }
        };
        &mut self.families[at]
    }

    /// Returns the response body.
    pub(super) fn text(self) -> String {
        let bytes = self
            .families
            .iter()
            .map(|family| family.head.len() + family.samples.len());
        let mut text = String::with_capacity(bytes.sum());
        if self.audience == Audience::Public {
            text.push_str(PUBLIC_NOTICE);
        }
        for family in self.families {
            text.push_str(&family.head);
            text.push_str(&family.samples);
        }
        text
    }
}

fn write_sample(out: &mut String, name: &str, labels: Labels<'_>, number: SampleValue) {
    out.push_str(name);
    if !labels.is_empty() {
        out.push('{');
        for (at, (label, value)) in labels.iter().enumerate() {
            if at > 0 {
                out.push(',');
            }
            out.push_str(label);
            out.push_str("=\"");
            push_escaped(out, value);
            out.push('"');
        }
        out.push('}');
    }
    let written = match number {
        SampleValue::Integer(number) => writeln!(out, " {number}"),
        SampleValue::Float(number) => writeln!(out, " {number}"),
    };
    written.expect("a string takes any text");
}

fn push_escaped(out: &mut String, value: &str) {
    for character in value.chars() {
        match character {
            '\\' => out.push_str("\\\\"),
            '"' => out.push_str("\\\""),
            '\n' => out.push_str("\\n"),
            other => out.push(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_of_a_family_follow_one_type_and_help_line() {
        let mut out = Exposition::new(Audience::Trusted);
        out.add(MetricType::Gauge, "a", "First.", &[("q", "1")], 1_u64);
        out.add(MetricType::Counter, "b_total", "Second.", &[], 0.5);
        out.add(MetricType::Gauge, "a", "First.", &[("q", "2")], 2_u64);
        let expected = "# TYPE a gauge\n# HELP a First.\na{q=\"1\"} 1\na{q=\"2\"} 2\n\
                        # TYPE b_total counter\n# HELP b_total Second.\nb_total 0.5\n";
        assert_eq!(out.text(), expected);
    }

    #[test]
    fn the_public_sees_no_sample_with_an_unlisted_label() {
        let mut out = Exposition::new(Audience::Public);
        let named = [("kind", "k"), ("new_label", "shop")];
        out.add(MetricType::Gauge, "a", "First.", &named, 1_u64);
        let sum = SampleValue::Integer(1);
        out.add_histogram("b", "Second.", &named, &[(10, 1)], 0, sum);
        out.add(MetricType::Gauge, "c", "Third.", &named[..1], 2_u64);
        let rest = "# TYPE c gauge\n# HELP c Third.\nc{kind=\"k\"} 2\n";
        assert_eq!(out.text(), format!("{PUBLIC_NOTICE}{rest}"));
    }

    #[test]
    fn label_values_are_escaped() {
        let mut out = Exposition::new(Audience::Trusted);
        out.add(
            MetricType::Gauge,
            "a",
            "Odd names.",
            &[("q", "a\"b\\c\nd")],
            1_u64,
        );
        assert!(out.text().ends_with("a{q=\"a\\\"b\\\\c\\nd\"} 1\n"));
    }

    #[test]
    fn a_histogram_is_cumulative() {
        let mut out = Exposition::new(Audience::Trusted);
        out.add_histogram(
            "size",
            "Sizes.",
            &[("p", "x")],
            &[(10, 2), (100, 1)],
            4,
            SampleValue::Integer(999),
        );
        let samples: Vec<_> = out.text().lines().skip(2).map(str::to_owned).collect();
        let expected = [
            "size_bucket{p=\"x\",le=\"10\"} 2",
            "size_bucket{p=\"x\",le=\"100\"} 3",
            "size_bucket{p=\"x\",le=\"+Inf\"} 7",
            "size_count{p=\"x\"} 7",
            "size_sum{p=\"x\"} 999",
        ];
        assert_eq!(samples, expected);
    }
}
