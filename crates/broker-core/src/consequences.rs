//! Predicts the outcome of a configuration, and of a change to it.
//!
//! A plan lists settings, but an operator wants to know that 5,500 messages will be dropped. [`between`]
//! compares each queue before and after a change, and follows its messages to where they end
//! (`dead_letters`). A consequence that would destroy stored messages is a [`Loss`], which needs
//! [`Consent`]. A [`Proposal`] is any change that can have losses, such as a move of messages.
//!
//! A [`Warning`] names what will not work as it is written. [`warnings`] finds those of one
//! configuration, and [`new_warnings`] those that a change causes.

mod access;
mod consent;
mod conversion;
mod dead_letters;
mod loss;
mod policies;
mod probes;
mod proposal;
mod warning;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use self::consent::{Consent, Losses};
pub use self::conversion::{ConversionPlan, Difference, PlannedConversion, requested_conversions};
pub use self::dead_letters::{DropCause, Dropped};
use self::dead_letters::{Flow, Messages};
pub use self::loss::{Cause, LOSS_CAUSES, Limit, Loss};
use self::probes::{Probe, Probes};
pub use self::proposal::{Proposal, QueueContents, Transition};
pub use self::warning::{Warning, new_warnings, warnings};
use crate::metadata::{ExchangeRecord, Metadata, QueueId, QueueRecord};
use crate::names::VhostName;
use crate::policy::PolicyScope;
use crate::queue::QueueCounts;
use crate::refusal::ResourceKind;
use crate::setting_table::{Setting, rows};
use crate::settings::{Overflow, QueueKind, QueueSettings};

/// What a queue or a delay store holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    /// Its messages and consumers.
    pub counts: QueueCounts,
    /// Whether its oldest message has an expiry time, or `None` if that is not known.
    pub expires: Option<bool>,
}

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
        /// Those of them that no queue keeps.
        dropped: Option<Dropped>,
    },
    /// Its messages wait to be routed onward, which would have kept them before the change.
    WaitingDropped(Dropped),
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
    /// It no longer has a dead-letter exchange, although this policy still sets one and matches it.
    DisplacedDeadLetterExchange(Box<str>),
    /// It no longer has a capacity.
    LosesCapacity,
    /// Messages that are moved into it push out its oldest ones.
    PushedOut(PushedOut),
    /// Its replica group has no majority without a node that is removed.
    LosesMajority {
        /// Whether a running node has a replica from which it can continue.
        has_replica: bool,
    },
}

/// The messages that a move pushes out of a queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PushedOut {
    /// The limit that removes the most.
    pub limit: Limit,
    /// Their number, if the queue's messages are known. For a limit in bytes it is an estimate.
    pub removed: Option<u64>,
    /// Whether the queue has a dead-letter exchange.
    pub is_dead_lettered: bool,
    /// Whether it has consumers, which may take some in time.
    pub has_consumers: bool,
}

impl Consequence {
    /// Returns the loss, if it may destroy stored messages. So may the deletion of an empty queue that
    /// has consumers, because messages pass through it.
    pub fn loss(&self) -> Option<Loss> {
        let has_messages = self.messages != Some(0);
        let cause = match &self.effect {
            Effect::Deleted(consumers) if has_messages || *consumers > 0 => Cause::Deletion,
            Effect::OverLimit {
                limit,
                dropped: Some(_),
                ..
            }
            | Effect::PushedOut(PushedOut { limit, .. })
            | Effect::Retention(limit) => Cause::Limit(limit.clone()),
            Effect::Expires {
                limit,
                is_in_use: false,
            } if has_messages => Cause::Limit(limit.clone()),
            Effect::WaitingDropped(_) | Effect::DisplacedDeadLetterExchange(_) => {
                Cause::DROP_WAITING
            }
            Effect::LosesMajority { .. } => Cause::LOST_MAJORITY,
            _ => return None,
        };
        Some(Loss {
            vhost: self.vhost.clone(),
            kind: self.kind,
            name: self.name.clone(),
            cause,
        })
    }

    /// Returns the most stored messages that its loss destroys, or `None` if they cannot be counted.
    pub fn lost_messages(&self) -> Option<u64> {
        match &self.effect {
            Effect::OverLimit {
                dropped: Some(dropped),
                ..
            }
            | Effect::WaitingDropped(dropped) => self.messages.and(Some(dropped.messages)),
            Effect::PushedOut(pushed) => pushed.removed,
            Effect::DisplacedDeadLetterExchange(_) => Some(0),
            _ => self.messages,
        }
    }
}

