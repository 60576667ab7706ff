//! Prometheus metrics: a valid text format for any resource name, and the expected samples.

use std::collections::{BTreeMap, BTreeSet};

use integration_tests::http::Http;
use integration_tests::request::exchange_delete;
use integration_tests::{
    ConsumerSpec, ExchangeSpec, Publication, QueueSpec, Vhost, conformance_in_vhost, expect_soon,
};

/// One sample of a text in the exposition format.
#[derive(Clone, Debug, PartialEq, PartialOrd)]
struct Sample {
    name: String,
    labels: BTreeMap<String, String>,
    value: f64,
}

/// Reads the text format of Prometheus, strictly.
// https://prometheus.io/docs/instrumenting/exposition_formats/
#[track_caller]
fn parse(text: &str) -> Vec<Sample> {
    let mut types = BTreeSet::new();
    let mut seen = BTreeSet::new();
    let mut samples = Vec::new();
    for line in text.lines().filter(|line| !line.is_empty()) {
        if let Some(comment) = line.strip_prefix('#') {
            let mut words = comment.split_whitespace();
            if words.next() == Some("TYPE") {
                assert!(types.insert(words.next()), "duplicate TYPE line: {line}");
            }
            continue;
        }
        let sample = sample(line).unwrap_or_else(|| panic!("invalid sample: {line}"));
        let identity = (sample.name.clone(), sample.labels.clone());
        assert!(seen.insert(identity), "duplicate sample: {line}");
        samples.push(sample);
    }
    samples
}

fn is_name(text: &str) -> bool {
    let is_name_char = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == ':';
    text.starts_with(|c: char| is_name_char(c) && !c.is_ascii_digit())
        && text.chars().all(is_name_char)
}

/// Parses one line: a name, optional labels and a value.
fn sample(line: &str) -> Option<Sample> {
    let name_end = line.find(['{', ' '])?;
    let (name, rest) = line.split_at(name_end);
    let (labels, value) = match rest.strip_prefix('{') {
        Some(rest) => labels(rest)?,
        None => (BTreeMap::new(), rest),
    };
    let value = value.split_whitespace().next()?.parse().ok()?;
    let name = name.to_owned();
    is_name(&name).then_some(Sample {
        name,
        labels,
        value,
    })
}

/// Parses labels up to the closing brace, refusing duplicates. Also returns the remaining text.
fn labels(text: &str) -> Option<(BTreeMap<String, String>, &str)> {
    let mut labels = BTreeMap::new();
    let mut rest = text;
    loop {
        if let Some(after) = rest.strip_prefix('}') {
            return Some((labels, after));
        }
        let (name, quoted) = rest.split_once("=\"")?;
        let (value, after) = unquoted(quoted)?;
        let is_first = labels.insert(name.to_owned(), value).is_none();
        if !is_name(name) || !is_first {
            return None;
        }
        rest = after.trim_prefix(',');
    }
}

/// Parses a label value up to its closing quote. Also returns the remaining text.
fn unquoted(text: &str) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut letters = text.char_indices();
    while let Some((at, letter)) = letters.next() {
        match letter {
            '"' => return Some((value, &text[at + 1..])),
            '\\' => value.push(match letters.next()?.1 {
                'n' => '\n',
                letter @ ('"' | '\\') => letter,
                _ => return None,
            }),
            letter => value.push(letter),
        }
    }
    None
}

#[track_caller]
fn scrape(metrics: Http, path: &str) -> Vec<Sample> {
    let answer = metrics.request("GET", path).as_nobody().send();
    assert_eq!(answer.status, 200, "{path}");
    let content_type = answer.header("content-type").unwrap_or_default();
    assert!(
        content_type.starts_with("text/plain"),
        "{path}: {content_type}"
    );
    let samples = parse(&answer.text);
    assert!(!samples.is_empty(), "{path} has no sample: {answer:?}");
    samples
}

const NAMES: [&str; 4] = ["with \"quotes\"", "back\\slash", "žena", "plain"];

/// Declares queues with unusual names. One has a consumer with an unacked message.
fn fill(vhost: &Vhost<'_>) -> integration_tests::Channel {
    let channel = vhost.channel();
    for queue in NAMES {
        channel.declare(&QueueSpec::durable(queue));
    }
    channel.declare(&QueueSpec::quorum("quorum"));
    channel.put_all("plain", ["a", "b", "c"]);
    channel.put_all("quorum", ["a"]);
    channel.prefetch(1);
    channel.consume(&ConsumerSpec::of("plain"));
    channel.expect_delivery();
    channel
}

#[test]
fn every_endpoint_passes_a_strict_parser() {
    conformance_in_vhost(|vhost| {
        let Some(metrics) = vhost.ctx.metrics("every_endpoint_passes_a_strict_parser") else {
            return;
        };
        let _channel = fill(vhost);
        for path in [
            "/metrics",
            "/metrics/per-object",
            "/metrics/memory-breakdown",
            "/metrics/detailed?family=queue_coarse_metrics&family=queue_consumer_count",
            "/metrics/detailed?family=queue_metrics&family=channel_metrics&\
             family=connection_metrics&family=queue_exchange_metrics",
            "/metrics/detailed?family=queue_metrics&family=queue_consumer_count&\
             family=queue_coarse_metrics&family=connection_metrics&family=connection_coarse_metrics&\
             family=queue_metrics",
            "/metrics/detailed?family=vhost_status&family=exchange_names&family=exchange_bindings",
            "/metrics/detailed?family=ra_metrics&family=node_metrics&family=auth_attempt_metrics",
        ] {
            scrape(metrics, path);
        }
    });
}

