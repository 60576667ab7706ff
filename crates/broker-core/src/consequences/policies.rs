//! Finds the policies that are skipped, displaced or tied, and the keys that have no effect.

use std::collections::BTreeMap;
use std::sync::Arc;

use rustc_hash::FxHashSet;

use super::warning::{Warnings, can_route, dead_end};
use crate::definitions::ImportedObject;
use crate::metadata::{Metadata, QueueRecord, Vhost};
use crate::names::ExchangeName;
use crate::policy::{
    ApplyTo, EffectiveSettings, IgnoredValue, IgnoredValueReason, Policy, PolicyScope, PrefixIndex,
};
use crate::setting_table::{self, Conflict, Section, rows};
use crate::settings::{QueueKind, SettingOrigin};

const SCOPES: [PolicyScope; 2] = [PolicyScope::User, PolicyScope::Operator];

/// The most comparisons of a name with a policy in one vhost. Further objects are not examined.
const COMPARISONS_MAX: usize = 2_000_000;

/// A queue or an exchange, with the policy that applies to it.
struct Subject<'a> {
    name: &'a str,
    /// `None` for an exchange.
    kind: Option<QueueKind>,
    policy: Option<&'a str>,
}

impl Subject<'_> {
    fn object(&self, vhost: &Vhost) -> Option<ImportedObject> {
        let kind = self.kind.map_or("exchange", |_| "queue");
        Some(ImportedObject::new(kind, Some(vhost.name()), self.name))
    }

    /// Returns whether a policy is meant for it, even if its type does not support a key.
    fn is_meant_by(&self, policy: &Policy) -> bool {
        let is_covered = match self.kind {
            Some(kind) => policy.apply_to.covers_queue(kind),
            None => policy.apply_to.covers_exchange(),
        };
        let mut keys = policy.definition.keys();
        is_covered
            && keys.any(|key| is_key_for(key, self.kind.is_some()))
            && policy.pattern.matches(self.name)
    }
}

/// Returns whether a key acts on queues, or else on exchanges.
fn is_key_for(key: &str, is_queue: bool) -> bool {
    setting_table::find(key).is_some_and(|setting| match setting.section {
        Section::Federation => true,
        Section::WithoutEffect => false,
        section => is_queue != (section == Section::Exchanges),
    })
}

fn policy_of(queue: &QueueRecord, scope: PolicyScope) -> Option<&str> {
    match scope {
        PolicyScope::User => queue.policy.as_deref(),
        PolicyScope::Operator => queue.operator_policy.as_deref(),
    }
}

/// Leaves out exclusive queues, which come and go with their clients.
fn subjects(vhost: &Vhost, scope: PolicyScope) -> Vec<Subject<'_>> {
    let queues = vhost.queues();
    let queues =
        queues.filter(|own| !own.is_default_dead_letter_queue && own.exclusive_owner.is_none());
    let queues = queues.map(|own| Subject {
        name: own.name.as_str(),
        kind: Some(own.kind),
        policy: policy_of(own, scope),
    });
    let exchanges = vhost.exchanges();
    let exchanges = exchanges.filter(|own| scope == PolicyScope::User && !own.is_default());
    let exchanges = exchanges.map(|own| Subject {
        name: own.record().name.as_str(),
        kind: None,
        policy: own.record().policy.as_deref(),
    });
    let mut all = Vec::from_iter(queues.chain(exchanges));
    all.sort_unstable_by_key(|own| (own.kind.is_none(), own.name));
    all
}

pub(super) fn check(metadata: &Metadata, found: &mut Warnings) {
    for vhost in metadata.vhosts() {
        for scope in SCOPES {
            if !vhost.policies(scope).is_empty() {
                check_selection(vhost, scope, found);
            }
        }
        check_additive(vhost, found);
        check_keys(metadata, vhost, found);
    }
}

/// Chooses the advice for a scope, because operator policies cannot be additive.
fn either(scope: PolicyScope, user: &'static str, operator: &'static str) -> &'static str {
    match scope {
        PolicyScope::User => user,
        PolicyScope::Operator => operator,
    }
}

