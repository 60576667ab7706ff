//! Finds the arguments of a queue or an exchange that have no effect. Such a declaration
//! succeeds, as in RabbitMQ, so a misspelled name or a wrong value would otherwise go unnoticed.

use std::collections::BTreeSet;

use amqp::Table;

use crate::arguments::{is_same_argument, queue_argument_names};
use crate::exchange::ExchangeKind;
use crate::federation::INTERNAL_PURPOSE;
use crate::foreign_settings;
use crate::metadata::{ExchangeRecord, QueueRecord};
use crate::policy::{
    QPID_GROUP_HEADER, first_work_argument, ineffective_work_arguments, work_argument_names,
};
use crate::setting_table::{self, Section};
use crate::settings::QueueKind;
use crate::spelling::nearest_word;

/// An argument that has no effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnknownArgument {
    /// Its name.
    pub name: String,
    /// The known argument that was probably meant.
    pub nearest: Option<String>,
    /// Why it has no effect, if its name is known.
    reason: Option<String>,
}

impl UnknownArgument {
    /// Describes a known argument that has no effect.
    pub fn because(name: impl Into<String>, reason: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            nearest: None,
            reason: Some(reason.into()),
        }
    }

    /// Returns what to do about it.
    pub fn next_step(&self) -> String {
        if let Some(reason) = &self.reason {
            return format!("correct the declaration: {reason}");
        }
        if let Some(replacement) = foreign_settings::replacement(&self.name) {
            return format!("instead, {replacement}");
        }
        match &self.nearest {
            Some(nearest) => format!("declare it anew with '{nearest}', if that was meant"),
            None => "remove the argument from the declaration".to_owned(),
        }
    }
}

/// Returns the arguments of a queue that have no effect.
pub fn of_queue(record: &QueueRecord) -> Vec<UnknownArgument> {
    let arguments = &record.arguments;
    let mut found = unknown(
        arguments,
        queue_argument_names(record.kind).chain(work_argument_names()),
    );
    let mut seen = BTreeSet::new();
    for (name, _) in arguments
        .iter()
        .filter(|entry| seen.insert(entry.0.as_bytes()))
    {
        let setting = str::from_utf8(name.as_bytes())
            .ok()
            .and_then(setting_table::find_argument);
        let invalid = setting
            .filter(|own| !matches!(own.section, Section::Work | Section::WithoutEffect))
            .and_then(|own| own.invalid_argument(arguments));
        found.extend(invalid.map(|(name, reason)| UnknownArgument::because(name, reason)));
    }
    if first_work_argument(arguments).is_none() {
        return found;
    }
    if record.kind == QueueKind::Stream {
        let given = work_argument_names().filter(|name| arguments.contains_key(name));
        found.extend(given.map(|name| UnknownArgument::because(name, "streams do not support it")));
        return found;
    }
    for (name, reason) in ineffective_work_arguments(arguments, record.settings.work.as_deref()) {
        found.push(UnknownArgument::because(name, reason));
    }
    let headers = arguments
        .get("x-group-header")
        .zip(arguments.get(QPID_GROUP_HEADER));
    if headers.is_some_and(|(own, alias)| !is_same_argument(own, alias)) {
        let reason = "x-group-header overrides it";
        found.push(UnknownArgument::because(QPID_GROUP_HEADER, reason));
    }
    found
}

/// Returns the work queue arguments that a redeclaration adds or changes. The queue keeps its own.
pub fn of_redeclaration(record: &QueueRecord, received: &Table) -> Vec<UnknownArgument> {
    const REASON: &str = "the queue exists without this value; a policy or `sluicectl queue set-arguments` can change it";
    if record
        .earlier_arguments
        .iter()
        .any(|own| work_argument_names().all(|name| own.get(name) == received.get(name)))
    {
        return Vec::new();
    }
    let differs = |name: &&str| {
        let current = record.arguments.get(name);
        let is_current = |value| current.is_some_and(|own| is_same_argument(own, value));
        received.get(name).is_some_and(|value| !is_current(value))
    };
    let names = work_argument_names().filter(differs);
    Vec::from_iter(names.map(|name| UnknownArgument::because(name, REASON)))
}

/// Returns the unknown arguments of an exchange.
pub fn of_exchange(record: &ExchangeRecord) -> Vec<UnknownArgument> {
    let known: &[&str] = match record.kind {
        ExchangeKind::DelayedMessage => &["x-delayed-type", "x-recent-history-length"],
        ExchangeKind::RecentHistory => &["x-recent-history-length"],
        ExchangeKind::FederationUpstream => {
            &["x-max-hops", "x-downstream-name", "x-downstream-vhost"]
        }
        _ => &[],
    };
    unknown(
        &record.arguments,
        known.iter().copied().chain(["alternate-exchange"]),
    )
}

/// Only so many unknown arguments of one object get a suggestion, which is slow to find.
const SUGGESTIONS_MAX: usize = 20;

fn unknown(
    arguments: &Table,
    known: impl Iterator<Item = &'static str> + Clone,
) -> Vec<UnknownArgument> {
    let known = known.chain([INTERNAL_PURPOSE]);
    let names = arguments.iter().map(|(name, _)| name.as_bytes());
    let is_unknown =
        |name: &&[u8]| name.starts_with(b"x-") && !known.clone().any(|own| own.as_bytes() == *name);
    let described = names.filter(is_unknown).enumerate().map(|(nth, name)| {
        let name = String::from_utf8_lossy(name).into_owned();
        UnknownArgument {
            nearest: nearest_word(&name, known.clone().filter(|_| nth < SUGGESTIONS_MAX)),
            name,
            reason: None,
        }
    });
    described.collect()
}
