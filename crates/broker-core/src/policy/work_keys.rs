//! The policy keys and queue arguments of work queues, and the checks that involve several of them.
//! `keys` has their valid values.

use amqp::Table;

use super::keys::check_value;
use crate::policy_value::PolicyValue;
use crate::refusal::{ArgumentError, PolicyError};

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
    fn key(&self) -> &'static str {
        match self {
            Self::Needs(key, _) | Self::Excludes(key, _) => key,
            Self::LastWithWindow => "deduplication-keep",
        }
    }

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
    let has = |key: &str| get(key).is_some();
    for (key, needed) in REFINEMENTS {
        let is_exempt = is_operator && key == "group-max-unacked";
        if has(key) && !is_exempt && !needed.iter().any(|other| has(other)) {
            return Err(KeyConflict::Needs(key, needed));
        }
    }
    if let Some((key, other)) = ALTERNATIVES
        .iter()
        .find(|(key, other)| has(key) && has(other))
    {
        return Err(KeyConflict::Excludes(key, other));
    }
    let window = get("deduplication-window").and_then(|value| value.as_integer());
    if get("deduplication-keep") == Some("last".into()) && window > Some(0) {
        return Err(KeyConflict::LastWithWindow);
    }
    Ok(())
}

/// Returns the name and the value of the argument for a policy key.
pub(super) fn argument_of(arguments: &Table, key: &str) -> Option<(String, PolicyValue)> {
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

/// Checks the work queue arguments of a declaration.
///
/// # Errors
/// The name of an argument, and what is wrong with it.
pub(crate) fn check_work_arguments(arguments: &Table) -> Result<(), (String, ArgumentError)> {
    for key in WORK_KEYS {
        if let Some((name, value)) = argument_of(arguments, key)
            && let Err(PolicyError::Value { noun, .. }) = check_value(key, &value)
        {
            return Err((
                name,
                ArgumentError::Explained(format!("invalid {noun}").into()),
            ));
        }
    }
    let get = |key: &str| argument_of(arguments, key).map(|(_, value)| value);
    check_combination(get, false).map_err(|conflict| {
        let why = ArgumentError::Explained(conflict.describe("x-").into());
        (format!("x-{}", conflict.key()), why)
    })
}
