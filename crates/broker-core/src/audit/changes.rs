//! Describes an applied metadata change as actions.
//!
//! Fields are chosen one by one, so nothing reaches a record merely because a change carries it.
// rabbitmq: routing keys and headers of the event exchange

use std::collections::{BTreeMap, VecDeque};

use super::{Action, Category};
use crate::metadata::{
    Binding, ConversionEvent, Destination, Limits, Metadata, MetadataChange, MetadataEvent,
    QueueDeleteReason, QueueRecord,
};
use crate::names::{ExchangeName, UserName, VhostName};
use crate::policy::{Policy, PolicyScope};
use crate::policy_value::PolicyValue;

/// Returns the actions of a change that produced `events` and left `metadata`. `kept_passwords`
/// has the users for which a `PutUser` carried the hash that they already had.
///
/// The actions are built one by one, because deleting a vhost has one for each of its objects.
pub fn actions_of(
    change: &MetadataChange,
    events: &[MetadataEvent],
    metadata: &Metadata,
    kept_passwords: &[UserName],
) -> impl Iterator<Item = Action> {
    let mut causes = Causes::of(change);
    events.iter().flat_map(move |event| {
        let change = causes.take(event).unwrap_or(change);
        if let Some(action) = of_topology(change, event) {
            return vec![action];
        }
        let mut actions: Vec<Action> = Vec::new();
        if let MetadataEvent::UserPut { user, created } = event {
            actions.extend(of_user(
                change,
                user,
                *created,
                kept_passwords.contains(user),
            ));
        }
        actions.extend(of_vhost(event, metadata));
        actions.extend(of_access(event, metadata));
        for action in &mut actions {
            action.category = Category::Access;
        }
        let of_settings = of_settings(change, event, metadata);
        actions.extend(of_settings.map(|action| action.category(Category::Change)));
        actions
    })
}

/// An object whose record depends on the change that has caused its event.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    User(UserName),
    DeletedExchange(VhostName, ExchangeName),
    /// Has the component and the name.
    Parameter(VhostName, Box<str>, Box<str>),
}

/// The parts of a compound change that are about each subject, in order.
struct Causes<'a>(BTreeMap<Subject, VecDeque<&'a MetadataChange>>);

impl<'a> Causes<'a> {
    fn of(change: &'a MetadataChange) -> Self {
        use MetadataChange as C;
        let mut causes: BTreeMap<Subject, VecDeque<&'a MetadataChange>> = BTreeMap::new();
        for part in change.parts() {
            let subject = match part {
                C::PutUser { user, .. } => Subject::User(user.clone()),
                C::DeleteExchange {
                    vhost, exchange, ..
                } => Subject::DeletedExchange(vhost.clone(), exchange.clone()),
                C::SetParameter {
                    component,
                    vhost,
                    name,
                    ..
                }
                | C::SetParameterPaused {
                    component,
                    vhost,
                    name,
                    ..
                } => Subject::Parameter(vhost.clone(), component.clone(), name.clone()),
                _ => continue,
            };
            causes.entry(subject).or_default().push_back(part);
        }
        Self(causes)
    }

    /// Returns the part that has caused an event. Call it for the events in their order.
    fn take(&mut self, event: &MetadataEvent) -> Option<&'a MetadataChange> {
        let subject = match event {
            MetadataEvent::UserPut { user, .. } => Subject::User(user.clone()),
            MetadataEvent::ExchangeDeleted { record, .. } => {
                Subject::DeletedExchange(record.vhost.clone(), record.name.clone())
            }
            MetadataEvent::ParameterSet {
                component,
                vhost,
                name,
                ..
            } => Subject::Parameter(vhost.clone(), component.clone(), name.clone()),
            _ => return None,
        };
        self.0.get_mut(&subject)?.pop_front()
    }
}

