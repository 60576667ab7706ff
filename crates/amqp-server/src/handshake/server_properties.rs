//! Builds `connection.start`, which carries the server's identity and capabilities.

use amqp::protocol::{AMQPClass, connection};
use amqp::protocol_types::LongString;
use amqp::{Table, Value, encode_method_with_table};

use crate::options::ServerIdentity;

/// The same capabilities that RabbitMQ advertises. Clients check them before they use a feature.
const CAPABILITIES: [&str; 10] = [
    "publisher_confirms",
    "exchange_exchange_bindings",
    "basic.nack",
    "consumer_cancel_notify",
    "connection.blocked",
    "consumer_priorities",
    "authentication_failure_close",
    "per_consumer_qos",
    "direct_reply_to",
    "accept_consumer_cancel_ok",
];

/// Returns the encoded `connection.start` frame. `mechanisms` is a space-separated list.
/// `stored_name` is the cluster name in the metadata, which replaces the configured one.
pub(super) fn start(
    identity: &ServerIdentity,
    stored_name: Option<&str>,
    mechanisms: &str,
) -> Vec<u8> {
    let start = connection::Start {
        version_major: 0,
        version_minor: 9,
        mechanisms: LongString::from(mechanisms),
        locales: LongString::from("en_US"),
        ..connection::Start::default()
    };
    let method = AMQPClass::Connection(connection::AMQPMethod::Start(start));
    let mut frame = Vec::new();
    let properties = server_properties(identity, stored_name.unwrap_or(&identity.cluster_name));
    encode_method_with_table(&mut frame, 0, &method, &properties);
    frame
}

/// Returns the server properties sorted by key, as RabbitMQ sends them.
fn server_properties(identity: &ServerIdentity, cluster_name: &str) -> Table {
    let mut capabilities = Table::new();
    for capability in CAPABILITIES {
        capabilities.push(capability, Value::Bool(true));
    }
    let mut properties = Table::new();
    properties.push("capabilities", Value::Table(capabilities));
    properties.push("cluster_name", Value::from(cluster_name));
    properties.push("copyright", Value::from(identity.copyright.as_str()));
    properties.push("information", Value::from(identity.information.as_str()));
    properties.push("platform", Value::from(identity.platform.as_str()));
    properties.push("product", Value::from(identity.product.as_str()));
    properties.push(
        "sluicemq_version",
        Value::from(identity.sluicemq_version.as_str()),
    );
    properties.push("version", Value::from(identity.version.as_str()));
    properties
}

#[cfg(test)]
mod tests {
    use amqp::{FrameDecoder, Method};

    use super::*;

    #[test]
    fn server_properties_come_sorted_with_all_capabilities_true() {
        let bytes = start(&ServerIdentity::default(), None, "AMQPLAIN PLAIN");
        let (frame, used) = FrameDecoder::new(8192).next(&bytes).unwrap().unwrap();
        assert_eq!(used, bytes.len());
        let Method::Other(other) = Method::decode(frame.payload).unwrap() else {
            panic!("connection.start");
        };
        let keys: Vec<_> = other
            .table
            .iter()
            .map(|(key, _)| key.as_str().unwrap())
            .collect();
        assert!(keys.is_sorted(), "{keys:?}");
        let capabilities = other
            .table
            .get("capabilities")
            .and_then(Value::as_table)
            .unwrap();
        assert_eq!(capabilities.len(), 10);
        assert!(
            capabilities
                .iter()
                .all(|(_, value)| *value == Value::Bool(true))
        );
        let AMQPClass::Connection(connection::AMQPMethod::Start(start)) = other.call else {
            panic!("connection.start");
        };
        assert_eq!((start.version_major, start.version_minor), (0, 9));
        assert_eq!(start.mechanisms.as_bytes(), b"AMQPLAIN PLAIN");
    }
}