#[test]
fn names_are_preserved_in_labels() {
    conformance_in_vhost(|vhost| {
        let Some(metrics) = vhost.ctx.metrics("names_are_preserved_in_labels") else {
            return;
        };
        let _channel = fill(vhost);
        let path = format!(
            "/metrics/detailed?family=queue_coarse_metrics&vhost={}",
            vhost.name
        );
        let wanted: BTreeSet<String> = NAMES
            .iter()
            .chain(&["quorum"])
            .map(|q| (*q).into())
            .collect();
        expect_soon("queues in labels", &wanted, || {
            let samples = scrape(metrics, &path).into_iter();
            samples
                .filter_map(|sample| sample.labels.get("queue").cloned())
                .collect()
        });
    });
}

#[test]
fn a_queue_has_samples_of_its_messages() {
    conformance_in_vhost(|vhost| {
        let Some(metrics) = vhost.ctx.metrics("a_queue_has_samples_of_its_messages") else {
            return;
        };
        let _channel = fill(vhost);
        let path = format!(
            "/metrics/detailed?family=queue_coarse_metrics&family=queue_consumer_count&vhost={}",
            vhost.name
        );
        let names = [
            "queue_messages_ready",
            "queue_messages_unacked",
            "queue_messages",
            "queue_consumers",
        ];
        expect_soon(
            "samples of the queue",
            &vec![Some(2.0), Some(1.0), Some(3.0), Some(1.0)],
            || {
                let samples = scrape(metrics, &path);
                let of = |name: &&str| {
                    let name = format!("rabbitmq_detailed_{name}");
                    let mut samples = samples.iter();
                    let found = samples.find(|sample| {
                        sample.name == name
                            && sample
                                .labels
                                .get("queue")
                                .is_some_and(|queue| queue == "plain")
                    });
                    found.map(|sample| sample.value)
                };
                names.iter().map(of).collect()
            },
        );
    });
}

#[test]
fn every_endpoint_carries_what_dashboards_join_on() {
    conformance_in_vhost(|vhost| {
        let Some(metrics) = vhost
            .ctx
            .metrics("every_endpoint_carries_what_dashboards_join_on")
        else {
            return;
        };
        for path in [
            "/metrics",
            "/metrics/per-object",
            "/metrics/detailed?family=node_metrics",
        ] {
            let samples = scrape(metrics, path);
            for (name, label) in [
                ("rabbitmq_build_info", "rabbitmq_version"),
                ("rabbitmq_identity_info", "rabbitmq_cluster"),
                ("rabbitmq_identity_info", "rabbitmq_node"),
            ] {
                let found = samples.iter().find(|sample| sample.name == name);
                let found = found.unwrap_or_else(|| panic!("{path} has no {name}"));
                assert!(found.labels.contains_key(label), "{path}: {found:?}");
            }
        }
    });
}

#[test]
fn every_family_of_queues_reports_their_types() {
    conformance_in_vhost(|vhost| {
        let Some(metrics) = vhost
            .ctx
            .metrics("every_family_of_queues_reports_their_types")
        else {
            return;
        };
        let _channel = fill(vhost);
        for family in [
            "queue_metrics",
            "queue_coarse_metrics",
            "queue_consumer_count",
        ] {
            let path = format!("/metrics/detailed?family={family}&vhost={}", vhost.name);
            expect_soon(family, &Some("rabbit_quorum_queue".to_owned()), || {
                let samples = scrape(metrics, &path);
                let mut types = samples.iter().filter(|sample| {
                    let queue = sample.labels.get("queue").map(String::as_str);
                    sample.name == "rabbitmq_detailed_queue_info" && queue == Some("quorum")
                });
                types.next()?.labels.get("queue_type").cloned()
            });
        }
    });
}

#[test]
fn aggregated_metrics_have_no_queue_label() {
    conformance_in_vhost(|vhost| {
        let Some(metrics) = vhost.ctx.metrics("aggregated_metrics_have_no_queue_label") else {
            return;
        };
        let _channel = fill(vhost);
        let samples = scrape(metrics, "/metrics");
        let named = samples
            .iter()
            .find(|sample| sample.labels.contains_key("queue"));
        assert_eq!(named, None);
        let of = |name: &str| samples.iter().filter(|sample| sample.name == name).count();
        for name in [
            "rabbitmq_queue_messages_ready",
            "rabbitmq_connections",
            "rabbitmq_queues",
            "rabbitmq_exchange_messages_confirmed_total",
            "process_start_time_seconds",
        ] {
            assert_eq!(of(name), 1, "{name}");
        }
    });
}

