//! Finds the `x-` arguments of a queue or an exchange that have no effect. Such a declaration
//! succeeds, as in RabbitMQ, so a misspelled name would otherwise go unnoticed.

use amqp::Table;

use crate::arguments::queue_argument_names;
use crate::exchange::ExchangeKind;
use crate::federation::INTERNAL_PURPOSE;
use crate::metadata::{ExchangeRecord, QueueRecord};
use crate::spelling::nearest_word;

/// An argument that has no effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnknownArgument {
    /// Its name.
    pub name: String,
    /// The known argument that was probably meant.
    pub nearest: Option<String>,
}

impl UnknownArgument {
    /// Returns what to do about it.
    pub fn next_step(&self) -> String {
        match &self.nearest {
            Some(nearest) => format!("declare it anew with '{nearest}', if that was meant"),
            None => "remove the argument from the declaration".to_owned(),
        }
    }
}

/// Returns the unknown arguments of a queue.
pub fn of_queue(record: &QueueRecord) -> Vec<UnknownArgument> {
    unknown(&record.arguments, queue_argument_names(record.kind))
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

fn unknown(
    arguments: &Table,
    known: impl Iterator<Item = &'static str> + Clone,
) -> Vec<UnknownArgument> {
    let known = known.chain([INTERNAL_PURPOSE]);
    let names = arguments.iter().map(|(name, _)| name.as_bytes());
    let is_unknown =
        |name: &&[u8]| name.starts_with(b"x-") && !known.clone().any(|own| own.as_bytes() == *name);
    let described = names.filter(is_unknown).map(|name| {
        let name = String::from_utf8_lossy(name).into_owned();
        UnknownArgument {
            nearest: nearest_word(&name, known.clone()),
            name,
        }
    });
    described.collect()
}
