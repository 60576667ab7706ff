//! A message's routing key, which is any bytes, and the escaped form that release 0.1.0 stored.
//!
//! That release stored keys as text. It wrote each byte that was not valid UTF-8 as the character
//! U+F700 plus the byte. Release 0.2.0 did the same while a node of its cluster might run
//! 0.1.0. Such keys are still read, and keep their form when their message is copied.

use std::borrow::Cow;
use std::ptr;

use amqp::SHORT_STRING_BYTES_MAX;

/// The escape of byte 0. Those of the other bytes follow it.
const FIRST_ESCAPE: u32 = 0xF700;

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

/// Returns whether the escaped form of a key is the key itself.
#[inline]
pub(crate) fn needs_no_escape(key: &[u8]) -> bool {
    let has_no_escape = |text: &str| text.chars().all(|one| escaped_byte(one).is_none());
    key.is_ascii() || str::from_utf8(key).is_ok_and(has_no_escape)
}

#[cold]
fn unescape(stored: &[u8]) -> Cow<'_, [u8]> {
    let text = match str::from_utf8(stored) {
        Ok(text) if !needs_no_escape(stored) => text,
        _ => return Cow::Borrowed(stored),
    };
    let mut key = Vec::with_capacity(text.len());
    for character in text.chars() {
        match escaped_byte(character) {
            Some(byte) => key.push(byte),
            None => key.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    Cow::Owned(key)
}

fn escaped_byte(character: char) -> Option<u8> {
    u8::try_from(u32::from(character).checked_sub(FIRST_ESCAPE)?).ok()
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