/// Returns an action for each queue that a change of policies has reconfigured. These are
/// consequences of the change, which only the event exchange reports.
pub fn queue_policy_actions(
    change: &MetadataChange,
    events: &[MetadataEvent],
    metadata: &Metadata,
) -> Vec<Action> {
    use MetadataChange as C;
    if !matches!(
        change,
        C::SetPolicy { .. }
            | C::DeletePolicy { .. }
            | C::EndPolicy { .. }
            | C::ReplaceFilePolicies { .. }
            | C::ApplyFiles(_)
            | C::Import { .. }
    ) {
        return Vec::new();
    }
    let describe = |event: &MetadataEvent| {
        let MetadataEvent::QueueReconfigured { record } = event else {
            return None;
        };
        let vhost = metadata.vhost(&record.vhost).ok()?;
        let operator = || {
            vhost
                .policies(PolicyScope::Operator)
                .find(record.operator_policy.as_deref()?)
        };
        let policy = vhost.queue_policies(record).iter().last().or_else(operator);
        Some(match policy {
            Some(policy) => with_policy(of_queue("queue.policy.updated", record), policy),
            None => of_queue("queue.policy.cleared", record),
        })
    };
    events.iter().filter_map(describe).collect()
}

fn of_topology(change: &MetadataChange, event: &MetadataEvent) -> Option<Action> {
    use MetadataEvent as E;
    let category = |is_routine: bool| {
        if is_routine {
            Category::Routine
        } else {
            Category::Deletion
        }
    };
    Some(match event {
        E::QueueDeclared {
            record,
            created: true,
        } => of_queue("queue.created", record)
            .flag("durable", record.durable)
            .flag("auto_delete", record.auto_delete)
            .flag("exclusive", record.exclusive_owner.is_some())
            .table("arguments", &record.arguments)
            .category(Category::Routine),
        E::QueueDeleted { record, why } => {
            let is_temporary = record.auto_delete || record.exclusive_owner.is_some();
            let is_lost = *why == QueueDeleteReason::NodeForgotten;
            let is_requested = *why == QueueDeleteReason::Deleted;
            let action = of_queue("queue.deleted", record)
                .text("reason", reason_name(*why))
                .category(category(is_temporary || !(is_requested || is_lost)));
            match change {
                MetadataChange::DeleteQueue(deletion) => action.number("messages", deletion.ready),
                _ => action,
            }
        }
        E::QueuePauseChanged { record } => {
            let name = either(record.paused, "queue.paused", "queue.resumed");
            let action = of_queue(name, record).category(Category::Change);
            match record.paused_until_ms {
                Some(at) => action.number("until_ms", at),
                None => action,
            }
        }
        E::ConversionChanged { record, change } => match change {
            ConversionEvent::Requested => of_queue("queue.conversion.requested", record),
            ConversionEvent::Cancelled => of_queue("queue.conversion.cancelled", record),
            ConversionEvent::Failed { why } => {
                of_queue("queue.conversion.failed", record).text("reason", &**why)
            }
            ConversionEvent::Switched { .. } => of_queue("queue.converted", record),
            ConversionEvent::CopyCreated { .. }
            | ConversionEvent::Entered { .. }
            | ConversionEvent::CopyDropped { .. } => return None,
        }
        .category(Category::Change),
        E::QueueArgumentsChanged { record } => of_queue("queue.arguments.changed", record)
            .table("arguments", &record.arguments)
            .category(Category::Change),
        E::EarlierArgumentsChanged { record } => {
            of_queue("queue.earlier_arguments.changed", record)
                .number("sets", record.earlier_arguments.len() as u64)
                .category(Category::Change)
        }
        E::ExchangeDeclared {
            record,
            created: true,
        } => Action::named("exchange.created", Some(&record.vhost), &record.name)
            .text("type", record.kind.name())
            .flag("durable", record.durable)
            .flag("auto_delete", record.auto_delete)
            .flag("internal", record.internal)
            .table("arguments", &record.arguments)
            .category(Category::Routine),
        E::ExchangeDeleted { record, .. } => {
            let is_named = matches!(change, MetadataChange::DeleteExchange { .. });
            Action::named("exchange.deleted", Some(&record.vhost), &record.name)
                .category(category(!is_named))
        }
        E::Bound {
            vhost,
            binding,
            created: true,
        } => of_binding("binding.created", vhost, binding).category(Category::Routine),
        E::Unbound { vhost, binding } => {
            of_binding("binding.deleted", vhost, binding).category(Category::Routine)
        }
        _ => return None,
    })
}

fn of_queue(name: &'static str, record: &QueueRecord) -> Action {
    Action::named(name, Some(&record.vhost), &record.name)
        .text("type", format!("rabbit_{}_queue", record.kind.name()))
}

