//! Names of messages that are no UTF-8, as text: clients publish with keys in Latin-1, or made of random octets.
//! Text is what the broker routes and stores, so each octet that fits into none becomes a character that nobody
//! uses, and itself again on the way out.

use std::borrow::Cow;

use crate::octets::SHORT_STRING_BYTES_MAX;

/// For octet 0; the last of them lie at the end of the private use area's part that is written in three octets.
const FIRST: u32 = 0xF700;
/// What the UTF-8 of all these characters begins with.
const LEAD: u8 = 0xEF;

fn stands_for(character: char) -> Option<u8> {
    let octet = u32::from(character).checked_sub(FIRST)?;
    u8::try_from(octet).ok()
}

/// The text for these octets; `None` if it is longer than a short string.
#[must_use]
pub fn text_of(octets: &[u8]) -> Option<String> {
    let mut text = String::with_capacity(octets.len());
    let put = |text: &mut String, octets: &[u8]| {
        let characters = octets.iter().map(|octet| FIRST + u32::from(*octet));
        text.extend(characters.filter_map(char::from_u32));
    };
    for chunk in octets.utf8_chunks() {
        for character in chunk.valid().chars() {
            match stands_for(character) {
                None => text.push(character),
                // Else it would be taken for an octet on the way out.
                Some(_) => put(&mut text, character.encode_utf8(&mut [0; 4]).as_bytes()),
            }
        }
        put(&mut text, chunk.invalid());
    }
    (text.len() <= SHORT_STRING_BYTES_MAX).then_some(text)
}

/// The octets that the text stands for: nearly always its own.
#[inline]
#[must_use]
pub fn octets_of(text: &str) -> Cow<'_, [u8]> {
    match !text.is_ascii() && text.as_bytes().contains(&LEAD) {
        false => Cow::Borrowed(text.as_bytes()),
        true => Cow::Owned(restored(text)),
    }
}

#[cold]
fn restored(text: &str) -> Vec<u8> {
    let mut octets = Vec::with_capacity(text.len());
    for character in text.chars() {
        match stands_for(character) {
            Some(octet) => octets.push(octet),
            None => octets.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    octets
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn octets_come_back_as_they_went(octets in proptest::collection::vec(any::<u8>(), 0..85)) {
            let text = text_of(&octets).unwrap();
            prop_assert_eq!(octets_of(&text), octets);
        }
    }

    #[test]
    fn characters_that_stand_for_octets_are_octets_themselves_when_they_come() {
        let text = text_of("a\u{F7E9}".as_bytes()).unwrap();
        assert_eq!(octets_of(&text), "a\u{F7E9}".as_bytes());
        assert_eq!(text_of(b"caf\xe9.log").unwrap(), "caf\u{F7E9}.log");
    }

    #[test]
    fn ordinary_text_is_itself_and_what_grows_too_long_is_none() {
        assert_eq!(
            text_of("žena.\u{FF21}".as_bytes()).unwrap(),
            "žena.\u{FF21}"
        );
        assert!(matches!(octets_of("key"), Cow::Borrowed(b"key")));
        assert!(text_of(&[0xFF; 86]).is_none());
    }
}
