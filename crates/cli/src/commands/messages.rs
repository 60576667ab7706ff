//! `sluicectl publish`, `get`, `consume` and `peek`: commands for individual messages.

use std::io::Read;
use std::time::UNIX_EPOCH;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use clap::{Args, ValueEnum};
use management_api::{Client, api_path, encoded};
use serde_json::{Map, Value, json};

use crate::arguments::merged_object;
use crate::command_context::CommandContext;
use crate::escape;
use crate::failure::{EX_DATAERR, Failure, Result};
use crate::object_kinds::exchange_in_path;
use crate::output::{Format, cell, count_of, duration_ms, unescaped};
use crate::terminal::{STDOUT_NAME, is_writable, print_data, print_error, write_error};
use crate::untyped::into_elements;

/// The `delivery_mode` of a message that survives a restart.
const PERSISTENT: u8 = 2;
/// The columns that the table of `peek` has if any message has a value for them.
const FAILURE_COLUMNS: [(&str, &str); 4] = [
    ("REQUEUES", "acquired_count"),
    ("LAST REQUEUE", "last_requeue"),
    ("REASON", "failure_reason"),
    ("NEXT ATTEMPT", "next_attempt"),
];

/// Publish a message. It is persistent unless it has the property delivery_mode=1.
#[derive(Args, Debug)]
pub(crate) struct Publish {
    /// Message body; read from standard input if it is `-` or omitted.
    payload: Option<String>,
    #[arg(
        long = "payload",
        hide = true,
        conflicts_with = "payload",
        id = "payload_option"
    )]
    payload_option: Option<String>,
    /// Decode the body from base64.
    #[arg(long)]
    base64: bool,
    /// Exchange to publish to; the default exchange if omitted.
    #[arg(short = 'x', long, default_value = "")]
    exchange: String,
    /// Routing key; with the default exchange, this is the queue name.
    #[arg(short, long, alias = "routing-key", default_value = "")]
    key: String,
    /// Message property by its AMQP name, such as priority=5 or message_id=a (repeatable).
    #[arg(long = "property", value_name = "NAME=VALUE")]
    properties: Vec<String>,
    /// All properties as a JSON object.
    #[arg(long = "properties", value_name = "JSON")]
    properties_json: Option<String>,
    /// Message header (repeatable).
    #[arg(long = "header", value_name = "NAME=VALUE")]
    headers: Vec<String>,
    /// Number of times to publish the message.
    #[arg(long, default_value_t = 1)]
    count: u64,
    /// Do not fail if the message is unroutable.
    #[arg(long)]
    may_be_lost: bool,
}

impl Publish {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        let properties = self.properties()?;
        let mut payload = self.payload()?;
        if self.base64 {
            payload.retain(|byte| !byte.is_ascii_whitespace());
            payload = BASE64_STANDARD.decode(&payload).map_err(|error| {
                Failure::usage("the message body is not valid base64").why(error.to_string())
            })?;
        }
        let body = json!({
            "properties": properties,
            "routing_key": self.key,
            "payload": BASE64_STANDARD.encode(payload),
            "payload_encoding": "base64",
        });
        let exchange = exchange_in_path(&self.exchange);
        let path = api_path(["exchanges", context.vhost(), exchange, "publish"]);
        let client = context.client()?;
        let bar = crate::progress::bar(self.count, "published", context.quiet() || self.count < 2);
        for _ in 0..self.count {
            let response = client
                .post(&path, &body)
                .map_err(|error| Failure::from(error).while_doing("publish"))?;
            if response["routed"] != true && !self.may_be_lost {
                return Err(self.unroutable());
            }
            bar.inc(1);
        }
        bar.finish_and_clear();
        context.print_status(format!("published {}", count_of(self.count, "messages")));
        Ok(())
    }

    fn unroutable(&self) -> Failure {
        let (exchange, key) = (&self.exchange, &self.key);
        Failure::new(EX_DATAERR, "the message was not routed to any queue")
            .why(format!(
                "exchange '{exchange}' has no route for key '{key}'"
            ))
            .next_step(format!(
                "sluicectl route --exchange '{exchange}' --key '{key}'"
            ))
    }

    fn properties(&self) -> Result<Map<String, Value>> {
        let mut properties = merged_object(self.properties_json.as_deref(), &self.properties)?;
        properties
            .entry("delivery_mode")
            .or_insert(json!(PERSISTENT));
        // These are strings, even if they look like numbers.
        for name in ["message_id", "correlation_id"] {
            if let Some(value) = properties.get_mut(name).filter(|own| own.is_number()) {
                *value = value.to_string().into();
            }
        }
        if !self.headers.is_empty() {
            let headers = merged_object(None, &self.headers)?;
            properties.insert("headers".into(), headers.into());
        }
        Ok(properties)
    }

    fn payload(&self) -> Result<Vec<u8>> {
        let given = self.payload.as_deref().or(self.payload_option.as_deref());
        match given {
            Some(text) if text != "-" => Ok(text.as_bytes().to_vec()),
            _ => {
                let mut bytes = Vec::new();
                std::io::stdin().read_to_end(&mut bytes)?;
                Ok(bytes)
            }
        }
    }
}

