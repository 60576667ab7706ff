//! A message's routing key, which is any bytes. One that an earlier release has escaped keeps that form
//! when its message is copied.

use std::borrow::Cow;
use std::ptr;

use amqp::SHORT_STRING_BYTES_MAX;

use crate::migrate::routing_key::unescape;

/// The routing key of a stored message.
#[derive(Clone, Copy, Debug)]
pub struct RoutingKey<'a> {
    pub(crate) stored: &'a [u8],
    pub(crate) is_escaped: bool,
}

impl<'a> RoutingKey<'a> {
    /// Creates a key from raw bytes.
    #[must_use]
    pub const fn new(bytes: &'a [u8]) -> Self {
        Self {
            stored: bytes,
            is_escaped: false,
        }
    }

    /// Returns the bytes that the message was published with.
    #[inline]
    #[must_use]
    pub fn bytes(&self) -> Cow<'a, [u8]> {
        if !self.is_escaped || self.stored.is_ascii() {
            Cow::Borrowed(self.stored)
        } else {
            unescape(self.stored)
        }
    }

    /// Decodes a routing key from the newest `x-death` entry of this key's message. The node that
    /// stored the message wrote both keys in the same form.
    #[must_use]
    pub fn bytes_of_last_death<'k>(&self, recorded: &'k [u8]) -> Cow<'k, [u8]> {
        if self.is_escaped {
            unescape(recorded)
        } else {
            Cow::Borrowed(recorded)
        }
    }

    /// Returns whether both keys refer to the same memory. Equal keys at different addresses are
    /// not identical.
    #[inline]
    #[must_use]
    pub fn is_identical(&self, other: &Self) -> bool {
        ptr::eq(self.stored, other.stored) && self.is_escaped == other.is_escaped
    }
}

/// Truncates a key that the broker generated to the length that AMQP allows. Valid UTF-8 stays
/// valid.
pub(crate) fn truncated(key: &[u8]) -> &[u8] {
    if key.len() <= SHORT_STRING_BYTES_MAX {
        return key;
    }
    let end = str::from_utf8(key).map_or(SHORT_STRING_BYTES_MAX, |text| {
        text.floor_char_boundary(SHORT_STRING_BYTES_MAX)
    });
    &key[..end]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::migrate::routing_key::needs_no_escape;

    #[test]
    fn an_escaped_key_gives_the_bytes_that_were_published() {
        let escaped_key = |text: &'static str| RoutingKey {
            stored: text.as_bytes(),
            is_escaped: true,
        };
        for (key, escaped) in [
            (&b"caf\xe9.log\xff"[..], "caf\u{F7E9}.log\u{F7FF}"),
            ("a\u{F7E9}".as_bytes(), "a\u{F7EF}\u{F79F}\u{F7A9}"),
            ("\u{FF21}ž".as_bytes(), "\u{FF21}ž"),
            (&b""[..], ""),
        ] {
            assert_eq!(escaped_key(escaped).bytes(), key);
            assert_eq!(RoutingKey::new(key).bytes(), key);
            let old = escaped_key("dead");
            assert_eq!(old.bytes_of_last_death(escaped.as_bytes()), key);
            assert_eq!(RoutingKey::new(b"dead").bytes_of_last_death(key), key);
            assert_eq!(needs_no_escape(key), escaped.as_bytes() == key);
        }
    }

    #[test]
    fn a_long_key_is_cut_between_characters() {
        assert_eq!(truncated("é".repeat(200).as_bytes()).len(), 254);
        assert_eq!(truncated(&[0xFF; 300]).len(), 255);
        assert_eq!(truncated(b"short"), b"short");
    }
}
