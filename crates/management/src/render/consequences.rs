//! Describes the consequences of a change in sentences.

use broker_core::consequences::{
    Cause, Consequence, DropCause, Dropped, Effect, Limit, Loss, PushedOut, Warning,
};
use broker_core::dead_letter::DEFAULT_DEAD_LETTER_QUEUE;
use broker_core::setting_table::{self, Unit, Values};
use management_api::text::{bytes, counted, duration_ms};
use serde_json::{Value, json};

/// Lists the losses, the warnings, and the other consequences. `accepted` has the losses to which the
/// files consent.
pub(crate) fn consequences(
    found: &[Consequence],
    warnings: &[Warning],
    accepted: &[Loss],
) -> Vec<management_api::Consequence> {
    let found = found.iter().map(|own| consequence(own, accepted));
    let mut all = Vec::from_iter(found.chain(warnings.iter().map(warning)));
    all.sort_by_key(|own| (!own.is_loss, !own.is_warning));
    all
}

fn warning(found: &Warning) -> management_api::Consequence {
    management_api::Consequence {
        kind: found.object.kind.to_owned(),
        vhost: (found.object.vhost.as_ref()).map_or_else(String::new, ToString::to_string),
        name: found.object.name.clone(),
        text: found.to_string(),
        is_warning: true,
        ..Default::default()
    }
}

fn consequence(found: &Consequence, accepted: &[Loss]) -> management_api::Consequence {
    let loss = found.loss();
    let (kind, vhost, name) = (
        found.kind.to_string(),
        found.vhost.to_string(),
        found.name.to_string(),
    );
    management_api::Consequence {
        text: format!("{kind} '{name}' in vhost '{vhost}' {}", effect_text(found)),
        kind,
        vhost,
        name,
        is_loss: loss.is_some(),
        is_warning: false,
        is_accepted: loss.as_ref().is_some_and(|loss| accepted.contains(loss)),
        accept_loss: loss.as_ref().and_then(consent_entry),
        lost_messages: found
            .lost_messages()
            .filter(|count| loss.is_some() && *count > 0),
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
            dropped,
        } => {
            let is_own =
                |own: &Dropped| own.cause == DropCause::NoExchange && own.source == found.name;
            let (verb, then) = match dropped {
                Some(own) if is_own(own) => ("drops", String::new()),
                Some(own) => (
                    "dead-letters",
                    format!(", and {}", dropped_text(own, removed.is_some())),
                ),
                None => ("dead-letters", String::new()),
            };
            let about = if unit_of(limit) == Some(Unit::Bytes) {
                "about "
            } else {
                ""
            };
            match removed {
                Some(count) => format!(
                    "{verb} {about}{} of {messages} ({}){then}",
                    with_separators(*count),
                    limit_text(limit)
                ),
                None => format!(
                    "{verb} what exceeds {} of {messages}{then}",
                    limit_text(limit)
                ),
            }
        }
        Effect::WaitingDropped(dropped) => format!(
            "holds {messages} until they are due, and then {}",
            dropped_text(dropped, found.messages.is_some())
        ),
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
        Effect::DisplacedDeadLetterExchange(policy) => format!(
            "loses its dead-letter exchange, because policy '{policy}' is displaced or skipped; the \
             messages that are rejected or expire from then on are dropped"
        ),
        Effect::LosesCapacity => "loses its capacity".to_owned(),
        Effect::PushedOut(pushed) => pushed_out_text(pushed),
        Effect::LosesMajority { has_replica: true } => {
            "has no majority and continues from its newest remaining replica, so the confirmed \
             messages that this lacks are lost and acknowledged ones may return"
                .to_owned()
        }
        Effect::LosesMajority { has_replica: false } => {
            "has no current replica on a running node, and may lose all messages".to_owned()
        }
    }
}

fn pushed_out_text(pushed: &PushedOut) -> String {
    let verb = if pushed.is_dead_lettered {
        "dead-letters"
    } else {
        "drops"
    };
    let about = match unit_of(&pushed.limit) {
        _ if pushed.has_consumers => "up to ",
        Some(Unit::Bytes) => "about ",
        _ => "",
    };
    let messages = match pushed.removed {
        Some(count) => format!("{about}{}", counted(with_separators(count), "message")),
        None => "messages, which cannot be counted now,".to_owned(),
    };
    format!(
        "{verb} {messages} to make room for the moved ones ({})",
        limit_text(&pushed.limit)
    )
}

fn dropped_text(dropped: &Dropped, is_counted: bool) -> String {
    let source = &dropped.source;
    let subject = match (is_counted, dropped.depends_on_key) {
        (true, false) => format!("{} will", with_separators(dropped.messages)),
        (true, true) => format!(
            "up to {}, depending on their routing keys, will",
            with_separators(dropped.messages)
        ),
        (false, _) => "some may".to_owned(),
    };
    let why = match &dropped.cause {
        DropCause::NoExchange => format!("queue '{source}' has no dead-letter exchange"),
        DropCause::Unroutable(name) if name.as_str().is_empty() => {
            format!("the routing key of the dead letters of '{source}' names no queue")
        }
        DropCause::Unroutable(name) => format!("exchange '{name}' routes them to no queue"),
        DropCause::Cycle => format!("queue '{source}' dead-letters them in a cycle"),
        DropCause::Refused(name) => format!("queue '{name}' is full and refuses them"),
        DropCause::QueueExpires => format!("queue '{source}' is unused and expires"),
        DropCause::LongRoute => format!("their route beyond '{source}' is too long to check"),
    };
    if dropped.is_in_default_queue {
        format!(
            "{subject} go to {DEFAULT_DEAD_LETTER_QUEUE} and can be displaced there, because {why}"
        )
    } else {
        format!("{subject} be dropped, because {why}")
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

fn consent_entry(loss: &Loss) -> Option<Value> {
    let (key, value) = match &loss.cause {
        Cause::Majority { .. } => return None,
        Cause::Deletion => ("delete", json!(true)),
        Cause::Route { .. } => ("drop_waiting", json!(true)),
        Cause::Limit(limit) if is_age(limit) => {
            (&*limit.key, json!(exact_duration(limit.value, "D")))
        }
        Cause::Limit(limit) if unit_of(limit) == Some(Unit::Milliseconds) => {
            (&*limit.key, json!(exact_duration(limit.value, "d")))
        }
        Cause::Limit(limit) => (&*limit.key, json!(limit.value)),
    };
    Some(json!({"vhost": loss.vhost, loss.kind.to_string(): loss.name, key: value}))
}

/// Writes a duration in the largest unit that is exact. Ages have another letter for days.
fn exact_duration(ms: u64, days: &str) -> String {
    let units = [
        (days, 86_400_000),
        ("h", 3_600_000),
        ("m", 60_000),
        ("s", 1_000),
    ];
    let exact = units
        .into_iter()
        .find(|(_, scale)| ms.is_multiple_of(*scale));
    let (unit, scale) = exact.unwrap_or(("ms", 1));
    format!("{}{unit}", ms / scale)
}

/// Returns `10,500`.
fn with_separators(count: u64) -> String {
    match count / 1000 {
        0 => count.to_string(),
        thousands => format!("{},{:03}", with_separators(thousands), count % 1000),
    }
}
