//! Describes the consequences of a change in sentences.

use broker_core::consequences::{Consequence, Effect, Limit, Loss};
use broker_core::refusal::ResourceKind;
use broker_core::setting_table::{self, Unit, Values};
use management_api::text::{bytes, counted, duration_ms};
use serde_json::{Value, json};

/// Converts a consequence. `accepted` has the losses to which the files consent.
pub(crate) fn consequence(found: &Consequence, accepted: &[Loss]) -> management_api::Consequence {
    let loss = found.loss();
    let mut shown = management_api::Consequence::default();
    shown.kind = kind_name(found.kind).to_owned();
    shown.vhost = found.vhost.to_string();
    shown.name = found.name.to_string();
    shown.text = format!(
        "{} '{}' in vhost '{}' {}",
        shown.kind,
        shown.name,
        shown.vhost,
        effect_text(found)
    );
    shown.is_loss = loss.is_some();
    shown.is_accepted = loss.as_ref().is_some_and(|loss| accepted.contains(loss));
    shown.accept_loss = loss.as_ref().map(consent_entry);
    shown
}

fn kind_name(kind: ResourceKind) -> &'static str {
    if kind == ResourceKind::Queue {
        "queue"
    } else {
        "exchange"
    }
}

fn effect_text(found: &Consequence) -> String {
    let messages = match found.messages {
        Some(count) => counted(with_separators(count), "message"),
        None => "its messages, which cannot be counted now".to_owned(),
    };
    match &found.effect {
        Effect::Deleted(0) => format!("is deleted with {messages}"),
        Effect::Deleted(consumers) => format!(
            "is deleted with {messages}, and has {}",
            counted(consumers, "consumer")
        ),
        Effect::OverLimit {
            limit,
            removed,
            is_dead_lettered,
        } => {
            let verb = if *is_dead_lettered {
                "dead-letters"
            } else {
                "drops"
            };
            let about = if unit_of(limit) == Some(Unit::Bytes) {
                "about "
            } else {
                ""
            };
            match removed {
                Some(count) => format!(
                    "{verb} {about}{} of {messages} ({})",
                    with_separators(*count),
                    limit_text(limit)
                ),
                None => format!("{verb} what exceeds {} of {messages}", limit_text(limit)),
            }
        }
        Effect::Retention(limit) => {
            format!("deletes what exceeds {} of {messages}", limit_text(limit))
        }
        Effect::Expires {
            limit,
            is_in_use: true,
        } => {
            format!(
                "is deleted {} after its last consumer leaves",
                duration_ms(limit.value)
            )
        }
        Effect::Expires { limit, .. } => {
            format!(
                "has no consumer, and is deleted after {} with {messages}",
                duration_ms(limit.value)
            )
        }
        Effect::MessageTtl(ms) => format!("expires new messages after {}", duration_ms(*ms)),
        Effect::LosesDeadLetterExchange => "loses its dead-letter exchange".to_owned(),
        Effect::MissingDeadLetterExchange(name) => {
            format!("gets the dead-letter exchange '{name}', which does not exist")
        }
        Effect::LosesCapacity => "loses its capacity".to_owned(),
    }
}

/// `max-age` is text in a policy, and milliseconds in a [`Limit`].
fn is_age(limit: &Limit) -> bool {
    setting_table::find(&limit.key).is_some_and(|setting| matches!(setting.values, Values::Age))
}

fn unit_of(limit: &Limit) -> Option<Unit> {
    setting_table::find(&limit.key)?
        .unit
        .or(is_age(limit).then_some(Unit::Milliseconds))
}

fn limit_text(limit: &Limit) -> String {
    let value = match unit_of(limit) {
        Some(Unit::Bytes) => bytes(limit.value),
        Some(Unit::Milliseconds) => duration_ms(limit.value),
        None => with_separators(limit.value),
    };
    format!("{} {value}", limit.key)
}

fn consent_entry(loss: &Loss) -> Value {
    let (key, value) = match &loss.cause {
        None => ("delete", json!(true)),
        Some(limit) if is_age(limit) => (&*limit.key, json!(format!("{}s", limit.value / 1000))),
        Some(limit) if unit_of(limit) == Some(Unit::Milliseconds) => {
            (&*limit.key, json!(format!("{}ms", limit.value)))
        }
        Some(limit) => (&*limit.key, json!(limit.value)),
    };
    json!({"vhost": loss.vhost, kind_name(loss.kind): loss.name, key: value})
}

/// Returns `10,500`.
fn with_separators(count: u64) -> String {
    match count / 1000 {
        0 => count.to_string(),
        thousands => format!("{},{:03}", with_separators(thousands), count % 1000),
    }
}