fn reason_name(why: QueueDeleteReason) -> &'static str {
    match why {
        QueueDeleteReason::AutoDeleted => "auto_deleted",
        QueueDeleteReason::Deleted => "deleted",
        QueueDeleteReason::Expired => "expired",
        QueueDeleteReason::OwnerGone
        | QueueDeleteReason::Replaced
        | QueueDeleteReason::EpochEnded => "owner_gone",
        QueueDeleteReason::NodeForgotten => "node_forgotten",
        QueueDeleteReason::Restarted => "restarted",
        QueueDeleteReason::VhostDeleted => "vhost_deleted",
    }
}

fn of_binding(name: &'static str, vhost: &VhostName, binding: &Binding) -> Action {
    let destination = binding.destination.name();
    let kind = match binding.destination {
        Destination::Queue(_) => "queue",
        Destination::Exchange(_) => "exchange",
    };
    Action::new(
        name,
        Some(vhost),
        format!("{} -> {destination}", binding.source),
    )
    .text("source_name", &binding.source)
    .text("source_kind", "exchange")
    .text("destination_name", destination)
    .text("destination_kind", kind)
    .text("routing_key", &binding.key)
    .table("arguments", &binding.arguments)
}

fn of_vhost(event: &MetadataEvent, metadata: &Metadata) -> Option<Action> {
    use MetadataEvent as E;
    let named = |name: &'static str, vhost: &VhostName| Action::named(name, Some(vhost), vhost);
    Some(match event {
        E::VhostPut { vhost, created } => {
            let found = metadata.vhost(vhost).ok()?;
            let record = found.record();
            let action = named(either(*created, "vhost.created", "vhost.updated"), vhost)
                .text("description", &record.description)
                .value("tags", &list_of(&record.tags))
                .flag("protected_from_deletion", record.protected_from_deletion)
                .value("defaults", &map_of(found.defaults(), PolicyValue::clone));
            match record.default_queue_type {
                Some(kind) => action.text("default_queue_type", kind.name()),
                None => action,
            }
        }
        E::VhostDeleted { vhost } => named("vhost.deleted", vhost),
        E::VhostTracing { vhost, tracing } => named(
            either(*tracing, "vhost.tracing.started", "vhost.tracing.stopped"),
            vhost,
        ),
        E::VhostLimitsChanged { vhost } => {
            let limits = metadata.vhost(vhost).ok()?.limits();
            let name = either(
                limits.is_empty(),
                "vhost.limits.cleared",
                "vhost.limits.set",
            );
            with_limits(named(name, vhost), limits)
        }
        _ => return None,
    })
}

/// Reports whether a password was set, never its hash.
fn of_user(
    change: &MetadataChange,
    user: &UserName,
    created: bool,
    keeps_password: bool,
) -> Vec<Action> {
    let (hash, tags) = match change {
        MetadataChange::PutUser {
            password_hash,
            tags,
            ..
        } => (
            (!created && !keeps_password).then_some(password_hash),
            Some(tags),
        ),
        MetadataChange::SetPassword { password_hash, .. } => (Some(password_hash), None),
        MetadataChange::SetUserTags { tags, .. } => (None, Some(tags)),
        _ => (None, None),
    };
    let named = |name: &'static str| Action::named(name, None, user);
    let mut actions = Vec::new();
    actions.extend(created.then(|| named("user.created")));
    actions.extend(hash.map(|hash| {
        if hash.is_empty() {
            named("user.password.cleared")
        } else {
            named("user.password.changed")
        }
    }));
    actions.extend(tags.map(|tags| named("user.tags.set").value("tags", &list_of(tags))));
    actions
}

