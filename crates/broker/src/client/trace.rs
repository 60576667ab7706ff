//! The firehose tracer: which vhosts are traced, and the trace copies of their messages.
//!
//! `engine::firehose` publishes the copies.

use std::sync::atomic::{AtomicBool, Ordering};

use amqp::{Properties, Table, Value};
use broker_core::VhostName;
use broker_core::metadata::Metadata;
use broker_core::router::carbon_copy_keys;
use bytes::Bytes;
use parking_lot::RwLock;

use super::channel_state::ChannelState;
use crate::format::blind_copies::BCC_HEADER;
use crate::format::message_view::MessageView;

/// The exchange to which trace copies are published.
pub(crate) const TRACE_EXCHANGE: &str = "amq.rabbitmq.trace";

/// The maximum length of a routing key.
const KEY_BYTES_MAX: usize = 255;

/// The set of traced vhosts.
#[derive(Debug)]
pub(crate) struct Firehose {
    /// The value of the `node` header in trace copies.
    node_name: String,
    any: AtomicBool,
    vhosts: RwLock<Vec<VhostName>>,
}

impl Firehose {
    pub(crate) fn new(node_name: String) -> Self {
        Self {
            node_name,
            any: AtomicBool::new(false),
            vhosts: RwLock::default(),
        }
    }

    pub(crate) fn node_name(&self) -> &str {
        &self.node_name
    }

    /// Returns whether the vhost is traced.
    pub(crate) fn is_tracing(&self, vhost: &VhostName) -> bool {
        self.any.load(Ordering::Relaxed) && self.vhosts.read().contains(vhost)
    }

    /// Updates the set of traced vhosts from the metadata.
    pub(crate) fn update(&self, metadata: &Metadata) {
        let traced = metadata.vhosts().filter(|vhost| vhost.record().tracing);
        let traced: Vec<VhostName> = traced.map(|vhost| vhost.name().clone()).collect();
        let mut vhosts = self.vhosts.write();
        self.any.store(!traced.is_empty(), Ordering::Relaxed);
        *vhosts = traced;
    }
}

/// A trace copy that is ready to be published.
#[derive(Debug)]
pub(crate) struct TraceCopy {
    pub(crate) key: String,
    pub(crate) headers: Table,
    pub(crate) body: Bytes,
}

impl TraceCopy {
    /// Creates the copy of a published message. `queues` are the queues that it was routed to.
    pub(crate) fn published(
        firehose: &Firehose,
        channel: &ChannelState,
        message: &MessageView<'_>,
        queues: Vec<String>,
    ) -> Option<Self> {
        let queues: Vec<Value> = queues.into_iter().map(Value::from).collect();
        let key = format!("publish.{}", message.exchange);
        Self::of(
            firehose,
            channel,
            message,
            key,
            ("routed_queues", queues.into()),
        )
    }

    /// Creates the copy of a delivered message.
    pub(crate) fn delivered(
        firehose: &Firehose,
        channel: &ChannelState,
        message: &MessageView<'_>,
        queue: &str,
        redelivered: bool,
    ) -> Option<Self> {
        let redelivered = Value::I32(redelivered.into());
        let key = format!("deliver.{queue}");
        Self::of(
            firehose,
            channel,
            message,
            key,
            ("redelivered", redelivered),
        )
    }

    /// Returns `None` for a message that is itself a trace copy, or the dead letter of one.
    fn of(
        firehose: &Firehose,
        channel: &ChannelState,
        message: &MessageView<'_>,
        mut key: String,
        (about, value): (&str, Value),
    ) -> Option<Self> {
        let properties = Properties::trusted(message.properties);
        if is_copy(message.exchange, properties) {
            return None;
        }
        key.truncate(key.floor_char_boundary(KEY_BYTES_MAX));
        let options = &channel.connection.options;
        let mut headers = Table::new();
        headers.push("exchange_name", message.exchange);
        headers.push("routing_keys", routing_keys(message));
        headers.push("properties", properties_table(properties));
        headers.push("node", firehose.node_name.as_str());
        headers.push(about, value);
        headers.push("vhost", options.vhost.as_str());
        headers.push("connection", channel.connection.name());
        headers.push("channel", i32::from(channel.number));
        headers.push("user", options.user.as_str());
        headers.sort();
        Some(Self {
            key,
            headers,
            body: Bytes::copy_from_slice(message.body),
        })
    }
}

