//! Describes what declaring one policy replaces.

use management_api::{Client, ClientError, PlannedChange, PolicyNames, PolicyPlan};
use serde_json::{Value, json};

use super::plan::{fields_that_differ, format_setting};
use super::rabbitmq::normalize;
use crate::commands::consent::consequence_line;
use crate::failure::is_not_found;

/// The number of queues, and of exchanges, among which the listed ones are chosen.
const FETCHED_MAX: usize = 10_000;
/// The number of objects that are listed.
const LISTED_MAX: usize = 10;

/// The effect of declaring a policy.
pub(crate) struct Change {
    /// Whether the broker already has the same policy.
    pub(crate) is_unchanged: bool,
    /// Whether stored messages would be destroyed, or why the broker has made no plan.
    pub(crate) is_loss: Result<bool, ClientError>,
    /// A line for each field that is replaced, each object that changes, and each consequence.
    pub(crate) details: Vec<String>,
}

impl Change {
    /// Asks what a `PUT` of `policy` to `path` would change.
    pub(crate) fn preview(
        client: &Client,
        path: &str,
        policy: &Value,
    ) -> Result<Self, ClientError> {
        let present = match client.get(path) {
            Ok(present) => normalize(&present),
            Err(error) if is_not_found(&error) => Value::Null,
            Err(error) => return Err(error),
        };
        let mut details: Vec<String> = fields_that_differ(&present, policy)
            .into_iter()
            .map(|(field, from, to)| format!("{field}: {from} -> {to}"))
            .collect();
        // RabbitMQ has no plans, and the `PUT` reports an invalid policy.
        let plan = client.post(&format!("{path}/plan?limit={FETCHED_MAX}"), policy);
        let plan = plan.map(|own| serde_json::from_value::<PolicyPlan>(own).ok());
        if let Ok(Some(plan)) = &plan {
            details.extend(plan_lines(plan));
        }
        Ok(Self {
            is_unchanged: present == *policy,
            is_loss: plan.map(|own| {
                own.iter()
                    .flat_map(|own| &own.consequences)
                    .any(|own| own.is_loss)
            }),
            details,
        })
    }
}

/// Lists the objects that a plan changes, and its consequences.
pub(crate) fn plan_lines(plan: &PolicyPlan) -> Vec<String> {
    let mut lines = object_lines(plan);
    lines.extend(
        plan.consequences
            .iter()
            .take(LISTED_MAX)
            .map(consequence_line),
    );
    if plan.consequence_count > LISTED_MAX {
        lines.push(format!("and {} more", plan.consequence_count - LISTED_MAX));
    }
    lines
}

/// Lists the objects that change, starting with those that lose a policy.
fn object_lines(plan: &PolicyPlan) -> Vec<String> {
    let queues = plan.queues.iter().map(|queue| ("queue", queue));
    let exchanges = plan.exchanges.iter().map(|exchange| ("exchange", exchange));
    let mut objects: Vec<_> = queues.chain(exchanges).collect();
    let is_kept = |names: &PolicyNames| names.from.is_none() || names.from == names.to;
    objects.sort_by_key(|(_, object)| is_kept(&object.policy) && is_kept(&object.operator_policy));
    let listed = objects.into_iter().take(LISTED_MAX);
    let mut lines: Vec<String> = listed
        .map(|(kind, object)| object_line(kind, object))
        .collect();
    let total = plan.queue_count + plan.exchange_count;
    if total > LISTED_MAX {
        lines.push(format!("and {} more", total - LISTED_MAX));
    }
    lines
}

fn object_line(kind: &str, object: &PlannedChange) -> String {
    let mut parts = Vec::new();
    let mut add = |field: &str, from: &Value, to: &Value| {
        if from != to {
            parts.push(format!(
                "{field} {} -> {}",
                format_setting(field, from),
                format_setting(field, to)
            ));
        }
    };
    let (policy, operator) = (&object.policy, &object.operator_policy);
    add("policy", &json!(policy.from), &json!(policy.to));
    add(
        "operator policy",
        &json!(operator.from),
        &json!(operator.to),
    );
    for value in &object.values {
        add(&value.field, &value.from, &value.to);
    }
    if parts.is_empty() {
        parts.push("its settings keep their values".to_owned());
    }
    format!("{kind} '{}': {}", object.name, parts.join(", "))
}
