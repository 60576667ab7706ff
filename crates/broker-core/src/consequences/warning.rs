//! Collects what will not work as it is written, with one warning for each cause.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::fmt;

use super::dead_letters::Flow;
use super::probes::Probes;
use super::{access, policies};
use crate::definitions::ImportedObject;
use crate::metadata::{Metadata, Vhost};
use crate::names::ExchangeName;

/// Something that is valid, but probably not meant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Warning {
    /// The object that has to change.
    pub object: ImportedObject,
    /// What happens, as the rest of a sentence that begins with the object.
    pub text: String,
    /// The next step.
    pub next: String,
    /// The first, by name, of the queues and exchanges that it affects.
    pub example: Option<ImportedObject>,
    /// The number of those.
    pub affected: usize,
}

impl Warning {
    /// Returns what happens, without the next step.
    pub fn sentence(&self) -> String {
        let Self { object, text, .. } = self;
        let kind = object.kind.replace('_', " ");
        let place =
            (object.vhost.as_ref()).map_or(String::new(), |own| format!(" in vhost '{own}'"));
        let examples = match (&self.example, self.affected) {
            (None, _) => String::new(),
            (Some(first), 1) => format!(" ({} '{}')", first.kind, first.name),
            (Some(first), all) => {
                format!(" ({} '{}' and {} more)", first.kind, first.name, all - 1)
            }
        };
        format!("{kind} '{}'{place} {text}{examples}", object.name)
    }
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.sentence(), self.next)
    }
}

/// Warnings by their vhost, object and text.
#[derive(Default)]
pub(super) struct Warnings(BTreeMap<(String, &'static str, String, String), Warning>);

impl Warnings {
    /// Adds a warning, or one more affected object to an equal one.
    pub(super) fn add(
        &mut self,
        object: ImportedObject,
        affected: Option<ImportedObject>,
        text: String,
        next: impl Into<String>,
    ) {
        let vhost = object.vhost.as_ref().map(ToString::to_string);
        let (kind, name) = (object.kind, object.name.clone());
        let key = (vhost.unwrap_or_default(), kind, name, text.clone());
        let warning = self.0.entry(key).or_insert_with(|| Warning {
            object,
            text,
            next: next.into(),
            example: None,
            affected: 0,
        });
        warning.affected += usize::from(affected.is_some());
        let examples = warning.example.take().into_iter().chain(affected);
        warning.example = examples.min_by(|one, other| one.name.cmp(&other.name));
    }

    fn of(metadata: &Metadata) -> Self {
        let mut found = Self::default();
        policies::check(metadata, &mut found);
        unroutable_dead_letters(metadata, &mut found);
        found
    }
}

/// Returns the warnings about a configuration, ordered by vhost and object.
pub fn warnings(metadata: &Metadata) -> Vec<Warning> {
    Warnings::of(metadata).0.into_values().collect()
}

/// Returns the warnings that a change causes or extends to more objects, and the earlier ones that remain
/// and that `is_relevant` selects.
pub fn new_warnings(
    before: &Metadata,
    after: &Metadata,
    is_relevant: impl Fn(&Warning) -> bool,
) -> Vec<Warning> {
    let earlier = LazyCell::new(|| Warnings::of(before).0);
    let mut found = Warnings::of(after);
    found.0.retain(|key, own| {
        is_relevant(own)
            || earlier
                .get(key)
                .is_none_or(|old| old.affected < own.affected)
    });
    policies::check_displaced(before, after, &mut found);
    exchanges_that_stop_routing(before, after, &mut found);
    access::check(before, after, &mut found);
    found.0.into_values().collect()
}

/// Returns whether an exchange exists, and has a binding or an alternate exchange.
pub(super) fn can_route(vhost: &Vhost, exchange: &str) -> bool {
    let found = vhost.exchange(exchange);
    found.is_some_and(|own| {
        own.is_default() || own.outgoing_count() > 0 || own.record().alternate.is_some()
    })
}

/// Describes a dead-letter exchange that leads to no queue, with the next step.
pub(super) fn dead_end(vhost: &Vhost, exchange: &ExchangeName) -> (&'static str, &'static str) {
    match vhost.exchange(exchange.as_str()) {
        None => (
            "is a dead-letter exchange, but does not exist",
            "declare it, and bind a queue to it",
        ),
        Some(own) if own.is_default() => (
            "routes dead letters to no other queue",
            "set dead-letter-routing-key to the name of a queue that exists",
        ),
        Some(own) if own.outgoing_count() == 0 => (
            "is a dead-letter exchange without bindings",
            "bind a queue to it",
        ),
        Some(_) => (
            "has no binding that leads dead letters to a queue",
            "bind a queue with their routing key, or set dead-letter-routing-key",
        ),
    }
}

fn unroutable_dead_letters(metadata: &Metadata, found: &mut Warnings) {
    let (flow, mut probes) = (Flow::new(metadata), Probes::new(metadata, metadata));
    for queue in metadata.queues() {
        let (Some(exchange), Ok(vhost)) = (
            &queue.settings.dead_letter_exchange,
            metadata.vhost(&queue.vhost),
        ) else {
            continue;
        };
        let all = probes.of_queue(queue);
        if all.iter().all(|own| flow.next_hop(queue, own).1.is_empty()) {
            let (text, next) = dead_end(vhost, exchange);
            let name = Some(exchange.as_str()).filter(|own| !own.is_empty());
            found.add(
                ImportedObject::new(
                    "exchange",
                    Some(&queue.vhost),
                    name.unwrap_or("amq.default"),
                ),
                Some(ImportedObject::new(
                    "queue",
                    Some(&queue.vhost),
                    &queue.name,
                )),
                text.to_owned(),
                next,
            );
        }
    }
}

fn exchanges_that_stop_routing(before: &Metadata, after: &Metadata, found: &mut Warnings) {
    for vhost in after.vhosts() {
        let Ok(earlier) = before.vhost(vhost.name()) else {
            continue;
        };
        for name in vhost.exchanges().map(|own| own.record().name.as_str()) {
            if can_route(earlier, name) && !can_route(vhost, name) {
                found.add(
                    ImportedObject::new("exchange", Some(vhost.name()), name),
                    None,
                    "will route nothing, so its messages will be confirmed and dropped".to_owned(),
                    "keep a binding or an alternate exchange, or stop its publishers first",
                );
            }
        }
    }
}
