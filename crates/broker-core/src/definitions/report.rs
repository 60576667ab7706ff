//! The report of an import, which lists what happened to each object.

use std::fmt;

use crate::metadata::{Destination, FileObject, MetadataChange};
use crate::names::{QueueName, VhostName};
use crate::policy::PolicyScope;
use crate::refusal::Refusal;

/// Identifies an element of definitions. It holds no value, since values may contain passwords.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ImportedObject {
    /// `queue`, `operator_policy`, `topic_permissions` and so on.
    pub kind: &'static str,
    /// The virtual host, for an object that is in one.
    pub vhost: Option<VhostName>,
    /// The name. Permissions are named by their user, parameters as `COMPONENT/NAME`.
    pub name: String,
}

impl ImportedObject {
    /// Names an object. `kind` is as in the field of that name.
    pub fn new(kind: &'static str, vhost: Option<&VhostName>, name: impl fmt::Display) -> Self {
        Self {
            kind,
            vhost: vhost.cloned(),
            name: name.to_string(),
        }
    }

    /// Names a policy or an operator policy.
    pub fn policy(vhost: &VhostName, scope: PolicyScope, name: &str) -> Self {
        let kind = match scope {
            PolicyScope::User => "policy",
            PolicyScope::Operator => "operator_policy",
        };
        Self::new(kind, Some(vhost), name)
    }

    pub(super) fn parameter(vhost: &VhostName, component: &str, name: &str) -> Self {
        Self::new("parameter", Some(vhost), format!("{component}/{name}"))
    }

    pub(crate) fn binding(
        vhost: &VhostName,
        source: &str,
        destination: &Destination,
        key: &str,
    ) -> Self {
        let end = match destination {
            Destination::Queue(_) => "queue",
            Destination::Exchange(_) => "exchange",
        };
        let name = format!("{source} -> {end} {}, key '{key}'", destination.name());
        Self::new("binding", Some(vhost), name)
    }

    /// Names an object of a policy file.
    pub fn of_file_object(object: &FileObject) -> Self {
        use FileObject as O;
        match object {
            O::Vhost(vhost) => Self::new("vhost", None, vhost),
            O::User(user) => Self::new("user", None, user),
            O::VhostLimit(vhost, name) => Self::new("limit", Some(vhost), name),
            O::UserLimit(user, name) => Self::new("user_limit", None, format!("{user}/{name}")),
            O::Permission(vhost, user) => Self::new("permissions", Some(vhost), user),
            O::TopicPermission(vhost, user, exchange) => Self::new(
                "topic_permissions",
                Some(vhost),
                format!("{user}/{exchange}"),
            ),
            O::Defaults(vhost) => Self::new("vhost_defaults", None, vhost),
            O::Policy(vhost, scope, name) => Self::policy(vhost, *scope, name),
            O::Exchange(vhost, name) => Self::new("exchange", Some(vhost), name),
            O::Queue(vhost, name) => Self::new("queue", Some(vhost), name),
            O::Binding(vhost, id) => {
                Self::binding(vhost, id.source.as_str(), &id.destination, &id.key)
            }
            O::Link(vhost, component, name) => Self::parameter(vhost, component, name),
        }
    }

