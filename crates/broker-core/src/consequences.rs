//! Predicts what a change of the metadata does to messages.
//!
//! A plan lists settings, but an operator wants to know that 5,500 messages will be dropped. [`between`]
//! compares each queue before and after a change. A consequence that would destroy stored messages is a
//! [`Loss`], which names its cause, so that consent to it covers no later change.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::exchange::ExchangeKind;
use crate::metadata::{Metadata, QueueId, QueueRecord};
use crate::names::{ExchangeName, VhostName};
use crate::queue::QueueCounts;
use crate::refusal::ResourceKind;
use crate::setting_table::{Setting, rows};
use crate::settings::{Overflow, QueueKind, QueueSettings};

/// What a change does to one queue, or to the messages that wait in a delayed exchange.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Consequence {
    /// The vhost.
    pub vhost: VhostName,
    /// Whether it is a queue or an exchange.
    pub kind: ResourceKind,
    /// Its name.
    pub name: Box<str>,
    /// The messages that it has, or `None` while they cannot be counted.
    pub messages: Option<u64>,
    /// What happens.
    pub effect: Effect,
}

/// A value of a setting, in the unit of its row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Limit {
    /// The policy key.
    pub key: Box<str>,
    /// The value.
    pub value: u64,
}

/// What happens to a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// It is deleted, and has this many consumers.
    Deleted(u64),
    /// Its oldest messages are removed, at once or when they are requeued.
    OverLimit {
        /// The limit that removes the most.
        limit: Limit,
        /// Their number, if the queue's messages are known. For a limit in bytes it is an estimate.
        removed: Option<u64>,
        /// Whether its dead letters certainly reach another queue that has no length limit.
        is_dead_lettered: bool,
    },
    /// A stream's old segments may be deleted at once.
    Retention(Limit),
    /// It is deleted sooner than before when it is unused.
    Expires {
        /// That time.
        limit: Limit,
        /// Whether it has consumers, which keep it.
        is_in_use: bool,
    },
    /// New messages expire sooner than before, after this many milliseconds.
    MessageTtl(u64),
    /// It no longer has a dead-letter exchange.
    LosesDeadLetterExchange,
    /// Its new dead-letter exchange does not exist.
    MissingDeadLetterExchange(ExchangeName),
    /// It no longer has a capacity.
    LosesCapacity,
}

/// Identifies a consequence that destroys stored messages.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Loss {
    /// The vhost.
    pub vhost: VhostName,
    /// Whether it concerns a queue or an exchange.
    pub kind: ResourceKind,
    /// Its name.
    pub name: Box<str>,
    /// The new limit, or `None` for a deletion.
    pub cause: Option<Limit>,
}

/// The settings that can be the cause of a [`Loss`].
pub const LOSS_CAUSES: [&Setting; 4] = [
    rows::MAX_LENGTH,
    rows::MAX_LENGTH_BYTES,
    rows::MAX_AGE,
    rows::EXPIRES,
];

impl Consequence {
    /// Returns the loss, if it may destroy stored messages. So may the deletion of an empty queue that
    /// has consumers, because messages pass through it.
    pub fn loss(&self) -> Option<Loss> {
        let has_messages = self.messages != Some(0);
        let cause = match &self.effect {
            Effect::Deleted(consumers) if has_messages || *consumers > 0 => None,
            Effect::OverLimit {
                limit,
                is_dead_lettered: false,
                ..
            }
            | Effect::Retention(limit) => Some(limit),
            Effect::Expires {
                limit,
                is_in_use: false,
            } if has_messages => Some(limit),
            _ => return None,
        };
        Some(Loss {
            vhost: self.vhost.clone(),
            kind: self.kind,
            name: self.name.clone(),
            cause: cause.cloned(),
        })
    }
}

/// Returns the consequences of going from `before` to `after`: first the losses, and then by name.
/// `counts` returns those of a queue or a delay store, if they are known.
pub fn between(
    before: &Metadata,
    after: &Metadata,
    mut counts: impl FnMut(QueueId) -> Option<QueueCounts>,
) -> Vec<Consequence> {
    let mut found = Vec::new();
    let mut add = |vhost: &VhostName, kind, name: &str, counts: Option<QueueCounts>, effect| {
        let messages = counts.map(|own| own.messages());
        found.push(Consequence {
            vhost: vhost.clone(),
            kind,
            name: name.into(),
            messages,
            effect,
        });
    };
    for old in before.queues() {
        let new = after.queue_by_id(old.id);
        if new.is_some_and(|new| Arc::ptr_eq(&new.settings, &old.settings)) {
            continue;
        }
        let counts = counts(old.id);
        let effects = match new {
            Some(new) => effects(&old.settings, new, after, counts.as_ref()),
            None => vec![Effect::Deleted(counts.map_or(0, |own| own.consumers))],
        };
        for effect in effects {
            add(
                &old.vhost,
                ResourceKind::Queue,
                old.name.as_str(),
                counts,
                effect,
            );
        }
    }
    for record in before
        .vhosts()
        .flat_map(|vhost| vhost.exchanges())
        .map(|own| own.record())
    {
        let name = record.name.as_str();
        if let Some(store) = record.delay_store
            && !after
                .vhost(&record.vhost)
                .is_ok_and(|vhost| vhost.exchange(name).is_some())
        {
            add(
                &record.vhost,
                ResourceKind::Exchange,
                name,
                counts(store),
                Effect::Deleted(0),
            );
        }
    }
    found.sort_by_cached_key(|own| (own.loss().is_none(), own.vhost.clone(), own.name.clone()));
    found
}

