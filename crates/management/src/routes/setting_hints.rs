//! The route that describes the policy keys and queue arguments, from the table with which the broker
//! validates them.

use axum::Json;
use broker_core::policy::PolicyScope;
use broker_core::setting_table::{self, SETTINGS, Section, Setting, Unit, Values};
use broker_core::settings::{QueueKind, RETRY_MULTIPLIER_MAX};
use management_api::{SettingHint, SettingHints};

use super::RouteTable;
use crate::http::methods::get;

pub(super) fn paths() -> RouteTable {
    RouteTable::new().route("/setting-hints", get(list).returns::<SettingHints>())
}

async fn list() -> Json<SettingHints> {
    let keys = setting_table::policy_keys(PolicyScope::User);
    Json(SettingHints {
        policy_keys: keys.map(of_policy_key).collect(),
        queue_arguments: SETTINGS.iter().flat_map(|own| of_argument(own)).collect(),
    })
}

fn of_policy_key(setting: &Setting) -> SettingHint {
    let kinds = QueueKind::ALL
        .into_iter()
        .filter(|kind| setting.is_policy_key_of(*kind));
    let applies_to = match setting.section {
        Section::Exchanges => vec!["exchange".to_owned()],
        _ => kinds.map(|kind| kind.name().to_owned()).collect(),
    };
    hint(setting, setting.values, applies_to)
}

fn of_argument(setting: &Setting) -> impl Iterator<Item = SettingHint> {
    setting
        .argument_names()
        .enumerate()
        .map(|(nth, (name, kinds))| {
            let kinds = kinds.iter().map(|kind| kind.name().to_owned());
            let mut hint = hint(setting, setting.argument_values(), kinds.collect());
            hint.name = name.to_owned();
            if nth > 0 {
                hint.description = format!("Another name of x-{}", setting.key);
                hint.operator_policy = false;
            }
            hint
        })
}

fn hint(setting: &Setting, values: Values, applies_to: Vec<String>) -> SettingHint {
    let (kind, minimum, maximum) = match values {
        Values::Integer { min, max } => ("integer", min, max),
        Values::Multiplier => ("number", Some(1), Some(RETRY_MULTIPLIER_MAX.into())),
        Values::Bool => ("boolean", None, None),
        Values::Text | Values::HeaderName | Values::Age | Values::Choice { .. } => {
            ("string", None, None)
        }
    };
    let choices = match values {
        Values::Choice { words, .. } => Some(words.iter().map(ToString::to_string).collect()),
        _ => None,
    };
    let unit = setting.unit.map(|unit| match unit {
        Unit::Bytes => "bytes",
        Unit::Milliseconds => "milliseconds",
    });
    SettingHint {
        name: setting.key.to_owned(),
        description: setting.description.to_owned(),
        kind: kind.to_owned(),
        minimum,
        maximum,
        choices,
        unit: unit.map(str::to_owned),
        applies_to,
        operator_policy: setting.is_settable(PolicyScope::Operator),
        has_effect: setting.section != Section::WithoutEffect,
    }
}
