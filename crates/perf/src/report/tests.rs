//! Tests of the report's JSON fields and of how its values are computed.

use super::*;
use crate::process::ProcessSample;
use crate::verify::Observation;

fn record(drain: DrainOutcome) -> RunRecord {
    let sample = |cpu_seconds| ProcessSample {
        cpu_seconds,
        rss_bytes: 1_000,
        io: None,
    };
    RunRecord {
        publish_began_ns: 1_000_000_000,
        consume_began_ns: 1_000_000_000,
        ended_ns: 3_500_000_000,
        seconds: Vec::new(),
        drain,
        stalled: false,
        outcomes: Vec::new(),
        error: None,
        broker: Some((sample(1.0), sample(1.5))),
        broker_rss_peak_bytes: 2_000,
        tool: Some((sample(0.0), sample(0.25))),
    }
}

fn tally() -> ConnectionStats {
    let mut tally = ConnectionStats::for_connections(1);
    tally.counts.published = 1_000;
    tally.counts.confirmed = 990;
    tally.counts.nacked = 10;
    tally.counts.consumed = 500;
    tally.counts.distinct = 500;
    tally.last.published_ns = 2_000_000_000;
    tally.last.confirmed_ns = 2_000_000_000;
    tally.last.consumed_ns = 3_000_000_000;
    tally.latency.record(5_000_000);
    tally
}

fn report(record: &RunRecord, tally: &ConnectionStats) -> RunReport {
    let lost = Observation {
        queue: 0,
        producer: 1,
        redelivered: false,
        sequence: 7,
    };
    RunReport::of(ReportInputs {
        record,
        stats: tally,
        reordered: 0,
        unanswered: 0,
        findings: Findings {
            lost: 490,
            lost_examples: vec![lost],
            ..Findings::default()
        },
        queues: &["q".to_owned()],
        unverifiable: None,
        copies: 1,
        broker: BrokerMetrics::default(),
        machine: Machine::detect(),
        threads: 1,
        options: String::new(),
        connections: 2,
    })
}

#[test]
fn the_names_that_scripts_rely_on_are_there() {
    let json = serde_json::to_value(report(&record(DrainOutcome::Idle), &tally())).unwrap();
    for name in [
        "publish_rate",
        "confirm_rate",
        "consume_rate",
        "published",
        "confirmed",
        "consumed",
        "lost",
        "duplicated",
        "reordered",
    ] {
        assert!(json[name].is_number(), "{name} is {}", json[name]);
    }
    for percentile in ["p50", "p90", "p99", "p999", "max"] {
        assert!(json["latency_us"][percentile].is_number(), "{percentile}");
    }
    assert!(json["confirm_latency_us"].is_null(), "nothing was timed");
    for part in ["broker", "tool", "machine"] {
        assert!(json[part].is_object(), "{part}");
    }
    assert!(json["machine"]["cores"].is_number());
    assert!(json["tool"]["version"].is_string());
    assert!(json["broker"]["product"].is_string());
}

#[test]
fn rates_count_until_the_last_event_and_costs_per_message() {
    let report = report(&record(DrainOutcome::Idle), &tally());
    assert!((report.publish_rate - 1_000.0).abs() < 0.1);
    assert!((report.confirm_rate - 990.0).abs() < 0.1);
    assert!((report.consume_rate - 250.0).abs() < 0.1);
    assert_eq!(report.broker.cpu_us_per_message, Some(1_000.0));
    assert_eq!(report.tool.cpu_percent, Some(10.0));
    assert_eq!(report.duration_seconds, 2.5);
}

#[test]
fn what_is_missing_after_silence_is_lost_and_named() {
    let report = report(&record(DrainOutcome::Idle), &tally());
    assert!(report.verified && report.has_findings());
    assert_eq!((report.lost, report.undrained), (490, 0));
    assert_eq!(report.lost_examples, ["q/1/7"]);
    assert!(run_text(&report).contains("lost 490"));
}

#[test]
fn what_is_missing_after_a_cut_is_undrained_and_nothing_is_verified() {
    let report = report(&record(DrainOutcome::TimedOut), &tally());
    assert!(!report.verified && !report.has_findings());
    assert_eq!((report.lost, report.undrained), (0, 490));
    assert!(run_text(&report).contains("not verified: the drain timed out"));
}

#[test]
fn aborted_run_reports_its_error_and_verifies_nothing() {
    let mut record = record(DrainOutcome::Idle);
    record.error = Some(amqp_client::ClientError::Dropped);
    let report = report(&record, &tally());
    assert!(!report.verified);
    assert!(report.fault.unwrap().contains("closed the socket"));
}

#[test]
fn report_notes_when_the_tool_was_the_bottleneck() {
    let mut record = record(DrainOutcome::Complete);
    record.tool = record.tool.map(|(before, after)| {
        let busy = ProcessSample {
            cpu_seconds: 2.5,
            ..after
        };
        (before, busy)
    });
    let text = run_text(&report(&record, &tally()));
    assert!(
        text.contains("the load generator was the bottleneck"),
        "{text}"
    );
}