/// Reports the keys of additive policies that a queue's type lacks, and those that only a name decides.
fn check_additive(vhost: &Vhost, found: &mut Warnings) {
    for queue in vhost
        .queues()
        .filter(|own| !own.additive_policies.is_empty())
    {
        let applied = vhost.queue_policies(queue);
        for policy in applied.iter().filter(|own| own.is_additive) {
            let keys = policy.definition.iter();
            for (key, value) in keys.filter(|(key, _)| is_key_for(key, true)) {
                let (text, next) = match applied.deciding(key) {
                    None if policy.value(key).is_some() => (
                        format!(
                            "has the key {key}, which is left out for the type {}",
                            queue.kind.name()
                        ),
                        "give the queue another type, or narrow apply-to",
                    ),
                    Some(winner)
                        if winner.is_additive
                            && winner.priority == policy.priority
                            && winner.definition.get(key) != Some(value) =>
                    {
                        (
                            format!(
                                "has the same priority as '{}', which decides {key} because its name comes first",
                                winner.name
                            ),
                            "give them different priorities",
                        )
                    }
                    _ => continue,
                };
                let object = ImportedObject::policy(vhost.name(), PolicyScope::User, &policy.name);
                let example = ImportedObject::new("queue", Some(vhost.name()), &queue.name);
                found.add(object, Some(example), text, next);
            }
        }
    }
}

/// A general policy that yields to a specific one is normal, so only one that applies nowhere is reported.
fn check_selection(vhost: &Vhost, scope: PolicyScope, found: &mut Warnings) {
    let (all, subjects) = (vhost.policies(scope), subjects(vhost, scope));
    let applied = subjects
        .iter()
        .filter_map(|own| Some((own.policy?, own.kind.is_some())));
    let applied = FxHashSet::from_iter(applied);
    let ordinary = PrefixIndex::of(all.iter().filter(|policy| !policy.is_additive));
    for subject in subjects.iter().take(COMPARISONS_MAX / all.len()) {
        let winner = subject.policy.and_then(|name| all.find(name));
        for policy in ordinary.candidates(subject.name) {
            if winner.is_some_and(|own| own.name == policy.name) {
                continue;
            }
            let has_lost = winner.is_some_and(|winner| {
                (policy.priority, &winner.name) < (winner.priority, &policy.name)
            });
            let is_tied = winner.is_some_and(|own| own.priority == policy.priority);
            let is_applied = applied.contains(&(&*policy.name, subject.kind.is_some()));
            if has_lost && !is_tied && is_applied || !subject.is_meant_by(policy) {
                continue;
            }
            let unsupported = subject
                .kind
                .and_then(|kind| Some((kind, policy.unsupported_key(kind)?)));
            let (text, next) = match (unsupported, winner) {
                (Some(_), _) if has_lost => continue,
                (Some((kind, key)), _) => (
                    format!(
                        "is skipped as a whole for the type {}, which lacks its key {key}",
                        kind.name()
                    ),
                    "give the queue another type, remove the key, or narrow apply-to",
                ),
                (None, Some(winner)) if winner.definition == policy.definition => continue,
                (None, Some(winner)) if is_tied => (
                    format!(
                        "has the same priority as '{}', which applies instead because its name comes first",
                        winner.name
                    ),
                    either(
                        scope,
                        "only one policy applies, so give them different priorities, or mark one with `additive: true`",
                        "only one policy applies, so give them different priorities, or merge them",
                    ),
                ),
                (None, Some(winner)) => (
                    format!(
                        "applies nowhere, because '{}' has a higher priority",
                        winner.name
                    ),
                    either(
                        scope,
                        "only one policy applies, so mark it with `additive: true`, or narrow that pattern",
                        "only one policy applies, so copy its keys into that one, or narrow that pattern",
                    ),
                ),
                (None, None) => continue,
            };
            let object = ImportedObject::policy(vhost.name(), scope, &policy.name);
            found.add(object, subject.object(vhost), text, next);
        }
    }
}

