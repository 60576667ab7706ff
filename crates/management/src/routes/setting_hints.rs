//! The route that describes the policy keys and queue arguments. Their names, values and queue
//! types come from the tables with which the broker validates them.

mod descriptions;

use axum::Json;
use broker_core::arguments::queue_argument_shapes;
use broker_core::policy::{
    PolicyKeyUnit, PolicyScope, policy_key_names, policy_key_shapes, policy_key_unit,
};
use broker_core::setting_shapes::{SettingShape, ValueShape};
use management_api::{SettingHint, SettingHints};

use super::RouteTable;
use crate::http::methods::get;

pub(super) fn paths() -> RouteTable {
    RouteTable::new().route("/setting-hints", get(list).returns::<SettingHints>())
}

async fn list() -> Json<SettingHints> {
    Json(hints())
}

fn hints() -> SettingHints {
    SettingHints {
        policy_keys: policy_key_shapes().map(hint).collect(),
        queue_arguments: queue_argument_shapes().map(hint).collect(),
    }
}

fn hint(shape: SettingShape) -> SettingHint {
    let key = shape.name.strip_prefix("x-").unwrap_or(shape.name);
    let (kind, minimum, maximum) = match shape.values {
        ValueShape::Integer(minimum, maximum) => ("integer", minimum, maximum),
        ValueShape::Number(minimum, maximum) => ("number", Some(minimum), Some(maximum)),
        ValueShape::Bool => ("boolean", None, None),
        ValueShape::Text | ValueShape::Choice(_) => ("string", None, None),
    };
    let choices = match shape.values {
        ValueShape::Choice(words) => Some(words.into_iter().map(str::to_owned).collect()),
        _ => None,
    };
    let unit = policy_key_unit(key.strip_prefix("qpid-").unwrap_or(key)).map(|unit| match unit {
        PolicyKeyUnit::Bytes => "bytes",
        PolicyKeyUnit::Milliseconds => "milliseconds",
    });
    let kinds = shape.queue_kinds.iter().map(|kind| kind.name().to_owned());
    SettingHint {
        name: shape.name.to_owned(),
        description: descriptions::description(key).to_owned(),
        kind: kind.to_owned(),
        minimum,
        maximum,
        choices,
        unit: unit.map(str::to_owned),
        applies_to: match key {
            "alternate-exchange" => vec!["exchange".to_owned()],
            _ => kinds.collect(),
        },
        operator_policy: policy_key_names(PolicyScope::Operator).any(|name| name == key),
        has_effect: descriptions::has_effect(key),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_setting_has_a_description() {
        let hints = hints();
        for hint in hints.policy_keys.iter().chain(&hints.queue_arguments) {
            assert!(!hint.description.is_empty(), "{}", hint.name);
        }
    }
}