/// Returns whether a message is a trace copy, or the dead letter of one.
fn is_copy(exchange: &str, properties: Properties<'_>) -> bool {
    exchange == TRACE_EXCHANGE
        || properties
            .header("x-first-death-exchange")
            .is_some_and(|first| first.as_str() == Some(TRACE_EXCHANGE))
}

/// Returns the message's routing key, followed by the keys in its `CC` and `BCC` headers.
fn routing_keys(message: &MessageView<'_>) -> Vec<Value> {
    let key = message.routing_key.bytes();
    let headers = Properties::trusted(message.properties).headers();
    let headers = headers.ok().flatten().unwrap_or_default();
    let copies = carbon_copy_keys(&headers).unwrap_or_default();
    let keys = std::iter::once(&*key).chain(copies);
    keys.map(long_string).collect()
}

fn long_string(bytes: &[u8]) -> Value {
    Value::LongString(bytes.into())
}

/// Returns the properties that are set as a table, in reverse wire order.
// rabbitmq: rabbit_trace
fn properties_table(properties: Properties<'_>) -> Table {
    let headers = properties.headers().ok().flatten().map(|mut headers| {
        headers.remove(BCC_HEADER);
        Value::Table(headers)
    });
    let number = |number: u64| i32::try_from(number).map_or(Value::I64(number as i64), Value::I32);
    let fields = [
        ("cluster_id", properties.cluster_id().map(long_string)),
        ("app_id", properties.app_id().map(long_string)),
        ("user_id", properties.user_id().map(long_string)),
        ("type", properties.type_().map(long_string)),
        ("timestamp", properties.timestamp().map(number)),
        ("message_id", properties.message_id().map(long_string)),
        ("expiration", properties.expiration().map(long_string)),
        ("reply_to", properties.reply_to().map(long_string)),
        (
            "correlation_id",
            properties.correlation_id().map(long_string),
        ),
        (
            "priority",
            properties.priority().map(|at| number(at.into())),
        ),
        (
            "delivery_mode",
            properties.delivery_mode().map(|mode| number(mode.into())),
        ),
        ("headers", headers),
        (
            "content_encoding",
            properties.content_encoding().map(long_string),
        ),
        ("content_type", properties.content_type().map(long_string)),
    ];
    let mut table = Table::new();
    for (name, value) in fields {
        if let Some(value) = value {
            table.push(name, value);
        }
    }
    table
}

#[cfg(test)]
mod tests {
    use amqp::PropertiesBuilder;

    use super::*;

    #[test]
    fn properties_are_traced_as_a_table_without_bcc() {
        let mut headers = Table::new();
        headers.push("CC", vec![Value::from("c")]);
        headers.push("BCC", vec![Value::from("b")]);
        let block = PropertiesBuilder::new()
            .content_type("text/plain")
            .delivery_mode(2)
            .headers(&headers)
            .build();
        let value = properties_table(Properties::trusted(&block));
        let names: Vec<&str> = value.iter().filter_map(|(name, _)| name.as_str()).collect();
        assert_eq!(names, ["delivery_mode", "headers", "content_type"]);
        assert_eq!(value.get("delivery_mode"), Some(&Value::I32(2)));
        let traced = value.get("headers").and_then(Value::as_table);
        let traced = traced.expect("headers");
        assert!(traced.contains_key("CC") && !traced.contains_key("BCC"));
    }

    #[test]
    fn a_copy_and_the_dead_letter_of_one_are_recognised() {
        let plain = PropertiesBuilder::new().build();
        let plain = Properties::trusted(&plain);
        assert!(is_copy("amq.rabbitmq.trace", plain));
        assert!(!is_copy("amq.topic", plain));
        let mut headers = Table::new();
        headers.push("x-first-death-exchange", "amq.rabbitmq.trace");
        let dead = PropertiesBuilder::new().headers(&headers).build();
        assert!(is_copy("graves", Properties::trusted(&dead)));
    }
}
