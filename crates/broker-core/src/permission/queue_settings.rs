//! Decides what a queue's settings let the user who chooses them read or write.
//!
//! A setting can take messages out of a queue and publish them elsewhere, as a client could. It
//! therefore needs the permissions of that client.

use amqp::{Table, Value};
use smallvec::SmallVec;

use super::{RequiredPermission, required};
use crate::arguments::DEAD_LETTER_EXCHANGE;
use crate::refusal::{Permission, ResourceKind};
use crate::settings::{DeadLetterStrategy, DeliveryLimitCounts, Overflow, QueueSettings};

/// Stands for the keys of dead letters that keep their own, which can be any.
const ANY_KEY: &str = "#";

/// The settings that a user gives a queue.
#[derive(Clone, Copy, Debug)]
pub enum ChosenSettings<'a> {
    /// The arguments of a new queue.
    Declared(&'a Table),
    /// A change of an existing queue. The effective settings are compared, so it does not matter
    /// whether an argument or a policy holds a value.
    Changed {
        /// The settings without the change.
        before: &'a QueueSettings,
        /// The settings with it.
        after: &'a QueueSettings,
    },
}

/// What [`ChosenSettings`] let their user do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SettingsAccess<'a> {
    /// Whether they remove messages from the queue, or decide where removed ones go.
    pub reads_queue: bool,
    /// The exchange to which they publish those messages.
    pub exchange: Option<&'a str>,
    /// The routing key that the user's topic permissions for that exchange must allow.
    pub routing_key: Option<&'a str>,
}

impl<'a> ChosenSettings<'a> {
    /// Returns what the settings let their user read and write.
    pub fn access(self) -> SettingsAccess<'a> {
        match self {
            // The key may be any bytes, so `Operation::dead_letter_route` has it.
            Self::Declared(arguments) => {
                let exchange = arguments.get(DEAD_LETTER_EXCHANGE).and_then(Value::as_str);
                SettingsAccess {
                    reads_queue: exchange.is_some(),
                    exchange,
                    routing_key: None,
                }
            }
            Self::Changed { before, after } => {
                let (old, new) = (dead_letter_route(before), dead_letter_route(after));
                // An unchanged route needs no write permission: whoever may read the queue can send
                // messages along it by rejecting them.
                let chosen = new.filter(|_| new != old);
                SettingsAccess {
                    reads_queue: new != old
                        || before.default_dead_letter_queue != after.default_dead_letter_queue
                        || removes_more(before, after),
                    exchange: chosen.map(|(exchange, _)| exchange),
                    routing_key: chosen.map(|(_, key)| key.unwrap_or(ANY_KEY)),
                }
            }
        }
    }
}

