//! Filters messages: dead letters by the reason, queue and time of their last dead-lettering, and
//! any message by its state, headers, properties and routing key. A deduplication key is looked up
//! by `selection`.

use std::borrow::Cow;

use amqp::{Properties, SHORT_STRING_BYTES_MAX, Value};
use broker::RoutingKey;
use broker::admin::MessageState;
use management_api::MessageSelector;
use serde_json::Map;

use crate::error::{ApiError, Result};
use crate::http::list::ListQuery;
use crate::render;

const STATES: [&str; 4] = ["ready", "unacked", "delayed", "dead-lettering"];
/// The length to which the summary of dead letters shortens each text of a group.
const GROUP_TEXT_BYTES_MAX: usize = 255;

/// The most recent entry of a message's `x-death` header.
// rabbitmq: x-death, the newest first
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct LastDeath {
    pub(super) reason: String,
    pub(super) queue: String,
    pub(super) exchange: String,
    pub(super) routing_key: Vec<u8>,
    pub(super) count: u64,
    pub(super) at_ms: Option<u64>,
}

impl LastDeath {
    pub(super) fn of(properties: &Properties<'_>) -> Option<Self> {
        let header = properties.header("x-death")?;
        let death = header.as_array()?.first()?.as_table()?.clone();
        let text = |key: &str| {
            let value = death.get(key).and_then(Value::as_str);
            value.unwrap_or_default().to_owned()
        };
        let keys = death.get("routing-keys").and_then(Value::as_array);
        let key = keys.and_then(|keys| keys.first()).and_then(Value::as_bytes);
        Some(Self {
            reason: text("reason"),
            queue: text("queue"),
            exchange: text("exchange"),
            routing_key: key.unwrap_or_default().to_owned(),
            count: number_in(&death, "count"),
            at_ms: time_in(&death),
        })
    }
}

/// Returns the routing key that a message had before its last dead-lettering, if there was one.
pub(super) fn original_key<'a>(key: RoutingKey<'a>, death: Option<&'a LastDeath>) -> Cow<'a, [u8]> {
    match death {
        Some(death) => key.bytes_of_last_death(&death.routing_key),
        None => key.bytes(),
    }
}

/// Returns a number from an entry of a dead-letter header, or 0 if it has none.
pub(super) fn number_in(entry: &amqp::Table, key: &str) -> u64 {
    let number = entry.get(key).and_then(Value::as_i64);
    number.map_or(0, |number| u64::try_from(number).unwrap_or(0))
}

/// Returns the time of an entry of a dead-letter header, in milliseconds since the epoch.
pub(super) fn time_in(entry: &amqp::Table) -> Option<u64> {
    match entry.get("time") {
        Some(Value::Timestamp(seconds)) => Some(seconds.saturating_mul(1000)),
        _ => None,
    }
}

/// Returns the reason that the application gave for the failure of a dead letter.
pub(super) fn application_reason(properties: &Properties<'_>) -> Option<String> {
    let header = properties.header("x-death-application-reason")?;
    header.as_str().map(str::to_owned)
}

/// Returns a text as the summary of dead letters shows it.
pub(super) fn group_text(text: &str) -> &str {
    &text[..text.floor_char_boundary(GROUP_TEXT_BYTES_MAX)]
}

pub(super) fn state_name(state: &MessageState) -> &'static str {
    match state {
        MessageState::Ready => "ready",
        MessageState::Unacked { .. } => "unacked",
        MessageState::Delayed { .. } | MessageState::Scheduled { .. } => "delayed",
        MessageState::DeadLettering { .. } => "dead-lettering",
    }
}

/// Returns whether the filter allows this state, which is known without reading the message.
pub(super) fn matches_state(filter: &MessageSelector, state: &MessageState) -> bool {
    let wanted = filter.state.as_deref();
    wanted.is_none_or(|wanted| wanted == state_name(state))
}

