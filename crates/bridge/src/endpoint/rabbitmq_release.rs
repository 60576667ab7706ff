//! What the quorum queues of a RabbitMQ release allow, which AMQP does not announce.

use amqp::Table;

/// Returns whether the broker with these properties leaves a nack out of the delivery count.
pub(super) fn has_free_nacks(server_properties: &Table) -> bool {
    release(server_properties).is_some_and(|release| release >= (4, 3))
}

/// Returns whether it accepts a consumer that is never sent a message (`x-credit`).
pub(super) fn has_consumer_credit(server_properties: &Table) -> bool {
    release(server_properties) == Some((3, 13))
}

/// Returns the major and the minor version of a RabbitMQ. SluiceMQ can announce RabbitMQ's product
/// and version, but keeps its own rules.
fn release(server_properties: &Table) -> Option<(u32, u32)> {
    let text = |name: &str| server_properties.get(name).and_then(|value| value.as_str());
    if text("product") != Some("RabbitMQ") || text("sluicemq_version").is_some() {
        return None;
    }
    let mut numbers = text("version")?.split('.').map(|part| part.parse().ok());
    Some((numbers.next()??, numbers.next()??))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nacks_are_free_only_on_a_recent_rabbitmq() {
        let is_free = |version: &str, other_key: &'static str| {
            has_free_nacks(&Table::from_iter([
                ("product", "RabbitMQ".to_owned()),
                ("version", version.to_owned()),
                (other_key, "0.3.0".to_owned()),
            ]))
        };
        assert!(is_free("4.3.6", "platform") && is_free("4.10.0", "platform"));
        assert!(!is_free("4.2.1", "platform") && !is_free("", "platform"));
        assert!(!is_free("4.3.6", "sluicemq_version"));
    }
}