/// How fetched messages are settled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum AckMode {
    /// Requeue the messages.
    #[value(alias = "ack_requeue_true")]
    Requeue,
    /// Acknowledge the messages, removing them from the queue.
    #[value(alias = "ack_requeue_false")]
    Ack,
    /// Reject and requeue the messages, which counts as a failed delivery.
    #[value(alias = "reject_requeue_true")]
    Reject,
    /// Reject the messages without requeueing, so they are dead-lettered or dropped.
    #[value(alias = "reject_requeue_false")]
    Discard,
}

impl AckMode {
    fn removes_messages(self) -> bool {
        matches!(self, Self::Ack | Self::Discard)
    }

    fn name(self) -> &'static str {
        match self {
            Self::Requeue => "ack_requeue_true",
            Self::Ack => "ack_requeue_false",
            Self::Reject => "reject_requeue_true",
            Self::Discard => "reject_requeue_false",
        }
    }
}

/// Fetch messages from a queue and, by default, requeue them.
#[derive(Args, Debug)]
pub(crate) struct Get {
    /// Queue name.
    #[arg(required_unless_present = "queue_option")]
    queue: Option<String>,
    #[arg(
        long = "queue",
        hide = true,
        conflicts_with = "queue",
        id = "queue_option"
    )]
    queue_option: Option<String>,
    /// Maximum number of messages.
    #[arg(short, long, visible_short_alias = 'n', default_value_t = 1)]
    count: u64,
    /// What to do with the messages after fetching them.
    #[arg(long, value_enum, default_value = "requeue", alias = "ack-mode")]
    ack: AckMode,
}

impl Get {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        let queue = self.queue.as_deref().or(self.queue_option.as_deref());
        let queue = queue.unwrap_or_default();
        if self.ack.removes_messages() && !is_writable() {
            return Ok(());
        }
        let messages = fetch_messages(
            context.client()?,
            context.vhost(),
            queue,
            self.count,
            self.ack,
        )?;
        show_messages(context, &messages)?;
        if self.ack.removes_messages() {
            require_written(queue, &messages)?;
        }
        if messages.is_empty() {
            if is_paused_with_messages(context, queue) {
                context.print_status("the queue is paused; `sluicectl peek` shows its messages");
            } else if context.format() == Format::Table && !context.has_columns() {
                context.print_status("the queue is empty");
            }
        }
        Ok(())
    }
}

/// Returns whether a pause is the reason why `queue` returned no message. Returns `false` if the
/// broker does not report the queue's state.
fn is_paused_with_messages(context: &CommandContext, queue: &str) -> bool {
    let path = api_path(["queues", context.vhost(), queue]);
    let Ok(client) = context.client() else {
        return false;
    };
    client.get(&path).is_ok_and(|found| {
        found["state"] == "paused" && found["messages_ready"].as_u64() != Some(0)
    })
}

fn fetch_messages(
    client: &Client,
    vhost: &str,
    queue: &str,
    count: u64,
    mode: AckMode,
) -> Result<Vec<Value>> {
    let path = api_path(["queues", vhost, queue, "get"]);
    let body = json!({"count": count, "ackmode": mode.name(), "encoding": "auto"});
    let messages = client.post(&path, &body).map_err(|error| {
        Failure::from(error).while_doing(&format!(
            "get messages from queue '{queue}' in vhost '{vhost}'"
        ))
    })?;
    Ok(into_elements(messages))
}

