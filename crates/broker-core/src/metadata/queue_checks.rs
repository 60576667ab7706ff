//! Checks of a single queue declaration: its equivalence with the existing queue, and the
//! properties that its type allows. Limits are checked in `queue`.

use amqp::{Table, Value};

use super::change::{QueueDeclaration, QueueDeletion};
use super::record::QueueRecord;
use crate::arguments::{
    MAX_AGE, QUEUE_LEADER_LOCATOR, QUEUE_MASTER_LOCATOR, QUEUE_TYPE, compare_flag, compare_text,
    compare_value, compared_arguments, is_same_argument, leader_locator,
};
use crate::ids::QueueId;
use crate::policy::work_argument_names;
use crate::refusal::{DeleteCondition, Refusal, Resource, Result};
use crate::settings::QueueKind;
use crate::time::Millis;

/// The only arguments that are compared when relaxed redeclaration lets a quorum queue be
/// redeclared as a classic one.
// rabbitmq: rabbit_amqqueue, perform_limited_equivalence_checks_on_qq_redeclaration
const COMPARED_WHEN_RELAXED: [&str; 7] = [
    "x-dead-letter-exchange",
    "x-dead-letter-routing-key",
    "x-expires",
    "x-max-length",
    "x-max-length-bytes",
    "x-single-active-consumer",
    "x-message-ttl",
];

/// Returns the arguments with `x-queue-type` set to `kind`, which is how they are stored.
// rabbitmq: x-queue-type is injected
pub(super) fn with_type(arguments: &Table, kind: QueueKind) -> Table {
    let mut arguments = arguments.clone();
    let named = arguments.get(QUEUE_TYPE).and_then(Value::as_str);
    if named != Some(kind.name()) {
        arguments.insert(QUEUE_TYPE, kind.name());
    }
    arguments
}

pub(super) fn group_of(id: QueueId, kind: QueueKind, groups: u32) -> u32 {
    match kind {
        QueueKind::Classic => 0,
        QueueKind::Quorum | QueueKind::Stream => {
            u32::try_from(id.0 % u64::from(groups.max(1))).expect("a remainder of a u32 fits")
        }
    }
}

/// Refuses a redeclaration if the queue is exclusive to another connection, or if the exclusive
/// flag differs.
pub(super) fn check_exclusive_access(
    current: &QueueRecord,
    wanted: &QueueDeclaration,
) -> Result<()> {
    let flag_agrees = current.exclusive_owner.is_some() == wanted.exclusive;
    if current.is_accessible_from(wanted.connection) && flag_agrees {
        return Ok(());
    }
    Err(Refusal::ResourceLocked {
        queue: current.name.clone(),
        vhost: current.vhost.clone(),
    })
}

/// Compares a redeclaration with the existing queue: first `durable` and `auto_delete`, then the
/// arguments that the existing queue's type supports. `arguments` are its current or earlier ones.
// rabbitmq: rabbit_amqqueue, assert_equivalence
pub(super) fn check_equivalence(
    current: &QueueRecord,
    arguments: &Table,
    wanted: &QueueDeclaration,
    default: QueueKind,
    is_relaxed: bool,
) -> Result<()> {
    let resource = || Resource::queue(&current.name, &current.vhost);
    let received = with_default_type(&wanted.arguments, default);
    if is_relaxed && asks_for_classic_of_quorum(current, wanted, default) {
        let mut keys = COMPARED_WHEN_RELAXED.into_iter();
        return keys.try_for_each(|key| {
            compare_value(key, received.get(key), arguments.get(key), resource)
        });
    }
    if !wanted.exclusive {
        compare_flag("durable", wanted.durable, current.durable, resource)?;
    }
    compare_flag(
        "auto_delete",
        wanted.auto_delete,
        current.auto_delete,
        resource,
    )?;
    let has_same_locator = is_same(leader_locator(&received), leader_locator(arguments));
    for key in compared_arguments(current.kind) {
        if has_same_locator && matches!(key, QUEUE_LEADER_LOCATOR | QUEUE_MASTER_LOCATOR) {
            continue;
        }
        let (received, current) = (received.get(key), arguments.get(key));
        if key == QUEUE_TYPE && is_same(received, current) {
            continue;
        }
        if key == MAX_AGE
            && let Some((received, current)) = age_ms(received).zip(age_ms(current))
        {
            compare_text(key, &received.to_string(), &current.to_string(), resource)?;
            continue;
        }
        compare_value(key, received, current, resource)?;
    }
    Ok(())
}

/// Returns whether a declaration asks for a classic queue where a quorum queue exists.
pub(super) fn asks_for_classic_of_quorum(
    current: &QueueRecord,
    wanted: &QueueDeclaration,
    default: QueueKind,
) -> bool {
    let received = with_default_type(&wanted.arguments, default);
    current.kind == QueueKind::Quorum
        && received.get(QUEUE_TYPE).and_then(Value::as_str) == Some(QueueKind::Classic.name())
}

impl QueueRecord {
    /// Compares the work queue arguments of a redeclaration with those of the queue.
    pub(super) fn compare_work_arguments(&self, received: &Table) -> Result<()> {
        work_argument_names().try_for_each(|key| self.compare_work_argument(key, received))
    }

    pub(super) fn compare_work_argument(&self, key: &'static str, received: &Table) -> Result<()> {
        if self.kind == QueueKind::Stream {
            return Ok(());
        }
        let resource = || Resource::queue(&self.name, &self.vhost);
        compare_value(key, received.get(key), self.arguments.get(key), resource)
    }
}

/// Returns a valid `x-max-age` in milliseconds. Ages are compared by value: `60m` equals `1h`.
fn age_ms(argument: Option<&Value>) -> Option<u64> {
    Some(Millis::parse_age(argument?.as_str()?)?.0)
}

fn is_same(one: Option<&Value>, other: Option<&Value>) -> bool {
    matches!((one, other), (Some(one), Some(other)) if is_same_argument(one, other))
}

/// Returns the arguments with the default queue type filled in, if they name no type.
fn with_default_type(arguments: &Table, default: QueueKind) -> Table {
    match arguments.get(QUEUE_TYPE) {
        None => with_type(arguments, default),
        Some(value) if matches!(value.as_str(), Some("" | "undefined")) => {
            with_type(arguments, default)
        }
        Some(_) => arguments.clone(),
    }
}

/// Refuses a quorum queue or a stream that is auto-delete, exclusive or not durable.
pub(super) fn check_properties(kind: QueueKind, wanted: &QueueDeclaration) -> Result<()> {
    if kind == QueueKind::Classic {
        return Ok(());
    }
    let property = match wanted {
        QueueDeclaration {
            auto_delete: true, ..
        } => "auto-delete",
        QueueDeclaration {
            exclusive: true, ..
        } => "exclusive-owner",
        QueueDeclaration { durable: false, .. } => "non-durable",
        _ => return Ok(()),
    };
    Err(Refusal::InvalidProperty {
        property: property.into(),
        queue: wanted.queue.clone(),
        vhost: wanted.vhost.clone(),
    })
}

pub(super) fn delete_condition(wanted: &QueueDeletion) -> Option<DeleteCondition> {
    if wanted.if_unused {
        return Some(DeleteCondition::IfUnused);
    }
    wanted.if_empty.then_some(DeleteCondition::IfEmpty)
}