/// Returns whether a message meets every condition of the filter.
pub(super) fn matches(
    filter: &MessageSelector,
    state: &MessageState,
    properties: &Properties<'_>,
    routing_key: RoutingKey<'_>,
    death: Option<&LastDeath>,
    now_ms: u64,
) -> bool {
    let is_equal = |wanted: &Option<String>, found: Option<&[u8]>| {
        wanted
            .as_ref()
            .is_none_or(|wanted| found == Some(wanted.as_bytes()))
    };
    if !matches_state(filter, state)
        || !is_equal(&filter.message_id, properties.message_id())
        || !is_equal(&filter.correlation_id, properties.correlation_id())
        || !is_equal(&filter.message_type, properties.type_())
        || !is_equal(
            &filter.routing_key,
            Some(&*original_key(routing_key, death)),
        )
        || (filter.priority.is_some() && filter.priority != properties.priority())
    {
        return false;
    }
    let is_wanted = |wanted: &Option<String>, is: fn(&LastDeath) -> &str| match wanted {
        None => true,
        Some(wanted) => death.is_some_and(|death| is(death) == wanted),
    };
    if !is_wanted(&filter.reason, |death| &death.reason)
        || !is_wanted(&filter.died_in, |death| &death.queue)
    {
        return false;
    }
    if let Some(part) = &filter.application_reason
        && !application_reason(properties).is_some_and(|reason| reason.contains(part.as_str()))
    {
        return false;
    }
    if let Some(wanted) = &filter.exact_application_reason
        && group_text(&application_reason(properties).unwrap_or_default()) != group_text(wanted)
    {
        return false;
    }
    if filter.older_than_ms.is_some() || filter.newer_than_ms.is_some() {
        let published_ms = properties
            .timestamp()
            .map(|seconds| seconds.saturating_mul(1000));
        // A message without a timestamp has no known age, so it does not match.
        let Some(at_ms) = death.and_then(|death| death.at_ms).or(published_ms) else {
            return false;
        };
        let age_ms = now_ms.saturating_sub(at_ms);
        if filter.older_than_ms.is_some_and(|least| age_ms < least)
            || filter.newer_than_ms.is_some_and(|most| age_ms > most)
        {
            return false;
        }
    }
    let mut headers = filter.headers.iter();
    headers.all(|(name, wanted)| header_as_json(properties, name).as_ref() == Some(wanted))
}

/// Returns the value of a header as the API shows it.
pub(super) fn header_as_json(properties: &Properties<'_>, name: &str) -> Option<serde_json::Value> {
    let table: amqp::Table = [(name, properties.header(name)?)].into_iter().collect();
    Some(render::table(&table)[name].take())
}

/// Parses a filter from the query parameters that are named like its fields, and any number of
/// `header=name=value`.
pub(super) fn filter_from_query(query: &ListQuery) -> Result<MessageSelector> {
    let text = |key: &str| query.get(key).map(str::to_owned);
    let mut headers = Map::new();
    for pair in query.all("header") {
        let Some((name, value)) = pair.split_once('=') else {
            let reason = serde_json::json!(["not_a_header", pair]);
            return Err(ApiError::bad_request(reason));
        };
        // Use the value as JSON if it parses, and otherwise as a string.
        let value = serde_json::from_str(value).unwrap_or_else(|_| value.into());
        headers.insert(name.to_owned(), value);
    }
    Ok(MessageSelector {
        reason: text("reason"),
        died_in: text("died_in"),
        application_reason: text("application_reason"),
        exact_application_reason: text("exact_application_reason"),
        state: text("state"),
        headers,
        older_than_ms: query.number("older_than_ms")?,
        newer_than_ms: query.number("newer_than_ms")?,
        message_id: text("message_id"),
        correlation_id: text("correlation_id"),
        priority: query.number("priority")?,
        message_type: text("type"),
        routing_key: text("routing_key"),
        deduplication_key: None,
    })
}

/// Refuses a state, a type or a routing key that no message can have.
pub(super) fn check(filter: &MessageSelector) -> Result<()> {
    if let Some(state) = filter.state.as_deref()
        && !STATES.contains(&state)
    {
        let expected = STATES.join(", ");
        let reason = format!("unknown state '{state}'; expected one of {expected}");
        return Err(ApiError::bad_request(reason));
    }
    for (name, text) in [
        ("type", &filter.message_type),
        ("routing_key", &filter.routing_key),
    ] {
        if text
            .as_ref()
            .is_some_and(|text| text.len() > SHORT_STRING_BYTES_MAX)
        {
            return Err(ApiError::bad_request(format!(
                "the filter's '{name}' may have at most {SHORT_STRING_BYTES_MAX} bytes"
            )));
        }
    }
    Ok(())
}