/// Fails if messages that the broker has removed were not written, also to a closed pipe. The API
/// settles a message before it responds, so standard error gets the only remaining copy.
fn require_written(queue: &str, removed: &[Value]) -> Result<()> {
    let Some(error) = write_error().filter(|_| !removed.is_empty()) else {
        return Ok(());
    };
    for message in removed {
        print_error(&message.to_string());
    }
    let count = count_of(removed.len(), "messages");
    Err(Failure::cannot_write(STDOUT_NAME, error)
        .while_doing(&format!("print {count} removed from queue '{queue}'"))
        .next_step("save or publish again what is printed above, one message per line"))
}

/// Consume messages, removing them from the queue.
#[derive(Args, Debug)]
pub(crate) struct Consume {
    /// Queue name.
    queue: String,
    /// Stop after this many messages; 0 means no limit.
    #[arg(short, long, visible_short_alias = 'n', default_value_t = 0)]
    count: u64,
    /// Stop when the queue is empty; fail if it is paused and has messages.
    #[arg(long)]
    until_empty: bool,
}

/// Messages per request. It is 1 because fetched messages are already acknowledged, and are lost if
/// the program is killed before it prints them.
const CONSUME_BATCH: u64 = 1;
/// The interval for polling an empty queue.
const CONSUME_POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(500);

impl Consume {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        let mut taken = 0;
        while (self.count == 0 || taken < self.count) && is_writable() {
            let messages = fetch_messages(
                context.client()?,
                context.vhost(),
                &self.queue,
                CONSUME_BATCH,
                AckMode::Ack,
            )?;
            taken += messages.len() as u64;
            if !messages.is_empty() {
                show_messages(context, &messages)?;
                require_written(&self.queue, &messages)?;
            } else if self.until_empty {
                if is_paused_with_messages(context, &self.queue) {
                    return Err(self.paused_failure(context.vhost()));
                }
                break;
            } else {
                std::thread::sleep(CONSUME_POLL_INTERVAL);
            }
        }
        Ok(())
    }

    fn paused_failure(&self, vhost: &str) -> Failure {
        let queue = &self.queue;
        Failure::new(
            EX_DATAERR,
            format!("queue '{queue}' in vhost '{vhost}' is paused and still has messages"),
        )
        .next_step("resume it with `sluicectl queue resume`")
    }
}

/// Show messages without delivering them.
#[derive(Args, Debug)]
pub(crate) struct Peek {
    /// Queue name.
    queue: String,
    /// Number of messages to skip. In a stream, where to start: an offset, first, last, or an age
    /// such as 15m.
    #[arg(long, value_parser = parse_offset)]
    offset: Option<String>,
    /// In a stream, start at this time of arrival, such as 2026-01-31T08:00:00Z.
    #[arg(long, conflicts_with = "offset")]
    time: Option<String>,
    /// Maximum number of messages.
    #[arg(short, long, visible_short_alias = 'n', default_value_t = 10)]
    count: u64,
    /// Maximum number of bytes to show of each body.
    #[arg(long, default_value_t = 200)]
    truncate: u64,
    /// Show only unacknowledged messages, with the consumers that hold them.
    #[arg(long)]
    unacked: bool,
    /// Select only messages dead-lettered for this reason: rejected, expired, maxlen,
    /// delivery_limit, hold_timeout, node_stopped, queue_unreachable, queue_deleted or rolled_back.
    #[arg(long)]
    reason: Option<String>,
    /// Select only messages with this header (repeatable).
    #[arg(long = "header", value_name = "NAME=VALUE")]
    headers: Vec<String>,
}

/// Accepts the forms that an offset can have. The broker knows which suit the queue's type.
fn parse_offset(text: &str) -> std::result::Result<String, &'static str> {
    let number = text
        .strip_suffix(['Y', 'M', 'D', 'h', 'm', 's'])
        .unwrap_or(text);
    if number.parse::<u64>().is_ok() || matches!(text, "first" | "last") {
        Ok(text.to_owned())
    } else {
        Err("expected a number, first, last, or an age such as 15m")
    }
}

