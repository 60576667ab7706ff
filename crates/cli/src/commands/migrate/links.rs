//! Federates the target's queues from the source, and removes that federation again.
//!
//! Only one policy applies to a queue, and a policy from a file cannot be changed. So no existing
//! policy is edited. Each queue gets a *stand-in* instead: a copy of its policy, with the upstream
//! added and a higher priority. A stand-in lists its queues by name, because a link to any other
//! queue would declare that queue on the source, or delete it if it is an auto-delete queue.

use std::collections::{BTreeMap, BTreeSet};

use broker_core::pattern::PATTERN_BYTES_MAX;
use management_api::{FederationLink, Policy, SHOVEL_COMPONENT, UPSTREAM_COMPONENT, api_path};
use serde_json::{Value, json};

use crate::failure::{Failure, Result};

use super::address::Address;
use super::brokers::Brokers;
use super::delivery_limits;
use super::names::{self, CONSUMER_TAG, UPSTREAM};
use super::queues::{self, QueueId, Queues};

/// Replaces the upstream set `all` during a migration. It matches the names that do not begin as
/// [`UPSTREAM`] does.
pub(super) const ALL_OTHER_UPSTREAMS: &str = "^[^(]";

/// The longest list of names in a pattern, which leaves space for the syntax around it.
const LIST_BYTES_MAX: usize = PATTERN_BYTES_MAX - 96;
/// The priority of the stand-in for no policy. Any policy that is added later takes precedence.
const LOWEST_PRIORITY: i64 = -1_000_000;

/// The links that exist at one moment.
pub(super) struct Snapshot {
    upstreams: BTreeMap<String, Value>,
    linked: BTreeSet<QueueId>,
}

impl Snapshot {
    pub(super) fn take(brokers: &Brokers) -> Result<Self> {
        let mut linked = queues::of_target(brokers)?;
        linked.retain(|(vhost, _), queue| {
            brokers.covers(vhost) && queue.policy.as_deref().is_some_and(names::is_of_migration)
        });
        Ok(Self {
            upstreams: upstreams(brokers)?,
            linked: linked.into_keys().collect(),
        })
    }

    /// Removes the links that were added since, and gives the others their earlier settings.
    pub(super) fn restore(&self, brokers: &Brokers) -> Result<()> {
        update_stand_ins(brokers, &self.linked)?;
        for (vhost, current) in upstreams(brokers)? {
            match self.upstreams.get(&vhost) {
                Some(earlier) if *earlier == current => {}
                Some(earlier) => put_upstream(brokers, &vhost, earlier)?,
                None => brokers.delete(&upstream_path(&vhost))?,
            }
        }
        Ok(())
    }
}

/// Links these queues to the source, and no others.
pub(super) fn set_up(brokers: &Brokers, linked: &BTreeSet<QueueId>, from: &Address) -> Result<()> {
    delete_parameters(brokers, SHOVEL_COMPONENT)?;
    let upstreams = upstreams(brokers)?;
    let vhosts: BTreeSet<&str> = linked.iter().map(|(vhost, _)| vhost.as_str()).collect();
    let limits = delivery_limits::of_source(brokers)?;
    for vhost in vhosts {
        let mut upstream = json!({
            "uri": brokers.source.link_uri(from, vhost),
            "ack-mode": "on-confirm",
            "reconnect-delay": 1,
            "trust-user-id": true,
            "keep-route": true,
            "consumer-tag": CONSUMER_TAG,
        });
        for (id, limit) in &limits {
            if id.0 == vhost && linked.contains(id) {
                upstream["delivery-limit"][id.1.as_str()] = json!(limit);
            }
        }
        if upstreams.get(vhost) != Some(&upstream) {
            put_upstream(brokers, vhost, &upstream)?;
        }
    }
    // If a policy was deleted meanwhile, the next one shows only once its stand-in is gone.
    if update_stand_ins(brokers, linked)? {
        update_stand_ins(brokers, linked)?;
    }
    Ok(())
}

/// Makes the stand-ins cover these queues. Returns whether anything had to change.
fn update_stand_ins(brokers: &Brokers, linked: &BTreeSet<QueueId>) -> Result<bool> {
    let policies = policies(brokers)?;
    let wanted = stand_ins(linked, &queues::of_target(brokers)?, &policies);
    let existing = policies.iter();
    let mut obsolete: BTreeMap<String, &Policy> = existing
        .filter(|policy| names::is_of_migration(&policy.name))
        .map(|policy| (policy_path(policy), policy))
        .collect();
    let mut has_changed = false;
    for policy in &wanted {
        if obsolete.remove(&policy_path(policy)) != Some(policy) {
            put_policy(brokers, policy)?;
            has_changed = true;
        }
    }
    for path in obsolete.keys() {
        brokers.delete(path)?;
    }
    Ok(has_changed || !obsolete.is_empty())
}

