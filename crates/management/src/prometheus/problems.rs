//! Metrics of the current problems that this node has found.

use std::collections::HashMap;

use management_api::Problem;

use super::exposition::Exposition;
use super::exposition::MetricType::Gauge;
use super::scope::Scope;
use crate::diagnosis::problems::local_findings;
use crate::findings::{Condition, Finding, Kind};
use crate::state::Api;

/// The most objects that are named for one kind and severity, which bounds the number of series.
const NAMED_MAX: usize = 10;

pub(super) fn write(api: &Api, scope: &Scope, out: &mut Exposition) {
    let findings = local_findings(api);
    let mut counts: HashMap<(Kind, &str), u64> = HashMap::new();
    for finding in findings.iter() {
        let key = (finding.condition.kind(), finding.severity());
        *counts.entry(key).or_default() += 1;
    }
    let help = "Current problems that this node has found.";
    for &kind in Kind::ALL {
        for severity in [Problem::CRITICAL, Problem::WARNING] {
            let labels = [("kind", kind.name()), ("severity", severity)];
            let count = counts.get(&(kind, severity)).copied().unwrap_or(0);
            out.add(Gauge, "sluicemq_problems", help, &labels, count);
        }
    }
    write_objects(&findings, out);
    let name = "sluicemq_queue_problems";
    let help = "Current problems of queues that this node has found.";
    let mut total = 0_u64;
    for finding in findings.iter() {
        let Some(record) = finding.condition.queue() else {
            continue;
        };
        total += 1;
        if !scope.is_aggregated() {
            let labels = [
                ("vhost", record.vhost.as_str()),
                ("queue", record.name.as_str()),
                ("kind", finding.condition.kind().name()),
            ];
            out.add(Gauge, name, help, &labels, 1_u64);
        }
    }
    if scope.is_aggregated() {
        out.add(Gauge, name, help, &[], total);
    }
}

/// Names the queues and exchanges with the oldest problems, so that alerts can do so without the
/// metrics of every object.
fn write_objects(findings: &[Finding], out: &mut Exposition) {
    let metric = "sluicemq_problem_objects";
    let help = "The queues and exchanges with the oldest problems of each kind and severity.";
    out.declare(Gauge, metric, help);
    let mut counts: HashMap<(Kind, &str), usize> = HashMap::new();
    for finding in findings {
        let (kind, severity) = (finding.condition.kind(), finding.severity());
        let count = counts.entry((kind, severity)).or_default();
        let mut add = |vhost: &str, label: &'static str, name: &str| {
            *count += 1;
            if *count <= NAMED_MAX {
                let labels = [
                    ("kind", kind.name()),
                    ("severity", severity),
                    ("vhost", vhost),
                    (label, name),
                ];
                out.add(Gauge, metric, help, &labels, 1_u64);
            }
        };
        match &finding.condition {
            Condition::Queue(queue, _) => add(queue.vhost.as_str(), "queue", queue.name.as_str()),
            Condition::Drops(drops) if drops.is_delayed_exchange => {
                add(drops.vhost.as_str(), "exchange", drops.name.as_str());
            }
            Condition::Drops(drops) => add(drops.vhost.as_str(), "queue", drops.name.as_str()),
            Condition::Unroutable(exchange, _) => {
                add(exchange.vhost.as_str(), "exchange", exchange.name.as_str());
            }
            other => {
                for queue in other.unavailable_queues() {
                    add(queue.vhost.as_str(), "queue", queue.name.as_str());
                }
            }
        }
    }
}
