//! Access control: the permissions that each operation requires, and whether a user has them.
//!
//! [`Metadata::check_access`] is the main entry point. Permissions are checked before existence,
//! so a user without them gets the same refusal whether or not the object exists.

mod dead_letters;
mod granted;
mod queue_settings;

use amqp::Table;
use smallvec::SmallVec;

pub use self::queue_settings::{ChosenSettings, SettingsAccess};
use crate::arguments::{DEAD_LETTER_EXCHANGE, DEAD_LETTER_ROUTING_KEY};
use crate::exchange::{ALTERNATE_EXCHANGE, ExchangeKind};
use crate::metadata::{Destination, EVENT_EXCHANGE, Metadata};
use crate::names::{UserName, VhostName};
use crate::refusal::{Permission, Refusal, Resource, ResourceKind, Result};
use crate::spelling::nearest_word;

/// The name of the default exchange in permission patterns and in their refusals.
const DEFAULT_EXCHANGE: &str = "amq.default";

/// The user tag that allows any value in the `user_id` property.
pub const IMPERSONATOR: &str = "impersonator";

/// The tags that mean something to the broker. A user may have others too.
pub const USER_TAGS: [&str; 5] = [
    "administrator",
    "monitoring",
    "policymaker",
    "management",
    IMPERSONATOR,
];

/// Returns the known tag that an unknown one was probably meant to be.
pub fn intended_tag(tag: &str) -> Option<String> {
    nearest_word(tag, USER_TAGS.into_iter()).filter(|nearest| nearest != tag)
}

/// Returns whether a user with these tags may see what happens in all vhosts.
pub fn has_monitoring_tag(tags: &[Box<str>]) -> bool {
    tags.iter()
        .any(|tag| matches!(&**tag, "monitoring" | "administrator"))
}

