//! Reads a message's delivery time and keys from its properties.

use std::borrow::Cow;
use std::hash::Hasher;

use amqp::{Properties, Value};
use siphasher::sip128::{Hasher128, SipHasher24};

use super::settings::{KeySource, WorkSettings};
use crate::time::Timestamp;

/// The header with the time before which a message is not delivered.
// rabbitmq 4.4: scheduled messages
pub const DELIVERY_TIME_HEADER: &str = "x-opt-delivery-time";

/// The 128-bit hash that stands for a key. It is stored and replicated, so it must never change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyHash(pub [u64; 2]);

/// What the work queue features need to know about a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WorkAttributes {
    /// The time before which it is not delivered.
    pub due: Option<Timestamp>,
    /// Its group.
    pub group: Option<KeyHash>,
    /// Its deduplication key.
    pub key: Option<KeyHash>,
    /// Whether it comes from another queue, as a dead letter or by an operator's move. It is then
    /// never a duplicate, and replaces nothing.
    pub is_moved: bool,
}

impl WorkAttributes {
    /// Reads the keys that a queue with these settings uses.
    pub fn keys_of(
        settings: &WorkSettings,
        properties: Properties<'_>,
        routing_key: &[u8],
    ) -> Self {
        let key = |source: &KeySource| source.hash_in(properties, routing_key);
        Self {
            group: settings.groups.as_ref().and_then(|own| key(&own.source)),
            key: settings
                .deduplication
                .as_ref()
                .and_then(|own| key(&own.source)),
            ..Self::default()
        }
    }
}

/// Returns the time in a message's [`DELIVERY_TIME_HEADER`], if it has that header.
///
/// # Errors
/// The name of the header's type, if that is neither an integer nor a timestamp.
pub fn delivery_time(properties: Properties<'_>) -> Result<Option<Timestamp>, &'static str> {
    let Some(value) = properties.header(DELIVERY_TIME_HEADER) else {
        return Ok(None);
    };
    if let Value::Timestamp(seconds) = value {
        return Ok(Some(Timestamp(
            seconds.saturating_mul(1_000).min(i64::MAX as u64),
        )));
    }
    let ms = value.as_i64().ok_or_else(|| value.type_name())?;
    Ok(Some(Timestamp(u64::try_from(ms).unwrap_or(0))))
}

impl KeySource {
    /// Returns a message's key: a string or byte array that is not empty, or an integer in decimal.
    pub fn key_in<'a>(
        &self,
        properties: Properties<'a>,
        routing_key: &'a [u8],
    ) -> Option<Cow<'a, [u8]>> {
        let key = match self {
            Self::Header(name) => Cow::Owned(key_of_value(&properties.header(&**name)?)?),
            Self::MessageId => properties.message_id()?.into(),
            Self::CorrelationId => properties.correlation_id()?.into(),
            Self::UserId => properties.user_id()?.into(),
            Self::AppId => properties.app_id()?.into(),
            Self::RoutingKey => routing_key.into(),
        };
        (!key.is_empty()).then_some(key)
    }

    /// Returns the hash of a key. It depends on the source too, so the keys that a queue knew under
    /// earlier settings match no later message.
    pub fn hash(&self, key: &[u8]) -> KeyHash {
        let mut hasher = SipHasher24::new();
        hasher.write(self.name().as_bytes());
        hasher.write(&[u8::from(matches!(self, Self::Header(_)))]);
        hasher.write(key);
        let hash = hasher.finish128();
        KeyHash([hash.h1, hash.h2])
    }

    fn hash_in(&self, properties: Properties<'_>, routing_key: &[u8]) -> Option<KeyHash> {
        Some(self.hash(&self.key_in(properties, routing_key)?))
    }
}

fn key_of_value(value: &Value) -> Option<Vec<u8>> {
    match value.as_bytes() {
        Some(bytes) => Some(bytes.to_vec()),
        None => Some(value.as_i64()?.to_string().into_bytes()),
    }
}

#[cfg(test)]
mod tests {
    use amqp::PropertiesBuilder;

    use super::*;

    fn with_header(name: &str, value: Value) -> Vec<u8> {
        PropertiesBuilder::new()
            .header(name, value)
            .unwrap()
            .build()
    }

    fn hash_of(value: Value) -> Option<KeyHash> {
        let properties = with_header("k", value);
        KeySource::Header("k".into()).hash_in(Properties::trusted(&properties), b"")
    }

    #[test]
    fn strings_byte_arrays_and_integers_with_the_same_text_are_one_key() {
        let key = hash_of("7".into());
        assert!(key.is_some());
        assert_eq!(hash_of(Value::I64(7)), key);
        assert_eq!(hash_of(Value::U8(7)), key);
        assert_eq!(hash_of(Value::ByteArray("7".into())), key);
        assert_ne!(hash_of("07".into()), key);
    }

    #[test]
    fn other_values_are_no_key() {
        let values = [
            "".into(),
            Value::Void,
            Value::Bool(true),
            Value::F64(7.0),
            Value::Timestamp(7),
        ];
        for value in values {
            assert_eq!(hash_of(value.clone()), None, "{value:?}");
        }
    }

    #[test]
    fn the_stored_hash_of_a_key_does_not_change() {
        let stored = KeyHash([5_462_465_598_404_981_536, 8_484_824_815_187_538_933]);
        assert_eq!(KeySource::MessageId.hash(b"order-1"), stored);
    }

    #[test]
    fn only_an_integer_or_a_timestamp_is_a_delivery_time() {
        let time = |value| {
            delivery_time(Properties::trusted(&with_header(
                DELIVERY_TIME_HEADER,
                value,
            )))
        };
        assert_eq!(time(Value::I64(5)), Ok(Some(Timestamp(5))));
        assert_eq!(time(Value::I64(-5)), Ok(Some(Timestamp(0))));
        assert_eq!(time(Value::Timestamp(5)), Ok(Some(Timestamp(5_000))));
        assert_eq!(time("5".into()), Err("longstr"));
        assert_eq!(delivery_time(Properties::trusted(&[0, 0])), Ok(None));
    }
}
