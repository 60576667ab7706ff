//! The encoding of a routing key in messages between nodes.
//!
//! A key is sent as text in the escaped form (see `migrate::routing_key`) if it is stored in that form
//! or equals it, as nearly all keys do. Any other key is prefixed with a byte that cannot start UTF-8
//! text.

use std::borrow::Cow;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::format::routing_key::RoutingKey;
use crate::migrate::routing_key;

const RAW: u8 = 0xFF;

/// Has the same encoding as a string: a length, then the bytes.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub(in crate::replication) struct WireKey(Bytes);

impl WireKey {
    pub(in crate::replication) fn of(key: RoutingKey<'_>) -> Self {
        Self(encode(key).into_owned().into())
    }

    pub(in crate::replication) fn key(&self) -> RoutingKey<'_> {
        decode(&self.0)
    }
}

pub(in crate::replication) fn encode(key: RoutingKey<'_>) -> Cow<'_, [u8]> {
    let stored = key.stored;
    let is_text = if key.is_escaped {
        stored.first() != Some(&RAW)
    } else {
        routing_key::needs_no_escape(stored)
    };
    if is_text {
        stored.into()
    } else {
        [&[RAW], stored].concat().into()
    }
}

pub(in crate::replication) fn decode(bytes: &[u8]) -> RoutingKey<'_> {
    match bytes.strip_prefix(&[RAW]) {
        Some(raw) => RoutingKey::new(raw),
        None => RoutingKey {
            stored: bytes,
            is_escaped: true,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(value: &impl Serialize) -> Vec<u8> {
        postcard::to_vec(value).unwrap()
    }

    #[test]
    fn any_key_crosses_a_link_unchanged() {
        for key in [&[0xFF; 255][..], "\u{F7E9}".as_bytes(), b"plain", b""] {
            let bytes = encoded(&WireKey::of(RoutingKey::new(key)));
            let read: WireKey = postcard::from_bytes(&bytes).unwrap();
            assert_eq!(read.key().bytes(), key);
        }
    }

    #[test]
    fn plain_and_escaped_keys_are_sent_as_text() {
        let plain = WireKey::of(RoutingKey::new("žena".as_bytes()));
        assert_eq!(encoded(&plain), encoded(&"žena"));
        let old = encoded(&"caf\u{F7E9}");
        let read: WireKey = postcard::from_bytes(&old).unwrap();
        assert_eq!(read.key().bytes(), &b"caf\xe9"[..]);
        assert_eq!(encoded(&WireKey::of(read.key())), old);
    }
}
