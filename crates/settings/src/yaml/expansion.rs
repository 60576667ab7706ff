//! Limits how far aliases expand a document. The expansion is counted before any of it is built.
//!
//! `serde_yaml` limits only how often aliases are followed, not the size of what they copy.

use std::fmt;

use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess, VariantAccess, Visitor,
};

use super::{YamlError, position_of};
use crate::error::Problem;

/// Values that a document may expand to, in addition to one for each byte of its text.
const ALIASED_VALUES_MAX: usize = 250_000;

/// Bytes of strings that a document may expand to, in addition to twice the size of its text.
const ALIASED_BYTES_MAX: usize = 16 << 20;

/// Refuses a text whose aliases exceed the limits. Other errors are left to the parse that follows,
/// which stops no later than the count did.
pub(super) fn check(text: &str) -> Result<(), YamlError> {
    if !(text.contains('&') && text.contains('*')) {
        return Ok(());
    }
    let values_max = ALIASED_VALUES_MAX + text.len();
    let bytes_max = ALIASED_BYTES_MAX + 2 * text.len();
    let mut counter = Counter {
        values_left: values_max,
        bytes_left: bytes_max,
        is_exceeded: false,
    };
    let counted =
        DeserializeSeed::deserialize(&mut counter, serde_yaml::Deserializer::from_str(text));
    match counted {
        Err(error) if counter.is_exceeded => Err(YamlError {
            position: position_of(&error),
            key: None,
            problem: Problem::Malformed {
                why: format!(
                    "aliases expand the file beyond its limit of {values_max} values or \
                     {bytes_max} bytes; use fewer aliases or smaller anchors"
                ),
            },
        }),
        _ => Ok(()),
    }
}

struct Counter {
    values_left: usize,
    bytes_left: usize,
    is_exceeded: bool,
}

impl Counter {
    /// Counts one value that has `bytes` bytes of text.
    fn count<E: Error>(&mut self, bytes: usize) -> Result<(), E> {
        if self.values_left == 0 || self.bytes_left < bytes {
            self.is_exceeded = true;
            return Err(E::custom("alias limit exceeded"));
        }
        self.values_left -= 1;
        self.bytes_left -= bytes;
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for &mut Counter {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, source: D) -> Result<(), D::Error> {
        source.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &mut Counter {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("any YAML value")
    }

    fn visit_bool<E: Error>(self, _: bool) -> Result<(), E> {
        self.count(0)
    }

    fn visit_i64<E: Error>(self, _: i64) -> Result<(), E> {
        self.count(0)
    }

    fn visit_u64<E: Error>(self, _: u64) -> Result<(), E> {
        self.count(0)
    }

    fn visit_f64<E: Error>(self, _: f64) -> Result<(), E> {
        self.count(0)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        self.count(text.len())
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        self.count(0)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        while items.next_element_seed(&mut *self)?.is_some() {}
        self.count(0)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        while entries.next_key_seed(&mut *self)?.is_some() {
            entries.next_value_seed(&mut *self)?;
        }
        self.count(0)
    }

    fn visit_enum<A: EnumAccess<'de>>(self, data: A) -> Result<(), A::Error> {
        let ((), tagged) = data.variant_seed(&mut *self)?;
        tagged.newtype_variant_seed(self)
    }
}