impl<'a> SettingsAccess<'a> {
    /// Returns the permissions for the queue and the exchange, in the order in which they are checked.
    pub fn required_permissions(self, queue: &'a str) -> SmallVec<RequiredPermission<'a>, 3> {
        let mut needs = SmallVec::new();
        if self.reads_queue {
            needs.push(required(Permission::Read, ResourceKind::Queue, queue));
        }
        if let Some(name) = self.exchange {
            needs.push(required(Permission::Write, ResourceKind::Exchange, name));
        }
        needs
    }
}

fn dead_letter_route(settings: &QueueSettings) -> Option<(&str, Option<&str>)> {
    let exchange = settings.dead_letter_exchange.as_ref()?;
    Some((
        exchange.as_str(),
        settings.dead_letter_routing_key.as_deref(),
    ))
}

/// Returns whether `after` can drop or dead-letter a message that `before` would have kept.
fn removes_more(before: &QueueSettings, after: &QueueSettings) -> bool {
    let is_lowered = |(old, new): (Option<u64>, Option<u64>)| {
        new.is_some_and(|new| old.is_none_or(|old| new < old))
    };
    let mut limits = removal_limits(before)
        .into_iter()
        .zip(removal_limits(after));
    let deduplication = |own: &QueueSettings| own.work.as_ref()?.deduplication.clone();
    let counted = |own: &QueueSettings| {
        let counts_timeouts = own.delivery_limit_counts == DeliveryLimitCounts::Returns;
        (counts_timeouts, counts_timeouts && !own.ignores_nacks)
    };
    let counts_more = after.delivery_limit.is_some() && counted(after) > counted(before);
    let abandons_dead_letters = before.dead_letter_strategy == DeadLetterStrategy::AtLeastOnce
        && after.dead_letter_strategy == DeadLetterStrategy::AtMostOnce;
    limits.any(is_lowered)
        || counts_more
        || abandons_dead_letters
        || deduplication(after).is_some_and(|new| deduplication(before) != Some(new))
}

/// Returns the limits beyond which a message is dropped or dead-lettered.
fn removal_limits(settings: &QueueSettings) -> [Option<u64>; 10] {
    let with =
        |overflow: Overflow, limit: Option<u64>| limit.filter(|_| settings.overflow == overflow);
    [
        with(Overflow::DropHead, settings.max_length),
        with(Overflow::DropHead, settings.max_length_bytes),
        with(Overflow::RejectPublishDlx, settings.max_length),
        with(Overflow::RejectPublishDlx, settings.max_length_bytes),
        settings.message_ttl_ms,
        settings.max_age_ms,
        settings.expires_ms,
        settings.delivery_limit.map(u64::from),
        // A timeout counts towards the delivery limit.
        settings.delivery_limit.and(settings.consumer_timeout_ms),
        settings.hold_timeout_ms,
    ]
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::work_queue::{DeduplicationKeep, DeduplicationSettings, KeySource, WorkSettings};

    type Edit = fn(&mut QueueSettings);

    fn route(settings: &mut QueueSettings, exchange: &str, key: Option<&str>) {
        settings.dead_letter_exchange = Some(exchange.into());
        settings.dead_letter_routing_key = key.map(Arc::from);
    }

    fn deduplicate(settings: &mut QueueSettings) {
        settings.work = Some(Arc::new(WorkSettings {
            deduplication: Some(DeduplicationSettings {
                source: KeySource::MessageId,
                window_ms: 0,
                max_keys: 1,
                keep: DeduplicationKeep::Last,
            }),
            groups: None,
            rate: None,
            max_unacked: None,
        }));
    }

    fn describe(chosen: ChosenSettings<'_>) -> String {
        let access = chosen.access();
        let needs = access.required_permissions("q").into_iter();
        let mut words = Vec::from_iter(needs.map(|own| format!("{} {}", own.permission, own.name)));
        words.extend(access.routing_key.map(|key| format!("key {key}")));
        words.join(", ")
    }

    #[test]
    fn a_declaration_needs_what_rabbitmq_asks_for() {
        for (name, value, expected) in [
            ("x-overflow", "drop-head", ""),
            (DEAD_LETTER_EXCHANGE, "x", "read q, write x"),
            (DEAD_LETTER_EXCHANGE, "", "read q, write amq.default"),
        ] {
            let arguments: Table = [(name, value)].into_iter().collect();
            assert_eq!(describe(ChosenSettings::Declared(&arguments)), expected);
        }
    }

    #[test]
    fn a_change_needs_the_permissions_for_its_effect() {
        let mut base = QueueSettings {
            max_length: Some(10),
            message_ttl_ms: Some(10),
            delivery_limit: Some(10),
            ..QueueSettings::default()
        };
        route(&mut base, "x", Some("k"));
        // Each row has what the edit needs, and what undoing it needs.
        let back = "read q, write x, key k";
        #[rustfmt::skip]
        let rows: &[(Edit, &str, &str)] = &[
            (|_| {}, "", ""),
            (|s| s.capacity_bytes = Some(1), "", ""),
            (|s| route(s, "y", Some("k")), "read q, write y, key k", back),
            (|s| route(s, "", Some("other")), "read q, write amq.default, key other", back),
            (|s| route(s, "x", Some("other")), "read q, write x, key other", back),
            (|s| route(s, "x", None), "read q, write x, key #", back),
            (|s| s.dead_letter_exchange = None, "read q", back),
            (|s| s.default_dead_letter_queue = true, "read q", "read q"),
            (|s| s.max_length = Some(0), "read q", ""),
            (|s| s.max_length = None, "", "read q"),
            (|s| s.max_length_bytes = Some(1), "read q", ""),
            (|s| s.overflow = Overflow::RejectPublish, "", "read q"),
            (|s| s.overflow = Overflow::RejectPublishDlx, "read q", "read q"),
            (|s| s.message_ttl_ms = Some(0), "read q", ""),
            (|s| s.max_age_ms = Some(1), "read q", ""),
            (|s| s.expires_ms = Some(1), "read q", ""),
            (|s| s.delivery_limit = Some(0), "read q", ""),
            (|s| s.delivery_limit_counts = DeliveryLimitCounts::Failures, "", "read q"),
            (|s| s.ignores_nacks = true, "", "read q"),
            (|s| s.consumer_timeout_ms = Some(1), "read q", ""),
            (|s| s.hold_timeout_ms = Some(1), "read q", ""),
            (|s| s.dead_letter_strategy = DeadLetterStrategy::AtLeastOnce, "", "read q"),
            (deduplicate, "read q", ""),
        ];
        for (row, (edit, forward, backward)) in rows.iter().enumerate() {
            let mut edited = base.clone();
            edit(&mut edited);
            for (before, after, expected) in [(&base, &edited, forward), (&edited, &base, backward)]
            {
                let found = describe(ChosenSettings::Changed { before, after });
                assert_eq!(found, *expected, "row {row}");
            }
        }
    }
}