    /// Returns the object that a change is about, or `None` if definitions yield no such change.
    pub fn of(change: &MetadataChange) -> Option<Self> {
        use MetadataChange as C;
        Some(match change {
            C::PutUser { user, .. } => Self::new("user", None, user),
            C::SetUserLimits { user, .. } => Self::new("user_limits", None, user),
            C::PutVhost { vhost, .. } => Self::new("vhost", None, vhost),
            C::SetVhostLimits { vhost, .. } => Self::new("vhost_limits", None, vhost),
            C::SetGlobalParameter { name, .. } => Self::new("global_parameter", None, name),
            C::SetPermission { user, vhost, .. } => Self::new("permissions", Some(vhost), user),
            C::SetTopicPermission {
                user,
                vhost,
                exchange,
                ..
            } => Self::new(
                "topic_permissions",
                Some(vhost),
                format!("{user}/{exchange}"),
            ),
            C::SetPolicy {
                vhost,
                scope,
                policy,
            } => Self::policy(vhost, *scope, &policy.name),
            C::SetParameter {
                component,
                vhost,
                name,
                ..
            } => Self::parameter(vhost, component, name),
            C::DeclareExchange {
                vhost, exchange, ..
            } => Self::new("exchange", Some(vhost), exchange),
            C::DeclareQueue(wanted)
            | C::ImportQueue {
                declaration: wanted,
                ..
            } => Self::new("queue", Some(&wanted.vhost), &wanted.queue),
            C::SetNamedQueuePaused { vhost, queue, .. } => {
                Self::new("queue_pause", Some(vhost), queue)
            }
            C::SetParameterPaused {
                component,
                vhost,
                name,
                ..
            } => Self::new("link_pause", Some(vhost), format!("{component}/{name}")),
            C::SetVhostDefaults { vhost, .. } => Self::new("vhost_defaults", None, vhost),
            C::Bind {
                vhost,
                source,
                destination,
                key,
                ..
            } => Self::binding(vhost, source.as_str(), destination, key),
            _ => return None,
        })
    }
}

impl fmt::Display for ImportedObject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            "permissions" => write!(f, "permissions of user {:?}", self.name)?,
            kind => write!(f, "{} {:?}", kind.replace('_', " "), self.name)?,
        }
        match &self.vhost {
            Some(vhost) => write!(f, " in vhost {:?}", vhost.as_str()),
            None => Ok(()),
        }
    }
}

/// An object that was not imported as written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportNote {
    /// The object.
    pub object: ImportedObject,
    /// What happened to it, and why.
    pub reason: String,
}

impl fmt::Display for ImportNote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.object, self.reason)
    }
}

/// The result of an import.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImportReport {
    /// Objects that did not exist.
    pub created: Vec<ImportedObject>,
    /// Objects that existed with other values.
    pub changed: Vec<ImportedObject>,
    /// The number of objects that already were as defined.
    pub unchanged: u64,
    /// Objects that were not imported.
    pub skipped: Vec<ImportNote>,
    /// Objects that were imported without some setting, or that have no effect.
    pub warnings: Vec<ImportNote>,
    /// The skipped queues whose type or features are not supported.
    pub unsupported_queues: Vec<(VhostName, QueueName)>,
    /// Whether something that works in RabbitMQ was skipped or has no effect.
    pub is_incomplete: bool,
}

impl ImportReport {
    /// Records an object that RabbitMQ's import also skips.
    pub(super) fn skip(&mut self, object: ImportedObject, reason: impl Into<String>) {
        let reason = reason.into();
        self.skipped.push(ImportNote { object, reason });
    }

    /// Records an object that RabbitMQ would have imported.
    pub(super) fn skip_unsupported(&mut self, object: ImportedObject, reason: impl Into<String>) {
        self.is_incomplete = true;
        self.skip(object, reason);
    }

    pub(super) fn warn(&mut self, object: ImportedObject, reason: impl Into<String>) {
        self.is_incomplete = true;
        let reason = reason.into();
        self.warnings.push(ImportNote { object, reason });
    }
}

/// A refused change of an import. Unlike the refusal alone, its text always names the object.
#[derive(Clone, Debug, PartialEq)]
pub struct ImportError {
    /// The object, if the change is of a kind that definitions yield.
    pub object: Option<ImportedObject>,
    /// Why it was refused.
    pub refusal: Refusal,
}

impl fmt::Display for ImportError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(object) = &self.object {
            write!(f, "{object}: ")?;
        }
        match &self.refusal {
            // The plan has checked the virtual host, so the user is missing. RabbitMQ's text names
            // neither.
            Refusal::VhostOrUserNotFound { user, .. } => {
                write!(f, "user \"{user}\" is not defined")
            }
            other => write!(f, "{other}"),
        }
    }
}

impl std::error::Error for ImportError {}
