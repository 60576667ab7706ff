//! The death history in a message's headers. The broker writes it when it dead-letters the message,
//! and reads it to detect cycles.
//!
//! Publishers may send headers with the same names, so a history is trusted only if the broker
//! wrote it. The stored message has a flag for that. A publisher's headers are replaced when the
//! message is first dead-lettered.
// rabbitmq docs: dead letter exchanges

use amqp::{Properties, PropertiesBuilder, Table, TableError, Value};

use super::{DeathReason, DeliveryHistory, inherited};
use crate::message_view::MessageView;
use crate::settings::DeliveryLimitCycles;
use crate::time::Timestamp;

pub(super) const HISTORY: &str = "x-death";
const CARBON_COPY: &str = "CC";

/// The header for the last consumer that received the message.
const CONSUMER: &str = "x-death-consumer";
/// The header for the connection that rejected the message, or used up its delivery limit.
const CLIENT: &str = "x-death-client";
/// The header for when and how the last deliveries ended.
const ATTEMPTS: &str = "x-death-attempts";
/// The header for the reason that the application gave.
const APPLICATION_REASON: &str = "x-death-application-reason";
/// The header of a dead letter that may give way in the default dead-letter queue.
pub(super) const GIVES_WAY: &str = "x-death-gives-way";

/// One dead-lettering of a message, to be recorded in its headers.
#[derive(Clone, Copy, Debug)]
pub struct Death<'a> {
    /// The queue from which it is dead-lettered.
    pub queue: &'a str,
    /// Why it is dead-lettered: the name of a [`DeathReason`] or of a [`GiveUpReason`](super::GiveUpReason).
    pub reason: &'a str,
    /// When it is dead-lettered.
    pub at: Timestamp,
    /// The exchange to which it had been published.
    pub exchange: &'a str,
    /// The routing key with which it had been published.
    pub routing_key: &'a [u8],
    /// Whether the keys in its `CC` header were also routing keys. False once a dead-letter routing
    /// key has replaced them.
    pub include_cc: bool,
    /// Its delivery history in the queue, if any is known.
    pub history: Option<&'a DeliveryHistory>,
}

/// Returns the message's encoded properties with this death added to the history. The `expiration`
/// property is removed, so that the message does not expire by it again.
///
/// # Errors
/// Fails if the headers cannot be decoded.
pub fn record_death(
    properties: Properties<'_>,
    history_is_ours: bool,
    death: &Death<'_>,
) -> Result<Vec<u8>, TableError> {
    let expiration = properties.expiration();
    let edited = PropertiesBuilder::from(properties).edit_headers(|headers| {
        if !history_is_ours {
            remove_death_headers(headers);
        }
        inherited::take(headers);
        headers.remove(GIVES_WAY);
        let event = take_event(headers, death, expiration);
        let mut events = vec![Value::Table(event)];
        if let Some(Value::Array(earlier)) = headers.remove(HISTORY) {
            events.extend(earlier);
        }
        headers.insert(HISTORY, Value::Array(events));
        write_death_summary(headers, "x-first-death", death, false);
        write_death_summary(headers, "x-last-death", death, true);
        // A queue that reports no attempts has only the client, for its removal history.
        if let Some(history) = death.history
            && (!history.attempts.is_empty() || history.reason.is_some())
        {
            write_attempt_headers(headers, history);
        }
    })?;
    Ok(edited.without_expiration().build())
}

/// Returns the encoded properties of a dead letter, with the mark that lets it give way in the default
/// dead-letter queue. The mark lasts until the next death. Returns `None` if the headers cannot be decoded.
pub fn mark_giving_way(properties: Properties<'_>) -> Option<Vec<u8>> {
    let edited = PropertiesBuilder::from(properties).edit_headers(|headers| {
        headers.insert(GIVES_WAY, true);
    });
    Some(edited.ok()?.build())
}

/// All headers that the broker writes when it dead-letters a message.
const DEATH_HEADERS: [&str; 12] = [
    HISTORY,
    CONSUMER,
    CLIENT,
    ATTEMPTS,
    APPLICATION_REASON,
    GIVES_WAY,
    "x-first-death-exchange",
    "x-first-death-queue",
    "x-first-death-reason",
    "x-last-death-exchange",
    "x-last-death-queue",
    "x-last-death-reason",
];

fn remove_death_headers(headers: &mut Table) {
    for name in DEATH_HEADERS {
        headers.remove(name);
    }
}