/// Reports the policies that still match an object, but whose keys it loses to another policy.
pub(super) fn check_displaced(before: &Metadata, after: &Metadata, found: &mut Warnings) {
    for (vhost, scope) in after
        .vhosts()
        .flat_map(|own| SCOPES.map(|scope| (own, scope)))
    {
        let (Ok(earlier), all) = (before.vhost(vhost.name()), vhost.policies(scope)) else {
            continue;
        };
        for subject in subjects(vhost, scope) {
            let old = match subject.kind {
                Some(_) => earlier
                    .queue(subject.name)
                    .and_then(|own| policy_of(own, scope)),
                None => {
                    (earlier.exchange(subject.name)).and_then(|own| own.record().policy.as_deref())
                }
            };
            let find = |name: Option<&str>| all.find(name?);
            let (Some(old), Some(new)) = (find(old), find(subject.policy)) else {
                continue;
            };
            let applied = match subject.kind {
                _ if scope == PolicyScope::Operator => None,
                Some(_) => vhost
                    .queue(subject.name)
                    .map(|own| vhost.queue_policies(own)),
                None => vhost
                    .exchange(subject.name)
                    .map(|own| vhost.exchange_policies(own.record())),
            };
            let is_decided = |key: &str| {
                applied
                    .as_ref()
                    .is_some_and(|own| own.deciding(key).is_some())
            };
            let lost = old.definition.keys().filter(|key| {
                !new.definition.contains_key(*key)
                    && !is_decided(key)
                    && is_key_for(key, subject.kind.is_some())
            });
            let lost = Vec::from_iter(lost.map(|key| &**key)).join(", ");
            if !lost.is_empty() && subject.is_meant_by(old) {
                found.add(
                    ImportedObject::policy(vhost.name(), scope, &new.name),
                    subject.object(vhost),
                    format!("displaces '{}', and lacks its keys {lost}", old.name),
                    either(scope, "only one policy applies, so mark it with `additive: true`, or copy the keys that are still needed", "only one policy applies, so copy the keys that are still needed"),);
            }
        }
    }
}