/// Returns the consequences of going from `before` to `after`: first the losses, and then by name.
///
/// `contents` returns those of a queue or a delay store, if they are known. If it knows none, the result has
/// every loss that the change could cause, and it has been asked for each queue that matters.
pub fn between(
    before: &Metadata,
    after: &Metadata,
    mut contents: impl FnMut(QueueId) -> Option<Contents>,
) -> Vec<Consequence> {
    let converted = after.with_requested_as_converted(before);
    let after = &*converted;
    let mut comparison = Comparison {
        before: Flow::new(before),
        after: Flow::new(after),
        probes: Probes::new(before, after),
        contents: &mut contents,
        found: Vec::new(),
    };
    // Queues that share a dead-letter queue fill it in this order.
    let mut queues = Vec::from_iter(before.queues());
    queues.sort_unstable_by_key(|own| own.id);
    for old in queues {
        comparison.queue(old);
    }
    for exchange in before.vhosts().flat_map(|vhost| vhost.exchanges()) {
        comparison.delayed_exchange(exchange.record());
    }
    let mut found = comparison.found;
    found.sort_by_cached_key(|own| (own.loss().is_none(), own.vhost.clone(), own.name.clone()));
    found
}

struct Comparison<'a> {
    before: Flow<'a>,
    after: Flow<'a>,
    probes: Probes<'a>,
    contents: &'a mut dyn FnMut(QueueId) -> Option<Contents>,
    found: Vec<Consequence>,
}

impl Comparison<'_> {
    fn queue(&mut self, old: &QueueRecord) {
        let new = self.after.metadata.queue_by_id(old.id);
        let probes = self.probes.of_queue(old);
        if new.is_some_and(|new| self.is_unchanged(old, new, &probes)) {
            return;
        }
        let contents = (self.contents)(old.id);
        let counts = contents.map(|own| own.counts);
        let effects = match new {
            None => vec![Effect::Deleted(counts.map_or(0, |own| own.consumers))],
            Some(new) if new.kind == QueueKind::Stream => {
                retention_effects(&old.settings, &new.settings, counts)
            }
            Some(new) => {
                let mut effects = self.message_effects(old, new, contents, &probes);
                // Messages that are dropped on the lost route are the same loss, and say more.
                let is_told = |effect: &Effect| matches!(effect, Effect::WaitingDropped(_));
                let displaced = self.displaced_policy(old);
                let displaced = displaced.filter(|_| !effects.iter().any(is_told));
                effects.extend(setting_effects(
                    &old.settings,
                    &new.settings,
                    counts,
                    displaced,
                ));
                effects
            }
        };
        self.found
            .extend(effects.into_iter().map(|effect| Consequence {
                vhost: old.vhost.clone(),
                kind: ResourceKind::Queue,
                name: old.name.as_str().into(),
                messages: counts.map(|own| own.messages()),
                effect,
            }));
    }

    /// Returns the policy that gave a queue its dead-letter exchange, if it is still meant to. Whoever
    /// deletes that policy, removes the key or narrows the pattern has decided about the exchange.
    fn displaced_policy(&self, queue: &QueueRecord) -> Option<Box<str>> {
        let key = rows::DEAD_LETTER_EXCHANGE.key;
        let before = self.before.metadata.vhost(&queue.vhost).ok()?;
        let (_, giver) = before.queue_policies(queue).get(key)?;
        let after = self.after.metadata.vhost(&queue.vhost).ok()?;
        let policy = after.policies(PolicyScope::User).find(&giver.name)?;
        let is_meant = policy.value(key).is_some()
            && policy.apply_to.covers_queue(queue.kind)
            && policy.pattern.matches(queue.name.as_str());
        is_meant.then(|| Box::from(&*policy.name))
    }

    /// Returns whether a queue, and all queues that its dead letters may reach, are as they were.
    fn is_unchanged(&self, old: &QueueRecord, new: &QueueRecord, probes: &[Probe]) -> bool {
        let is_same = |(old, new): (&Arc<QueueRecord>, &Arc<QueueRecord>)| {
            old.id == new.id && old.settings == new.settings
        };
        old.settings == new.settings
            && probes.iter().all(|probe| {
                let before = self.before.reachable(old, probe);
                let after = self.after.reachable(new, probe);
                before.len() == after.len() && before.iter().zip(&after).all(is_same)
            })
    }

    /// Follows the messages that a new limit removes, and then those that wait to expire.
    fn message_effects(
        &mut self,
        old: &QueueRecord,
        new: &QueueRecord,
        contents: Option<Contents>,
        probes: &[Probe],
    ) -> Vec<Effect> {
        let counts = contents.map(|own| own.counts);
        let mut effects = Vec::new();
        let mut waiting = contents.map_or(Messages::UNKNOWN, |own| own.waiting(new));
        let known = self.before.metadata;
        let mut of_target = |id| match known.queue_by_id(id) {
            Some(_) => (self.contents)(id),
            None => Some(Contents::default()),
        };
        if let Some((limit, removed)) = excess(&old.settings, &new.settings, counts.as_ref()) {
            let messages = counts
                .zip(removed)
                .map_or(Messages::UNKNOWN, |(own, count)| Messages::of(&own, count));
            // A message that was moved here, or whose binding is gone, can have any routing key.
            let mut probes = probes.to_vec();
            probes.push(Probe::of_any_key());
            let dropped = self.after.worst(new, messages, &probes, &mut of_target);
            waiting.count = waiting.count.saturating_sub(removed.unwrap_or(0));
            effects.push(Effect::OverLimit {
                limit,
                removed,
                dropped,
            });
        }
        if waiting.count > 0 && old.settings.dead_letter_exchange.is_some() {
            let waiting = waiting.gradually();
            let is_worse = |probe: &&Probe| {
                // What cannot be counted is taken to have kept the messages before, and not to do so now.
                let mut or_consumed = |id| of_target(id).or(Some(Contents::consumed()));
                for target in self.before.reachable(old, probe) {
                    or_consumed(target.id);
                }
                let before = self.before.try_one(old, waiting, probe, &mut or_consumed);
                let after = self.after.try_one(new, waiting, probe, &mut of_target);
                Dropped::severity(after.as_ref()) > Dropped::severity(before.as_ref())
            };
            let worse = Vec::from_iter(probes.iter().filter(is_worse).cloned());
            let dropped = self.after.worst(new, waiting, &worse, &mut of_target);
            effects.extend(dropped.map(Effect::WaitingDropped));
        }
        effects
    }

    fn delayed_exchange(&mut self, record: &ExchangeRecord) {
        let Some(store) = record.delay_store else {
            return;
        };
        let (vhost, name) = (&record.vhost, &record.name);
        let remains = self.after.metadata.vhost(vhost);
        let remains = remains.is_ok_and(|own| own.exchange(name.as_str()).is_some());
        let loses_route = |probe: &Probe| {
            !self.before.targets(vhost, name, probe).is_empty()
                && self.after.targets(vhost, name, probe).is_empty()
        };
        if remains && !self.probes.of_exchange(vhost, name).iter().any(loses_route) {
            return;
        }
        let messages = (self.contents)(store).map(|own| own.counts.messages());
        let effect = match messages {
            _ if !remains => Effect::Deleted(0),
            Some(0) => return,
            _ => Effect::WaitingDropped(Dropped {
                messages: messages.unwrap_or(Messages::UNKNOWN.count),
                source: name.as_str().into(),
                cause: DropCause::Unroutable(name.clone()),
                is_in_default_queue: self.after.metadata.keeps_unrouted_of(record),
                depends_on_key: true,
            }),
        };
        self.found.push(Consequence {
            vhost: vhost.clone(),
            kind: ResourceKind::Exchange,
            name: name.as_str().into(),
            messages,
            effect,
        });
    }
}

