//! Renders the headers of a dead letter.

use amqp::{Properties, Value};
use management_api::{DeliveryAttempt, MessageDeath};

use super::filter::{LastDeath, application_reason, number_in, time_in};
use crate::render;

/// Returns why a message was last dead-lettered; `None` if it is no dead letter.
pub(super) fn render_death(properties: &Properties<'_>) -> Option<MessageDeath> {
    let death = LastDeath::of(properties)?;
    let consumer = properties.header("x-death-consumer");
    let attempts = properties.header("x-death-attempts");
    let attempts = attempts.as_ref().and_then(Value::as_array);
    let attempts = attempts.into_iter().flatten().filter_map(Value::as_table);
    Some(MessageDeath {
        reason: death.reason,
        queue: death.queue,
        exchange: death.exchange,
        routing_key: render::text(&death.routing_key),
        count: death.count,
        time: death.at_ms,
        consumer_tag: consumer.as_ref().and_then(Value::as_str).map(str::to_owned),
        application_reason: application_reason(properties),
        attempts: attempts.map(render_attempt).collect(),
    })
}

fn render_attempt(attempt: &amqp::Table) -> DeliveryAttempt {
    let end = attempt.get("end").and_then(Value::as_str);
    DeliveryAttempt {
        time: time_in(attempt),
        end: end.unwrap_or_default().to_owned(),
        held_ms: number_in(attempt, "held-ms"),
    }
}
