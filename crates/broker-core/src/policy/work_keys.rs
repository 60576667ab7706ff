//! The checks of work queue settings that involve several keys or arguments.

use amqp::Table;

use crate::policy_value::PolicyValue;
use crate::setting_table::{self, Section, Setting};
use crate::work_queue::WorkSettings;

/// Qpid's name for the argument `x-group-header`.
pub(crate) const QPID_GROUP_HEADER: &str = "qpid.group_header_key";

fn work_settings() -> impl Iterator<Item = &'static Setting> + Clone {
    setting_table::in_section(Section::Work)
}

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
                "{prefix}deduplication-keep cannot be last or update with a \
                 {prefix}deduplication-window; remove one"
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
        is_operator
            && matches!(
                conflict,
                KeyConflict::Needs("group-max-unacked" | "group-max-length", _)
            )
    };
    let first = conflicts(get).into_iter().find(|own| !is_exempt(own));
    first.map_or(Ok(()), Err)
}

/// Like [`check_combination`], for keys to which others may be added.
pub(super) fn check_exclusions(
    get: impl Fn(&str) -> Option<PolicyValue>,
) -> Result<(), KeyConflict> {
    let mut found = conflicts(get).into_iter();
    found
        .find(|own| !matches!(own, KeyConflict::Needs(..)))
        .map_or(Ok(()), Err)
}

fn conflicts(get: impl Fn(&str) -> Option<PolicyValue>) -> Vec<KeyConflict> {
    let has = |key: &str| get(key).is_some();
    let mut found = Vec::new();
    let set = work_settings().filter(|setting| has(setting.key));
    for setting in set.clone() {
        if !setting.refines.is_empty() && !setting.refines.iter().any(|other| has(other)) {
            found.push(KeyConflict::Needs(setting.key, setting.refines));
        }
    }
    for setting in set {
        if let Some(other) = setting.excludes.filter(|other| has(other)) {
            found.push(KeyConflict::Excludes(setting.key, other));
        }
    }
    let window = get("deduplication-window").and_then(|value| value.as_integer());
    if get("deduplication-keep")
        .is_some_and(|keep| matches!(keep.as_text(), Some("last" | "update")))
        && window > Some(0)
    {
        found.push(KeyConflict::LastWithWindow);
    }
    found
}

/// Returns the names of the work queue arguments.
pub(crate) fn work_argument_names() -> impl Iterator<Item = &'static str> + Clone {
    let names = work_settings().flat_map(Setting::argument_names);
    names.map(|(name, _)| name)
}

/// Returns the name of the first argument that is a work queue setting.
pub(crate) fn first_work_argument(arguments: &Table) -> Option<String> {
    let mut names = arguments.iter().map(|(name, _)| name.as_bytes());
    let name = names.find_map(|name| work_argument_names().find(|own| own.as_bytes() == name))?;
    Some(name.to_owned())
}

/// Returns the work queue arguments with an invalid value, each with the reason.
fn invalid_values(arguments: &Table) -> impl Iterator<Item = (String, String)> {
    work_settings().filter_map(|setting| setting.invalid_argument(arguments))
}

/// Returns the first of SluiceMQ's own arguments that has an invalid value, with the reason.
/// Programs for other brokers send the remaining two, with values of their own.
pub(crate) fn invalid_own_argument(arguments: &Table) -> Option<(String, String)> {
    invalid_values(arguments)
        .find(|(name, _)| name != "x-message-deduplication" && name != QPID_GROUP_HEADER)
}

/// Returns the work queue arguments that have no effect, each with the reason. Only a burst may refine
/// what a policy has enabled in the queue's `settings`.
pub(crate) fn ineffective_work_arguments(
    arguments: &Table,
    settings: Option<&WorkSettings>,
) -> Vec<(String, String)> {
    let mut found = Vec::from_iter(invalid_values(arguments));
    let has_rate = settings.is_some_and(|settings| settings.rate.is_some());
    for conflict in conflicts(|key| setting_table::find(key)?.valid_argument(arguments)) {
        let key = match conflict {
            KeyConflict::Needs("delivery-burst", _) if has_rate => continue,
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