/// Returns how many bytes of the encoded properties belong to the death history. That includes the
/// length of a header table that has nothing else.
pub fn history_bytes(properties: Properties<'_>) -> usize {
    let is_history = |name: &[u8]| DEATH_HEADERS.iter().any(|ours| ours.as_bytes() == name);
    let headers = properties.headers_raw().unwrap_or_default();
    match Table::encoded_size_of(headers, is_history) {
        0 => 0,
        all if all == headers.len() => all + size_of::<u32>(),
        some => some,
    }
}

/// Writes this broker's own headers, which describe the deliveries by the last queue that delivered
/// the message.
fn write_attempt_headers(headers: &mut Table, history: &DeliveryHistory) {
    let attempts = history.attempts.iter().map(|attempt| {
        let mut table = Table::default();
        table.insert("time", Value::Timestamp(attempt.until.seconds()));
        table.insert("end", attempt.outcome.name());
        let held_ms = attempt.until.since(attempt.since).0;
        table.insert(
            "held-ms",
            Value::I64(i64::try_from(held_ms).unwrap_or(i64::MAX)),
        );
        if attempt.suspects > 0 {
            table.insert("suspects", Value::I64(attempt.suspects.into()));
        }
        Value::Table(table)
    });
    let attempts: Vec<Value> = attempts.collect();
    let texts = [
        (CONSUMER, history.consumer.as_ref().map(|tag| tag.as_str())),
        (CLIENT, history.client.as_deref()),
        (APPLICATION_REASON, history.reason.as_deref()),
    ];
    headers.insert(ATTEMPTS, Value::Array(attempts));
    for (name, text) in texts {
        match text {
            Some(text) => drop(headers.insert(name, text)),
            None => drop(headers.remove(name)),
        }
    }
}

fn write_death_summary(headers: &mut Table, which: &str, death: &Death<'_>, again: bool) {
    let facts = [
        ("exchange", death.exchange),
        ("queue", death.queue),
        ("reason", death.reason),
    ];
    for (what, fact) in facts {
        let name = format!("{which}-{what}");
        if again || !headers.contains_key(&name) {
            headers.insert(name.as_str(), fact);
        }
    }
}

/// Removes the `x-death` entry for this queue and reason, and returns it with its count
/// incremented. Returns a new entry if there is none.
fn take_event(headers: &mut Table, death: &Death<'_>, expiration: Option<&[u8]>) -> Table {
    let copies = if death.include_cc {
        carbon_copies(headers)
    } else {
        Vec::new()
    };
    if let Some(Value::Array(mut events)) = headers.remove(HISTORY) {
        let known = events.iter().position(|event| is_same_death(event, death));
        let known = known.map(|at| events.remove(at));
        headers.insert(HISTORY, Value::Array(events));
        if let Some(Value::Table(mut event)) = known {
            let count = event.get("count").and_then(Value::as_i64).unwrap_or(0);
            event.insert("count", Value::I64(count.saturating_add(1)));
            return event;
        }
    }
    let mut event = Table::default();
    if let Some(expiration) = expiration {
        event.insert(
            "original-expiration",
            Value::LongString(expiration.to_vec().into()),
        );
    }
    let keys = std::iter::once(Value::LongString(death.routing_key.into())).chain(copies);
    event.insert("count", Value::I64(1));
    event.insert("reason", death.reason);
    event.insert("queue", death.queue);
    event.insert("time", Value::Timestamp(death.at.seconds()));
    event.insert("exchange", death.exchange);
    event.insert("routing-keys", Value::Array(keys.collect()));
    event
}

fn is_same_death(event: &Value, death: &Death<'_>) -> bool {
    queue_of(event) == Some(death.queue) && reason_of(event) == Some(death.reason)
}

pub(super) fn queue_of(event: &Value) -> Option<&str> {
    event.as_table()?.get("queue")?.as_str()
}

fn reason_of(event: &Value) -> Option<&str> {
    event.as_table()?.get("reason")?.as_str()
}

/// Returns the `CC` keys, which are listed among the routing keys. `BCC` keys stay private.
fn carbon_copies(headers: &Table) -> Vec<Value> {
    match headers.get(CARBON_COPY) {
        Some(Value::Array(keys)) => keys
            .iter()
            .filter(|key| matches!(key, Value::LongString(_)))
            .cloned()
            .collect(),
        _ => Vec::new(),
    }
}