/// Returns the stand-ins for these queues of the target.
fn stand_ins(linked: &BTreeSet<QueueId>, target: &Queues, policies: &[Policy]) -> Vec<Policy> {
    let originals: BTreeMap<(&str, String), &Policy> = policies
        .iter()
        .filter(|policy| !names::is_of_migration(&policy.name))
        .map(|policy| {
            (
                (policy.vhost.as_str(), names::shortened(&policy.name)),
                policy,
            )
        })
        .collect();
    // The names of the queues, by virtual host and policy. An empty name stands for no policy.
    let mut groups: BTreeMap<(&str, String), Vec<&str>> = BTreeMap::new();
    for id in linked {
        let (vhost, name) = (id.0.as_str(), id.1.as_str());
        let applied = target.get(id).and_then(|queue| queue.policy.as_deref());
        let base = applied.and_then(names::base_of);
        let base = base.filter(|base| originals.contains_key(&(vhost, base.clone())));
        let key = (vhost, base.unwrap_or_default());
        groups.entry(key).or_default().push(name);
    }
    let mut stand_ins = Vec::new();
    for (key, members) in &groups {
        let base = originals.get(key).copied();
        let definition = base.and_then(|base| base.definition.as_object());
        let mut definition = definition.cloned().unwrap_or_default();
        definition.retain(|key, _| !key.starts_with("federation-"));
        definition.insert("federation-upstream".into(), json!(UPSTREAM));
        let priority = base.map_or(LOWEST_PRIORITY, |base| {
            let priority = base.priority.as_f64().unwrap_or_default();
            (priority.floor() as i64).saturating_add(1)
        });
        for (index, pattern) in patterns(members).into_iter().enumerate() {
            stand_ins.push(Policy {
                vhost: key.0.to_owned(),
                name: names::policy(index + 1, base.map(|base| base.name.as_str())),
                pattern,
                apply_to: "queues".into(),
                definition: Value::Object(definition.clone()),
                priority: json!(priority),
                origin: None,
                additive: false,
                until_ms: None,
            });
        }
    }
    stand_ins
}

/// Returns patterns that together match exactly these names.
fn patterns(names: &[&str]) -> Vec<String> {
    let mut lists: Vec<String> = Vec::new();
    for name in names {
        let escaped = fancy_regex::escape(name);
        match lists.last_mut() {
            Some(list) if list.len() + escaped.len() < LIST_BYTES_MAX => {
                list.push('|');
                list.push_str(&escaped);
            }
            _ => lists.push(escaped.into_owned()),
        }
    }
    lists.iter().map(|list| format!("^(?:{list})$")).collect()
}

/// Removes the stand-ins, which ends the federation links.
pub(super) fn unlink_queues(brokers: &Brokers) -> Result<()> {
    update_stand_ins(brokers, &BTreeSet::new()).map(drop)
}

/// Removes everything that the migration has set up, and restores the upstream set `all`.
pub(super) fn remove(brokers: &Brokers) -> Result<()> {
    unlink_queues(brokers)?;
    delete_parameters(brokers, SHOVEL_COMPONENT)?;
    delete_parameters(brokers, UPSTREAM_COMPONENT)?;
    for mut policy in policies(brokers)? {
        if policy.definition["federation-upstream-pattern"] == ALL_OTHER_UPSTREAMS
            && let Value::Object(definition) = &mut policy.definition
        {
            definition.remove("federation-upstream-pattern");
            definition.insert("federation-upstream-set".into(), json!("all"));
            put_policy(brokers, &policy)?;
        }
    }
    Ok(())
}

/// Returns the status of the migration's federation links.
pub(super) fn status(brokers: &Brokers) -> Result<BTreeMap<QueueId, FederationLink>> {
    let path = FederationLink::list_path(None);
    let links: Vec<FederationLink> = brokers.target.get_as(&path)?;
    let own = links
        .into_iter()
        .filter(|link| link.upstream == UPSTREAM && brokers.covers(&link.vhost));
    let by_queue = own.filter_map(|link| Some(((link.vhost.clone(), link.queue.clone()?), link)));
    Ok(by_queue.collect())
}

/// Returns the values of the migration's upstreams, by virtual host.
fn upstreams(brokers: &Brokers) -> Result<BTreeMap<String, Value>> {
    let upstreams = brokers.own_parameters(UPSTREAM_COMPONENT)?.into_iter();
    Ok(upstreams.map(|up| (up.vhost, up.value)).collect())
}