/// Returns whether the filter has no conditions.
pub(super) fn matches_everything(filter: &MessageSelector) -> bool {
    *filter == MessageSelector::default()
}

#[cfg(test)]
mod tests {
    use amqp::{PropertiesBuilder, Table};
    use serde_json::json;

    use super::*;

    const DIED_AT_MS: u64 = 1_000_000;

    fn dead_letter() -> Vec<u8> {
        let keys = Value::Array(vec![Value::from("new.eu")]);
        let death: Table = [
            ("reason", Value::from("rejected")),
            ("queue", Value::from("orders")),
            ("exchange", Value::from("shop")),
            ("time", Value::Timestamp(DIED_AT_MS / 1000)),
            ("routing-keys", keys),
        ]
        .into_iter()
        .collect();
        let headers: Table = [
            ("x-death", Value::Array(vec![Value::Table(death)])),
            ("try", Value::I64(3)),
            ("x-death-application-reason", Value::from("no such order")),
        ]
        .into_iter()
        .collect();
        PropertiesBuilder::new()
            .headers(&headers)
            .priority(5)
            .type_("invoice")
            .build()
    }

    fn passes(filter: MessageSelector) -> bool {
        let block = dead_letter();
        let properties = Properties::trusted(&block);
        let death = LastDeath::of(&properties);
        let key = RoutingKey::new(b"dead");
        matches(
            &filter,
            &MessageState::Ready,
            &properties,
            key,
            death.as_ref(),
            DIED_AT_MS + 60_000,
        )
    }

    #[test]
    fn the_last_death_is_read_from_the_header() {
        let block = dead_letter();
        let death = LastDeath::of(&Properties::trusted(&block)).expect("a death");
        assert_eq!(
            (
                death.queue.as_str(),
                death.exchange.as_str(),
                death.routing_key.as_slice()
            ),
            ("orders", "shop", &b"new.eu"[..])
        );
    }

    #[test]
    fn every_condition_must_hold() {
        let by_reason = |reason: &str| MessageSelector {
            reason: Some(reason.into()),
            ..MessageSelector::default()
        };
        assert!(passes(MessageSelector::default()));
        assert!(passes(by_reason("rejected")) && !passes(by_reason("expired")));
        let header = |value| MessageSelector {
            headers: [("try".to_owned(), json!(value))].into_iter().collect(),
            ..by_reason("rejected")
        };
        assert!(passes(header(3)) && !passes(header(4)));
        let containing = |part: &str| MessageSelector {
            application_reason: Some(part.into()),
            ..by_reason("rejected")
        };
        assert!(passes(containing("such")) && !passes(containing("customer")));
    }

    #[test]
    fn priority_type_key_state_and_exact_reason_must_be_equal() {
        for (condition, is_met) in [
            (json!({"priority": 5}), true),
            (json!({"priority": 0}), false),
            (json!({"type": "invoice"}), true),
            (json!({"type": "inv"}), false),
            (json!({"routing_key": "new.eu"}), true),
            (json!({"routing_key": "dead"}), false),
            (json!({"state": "ready"}), true),
            (json!({"state": "delayed"}), false),
            (json!({"exact_application_reason": "no such order"}), true),
            (json!({"exact_application_reason": "no such"}), false),
            (json!({"exact_application_reason": ""}), false),
        ] {
            let filter: MessageSelector = serde_json::from_value(condition.clone()).expect("valid");
            assert_eq!(passes(filter), is_met, "{condition}");
        }
    }

    #[test]
    fn the_age_is_counted_from_the_death() {
        let older = |ms| MessageSelector {
            older_than_ms: Some(ms),
            ..MessageSelector::default()
        };
        assert!(passes(older(60_000)) && !passes(older(60_001)));
        let newer = |ms| MessageSelector {
            newer_than_ms: Some(ms),
            ..MessageSelector::default()
        };
        assert!(passes(newer(60_000)) && !passes(newer(59_999)));
    }
}
