//! The buffer of a shovel from an exchange: its name, its limit, and its end.
//!
//! Its name does not depend on the exchange or the key, so an edit of those keeps its messages.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use amqp::{ReplyCode, Table};
use broker::QueueDeclared;
use broker_core::{ExchangeName, QueueName, VhostName};

use super::definition::End;
use crate::buffer::{BindingSet, Buffer, BufferOptions, QUEUE_TYPE, find_queue, has_code};
use crate::context::LinkContext;
use crate::endpoint::Endpoint;
use crate::error::LinkError;
use crate::naming::{fix_cluster_name, shovel_name};
use crate::uri::PRODUCT;

pub(super) const PREFIX: &str = "sluicemq.shovel.";
/// The purpose of a buffer whose shovel is defined in the same broker.
pub(super) const LOCAL_PURPOSE: &str = "local-shovel";
const REMOTE_PURPOSE: &str = "shovel";

const BYTES_MAX: i64 = 1 << 30;
/// Ends an unused buffer on a broker that could not be reached when its shovel was deleted.
const REMOTE_EXPIRES_MS: i64 = 7 * 24 * 60 * 60 * 1_000;

const CAPACITY: &str = "x-capacity";
const MAX_BYTES: &str = "x-max-length-bytes";
/// Each of these replaces the default limit.
const LIMITS: [&str; 4] = [CAPACITY, "x-capacity-messages", "x-max-length", MAX_BYTES];
const CLASSIC_ARGUMENTS: [&str; 4] = [
    "x-max-priority",
    "x-queue-mode",
    "x-queue-version",
    "x-queue-master-locator",
];

/// Whether an earlier attempt has bound the buffer as the definition says. It is not part of the
/// definition, so all values are equal.
#[derive(Default)]
pub(super) struct BoundFlag(AtomicBool);

impl PartialEq for BoundFlag {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// The broker that has the exchange.
#[derive(Clone, Copy, PartialEq)]
enum Host {
    ThisBroker,
    OtherSluiceMq,
    OtherProduct,
}

/// Returns the name of a shovel's buffer in this broker.
pub(super) fn local_name(vhost: &VhostName, shovel: &str) -> String {
    shovel_name(PREFIX, vhost, shovel, "")
}

/// Returns the buffer that a shovel has, or would have, on `source`.
pub(super) async fn of(
    context: &LinkContext,
    shovel: &str,
    end: &End,
    source: &mut Endpoint,
) -> Result<Buffer<'static>, LinkError> {
    let host = if source.uri().is_local() {
        Host::ThisBroker
    } else if source.product() == Some(PRODUCT) {
        Host::OtherSluiceMq
    } else {
        Host::OtherProduct
    };
    let (name, purpose) = if host == Host::ThisBroker {
        (local_name(&context.vhost(), shovel), LOCAL_PURPOSE)
    } else {
        // Other brokers may have a shovel of the same name.
        fix_cluster_name(context).await?;
        let name = shovel_name(PREFIX, &context.vhost(), shovel, &context.cluster_name());
        (name, REMOTE_PURPOSE)
    };
    let key = Arc::<str>::from(end.exchange_key.as_deref().unwrap_or_default());
    Ok(Buffer::new(BufferOptions {
        queue: QueueName::new(name),
        remote: ExchangeName::new(end.exchange.as_deref().unwrap_or_default()),
        purpose,
        arguments: arguments(&end.queue_arguments, host),
        hop_rule: None,
        binds_nowait: false,
        uses_single_channel: false,
        bindings: Box::new(move |_: &str| {
            BindingSet::from([((key.clone(), Vec::new()), Table::new())])
        }),
    }))
}

/// Completes `src-queue-args`.
fn arguments(own: &Table, host: Host) -> Table {
    let has_any = |keys: &[&str]| keys.iter().any(|key| own.contains_key(key));
    let mut arguments = own.clone();
    if !has_any(&[QUEUE_TYPE]) {
        // A classic queue would be unavailable while its node is.
        let is_classic = has_any(&CLASSIC_ARGUMENTS);
        arguments.push(QUEUE_TYPE, if is_classic { "classic" } else { "quorum" });
    }
    if !has_any(&LIMITS) {
        let can_block = host != Host::OtherProduct;
        arguments.push(if can_block { CAPACITY } else { MAX_BYTES }, BYTES_MAX);
        if !can_block && !has_any(&["x-overflow"]) {
            arguments.push("x-overflow", "reject-publish");
        }
    }
    if host != Host::ThisBroker && !has_any(&["x-expires"]) {
        arguments.push("x-expires", REMOTE_EXPIRES_MS);
    }
    arguments
}

/// Makes the buffer collect, and returns its counts. Returns `None` if the source does not allow a
/// buffer, so that the shovel must read through an exclusive queue, as RabbitMQ's does.
pub(super) async fn collect(
    buffer: &mut Buffer<'_>,
    source: &mut Endpoint,
    bound: &BoundFlag,
) -> Result<Option<QueueDeclared>, LinkError> {
    let was_bound = bound.0.swap(false, Ordering::Relaxed);
    let error = match buffer.collect(source, was_bound).await {
        Ok(declared) => {
            bound.0.store(true, Ordering::Relaxed);
            return Ok(Some(declared));
        }
        Err(error) if is_not_allowed(&error) => error,
        Err(error) => return Err(error),
    };
    // A buffer that nobody reads would fill up.
    let queue = buffer.queue();
    if let Ok(Some(found)) = find_queue(source, &queue).await
        && (found.message_count > 0 || source.delete_queue(queue.clone()).await.is_err())
    {
        let step = format!("queue '{queue}' is its buffer; allow its use again, or delete it");
        return Err(error.context(&step));
    }
    tracing::warn!(
        %queue, %error,
        "the source refused the buffer of a shovel, which therefore misses what is published while it \
         is down; give its user all permissions on the names that begin with that of this queue"
    );
    Ok(None)
}

/// Returns whether the source has refused a permission, an argument or a further queue.
pub(super) fn is_not_allowed(error: &LinkError) -> bool {
    has_code(error, ReplyCode::AccessRefused) || has_code(error, ReplyCode::PreconditionFailed)
}

#[cfg(test)]
mod tests {
    use broker_core::policy_value::PolicyValue;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_buffer_has_a_limit_that_its_broker_knows_unless_the_shovel_states_one() {
        for (own, host, expected) in [
            (
                json!({}),
                Host::ThisBroker,
                json!({"x-queue-type": "quorum", "x-capacity": BYTES_MAX}),
            ),
            (
                json!({"x-max-priority": 5, "x-max-length": 9}),
                Host::OtherSluiceMq,
                json!({"x-max-priority": 5, "x-max-length": 9, "x-queue-type": "classic",
                    "x-expires": REMOTE_EXPIRES_MS}),
            ),
            (
                json!({"x-expires": 7}),
                Host::OtherProduct,
                json!({"x-expires": 7, "x-queue-type": "quorum", "x-max-length-bytes": BYTES_MAX,
                    "x-overflow": "reject-publish"}),
            ),
        ] {
            let own: PolicyValue = serde_json::from_value(own).unwrap();
            let completed = PolicyValue::from(&arguments(&own.to_table(), host));
            assert_eq!(serde_json::to_value(completed).unwrap(), expected);
        }
    }
}