/// Returns whether delivering this dead letter to the queue would form a cycle: it was
/// dead-lettered from that queue before, and no consumer has caused a death then or since. This
/// ends loops that expiry and length limits keep going by themselves.
///
/// A consumer causes a death by rejecting the message or, unless `cycles` selects RabbitMQ's rule,
/// by returning it more often than the delivery limit allows.
pub fn is_cycle(message: &dyn MessageView, queue: &str, cycles: DeliveryLimitCycles) -> bool {
    let Some(Value::Array(events)) = message.headers().and_then(|headers| headers.get(HISTORY))
    else {
        return false;
    };
    let Some(been_there) = events
        .iter()
        .position(|event| queue_of(event) == Some(queue))
    else {
        return false;
    };
    let is_caused_by_consumer = |reason: &str| {
        reason == DeathReason::Rejected.name()
            || (cycles == DeliveryLimitCycles::Keep && reason == DeathReason::DeliveryLimit.name())
    };
    !events[..=been_there]
        .iter()
        .filter_map(reason_of)
        .any(is_caused_by_consumer)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dead_letter::{Attempt, AttemptOutcome};
    use crate::settlement::DiscardCause;

    fn death<'a>(queue: &'a str, reason: DeathReason, second: u64) -> Death<'a> {
        Death {
            queue,
            reason: reason.name(),
            at: Timestamp(second * 1000),
            exchange: "work",
            routing_key: b"key",
            include_cc: true,
            history: None,
        }
    }

    fn with_deaths(deaths: &[Death<'_>], mut block: Vec<u8>) -> Vec<u8> {
        for (count, death) in deaths.iter().enumerate() {
            block = record_death(Properties::trusted(&block), count > 0, death)
                .expect("readable headers");
        }
        block
    }

    /// Formats each `x-death` entry as `reason@queue*count second`, newest first.
    fn history(block: &[u8]) -> Vec<String> {
        let headers = Properties::trusted(block)
            .headers()
            .expect("a table")
            .expect("headers");
        let Some(Value::Array(events)) = headers.get(HISTORY) else {
            panic!("no history")
        };
        events
            .iter()
            .map(|event| {
                let table = event.as_table().expect("a table");
                let count = table.get("count").and_then(Value::as_i64).expect("a count");
                let Some(Value::Timestamp(second)) = table.get("time") else {
                    panic!("no time")
                };
                format!(
                    "{}@{}*{count} {second}",
                    reason_of(event).unwrap(),
                    queue_of(event).unwrap()
                )
            })
            .collect()
    }

    #[test]
    fn a_repeated_death_counts_up_moves_to_the_front_and_keeps_its_first_time() {
        let block = with_deaths(
            &[
                death("a", DeathReason::Rejected, 1),
                death("b", DeathReason::Expired, 2),
                death("a", DeathReason::Rejected, 3),
            ],
            PropertiesBuilder::new().build(),
        );
        assert_eq!(history(&block), ["rejected@a*2 1", "expired@b*1 2"]);
    }

    #[test]
    fn first_death_is_kept_and_last_death_follows() {
        let block = with_deaths(
            &[
                death("a", DeathReason::MaxLength, 1),
                death("b", DeathReason::Expired, 2),
            ],
            PropertiesBuilder::new().build(),
        );
        let headers = Properties::trusted(&block).headers().unwrap().unwrap();
        let text = |name: &str| {
            headers
                .get(name)
                .and_then(Value::as_str)
                .unwrap()
                .to_owned()
        };
        assert_eq!(
            (text("x-first-death-queue"), text("x-first-death-reason")),
            ("a".into(), "maxlen".into())
        );
        assert_eq!(
            (text("x-last-death-queue"), text("x-last-death-reason")),
            ("b".into(), "expired".into())
        );
    }

    #[test]
    fn the_expiration_moves_into_the_history() {
        let block = with_deaths(
            &[death("a", DeathReason::Expired, 1)],
            PropertiesBuilder::new().expiration("500").build(),
        );
        let properties = Properties::trusted(&block);
        assert_eq!(properties.expiration(), None);
        let headers = properties.headers().unwrap().unwrap();
        let Some(Value::Array(events)) = headers.get(HISTORY) else {
            panic!("no history")
        };
        let names: Vec<_> = events[0]
            .as_table()
            .unwrap()
            .iter()
            .map(|(name, _)| String::from_utf8_lossy(name.as_bytes()).into_owned())
            .collect();
        let expected = [
            "original-expiration",
            "count",
            "reason",
            "queue",
            "time",
            "exchange",
            "routing-keys",
        ];
        assert_eq!(names, expected);
    }

    #[test]
    fn a_publishers_own_history_is_replaced() {
        let forged = PropertiesBuilder::new()
            .header("x-death", "not an array")
            .and_then(|builder| builder.header("x-first-death-queue", "forged"))
            .unwrap()
            .build();
        let block = with_deaths(&[death("a", DeathReason::Rejected, 1)], forged);
        assert_eq!(history(&block), ["rejected@a*1 1"]);
        let headers = Properties::trusted(&block).headers().unwrap().unwrap();
        assert_eq!(
            headers.get("x-first-death-queue").and_then(Value::as_str),
            Some("a")
        );
    }

    #[test]
    fn the_last_attempts_and_the_application_reason_are_added_and_kept() {
        let delivery_history = DeliveryHistory {
            attempts: [Attempt {
                suspects: 0,
                since: Timestamp(4_000),
                until: Timestamp(5_500),
                outcome: AttemptOutcome::Discarded(DiscardCause::Reject),
            }]
            .into_iter()
            .collect(),
            consumer: Some("worker".into()),
            client: Some("billing".into()),
            reason: Some("malformed".into()),
        };
        let reported = Death {
            history: Some(&delivery_history),
            ..death("a", DeathReason::Rejected, 5)
        };
        let forged = PropertiesBuilder::new()
            .header("x-death-attempts", "forged")
            .unwrap()
            .build();
        let block = with_deaths(&[reported, death("b", DeathReason::Expired, 9)], forged);
        let headers = Properties::trusted(&block).headers().unwrap().unwrap();
        let text = |name: &str| headers.get(name).and_then(Value::as_str).unwrap();
        assert_eq!(text("x-death-consumer"), "worker");
        assert_eq!(text("x-death-client"), "billing");
        assert_eq!(text("x-death-application-reason"), "malformed");
        let attempts = headers.get("x-death-attempts").and_then(Value::as_array);
        let [Value::Table(attempt)] = attempts.unwrap() else {
            panic!("one attempt")
        };
        assert_eq!(attempt.get("time"), Some(&Value::Timestamp(5)));
        assert_eq!(attempt.get("held-ms"), Some(&Value::I64(1_500)));
        assert_eq!(
            attempt.get("end").and_then(Value::as_str),
            Some("reject-discard")
        );
    }

    #[test]
    fn a_cycle_ends_unless_somebody_rejected_on_the_way() {
        let cycle = |deaths: &[Death<'_>], queue| {
            let block = with_deaths(deaths, PropertiesBuilder::new().build());
            let headers = Properties::trusted(&block).headers().unwrap().unwrap();
            is_cycle(&headers, queue, DeliveryLimitCycles::Drop)
        };
        let (expired, rejected) = (DeathReason::Expired, DeathReason::Rejected);
        assert!(cycle(&[death("a", expired, 1)], "a"));
        assert!(!cycle(&[death("a", expired, 1)], "b"));
        assert!(cycle(
            &[death("a", expired, 1), death("b", expired, 2)],
            "a"
        ));
        assert!(!cycle(
            &[death("a", expired, 1), death("b", rejected, 2)],
            "a"
        ));
        assert!(!cycle(&[death("a", rejected, 1)], "a"));
    }

    #[test]
    fn the_delivery_limit_keeps_a_retry_loop_going_unless_rabbitmqs_rule_is_selected() {
        let cycle = |deaths: &[Death<'_>], queue, cycles| {
            let block = with_deaths(deaths, PropertiesBuilder::new().build());
            let headers = Properties::trusted(&block).headers().unwrap().unwrap();
            is_cycle(&headers, queue, cycles)
        };
        let failed = death("work", DeathReason::DeliveryLimit, 1);
        let waited = death("wait", DeathReason::Expired, 2);
        let keep = DeliveryLimitCycles::Keep;
        assert!(cycle(&[failed, waited], "work", DeliveryLimitCycles::Drop));
        assert!(!cycle(&[failed, waited], "work", keep));
        assert!(!cycle(&[failed, waited, failed], "wait", keep));
        // A later round without a consumer is a cycle again.
        let unattended = death("work", DeathReason::Expired, 3);
        assert!(cycle(&[failed, waited, unattended], "wait", keep));
    }
}