/// An operation that requires permissions, with the names of the resources that it affects.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs, reason = "the variant says what its fields are")]
pub enum Operation<'a> {
    /// An `exchange.declare` that may create the exchange.
    ExchangeDeclare {
        exchange: &'a str,
        arguments: &'a Table,
    },
    /// Declaring an exchange that exists.
    ExchangeConfigure { exchange: &'a str },
    /// A passive `exchange.declare`.
    ExchangeDeclarePassive { exchange: &'a str },
    /// `exchange.delete`.
    ExchangeDelete { exchange: &'a str },
    /// Reading the messages that wait in a delayed exchange.
    ExchangeRead { exchange: &'a str },
    /// A `queue.declare` that may create the queue. A server-named queue is checked under its
    /// generated name.
    QueueDeclare {
        queue: &'a str,
        arguments: &'a Table,
    },
    /// Declaring a queue that exists, or changing its arguments. [`ChosenSettings`] says what else a
    /// change needs.
    QueueConfigure { queue: &'a str },
    /// A passive `queue.declare`.
    QueueDeclarePassive { queue: &'a str },
    /// `queue.delete`.
    QueueDelete { queue: &'a str },
    /// Pausing or resuming a queue, or retrying its waiting messages now.
    QueuePause { queue: &'a str },
    /// `queue.bind`, `queue.unbind`, `exchange.bind`, `exchange.unbind`.
    Bind {
        source: &'a str,
        destination: &'a Destination,
    },
    /// `queue.purge`, `basic.get`, `basic.consume`.
    QueueRead { queue: &'a str },
    /// The use of one permission, for tools that explain what a user may do.
    Single {
        permission: Permission,
        kind: ResourceKind,
        name: &'a str,
    },
    /// `basic.publish`.
    Publish { exchange: &'a str },
}

/// One permission that an operation requires on one resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequiredPermission<'a> {
    /// The required permission.
    pub permission: Permission,
    /// Whether the resource is an exchange or a queue.
    pub kind: ResourceKind,
    /// The name of the resource. The default exchange is called `amq.default`.
    pub name: &'a str,
}

impl RequiredPermission<'_> {
    /// Returns the permissions of which the operation needs one in place of this.
    fn alternatives(self, operation: &Operation<'_>) -> smallvec::IntoIter<Self, 3> {
        let all = [Permission::Configure, Permission::Write, Permission::Read];
        let alternatives: SmallVec<Self, 3> = if operation.is_passive() {
            all.map(|permission| Self { permission, ..self }).into()
        } else {
            SmallVec::from([self])
        };
        alternatives.into_iter()
    }
}

fn required(permission: Permission, kind: ResourceKind, name: &str) -> RequiredPermission<'_> {
    let name = match (kind, name) {
        (ResourceKind::Exchange, "") => DEFAULT_EXCHANGE,
        _ => name,
    };
    RequiredPermission {
        permission,
        kind,
        name,
    }
}

impl<'a> Operation<'a> {
    /// Returns the permissions that the operation requires, in the order in which they are checked.
    /// A passive declaration lists the configure permission, but `check_access` accepts any
    /// permission for it.
    // rabbitmq docs: access control, table of operations
    pub fn required_permissions(&self) -> SmallVec<RequiredPermission<'a>, 3> {
        use Permission::{Configure, Read, Write};
        use ResourceKind::{Exchange, Queue};
        match *self {
            Operation::ExchangeDeclare {
                exchange,
                arguments,
            } => {
                let alternate = arguments
                    .get(ALTERNATE_EXCHANGE)
                    .and_then(amqp::Value::as_str);
                let mut needs = SmallVec::from([required(Configure, Exchange, exchange)]);
                if let Some(alternate) = alternate {
                    needs.push(required(Read, Exchange, exchange));
                    needs.push(required(Write, Exchange, alternate));
                }
                needs
            }
            Operation::QueueDeclare { queue, arguments } => {
                let mut needs = SmallVec::from([required(Configure, Queue, queue)]);
                let access = ChosenSettings::Declared(arguments).access();
                needs.extend(access.required_permissions(queue));
                needs
            }
            Operation::ExchangeDelete { exchange }
            | Operation::ExchangeConfigure { exchange }
            | Operation::ExchangeDeclarePassive { exchange } => {
                SmallVec::from([required(Configure, Exchange, exchange)])
            }
            Operation::QueueDelete { queue }
            | Operation::QueueConfigure { queue }
            | Operation::QueuePause { queue }
            | Operation::QueueDeclarePassive { queue } => {
                SmallVec::from([required(Configure, Queue, queue)])
            }
            Operation::Bind {
                source,
                destination,
            } => SmallVec::from([
                required(Write, destination.kind(), destination.name()),
                required(Read, Exchange, source),
            ]),
            Operation::ExchangeRead { exchange } => {
                SmallVec::from([required(Read, Exchange, exchange)])
            }
            Operation::QueueRead { queue } => SmallVec::from([required(Read, Queue, queue)]),
            Operation::Single {
                permission,
                kind,
                name,
            } => SmallVec::from([required(permission, kind, name)]),
            Operation::Publish { exchange } => {
                SmallVec::from([required(Write, Exchange, exchange)])
            }
        }
    }

    /// Returns the exchange and the key that a declaration gives its dead letters. The user's topic
    /// permission must let it publish with that key.
    // rabbitmq: dead letters that keep their own key need no topic permission
    pub fn dead_letter_route(&self) -> Option<(&'a str, &'a [u8])> {
        let Operation::QueueDeclare { arguments, .. } = *self else {
            return None;
        };
        let exchange = arguments.get(DEAD_LETTER_EXCHANGE)?.as_str()?;
        Some((
            exchange,
            arguments.get(DEAD_LETTER_ROUTING_KEY)?.as_bytes()?,
        ))
    }

    /// Returns what this declaration amounts to if its object exists. A user who may do only that is
    /// answered from the metadata, because a proposal would create an object that was deleted meanwhile.
    // rabbitmq: the permissions for an alternate or a dead-letter exchange are checked only at the creation
    #[must_use]
    pub fn as_redeclaration(&self) -> Self {
        match *self {
            Operation::ExchangeDeclare { exchange, .. } => {
                Operation::ExchangeConfigure { exchange }
            }
            Operation::QueueDeclare { queue, .. } => Operation::QueueConfigure { queue },
            other => other,
        }
    }

    /// Returns whether the operation routes messages from or to the event exchange. A publish does
    /// not, because the exchange is internal.
    pub fn uses_event_exchange(&self) -> bool {
        let is_use = |need: &RequiredPermission<'_>| {
            need.name == EVENT_EXCHANGE
                && need.kind == ResourceKind::Exchange
                && need.permission != Permission::Configure
        };
        !matches!(self, Operation::Publish { .. }) && self.required_permissions().iter().any(is_use)
    }

    /// Returns whether this is a passive declaration, for which any permission suffices.
    pub fn is_passive(&self) -> bool {
        matches!(
            self,
            Operation::ExchangeDeclarePassive { .. } | Operation::QueueDeclarePassive { .. }
        )
    }
}

impl Metadata {
    /// Checks that a user may perform an operation in a vhost.
    ///
    /// # Errors
    /// `AccessRefused`, which names the first missing permission, `DeadLettersRestricted` and `TopicAccessRefused`.
    pub fn check_access(
        &self,
        user: &UserName,
        vhost: &VhostName,
        operation: &Operation<'_>,
    ) -> Result<()> {
        let reads_every_queue = || self.reads_every_queue(user, vhost);
        Self::check_access_by(user, vhost, operation, reads_every_queue, |need| {
            self.has_permission(user, vhost, need)
        })?;
        operation
            .dead_letter_route()
            .map_or(Ok(()), |(exchange, key)| {
                self.check_topic_access(user, vhost, exchange, key, Permission::Write)
            })
    }

    fn check_access_by(
        user: &UserName,
        vhost: &VhostName,
        operation: &Operation<'_>,
        reads_every_queue: impl Fn() -> bool,
        has: impl Fn(RequiredPermission<'_>) -> bool,
    ) -> Result<()> {
        for need in operation.required_permissions() {
            if !need.alternatives(operation).any(&has) {
                return Err(Refusal::AccessRefused {
                    permission: need.permission,
                    resource: Resource {
                        kind: need.kind,
                        name: need.name.into(),
                        vhost: vhost.clone(),
                    },
                    user: user.clone(),
                });
            }
            if need.covers_every_queue() && !reads_every_queue() {
                let (vhost, user) = (vhost.clone(), user.clone());
                return Err(Refusal::DeadLettersRestricted { vhost, user });
            }
        }
        Ok(())
    }

    fn has_permission(
        &self,
        user: &UserName,
        vhost: &VhostName,
        need: RequiredPermission<'_>,
    ) -> bool {
        self.permission(user, vhost).is_some_and(|record| {
            let pattern = match need.permission {
                Permission::Configure => &record.configure,
                Permission::Write => &record.write,
                Permission::Read => &record.read,
            };
            pattern.matches(need.name)
        })
    }

    /// Checks a user's topic permission for a key: `Write` to publish (also for each `CC` and `BCC`
    /// key), `Read` to bind. The check applies only to topic exchanges, and only if the user has
    /// topic permissions for the exchange.
    ///
    /// # Errors
    /// `TopicAccessRefused`.
    // rabbitmq docs: access control, topic authorisation
    pub fn check_topic_access(
        &self,
        user: &UserName,
        vhost: &VhostName,
        exchange: &str,
        key: &[u8],
        permission: Permission,
    ) -> Result<()> {
        let Some(record) = self.topic_permission(user, vhost, exchange) else {
            return Ok(());
        };
        let kind = self
            .vhost(vhost)?
            .exchange(exchange)
            .map(|exchange| exchange.record().kind);
        if kind != Some(ExchangeKind::Topic) {
            return Ok(());
        }
        let pattern = match permission {
            Permission::Read => &record.read,
            Permission::Write | Permission::Configure => &record.write,
        };
        let key = String::from_utf8_lossy(key);
        if pattern.matches(&key) {
            return Ok(());
        }
        Err(Refusal::TopicAccessRefused {
            permission,
            key: key.into(),
            exchange: exchange.into(),
            vhost: vhost.clone(),
            user: user.clone(),
        })
    }

    /// Checks that a publisher may set the `user_id` property to `claimed`.
    ///
    /// # Errors
    /// `UserIdMismatch`.
    // rabbitmq docs: validated user-id
    pub fn check_user_id(&self, user: &UserName, claimed: &[u8]) -> Result<()> {
        let may_claim_any = || {
            self.user(user)
                .is_some_and(|record| record.tags.iter().any(|tag| &**tag == IMPERSONATOR))
        };
        if claimed == user.as_str().as_bytes() || may_claim_any() {
            return Ok(());
        }
        Err(Refusal::UserIdMismatch {
            claimed: String::from_utf8_lossy(claimed).into(),
            user: user.clone(),
        })
    }
}

#[cfg(test)]
mod tests;
