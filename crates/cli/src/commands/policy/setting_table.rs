//! The table of `sluicectl policy why`: the settings that have a value, with their units.

use std::time::UNIX_EPOCH;

use management_api::{AdditivePolicy, QueueSetting, QueueSettings, SettingHint};
use serde_json::Value;

use crate::escape;
use crate::output::{Table, bytes, cell, duration_ms};

/// Formats the rows of a queue's settings. A key without a hint is shown without a unit.
pub(super) fn format(settings: &[QueueSetting], hints: &[SettingHint]) -> String {
    let mut table = Table::new(["SETTING", "VALUE", "FROM"]);
    for QueueSetting { key, value, origin } in settings {
        let hint = hints.iter().find(|hint| hint.name == *key);
        let has_effect = hint.is_none_or(|hint| hint.has_effect);
        let remark = match key.as_str() {
            _ if !has_effect => " (has no effect)",
            "queue-leader-locator" => " (only for new classic queues)",
            _ => "",
        };
        if origin == "default" && (value.is_null() || !remark.is_empty()) {
            continue;
        }
        let value = value_with_unit(key, value, hints);
        table.push([key.clone(), value, format!("{origin}{remark}")]);
    }
    table.to_string()
}

/// Lists the additive policies, each with its end time. An override has the entry that makes it permanent.
pub(super) fn additive_policies(explained: &QueueSettings) -> String {
    let now_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
    let line = |policy: &AdditivePolicy| {
        let end = match policy.until_ms.map(|at| at.checked_sub(now_ms)) {
            Some(Some(left_ms)) => format!(", which ends in {}", duration_ms(left_ms)),
            Some(None) => ", which ends as soon as that destroys no stored message".to_owned(),
            None => String::new(),
        };
        let entry = policy.overrides.as_ref().map(|_| {
            format!(
                "  to keep it, add to `policies` in a file: {}\n",
                escape::line(&policy.yaml)
            )
        });
        format!(
            "additive policy: {}{end}\n{}",
            escape::line(&policy.name),
            entry.unwrap_or_default()
        )
    };
    explained.additive_policies.iter().map(line).collect()
}

/// Lists the matching policies and the values that do not apply, each with the reason.
pub(super) fn not_in_effect(explained: &QueueSettings, hints: &[SettingHint]) -> String {
    let policies = explained.other_policies.iter();
    let policies = policies.map(|policy| {
        escape::line(&format!(
            "{} {}: {}",
            policy.kind, policy.name, policy.reason
        ))
    });
    let values = explained.ignored.iter().map(|ignored| {
        let QueueSetting { key, value, origin } = &ignored.setting;
        let value = value_with_unit(key, value, hints);
        format!(
            "{key} {value} of the {}",
            escape::line(&format!("{origin}: {}", ignored.reason))
        )
    });
    let lines = String::from_iter(policies.chain(values).map(|line| format!("  {line}\n")));
    if lines.is_empty() {
        lines
    } else {
        format!("\nnot in effect:\n{lines}")
    }
}

fn value_with_unit(key: &str, value: &Value, hints: &[SettingHint]) -> String {
    let hint = hints.iter().find(|hint| hint.name == key);
    value_text(key, value, hint.and_then(|hint| hint.unit.as_deref()))
}

fn value_text(key: &str, value: &Value, unit: Option<&str>) -> String {
    match (value.as_u64(), unit) {
        (Some(count), Some("bytes")) => format!("{count} ({})", bytes(count)),
        (Some(ms), Some("milliseconds")) => format!("{ms} ({})", duration_ms(ms)),
        _ if value.is_null() => "none".to_owned(),
        _ if value.as_str() != Some("") => cell(Some(value)),
        _ if key == "dead-letter-exchange" => "'' (the default exchange)".to_owned(),
        _ => "''".to_owned(),
    }
}