impl Contents {
    fn consumed() -> Self {
        let mut contents = Self::default();
        contents.counts.consumers = 1;
        contents
    }

    /// Returns whether consumers take the queue's messages before they expire.
    fn is_consumed(&self, queue: &QueueRecord) -> bool {
        self.counts.consumers > 0 && !queue.paused
    }

    /// Returns the messages that can leave the queue only as dead letters.
    fn waiting(&self, queue: &QueueRecord) -> Messages {
        let counts = &self.counts;
        let expire = !self.is_consumed(queue) && self.expires != Some(false);
        let expiring = if expire {
            counts.ready + counts.delayed
        } else {
            0
        };
        Messages::of(counts, expiring + counts.dead_lettering)
    }
}

fn retention_effects(
    old: &QueueSettings,
    new: &QueueSettings,
    counts: Option<QueueCounts>,
) -> Vec<Effect> {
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
    Vec::from_iter(limits.into_iter().flatten().map(Effect::Retention))
}

fn setting_effects(
    old: &QueueSettings,
    new: &QueueSettings,
    counts: Option<QueueCounts>,
    displaced_policy: Option<Box<str>>,
) -> Vec<Effect> {
    let mut effects = Vec::new();
    if let Some(limit) = lowered(rows::EXPIRES, old.expires_ms, new.expires_ms) {
        let is_in_use = counts.is_some_and(|own| own.consumers > 0);
        effects.push(Effect::Expires { limit, is_in_use });
    }
    let ttl = lowered(rows::MESSAGE_TTL, old.message_ttl_ms, new.message_ttl_ms);
    effects.extend(ttl.map(|limit| Effect::MessageTtl(limit.value)));
    if old.dead_letter_exchange.is_some() && new.dead_letter_exchange.is_none() {
        effects.push(displaced_policy.map_or(
            Effect::LosesDeadLetterExchange,
            Effect::DisplacedDeadLetterExchange,
        ));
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
