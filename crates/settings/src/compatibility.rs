//! The switch `compatibility.rabbitmq`: the defaults that it changes, and what differs without them.

use serde::Serialize;
use serde_yaml::Value;

use crate::error::Diagnostic;
use crate::key_path::KeyPath;
use crate::keys::Keys;
use crate::layer::{self, Layer, LayerSource};

/// A key whose default differs from RabbitMQ 4.3 in a way that an application can notice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RabbitMqDefault {
    /// The key's full path.
    pub key: &'static str,
    /// The value that gives RabbitMQ's behaviour.
    pub value: &'static str,
    /// What an application notices with another value.
    pub difference: &'static str,
}

const RABBITMQ_DEFAULTS: [RabbitMqDefault; 6] = [
    RabbitMqDefault {
        key: "quorum.consumer_timeout_action",
        value: "cancel",
        difference: "an acknowledgement timeout does not cancel the consumer; by default it closes \
                     the channel, and a Celery worker then exits",
    },
    RabbitMqDefault {
        key: "quorum.consumer_timeout_in_classic_queues",
        value: "false",
        difference: "a policy's consumer-timeout also applies to classic queues",
    },
    RabbitMqDefault {
        key: "quorum.delayed_retry_in_classic_queues",
        value: "false",
        difference: "a policy's delayed retry also applies to classic queues",
    },
    RabbitMqDefault {
        key: "quorum.delivery_limit_counts",
        value: "failures",
        difference: "timeouts count towards the delivery limit of a quorum queue, and so do \
                     basic.nack and basic.recover if you have set that limit",
    },
    RabbitMqDefault {
        key: "quorum.delivery_limit_cycles",
        value: "drop",
        difference: "a message in a retry loop through the delivery limit is enqueued again, \
                     instead of being dropped as a dead-letter cycle",
    },
    RabbitMqDefault {
        key: "quorum.isolate_poison_messages",
        value: "false",
        difference: "a message that has been requeued 100 times waits for up to a second, and \
                     those that a crash takes beyond the delivery limit are tried once more",
    },
];

/// Returns the layers that the switch puts directly above the built-in defaults.
pub(crate) fn rabbitmq_layers(keys: &Keys, errors: &mut Vec<Diagnostic>) -> Vec<Layer> {
    let mut layers = Vec::new();
    for RabbitMqDefault { key, value, .. } in RABBITMQ_DEFAULTS {
        let source = LayerSource::Compatibility;
        layers.push(layer::from_text(keys, source, key, value, errors));
    }
    layers
}

/// Returns the keys that do not have RabbitMQ's value. `settings` is either
/// [`Settings`](crate::Settings), or the same tree as a broker reports it.
pub fn rabbitmq_differences(settings: &impl Serialize) -> Vec<RabbitMqDefault> {
    let tree = serde_yaml::to_value(settings).unwrap_or(Value::Null);
    let differs = |default: &RabbitMqDefault| {
        let path = KeyPath::dotted(default.key);
        let found = path.value(&tree);
        found.is_none_or(|value| layer::format_for_log(&path, value) != default.value)
    };
    RABBITMQ_DEFAULTS.into_iter().filter(differs).collect()
}
