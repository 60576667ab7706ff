//! Metrics of the current problems that this node has found.

use std::collections::HashMap;

use management_api::Problem;

use super::exposition::Exposition;
use super::exposition::MetricType::Gauge;
use super::scope::Scope;
use crate::diagnosis::problems::local_findings;
use crate::findings::Kind;
use crate::state::Api;

pub(super) fn write(api: &Api, scope: &Scope, out: &mut Exposition) {
    let findings = local_findings(api);
    let mut counts: HashMap<(Kind, &str), u64> = HashMap::new();
    for finding in findings.iter() {
        let key = (finding.condition.kind(), finding.severity());
        *counts.entry(key).or_default() += 1;
    }
    let help = "Current problems that this node has found.";
    for kind in Kind::ALL {
        for severity in [Problem::CRITICAL, Problem::WARNING] {
            let labels = [("kind", kind.name()), ("severity", severity)];
            let count = counts.get(&(kind, severity)).copied().unwrap_or(0);
            out.add(Gauge, "sluicemq_problems", help, &labels, count);
        }
    }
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