fn effects(
    old: &QueueSettings,
    record: &QueueRecord,
    after: &Metadata,
    counts: Option<&QueueCounts>,
) -> Vec<Effect> {
    let new = &*record.settings;
    let mut effects = Vec::new();
    if record.kind == QueueKind::Stream {
        let may_exceed =
            |bytes: u64| counts.is_none_or(|own| own.messages() > 0 && own.bytes() > bytes);
        let by_size = lowered(
            rows::MAX_LENGTH_BYTES,
            old.max_length_bytes,
            new.max_length_bytes,
        );
        let by_age = lowered(rows::MAX_AGE, old.max_age_ms, new.max_age_ms);
        let limits = [
            by_size.filter(|own| may_exceed(own.value)),
            by_age.filter(|_| may_exceed(0)),
        ];
        return limits
            .into_iter()
            .flatten()
            .map(Effect::Retention)
            .collect();
    }
    if let Some((limit, removed)) = excess(old, new, counts) {
        let is_dead_lettered = has_dead_letter_target(record, after);
        effects.push(Effect::OverLimit {
            limit,
            removed,
            is_dead_lettered,
        });
    }
    if let Some(limit) = lowered(rows::EXPIRES, old.expires_ms, new.expires_ms) {
        let is_in_use = counts.is_some_and(|own| own.consumers > 0);
        effects.push(Effect::Expires { limit, is_in_use });
    }
    let ttl = lowered(rows::MESSAGE_TTL, old.message_ttl_ms, new.message_ttl_ms);
    effects.extend(ttl.map(|limit| Effect::MessageTtl(limit.value)));
    let exists = |name: &ExchangeName| {
        after
            .vhost(&record.vhost)
            .is_ok_and(|own| own.exchange(name.as_str()).is_some())
    };
    match (&old.dead_letter_exchange, &new.dead_letter_exchange) {
        (Some(_), None) => effects.push(Effect::LosesDeadLetterExchange),
        (before, Some(name)) if before.as_ref() != Some(name) && !exists(name) => {
            effects.push(Effect::MissingDeadLetterExchange(name.clone()));
        }
        _ => {}
    }
    let has_capacity = |own: &QueueSettings| own.capacity_bytes.or(own.capacity_messages).is_some();
    if has_capacity(old) && !has_capacity(new) {
        effects.push(Effect::LosesCapacity);
    }
    effects
}

fn lowered(setting: &Setting, old: Option<u64>, new: Option<u64>) -> Option<Limit> {
    let value = new.filter(|new| old.is_none_or(|old| *new < old))?;
    Some(Limit {
        key: setting.key.into(),
        value,
    })
}

/// Returns the new length limit of a queue that removes the most messages, and their number if that is
/// known. Returns `None` if no limit removes any. Unacknowledged messages count, because the limit
/// applies to them when they are requeued.
pub fn excess(
    old: &QueueSettings,
    new: &QueueSettings,
    counts: Option<&QueueCounts>,
) -> Option<(Limit, Option<u64>)> {
    let dropping = |own: &QueueSettings| match own.overflow {
        Overflow::DropHead => (own.max_length, own.max_length_bytes),
        _ => (None, None),
    };
    let (old, new) = (dropping(old), dropping(new));
    let by_length = lowered(rows::MAX_LENGTH, old.0, new.0);
    let by_bytes = lowered(rows::MAX_LENGTH_BYTES, old.1, new.1);
    let Some(counts) = counts else {
        return Some((by_length.or(by_bytes)?, None));
    };
    let (messages, bytes) = (
        counts.ready + counts.delayed + counts.unacked,
        counts.ready_bytes + counts.delayed_bytes + counts.unacked_bytes,
    );
    let by_length = by_length.map(|limit| (messages.saturating_sub(limit.value), limit));
    let by_bytes = by_bytes.map(|limit| {
        let share = u128::from(bytes.saturating_sub(limit.value)) * u128::from(messages);
        let removed = share.div_ceil(u128::from(bytes.max(1)));
        (u64::try_from(removed).unwrap_or(messages), limit)
    });
    let (removed, limit) = by_bytes
        .into_iter()
        .chain(by_length)
        .max_by_key(|(removed, _)| *removed)?;
    (removed > 0).then_some((limit, Some(removed)))
}

/// Returns whether every dead letter of a queue is routed to another queue, whatever its own keys.
/// A queue with a length limit does not count, because it may drop or refuse them.
fn has_dead_letter_target(record: &QueueRecord, metadata: &Metadata) -> bool {
    let settings = &record.settings;
    let (Some(exchange), Ok(vhost)) = (
        &settings.dead_letter_exchange,
        metadata.vhost(&record.vhost),
    ) else {
        return false;
    };
    let key = settings.dead_letter_routing_key.as_deref();
    let keeps_all = |name: &str| {
        vhost.queue(name).is_some_and(|target| {
            target.id != record.id
                && target.settings.max_length.is_none()
                && target.settings.max_length_bytes.is_none()
        })
    };
    if exchange.as_str().is_empty() {
        return key.is_some_and(keeps_all);
    }
    let kind = vhost
        .exchange(exchange.as_str())
        .map(|own| own.record().kind);
    vhost
        .bindings_from(exchange.as_str())
        .iter()
        .any(|binding| {
            let matches = match kind {
                Some(ExchangeKind::Fanout) => true,
                Some(ExchangeKind::Topic) if &*binding.key == "#" => true,
                Some(ExchangeKind::Direct | ExchangeKind::Topic) => key == Some(&binding.key),
                _ => false,
            };
            matches
                && binding.destination.kind() == ResourceKind::Queue
                && keeps_all(binding.destination.name())
        })
}
