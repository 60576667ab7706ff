//! What the audit trail records: an [`Action`], and the [`Actor`] who caused it.
//!
//! [`actions_of`] describes a metadata change. Names and fields are those of RabbitMQ's event
//! exchange, where it has them. Every field is bounded, and free-form values pass through `redact`,
//! so a record can be stored and shown without further checks.

mod changes;
mod login;
mod redact;

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

pub use self::changes::{actions_of, queue_policy_actions};
pub use self::login::{LoginAttempt, login_text_for_log};
use crate::names::{UserName, VhostName};
use crate::policy_value::PolicyValue;
use crate::shortening::shortened;

/// The way by which an action reached the broker. Nodes send it to each other by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Interface {
    /// An AMQP connection.
    Amqp,
    /// The HTTP API, and with it the web UI and the command line.
    Http,
    /// A policy file.
    PolicyFile,
    /// The definitions that are imported at start.
    DefinitionsFile,
    /// The broker itself, by its rules or its configuration.
    Broker,
}

impl Interface {
    /// Returns the name that operators see.
    pub fn name(self) -> &'static str {
        match self {
            Self::Amqp => "amqp",
            Self::Http => "http",
            Self::PolicyFile => "policy-file",
            Self::DefinitionsFile => "definitions-file",
            Self::Broker => "broker",
        }
    }
}

/// Who caused an action.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Actor {
    /// How the action reached the broker.
    pub interface: Interface,
    /// The user, if there is one.
    pub user: Option<UserName>,
    /// The client's address, if there is a client.
    pub address: Option<SocketAddr>,
}

impl Actor {
    /// The broker itself.
    pub const BROKER: Self = Self::local(Interface::Broker);

    /// Returns an actor without a user or an address.
    pub const fn local(interface: Interface) -> Self {
        Self {
            interface,
            user: None,
            address: None,
        }
    }

    /// Returns a client. An IPv4-mapped address is converted to IPv4.
    pub fn client(interface: Interface, user: Option<UserName>, address: SocketAddr) -> Self {
        Self {
            interface,
            user,
            address: Some(SocketAddr::new(address.ip().to_canonical(), address.port())),
        }
    }
}

/// A class of actions. Each has its own list of recent records, so that a flood of one kind does
/// not displace the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Category {
    /// Changes of users, permissions and vhosts, which only administrators can make.
    Access,
    /// Changes of policies, parameters and the like.
    Change,
    /// Deletions of lasting queues and exchanges.
    Deletion,
    /// Declarations, bindings and the removal of temporary objects, which applications do all day.
    Routine,
    /// Purges, moves and other operations.
    Operation,
    /// Forced closes, of which one request or the expiry of tokens can cause thousands.
    Close,
    /// Failed logins, which anyone can cause.
    Login,
}

impl Category {
    /// Returns whether such actions may use the space that an output reserves for when it is behind.
    pub fn has_priority(self) -> bool {
        matches!(
            self,
            Self::Access | Self::Change | Self::Deletion | Self::Operation
        )
    }
}

/// Something that was done to one object.
#[derive(Clone, Debug, PartialEq)]
pub struct Action {
    /// The event's name and routing key, such as `queue.deleted`.
    pub name: &'static str,
    /// The class of the action.
    pub category: Category,
    /// The vhost, if the object belongs to one.
    pub vhost: Option<VhostName>,
    /// The object's name, or a short description of it.
    pub object: String,
    /// Further fields, by the names of their message headers.
    pub details: Vec<(&'static str, PolicyValue)>,
}

impl Action {
    /// Returns an action of the category [`Category::Operation`], without details.
    pub fn new(name: &'static str, vhost: Option<&VhostName>, object: impl AsRef<str>) -> Self {
        Self {
            name,
            category: Category::Operation,
            vhost: vhost.cloned(),
            object: shortened(object.as_ref(), redact::FIELD_BYTES_MAX),
            details: Vec::new(),
        }
    }

    /// Like [`Action::new`], with the object's name as the field `name`.
    pub fn named(name: &'static str, vhost: Option<&VhostName>, object: impl AsRef<str>) -> Self {
        Self::new(name, vhost, object.as_ref()).text("name", object)
    }

    /// Sets the category.
    #[must_use]
    pub fn category(self, category: Category) -> Self {
        Self { category, ..self }
    }

    /// Adds a name or another text that holds no secret.
    #[must_use]
    pub fn text(self, key: &'static str, text: impl AsRef<str>) -> Self {
        let text = shortened(text.as_ref(), redact::FIELD_BYTES_MAX);
        self.with(key, PolicyValue::Text(text.into()))
    }

    /// Adds a boolean.
    #[must_use]
    pub fn flag(self, key: &'static str, flag: bool) -> Self {
        self.with(key, PolicyValue::Bool(flag))
    }

    /// Adds a number.
    #[must_use]
    pub fn number(self, key: &'static str, number: impl Into<u64>) -> Self {
        let number = i64::try_from(number.into()).unwrap_or(i64::MAX);
        self.with(key, PolicyValue::Integer(number))
    }

    /// Adds a value that a user has supplied, without the secrets in it.
    #[must_use]
    pub fn value(self, key: &'static str, value: &PolicyValue) -> Self {
        self.with(key, redact::redacted(value))
    }

    /// Like [`Action::value`], for arguments and client properties.
    #[must_use]
    pub fn table(self, key: &'static str, table: &amqp::Table) -> Self {
        self.value(key, &PolicyValue::from(table))
    }

    fn with(mut self, key: &'static str, value: PolicyValue) -> Self {
        self.details.push((key, value));
        self
    }
}

/// An entry of the audit trail.
#[derive(Clone, Debug, PartialEq)]
pub struct AuditRecord {
    /// When the action took effect, in milliseconds since the epoch.
    pub at_ms: u64,
    /// Who caused it.
    pub actor: Actor,
    /// What was done.
    pub action: Action,
}
