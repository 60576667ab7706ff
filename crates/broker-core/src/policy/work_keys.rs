//! The policy keys and queue arguments of work queues, and the checks that involve several of them.
//! `keys` has their valid values.

use amqp::Table;

use super::keys::check_value;
use crate::policy_value::PolicyValue;
use crate::refusal::PolicyError;
use crate::work_queue::WorkSettings;

/// The policy keys of work queues. Each is also a queue argument, with the prefix `x-`.
pub const WORK_KEYS: [&str; 13] = [
    "message-deduplication",
    "deduplication-header",
    "deduplication-property",
    "deduplication-window",
    "deduplication-max-keys",
    "deduplication-keep",
    "group-header",
    "group-property",
    "group-max-unacked",
    "delivery-rate",
    "delivery-rate-period",
    "delivery-burst",
    "max-unacked",
];

/// Qpid's name for the argument `x-group-header`.
pub(crate) const QPID_GROUP_HEADER: &str = "qpid.group_header_key";

/// Keys that refine another, each with the keys of which it needs one.
const REFINEMENTS: [(&str, &[&str]); 8] = [
    ("deduplication-header", &["message-deduplication"]),
    ("deduplication-property", &["message-deduplication"]),
    ("deduplication-window", &["message-deduplication"]),
    ("deduplication-max-keys", &["message-deduplication"]),
    ("deduplication-keep", &["message-deduplication"]),
    ("group-max-unacked", &["group-header", "group-property"]),
    ("delivery-rate-period", &["delivery-rate"]),
    ("delivery-burst", &["delivery-rate"]),
];

/// Pairs of keys of which only one may be set.
const ALTERNATIVES: [(&str, &str); 2] = [
    ("deduplication-header", "deduplication-property"),
    ("group-header", "group-property"),
];

/// A key that does not fit the others.
pub(super) enum KeyConflict {
    Needs(&'static str, &'static [&'static str]),
    Excludes(&'static str, &'static str),
    LastWithWindow,
}

impl KeyConflict {
    /// Returns the text for an error, with `prefix` before each key.
    pub(super) fn describe(&self, prefix: &str) -> String {
        match self {
            Self::Needs(key, needed) => {
                let needed = needed.join(&format!(" or {prefix}"));
                format!("{prefix}{key} has no effect without {prefix}{needed}; set that too")
            }
            Self::Excludes(key, other) => {
                format!("{prefix}{key} and {prefix}{other} exclude each other; remove one")
            }
            Self::LastWithWindow => format!(
                "{prefix}deduplication-keep cannot be last with a {prefix}deduplication-window; \
                 remove one"
            ),
        }
    }
}

/// Checks the keys of one definition or one table of arguments against each other. An operator
/// policy may limit groups that it does not define.
pub(super) fn check_combination(
    get: impl Fn(&str) -> Option<PolicyValue>,
    is_operator: bool,
) -> Result<(), KeyConflict> {
    let is_exempt = |conflict: &KeyConflict| {
        is_operator && matches!(conflict, KeyConflict::Needs("group-max-unacked", _))
    };
    let first = conflicts(get).into_iter().find(|own| !is_exempt(own));
    first.map_or(Ok(()), Err)
}

fn conflicts(get: impl Fn(&str) -> Option<PolicyValue>) -> Vec<KeyConflict> {
    let has = |key: &str| get(key).is_some();
    let mut found = Vec::new();
    for (key, needed) in REFINEMENTS {
        if has(key) && !needed.iter().any(|other| has(other)) {
            found.push(KeyConflict::Needs(key, needed));
        }
    }
    for (key, other) in ALTERNATIVES {
        if has(key) && has(other) {
            found.push(KeyConflict::Excludes(key, other));
        }
    }
    let window = get("deduplication-window").and_then(|value| value.as_integer());
    if get("deduplication-keep") == Some("last".into()) && window > Some(0) {
        found.push(KeyConflict::LastWithWindow);
    }
    found
}

/// Returns the value of the argument for a policy key, unless it is invalid.
pub(super) fn valid_argument(arguments: &Table, key: &str) -> Option<PolicyValue> {
    let (_, value) = argument_of(arguments, key)?;
    check_value(key, &value).is_ok().then_some(value)
}

/// Returns the name and the value of the argument for a policy key.
fn argument_of(arguments: &Table, key: &str) -> Option<(String, PolicyValue)> {
    let alias = (key == "group-header").then(|| QPID_GROUP_HEADER.to_owned());
    let mut names = std::iter::once(format!("x-{key}")).chain(alias);
    names.find_map(|name| {
        let value = PolicyValue::from(arguments.get(&name)?);
        Some((name, value))
    })
}

/// Returns the name of the first argument that is a work queue setting.
pub fn first_work_argument(arguments: &Table) -> Option<String> {
    let is_work_key = |name: &[u8]| WORK_KEYS.iter().any(|key| key.as_bytes() == name);
    let mut names = arguments.iter().map(|(name, _)| name.as_bytes());
    let name = names.find(|name| {
        name.strip_prefix(b"x-").is_some_and(is_work_key) || *name == QPID_GROUP_HEADER.as_bytes()
    })?;
    Some(String::from_utf8_lossy(name).into_owned())
}

/// Returns the work queue arguments with an invalid value, each with the reason.
fn invalid_values(arguments: &Table) -> impl Iterator<Item = (String, String)> {
    WORK_KEYS.into_iter().filter_map(|key| {
        let (name, value) = argument_of(arguments, key)?;
        match check_value(key, &value) {
            Err(PolicyError::Value { noun, .. }) => Some((name, format!("invalid {noun}"))),
            _ => None,
        }
    })
}

/// Returns the first of SluiceMQ's own arguments that has an invalid value, with the reason.
/// Programs for other brokers send the remaining two, with values of their own.
pub(crate) fn invalid_own_argument(arguments: &Table) -> Option<(String, String)> {
    invalid_values(arguments)
        .find(|(name, _)| name != "x-message-deduplication" && name != QPID_GROUP_HEADER)
}

/// Returns the work queue arguments that have no effect, each with the reason. An argument may refine
/// what a policy has enabled in the queue's `settings`.
pub(crate) fn ineffective_work_arguments(
    arguments: &Table,
    settings: Option<&WorkSettings>,
) -> Vec<(String, String)> {
    let mut found = Vec::from_iter(invalid_values(arguments));
    let refines_policy = |key: &str| {
        settings.is_some_and(|settings| match key {
            // A period belongs to the rate of the same origin.
            "delivery-rate-period" => false,
            "delivery-burst" => settings.rate.is_some(),
            "group-max-unacked" => settings.groups.is_some(),
            _ => settings.deduplication.is_some(),
        })
    };
    for conflict in conflicts(|key| valid_argument(arguments, key)) {
        let key = match conflict {
            KeyConflict::Needs(key, _) if refines_policy(key) => continue,
            KeyConflict::Needs(key, _) | KeyConflict::Excludes(_, key) => key,
            KeyConflict::LastWithWindow => "deduplication-window",
        };
        let name = format!("x-{key}");
        if found.iter().all(|(other, _)| *other != name) {
            found.push((name, conflict.describe("x-")));
        }
    }
    found
}
