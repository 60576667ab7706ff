//! The escaped routing keys of release 0.1.0.
//!
//! That release stored keys as text. It wrote each byte that was not valid UTF-8 as the character
//! U+F700 plus the byte. Release 0.2.0 did the same while a node of its cluster might run 0.1.0.

use std::borrow::Cow;

/// The escape of byte 0. Those of the other bytes follow it.
const FIRST_ESCAPE: u32 = 0xF700;

/// Returns whether the escaped form of a key is the key itself.
#[inline]
pub(crate) fn needs_no_escape(key: &[u8]) -> bool {
    let has_no_escape = |text: &str| text.chars().all(|one| escaped_byte(one).is_none());
    key.is_ascii() || str::from_utf8(key).is_ok_and(has_no_escape)
}

/// Returns the bytes that an escaped key stands for.
#[cold]
pub(crate) fn unescape(stored: &[u8]) -> Cow<'_, [u8]> {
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