fn upstream_path(vhost: &str) -> String {
    api_path(["parameters", UPSTREAM_COMPONENT, vhost, UPSTREAM])
}

fn put_upstream(brokers: &Brokers, vhost: &str, upstream: &Value) -> Result<()> {
    let body = json!({"value": upstream});
    let put = brokers.target.put(&upstream_path(vhost), &body);
    put.map(drop)
        .map_err(|error| Failure::from(error).while_doing(&format!("link vhost '{vhost}'")))
}

fn delete_parameters(brokers: &Brokers, component: &str) -> Result<()> {
    for parameter in brokers.own_parameters(component)? {
        let (vhost, name) = (parameter.vhost.as_str(), parameter.name.as_str());
        brokers.delete(&api_path(["parameters", component, vhost, name]))?;
    }
    Ok(())
}

fn policies(brokers: &Brokers) -> Result<Vec<Policy>> {
    let mut policies: Vec<Policy> = brokers.target.get_as("/api/policies")?;
    policies.retain(|policy| brokers.covers(&policy.vhost));
    Ok(policies)
}

fn policy_path(policy: &Policy) -> String {
    api_path(["policies", policy.vhost.as_str(), policy.name.as_str()])
}

fn put_policy(brokers: &Brokers, policy: &Policy) -> Result<()> {
    let put = brokers.target.put(&policy_path(policy), &json!(policy));
    put.map(drop).map_err(|error| {
        let action = format!("set policy '{}' in vhost '{}'", policy.name, policy.vhost);
        Failure::from(error).while_doing(&action)
    })
}

#[cfg(test)]
mod tests {
    use fancy_regex::Regex;

    use super::super::queues::Queue;
    use super::*;

    fn stand_ins_with(applied: [Option<&str>; 2], policies: &[Policy]) -> Vec<Policy> {
        let queue = |(name, policy): (&str, Option<&str>)| {
            let queue = Queue {
                policy: policy.map(str::to_owned),
                ..Queue::default()
            };
            (("/".to_owned(), name.to_owned()), queue)
        };
        let target: Queues = ["a.1", "b"].into_iter().zip(applied).map(queue).collect();
        stand_ins(&target.keys().cloned().collect(), &target, policies)
    }

    #[test]
    fn a_stand_in_has_the_keys_of_its_policy_and_stays_the_same_in_a_second_run() {
        let original = Policy {
            vhost: "/".into(),
            name: "limits".into(),
            pattern: "^a".into(),
            apply_to: "all".into(),
            definition: json!({"max-length": 5, "federation-upstream-set": "others"}),
            priority: json!(2.5),
            origin: Some("file".into()),
            additive: false,
            until_ms: None,
        };
        let first = stand_ins_with([Some("limits"), None], std::slice::from_ref(&original));
        assert_eq!(
            json!(first),
            json!([
                {"vhost": "/", "name": "(migration 1)", "pattern": "^(?:b)$", "apply-to": "queues",
                    "priority": LOWEST_PRIORITY, "definition": {"federation-upstream": UPSTREAM}},
                {"vhost": "/", "name": "(migration 1) limits", "pattern": "^(?:a\\.1)$",
                    "apply-to": "queues", "priority": 3,
                    "definition": {"max-length": 5, "federation-upstream": UPSTREAM}},
            ])
        );
        let applied = [Some("(migration 1) limits"), Some("(migration 1)")];
        let policies = [first.clone(), vec![original]].concat();
        assert_eq!(stand_ins_with(applied, &policies), first);
    }

    #[test]
    fn each_of_many_names_is_matched_by_one_pattern_of_a_valid_length() {
        let all: Vec<String> = (0..1_000).map(|n| format!("orders.({n})|")).collect();
        let found = patterns(&all.iter().map(String::as_str).collect::<Vec<_>>());
        assert!(found.iter().all(|pattern| pattern.len() <= 4_096));
        let compiled: Vec<Regex> = found.iter().map(|text| Regex::new(text).unwrap()).collect();
        let matches = |name: &str| {
            compiled
                .iter()
                .filter(|regex| regex.is_match(name).unwrap())
                .count()
        };
        assert!(all.iter().all(|name| matches(name) == 1));
        assert_eq!(matches("orders.1") + matches(""), 0);
    }

    #[test]
    fn the_replacement_of_all_leaves_out_the_upstream_of_the_migration() {
        let others = Regex::new(ALL_OTHER_UPSTREAMS).unwrap();
        assert!(others.is_match("east").unwrap());
        assert!(!others.is_match(UPSTREAM).unwrap());
    }
}
