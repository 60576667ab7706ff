//! The table of `sluicectl policy why`: the settings that have a value, with their units.

use management_api::{QueueSetting, SettingHint};
use serde_json::Value;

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
        let unit = hint.and_then(|hint| hint.unit.as_deref());
        let value = value_text(key, value, unit);
        table.push([key.clone(), value, format!("{origin}{remark}")]);
    }
    table.to_string()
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
