//! Decides which classic queues become quorum queues.

use std::collections::BTreeSet;

use serde_json::Value;

use super::super::import::item;
use super::super::policies::Policies;
use super::super::queues::{self, Queue, QueueId, Queues};
use super::Report;

const CONVERTED: &str = "it becomes a quorum queue, with a delivery limit of 20 by default; an \
                         application that declares it must do so passively, or with x-queue-type \
                         quorum and without x-queue-mode and x-queue-version, or it gets error 406";

/// Returns the queues to convert, and reports them and the classic queues that cannot be converted.
pub(super) fn select(
    definitions: &Value,
    source: &Queues,
    target: &Queues,
    report: &mut Report,
) -> BTreeSet<QueueId> {
    let ordinary = Policies::ordinary(definitions);
    let operator = Policies::of_operator(definitions);
    let mut converted = BTreeSet::new();
    for (id, queue) in queues::moved(source).filter(|(_, queue)| queue.kind == "classic") {
        let policies = [
            (
                ordinary.named(&id.0, queue.policy.as_deref()),
                ordinary.matching(id, "quorum"),
            ),
            (
                operator.matching(id, "classic"),
                operator.matching(id, "quorum"),
            ),
        ];
        let obstacle = match target.get(id) {
            Some(ours) if ours.kind == "quorum" => None,
            Some(_) => Some("it exists here with another type".to_owned()),
            None => obstacle(queue, policies),
        };
        let reason = if let Some(obstacle) = obstacle {
            format!("it cannot become a quorum queue, because {obstacle}")
        } else {
            converted.insert(id.clone());
            CONVERTED.to_owned()
        };
        report.differences.push(item("queue", &id.0, &id.1, reason));
    }
    converted
}

/// Returns what a quorum queue would do differently. `policies` has the keys of the policy and of
/// the operator policy, each for the classic queue and for a quorum queue.
fn obstacle(queue: &Queue, policies: [(&Value, &Value); 2]) -> Option<String> {
    if !queue.is_durable {
        return Some("it is not durable".to_owned());
    }
    if queue.arguments.get("x-max-priority").is_some() {
        return Some("it has x-max-priority, which quorum queues refuse".to_owned());
    }
    let overflows = [&queue.arguments["x-overflow"], &policies[0].0["overflow"]];
    if overflows.iter().any(|mode| **mode == "reject-publish-dlx") {
        return Some(
            "quorum queues before 0.6.0 lack the overflow mode reject-publish-dlx".to_owned(),
        );
    }
    for (classic, quorum) in policies {
        for (key, value) in classic.as_object().into_iter().flatten() {
            // These only say how a classic queue is stored and placed.
            let is_obsolete = key.starts_with("ha-") || key.starts_with("queue-");
            if !is_obsolete && quorum.get(key.as_str()) != Some(value) {
                return Some(format!(
                    "it would lose the key {key} of its policy; make that policy apply to quorum \
                     queues, without queue-mode"
                ));
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::super::queues::id_of;
    use super::*;

    #[test]
    fn a_queue_is_converted_only_if_it_keeps_its_behaviour() {
        let policy = |name: &str, apply_to: &str, definition: Value| {
            json!({"vhost": "/", "name": name, "pattern": format!("^{name}$"),
                "apply-to": apply_to, "definition": definition})
        };
        let definitions = json!({"policies": [
            policy("mirrored", "all", json!({"ha-mode": "all", "max-length": 5})),
            policy("lazy", "all", json!({"queue-mode": "lazy", "max-length": 5})),
            policy("typed", "classic_queues", json!({"dead-letter-exchange": "x"})),
        ]});
        let queue = |name: &str, durable: bool, arguments: Value| {
            let json = json!({"vhost": "/", "name": name, "type": "classic", "policy": name,
                "durable": durable, "arguments": arguments});
            (id_of(&json), Queue::from_json(&json))
        };
        let source = Queues::from([
            queue("plain", true, json!({"x-queue-mode": "lazy"})),
            queue("mirrored", true, json!({})),
            queue("lazy", true, json!({})),
            queue("typed", true, json!({})),
            queue("transient", false, json!({})),
            queue("priority", true, json!({"x-max-priority": 5})),
            queue("full", true, json!({"x-overflow": "reject-publish-dlx"})),
            queue("existing", true, json!({})),
        ]);
        let target = Queues::from([queue("existing", true, json!({}))]);
        let mut report = Report::default();
        let converted = select(&definitions, &source, &target, &mut report);
        let names: Vec<&str> = converted.iter().map(|id| id.1.as_str()).collect();
        assert_eq!(names, ["mirrored", "plain"]);
        assert_eq!(report.differences.len(), source.len());
    }
}