// Counters must never decrease, or rates would jump whenever a queue is deleted.
#[test]
fn totals_do_not_fall_when_resources_are_deleted() {
    conformance_in_vhost(|vhost| {
        let Some(metrics) = vhost
            .ctx
            .metrics("totals_do_not_fall_when_resources_are_deleted")
        else {
            return;
        };
        let channel = vhost.channel();
        channel.declare_exchange(&ExchangeSpec::durable("in", "fanout"));
        channel.declare(&QueueSpec::durable("q"));
        channel.bind("q", "in", "");
        for _ in 0..50 {
            channel.publish(&Publication::new("in", "", "a"));
        }
        while let Some(got) = channel.get("q") {
            channel.ack(&got);
        }
        channel.sync();
        let sums = || -> BTreeMap<String, f64> {
            let samples = scrape(metrics, "/metrics").into_iter();
            let totals = samples.filter(|sample| {
                let of_queues = sample.name.starts_with("rabbitmq_queue_");
                let is_sum = of_queues || sample.name.starts_with("rabbitmq_exchange_");
                is_sum && sample.name.ends_with("_total") && sample.labels.is_empty()
            });
            totals.map(|sample| (sample.name, sample.value)).collect()
        };
        let before = sums();
        assert!(before.len() > 8, "{before:?}");
        channel.delete("q");
        channel.call(&exchange_delete("in"));
        for (name, now) in sums() {
            assert!(
                before.get(&name).is_none_or(|sum| *sum <= now),
                "{name} fell to {now}"
            );
        }
    });
}

#[test]
fn a_family_that_is_unknown_adds_nothing() {
    conformance_in_vhost(|vhost| {
        let Some(metrics) = vhost.ctx.metrics("a_family_that_is_unknown_adds_nothing") else {
            return;
        };
        let samples = scrape(metrics, "/metrics/detailed?family=bogus");
        let names: BTreeSet<&str> = samples.iter().map(|sample| sample.name.as_str()).collect();
        // RabbitMQ's exporter measures itself as well.
        let ours = |name: &&&str| name.starts_with("rabbitmq_") && !name.ends_with("_info");
        let more = names.iter().find(ours);
        assert_eq!(more, None);
    });
}

#[test]
fn the_root_of_the_metrics_listener_is_404() {
    conformance_in_vhost(|vhost| {
        let Some(metrics) = vhost.ctx.metrics("the_root_of_the_metrics_listener_is_404") else {
            return;
        };
        assert_eq!(metrics.request("GET", "/").as_nobody().send().status, 404);
    });
}

// rabbitmq: a channel's message counts are reported per queue and per exchange.
#[test]
fn traffic_is_reported_by_exchange_and_by_queue() {
    conformance_in_vhost(|vhost| {
        let Some(metrics) = vhost
            .ctx
            .metrics("traffic_is_reported_by_exchange_and_by_queue")
        else {
            return;
        };
        let channel = vhost.connect().channel(1);
        for queue in ["a", "b"] {
            channel.declare(&QueueSpec::durable(queue));
            channel.bind(queue, "amq.fanout", "");
        }
        channel.confirm_select();
        for _ in 0..3 {
            assert!(channel.publish_confirmed(&Publication::new("amq.fanout", "", "x")));
        }
        channel.consume(&ConsumerSpec::of("a"));
        let deliveries = channel.expect_deliveries(3);
        channel.ack(&deliveries[0]);
        channel.sync();
        let exchange = ("exchange", "amq.fanout");
        let expected = [
            ("channel_messages_published_total", vec![exchange], 3.0),
            ("channel_messages_confirmed_total", vec![exchange], 3.0),
            (
                "channel_messages_delivered_ack_total",
                vec![("queue", "a")],
                3.0,
            ),
            ("channel_messages_acked_total", vec![("queue", "a")], 1.0),
            ("exchange_messages_confirmed_total", vec![exchange], 3.0),
            (
                "queue_messages_published_total",
                vec![exchange, ("queue", "b")],
                3.0,
            ),
            (
                "queue_exchange_messages_published_total",
                vec![exchange, ("queue", "b")],
                3.0,
            ),
        ];
        let families = "family=channel_exchange_metrics&family=channel_queue_metrics\
                        &family=channel_queue_exchange_metrics&family=exchange_metrics\
                        &family=queue_exchange_metrics";
        for (path, prefix) in [
            ("/metrics/per-object".to_owned(), "rabbitmq_"),
            (
                format!("/metrics/detailed?{families}"),
                "rabbitmq_detailed_",
            ),
        ] {
            for (name, labels, count) in &expected {
                let name = format!("{prefix}{name}");
                let read_values = || {
                    let samples = scrape(metrics, &path);
                    let wanted = samples.iter().filter(|sample| {
                        let has = |(key, value): &(&str, &str)| {
                            sample.labels.get(*key).is_some_and(|own| own == value)
                        };
                        let is_here = sample.labels.values().any(|value| *value == vhost.name);
                        sample.name == name && is_here && labels.iter().all(has)
                    });
                    wanted.map(|sample| sample.value).collect::<Vec<_>>()
                };
                expect_soon(&format!("{name} {labels:?}"), &vec![*count], read_values);
            }
        }
    });
}