fn of_access(event: &MetadataEvent, metadata: &Metadata) -> Option<Action> {
    use MetadataEvent as E;
    let permission = |name: &'static str, user: &UserName, vhost: &VhostName| {
        Action::new(name, Some(vhost), user).text("user", user)
    };
    Some(match event {
        E::UserDeleted { user } => Action::named("user.deleted", None, user),
        E::UserLimitsChanged { user } => {
            let limits = metadata.user_limits(user)?;
            let name = either(limits.is_empty(), "user.limits.cleared", "user.limits.set");
            with_limits(Action::named(name, None, user), limits)
        }
        E::PermissionSet { user, vhost, .. } => {
            let record = metadata.permission(user, vhost)?;
            permission("permission.created", user, vhost)
                .text("configure", record.configure.as_str())
                .text("write", record.write.as_str())
                .text("read", record.read.as_str())
        }
        E::PermissionCleared { user, vhost } => permission("permission.deleted", user, vhost),
        E::TopicPermissionSet {
            user,
            vhost,
            exchange,
            ..
        } => {
            let record = metadata.topic_permission(user, vhost, exchange.as_str())?;
            permission("topic.permission.created", user, vhost)
                .text("exchange", exchange)
                .text("write", record.write.as_str())
                .text("read", record.read.as_str())
        }
        E::TopicPermissionCleared {
            user,
            vhost,
            exchange,
        } => permission("topic.permission.deleted", user, vhost).text("exchange", exchange),
        _ => return None,
    })
}

/// Describes changes of policies, parameters and the cluster.
fn of_settings(
    change: &MetadataChange,
    event: &MetadataEvent,
    metadata: &Metadata,
) -> Option<Action> {
    use MetadataEvent as E;
    Some(match event {
        E::PolicySet {
            vhost,
            scope,
            policy,
            ..
        } => {
            let found = metadata.vhost(vhost).ok()?.policies(*scope).find(policy)?;
            with_policy(Action::named("policy.set", Some(vhost), policy), found)
                .flag("operator_policy", *scope == PolicyScope::Operator)
        }
        E::PolicyDeleted {
            vhost,
            scope,
            policy,
        } => Action::named("policy.cleared", Some(vhost), policy)
            .flag("operator_policy", *scope == PolicyScope::Operator),
        E::ParameterSet {
            component,
            vhost,
            name,
            ..
        } if let MetadataChange::SetParameterPaused { paused, .. } = change => {
            let event = either(*paused, "parameter.paused", "parameter.resumed");
            Action::named(event, Some(vhost), name).text("component", component)
        }
        E::ParameterSet {
            component,
            vhost,
            name,
            ..
        } => Action::named("parameter.set", Some(vhost), name)
            .text("component", component)
            .value("value", &metadata.parameter(component, vhost, name)?.value),
        E::ParameterCleared {
            component,
            vhost,
            name,
        } => Action::named("parameter.cleared", Some(vhost), name).text("component", component),
        // The value of a global parameter has no known form, so all of it could be a secret.
        E::GlobalParameterSet { name, .. } => {
            Action::named("parameter.set", None, name).text("component", "global")
        }
        E::GlobalParameterCleared { name } => {
            Action::named("parameter.cleared", None, name).text("component", "global")
        }
        E::NodeJoined { node, address } => {
            Action::named("node.joined", None, node.0.to_string()).text("node_address", address)
        }
        E::NodeForgotten { node } => Action::named("node.forgotten", None, node.0.to_string()),
        E::DefaultsChanged if matches!(change, MetadataChange::SetDefaults { .. }) => Action::new(
            "defaults.set",
            None,
            "defaults and limits of the configuration",
        ),
        _ => return None,
    })
}

fn with_policy(action: Action, policy: &Policy) -> Action {
    action
        .text("pattern", policy.pattern.as_str())
        .value("definition", &policy.definition_value())
        .value("priority", &policy.priority.to_policy_value())
        .text("apply-to", policy.apply_to.name())
}

fn with_limits(action: Action, limits: &Limits) -> Action {
    action.value(
        "limits",
        &map_of(limits, |limit| PolicyValue::Integer(*limit)),
    )
}

fn map_of<T>(map: &BTreeMap<Box<str>, T>, convert: impl Fn(&T) -> PolicyValue) -> PolicyValue {
    let entries = map.iter().map(|(key, value)| (key.clone(), convert(value)));
    PolicyValue::Map(entries.collect())
}

fn list_of(texts: &[Box<str>]) -> PolicyValue {
    PolicyValue::List(texts.iter().map(PolicyValue::text).collect())
}

fn either(condition: bool, if_true: &'static str, if_false: &'static str) -> &'static str {
    if condition { if_true } else { if_false }
}