/// A key that has no effect, with the reason and the next step.
type Ineffective = (&'static str, SettingOrigin, (String, String));

/// Reports a key of a policy if it has no effect on any of its queues, and an argument if it has none.
fn check_keys(metadata: &Metadata, vhost: &Vhost, found: &mut Warnings) {
    // The queues of each policy, and the keys that have had no effect on any of them so far.
    let mut by_policy: BTreeMap<Arc<str>, Vec<Ineffective>> = BTreeMap::new();
    let mut previous: Option<(&QueueRecord, Vec<Ineffective>)> = None;
    for queue in vhost.queues() {
        if queue.policy.is_none()
            && queue.additive_policies.is_empty()
            && queue.arguments.len() <= 1
        {
            continue;
        }
        let is_alike = |other: &QueueRecord| {
            (&other.policy, &other.operator_policy, &other.arguments)
                == (&queue.policy, &queue.operator_policy, &queue.arguments)
                && other.additive_policies == queue.additive_policies
        };
        let keys = match previous.take() {
            Some((other, keys)) if is_alike(other) => keys,
            _ => (metadata.explain_settings(queue))
                .map(|own| ineffective_keys(&own, metadata.ignored_values(queue)))
                .unwrap_or_default(),
        };
        for (key, origin, (why, next)) in &keys {
            if *origin == SettingOrigin::Argument {
                let object = ImportedObject::new("queue", Some(vhost.name()), &queue.name);
                let text = format!("has the argument x-{key}, which has no effect{why}");
                found.add(object, None, text, next);
            }
        }
        for name in queue.policy.iter().chain(&queue.additive_policies) {
            let is_own =
                |(_, origin, _): &&Ineffective| *origin == SettingOrigin::Policy(name.clone());
            let common = by_policy
                .entry(name.clone())
                .or_insert_with(|| keys.iter().filter(is_own).cloned().collect());
            common.retain(|(key, ..)| keys.iter().any(|(other, ..)| other == key));
        }
        previous = Some((queue, keys));
    }
    for policy in vhost.policies(PolicyScope::User).iter() {
        let keys = by_policy.remove(&policy.name);
        check_policy_keys(metadata, vhost, policy, keys, found);
    }
}

/// `keys` is `None` if the policy applies to no queue. It is then tried on one without arguments.
fn check_policy_keys(
    metadata: &Metadata,
    vhost: &Vhost,
    policy: &Policy,
    keys: Option<Vec<Ineffective>>,
    found: &mut Warnings,
) {
    let object = || ImportedObject::policy(vhost.name(), PolicyScope::User, &policy.name);
    let keys = keys.unwrap_or_else(|| {
        let exchange = policy.definition.get(rows::DEAD_LETTER_EXCHANGE.key);
        if let Some(name) = exchange.and_then(|own| own.as_text())
            && vhost.exchange(name).is_some()
            && !can_route(vhost, name)
        {
            let (text, next) = dead_end(vhost, &ExchangeName::new(name));
            let exchange = ImportedObject::new("exchange", Some(vhost.name()), name);
            found.add(exchange, None, text.to_owned(), next);
        }
        let mut kinds = [QueueKind::Quorum, QueueKind::Classic, QueueKind::Stream].into_iter();
        let kind = kinds.find(|own| {
            policy.apply_to.covers_queue(*own) && policy.unsupported_key(*own).is_none()
        });
        // What an additive policy does depends on the others.
        let tried = kind
            .filter(|_| !policy.is_additive)
            .map(|kind| metadata.try_policy(vhost, policy, kind));
        tried.map_or_else(Vec::new, |(own, ignored)| ineffective_keys(&own, ignored))
    });
    let mut add = |key: &str, why: &str, next: &str| {
        let text = format!("has the key {key}, which has no effect{why}");
        found.add(object(), None, text, next);
    };
    for (key, origin, (why, next)) in keys {
        if matches!(origin, SettingOrigin::Policy(_)) {
            add(key, &why, &next);
        }
    }
    for key in policy.definition.keys() {
        match (is_key_for(key, true), is_key_for(key, false)) {
            (false, false) => add(key, " in this broker", "remove it"),
            (true, false) if policy.apply_to == ApplyTo::Exchanges => {
                add(key, " on exchanges", "change apply-to, or remove the key");
            }
            (false, true) if !policy.apply_to.covers_exchange() => {
                add(key, " on queues", "change apply-to, or remove the key");
            }
            _ => {}
        }
    }
}

fn ineffective_keys(effective: &EffectiveSettings, ignored: Vec<IgnoredValue>) -> Vec<Ineffective> {
    let without = |other: &str| (format!(" without {other}"), "set that too".to_owned());
    let mut found = Vec::new();
    for IgnoredValue { source, reason } in ignored {
        let Some(setting) = setting_table::find(source.key) else {
            continue;
        };
        // `unknown_arguments` covers these, and 0 is the way to turn a limit off.
        let is_covered =
            source.origin == SettingOrigin::Argument && setting.section == Section::Work;
        let is_retry = source.key.starts_with("delayed-retry-");
        let why = match reason {
            _ if is_covered || source.value.as_integer() == Some(0) => continue,
            IgnoredValueReason::Unused if source.key == rows::DELAYED_RETRY_TYPE.key => {
                without(rows::DELAYED_RETRY_MIN.key)
            }
            IgnoredValueReason::Unused if is_retry => without(rows::DELAYED_RETRY_TYPE.key),
            IgnoredValueReason::Unused => (
                format!(
                    " with the type {} and its other settings",
                    effective.kind.name()
                ),
                "remove it, or see `sluicectl policy why`".to_owned(),
            ),
            // A limit that yields to a stricter one still does its job.
            IgnoredValueReason::Overridden(SettingOrigin::Argument)
                if setting.conflict == Conflict::Argument =>
            {
                (
                    ", because the queue's argument wins".to_owned(),
                    "remove one of the two".to_owned(),
                )
            }
            IgnoredValueReason::Overridden(_)
            | IgnoredValueReason::Invalid(_)
            | IgnoredValueReason::Unset(_)
            | IgnoredValueReason::Unsupported => continue,
        };
        found.push((source.key, source.origin, why));
    }
    let own = &effective.settings;
    let (has_exchange, grows) = (
        own.dead_letter_exchange.is_some(),
        (own.delayed_retry).is_none_or(|retry| retry.max_ms > retry.min_ms),
    );
    for (setting, has_effect, needed) in [
        (
            rows::DEAD_LETTER_ROUTING_KEY,
            has_exchange,
            "dead-letter-exchange",
        ),
        (
            rows::DEAD_LETTER_STRATEGY,
            has_exchange,
            "dead-letter-exchange",
        ),
        (
            rows::DELAYED_RETRY_MULTIPLIER,
            grows,
            "a delayed-retry-max above delayed-retry-min",
        ),
        (
            rows::FLOW_RESUME_CAPACITY,
            own.capacity_bytes.is_some(),
            "capacity",
        ),
        (
            rows::FLOW_RESUME_MESSAGES,
            own.capacity_messages.is_some(),
            "capacity-messages",
        ),
    ] {
        if let Some(source) = effective.source(setting).filter(|_| !has_effect) {
            found.push((setting.key, source.origin.clone(), without(needed)));
        }
    }
    found
}