impl Peek {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        let which = if self.unacked { "unacked" } else { "peek" };
        let mut path = format!(
            "{}?count={}&truncate={}",
            api_path(["queues", context.vhost(), &self.queue, which]),
            self.count,
            self.truncate
        );
        for (name, value) in [
            ("offset", &self.offset),
            ("time", &self.time),
            ("reason", &self.reason),
        ] {
            if let Some(value) = value {
                path.push_str(&format!("&{name}={}", encoded(value)));
            }
        }
        for pair in &self.headers {
            path.push_str(&format!("&header={}", encoded(pair)));
        }
        let response = context.client()?.get(&path).map_err(|error| {
            Failure::from(error).while_doing(&format!(
                "peek at queue '{}' in vhost '{}'",
                self.queue,
                context.vhost()
            ))
        })?;
        let mut rows = into_elements(response);
        if rows.first().is_some_and(|row| row["arrived"].is_string()) {
            let of_stream = [
                ("OFFSET", "entry"),
                ("ARRIVED", "arrived"),
                ("BYTES", "message.payload_bytes"),
                ("EXCHANGE", "message.exchange"),
                ("KEY", "message.routing_key"),
                ("BODY", "message.payload"),
            ];
            return context.print_rows(&rows, &of_stream, "entry");
        }
        // An entry id means nothing to a reader, so a table numbers its rows instead.
        let mut first = ("ENTRY", "entry");
        if context.format() == Format::Table {
            first = ("#", "row");
            let now_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
            for (index, row) in rows.iter_mut().filter_map(Value::as_object_mut).enumerate() {
                row.insert("row".to_owned(), Value::from(index + 1));
                if let Some(at_ms) = row.get("next_attempt").and_then(Value::as_u64) {
                    let wait = duration_ms(at_ms.saturating_sub(now_ms));
                    row.insert("next_attempt".to_owned(), format!("in {wait}").into());
                }
            }
        }
        let mut defaults = vec![
            first,
            ("STATE", "state"),
            ("BYTES", "message.payload_bytes"),
            ("EXCHANGE", "message.exchange"),
            ("KEY", "message.routing_key"),
            ("DELIVERY COUNT", "delivery_count"),
            ("CONSUMER", "consumer_tag"),
            ("BODY", "message.payload"),
        ];
        // Programs read the columns of the other formats.
        let has_id = |row: &Value| row["message"]["properties"]["message_id"].is_string();
        if context.format() == Format::Table && rows.iter().any(has_id) {
            defaults.insert(1, ("MESSAGE ID", "message.properties.message_id"));
        }
        if context.format() == Format::Table {
            let has = |field: &str| {
                rows.iter()
                    .any(|row| !row[field].is_null() && row[field] != 0)
            };
            let shown = FAILURE_COLUMNS.into_iter().filter(|(_, field)| has(field));
            let before_body = defaults.len() - 1;
            defaults.splice(before_body..before_body, shown);
        }
        context.print_rows(&rows, &defaults, "entry")
    }
}

fn show_messages(context: &CommandContext, messages: &[Value]) -> Result<()> {
    if context.format() == Format::Name {
        for message in messages {
            print_data(&(unescaped(message.get("payload")) + "\n"));
        }
        return Ok(());
    }
    if context.format() != Format::Table || context.has_columns() {
        return context.print_rows(messages, &[("PAYLOAD", "payload")], "payload");
    }
    for message in messages {
        print_data(&text(message));
    }
    Ok(())
}

fn text(message: &Value) -> String {
    let field = |key: &str| cell(message.get(key));
    let mut lines = vec![format!(
        "exchange '{}'  key '{}'  {}{}",
        field("exchange"),
        field("routing_key"),
        count_of(field("payload_bytes"), "bytes"),
        if message["redelivered"] == true {
            "  redelivered"
        } else {
            ""
        }
    )];
    if let Some(properties) = message["properties"].as_object() {
        let shown = properties
            .iter()
            .map(|(name, value)| format!("  {}: {}", escape::line(name), cell(Some(value))));
        lines.extend(shown);
    }
    lines.push(match field("payload_encoding").as_str() {
        "base64" => format!("(base64) {}", field("payload")),
        _ => unescaped(message.get("payload")),
    });
    lines.join("\n") + "\n\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_text_has_route_properties_and_body() {
        let message = json!({
            "exchange": "orders", "routing_key": "new.eu", "payload_bytes": 5, "redelivered": true,
            "properties": {"delivery_mode": 2, "headers": {"try": 1}},
            "payload": "hello", "payload_encoding": "string",
        });
        insta::assert_snapshot!(text(&message), @r"
        exchange 'orders'  key 'new.eu'  5 bytes  redelivered
          delivery_mode: 2
          headers: try=1
        hello
        ");
    }
}
