//! Finds the settings of the target in which applications will notice another behaviour.

use management_api::ImportItem;
use serde_json::Value;
use settings::rabbitmq_differences;

use crate::failure::Result;
use crate::untyped::string;

use super::super::brokers::Brokers;
use super::super::delivery_limits;
use super::super::import::item;
use super::super::queues::Queues;
use super::{CONFIGURATION, Report};

const DELIVERY_LIMIT: &str = "here quorum queues have a delivery limit by default, as in \
                              RabbitMQ 4; quorum.delivery_limit changes it";

pub(super) fn check(brokers: &Brokers, queues: &Queues, report: &mut Report) -> Result<()> {
    let source = &brokers.source;
    let ours = brokers.target.get(CONFIGURATION)?;
    if source.is_sluicemq() {
        let theirs = source.get(CONFIGURATION)?;
        report.differences.extend(differences(&ours, Some(&theirs)));
        return Ok(());
    }
    let version = string(&source.overview, "product_version");
    let mut found = differences(&ours, None);
    if !(ignores_nacks(version) && delivery_limits::is_any_set(brokers)?) {
        found.retain(|finding| finding.name != "quorum.delivery_limit_counts");
    }
    report.differences.extend(found);
    if version.starts_with("3.") && queues.values().any(|queue| queue.kind == "quorum") {
        let finding = item("queue_type", "", "quorum", DELIVERY_LIMIT);
        report.differences.push(finding);
    }
    Ok(())
}

/// Returns whether this release of RabbitMQ counts no nack, even towards a limit that is set.
fn ignores_nacks(version: &str) -> bool {
    let numbers = version
        .split('.')
        .map_while(|part| part.parse::<u32>().ok());
    numbers.ge([4, 3])
}

/// Returns where the target differs from RabbitMQ. If the source is a SluiceMQ, `theirs` has its
/// settings, and the differences that it shares are left out.
fn differences(ours: &Value, theirs: Option<&Value>) -> Vec<ImportItem> {
    let shared = theirs.map(rabbitmq_differences).unwrap_or_default();
    let has_switch = ours["compatibility"]["rabbitmq"] == true;
    let mut findings = Vec::new();
    for found in rabbitmq_differences(ours) {
        if shared.contains(&found) {
            continue;
        }
        let step = if has_switch {
            "remove this key here, because it overrides compatibility.rabbitmq".to_owned()
        } else {
            let value = found.value;
            format!("set compatibility.rabbitmq to true here, or this key to {value}")
        };
        let reason = format!("{}; to behave as RabbitMQ 4.3, {step}", found.difference);
        findings.push(item("setting", "", found.key, reason));
    }
    findings
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_releases_from_4_3_ignore_nacks() {
        let versions = ["3.13.7", "4.2.9", "4.3.0", "4.10.1", "5.0.0-rc.1", ""];
        let expected = [false, false, true, true, true, false];
        assert_eq!(versions.map(ignores_nacks), expected);
    }

    #[test]
    fn the_plan_names_the_settings_that_differ_from_the_old_broker() {
        let defaults = json!(settings::Settings::default());
        let found = differences(&defaults, None);
        assert_eq!(found.len(), 6);
        let reason = found[0].reason.as_deref().unwrap_or_default();
        assert!(reason.contains("set compatibility.rabbitmq"), "{reason}");
        assert!(differences(&defaults, Some(&defaults)).is_empty());

        let overridden = json!({
            "compatibility": {"rabbitmq": true},
            "quorum": {
                "consumer_timeout_action": "cancel",
                "consumer_timeout_in_classic_queues": false,
                "delayed_retry_in_classic_queues": false,
                "delivery_limit_counts": "failures",
                "delivery_limit_cycles": "keep",
                "isolate_poison_messages": false,
            },
        });
        let found = differences(&overridden, None);
        assert_eq!(found.len(), 1);
        assert_eq!(found[0].name, "quorum.delivery_limit_cycles");
        let reason = found[0].reason.as_deref().unwrap_or_default();
        assert!(reason.contains("remove this key"), "{reason}");
    }
}
