//! The content header frame, which carries a message's body size and properties.

use crate::properties::{Properties, PropertyError, PropertyScan};
use crate::wire::Reader;

/// The size of the fixed fields: class id, weight and body size.
pub(crate) const CONTENT_HEADER_BYTES_MIN: usize = 12;

/// The id of the only class that carries content.
pub const BASIC_CLASS_ID: u16 = 60;

/// Why a payload is not a valid content header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ContentHeaderError {
    /// The payload is shorter than the fixed fields. `FrameDecoder` rejects such frames earlier.
    #[error("the content header is truncated")]
    Truncated,
    /// The property block is invalid. RabbitMQ replies with 541 `INTERNAL_ERROR`.
    #[error(transparent)]
    Properties(#[from] PropertyError),
}

/// A decoded content header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ContentHeader<'a> {
    /// The class of the content. Only 60 (`basic`) is valid.
    pub class_id: u16,
    /// Unused by the protocol. RabbitMQ refuses any value but 0.
    pub weight: u16,
    /// The total size of the body frames' payloads. This is only the peer's claim: none of these
    /// bytes has arrived yet.
    pub body_size: u64,
    /// The properties. Empty unless the class is `basic` and the weight is 0.
    pub properties: Properties<'a>,
    /// The properties that the broker acts on, collected during validation.
    pub scan: PropertyScan<'a>,
}

impl<'a> ContentHeader<'a> {
    /// Decodes the payload of a header frame and validates its property block. If the class is not
    /// `basic` or the weight is not 0, the properties are skipped, because their layout is unknown.
    ///
    /// # Errors
    /// Any [`ContentHeaderError`].
    #[inline(always)]
    pub fn decode(payload: &'a [u8]) -> Result<Self, ContentHeaderError> {
        let mut reader = Reader::new(payload);
        let fixed = |reader: &mut Reader<'a>| Some((reader.u16()?, reader.u16()?, reader.u64()?));
        let (class_id, weight, body_size) =
            fixed(&mut reader).ok_or(ContentHeaderError::Truncated)?;
        let (properties, scan) = if class_id == BASIC_CLASS_ID && weight == 0 {
            Properties::parse_and_scan(reader.rest())?
        } else {
            (Properties::empty(), PropertyScan::default())
        };
        Ok(Self {
            class_id,
            weight,
            body_size,
            properties,
            scan,
        })
    }

    /// Returns the body size in a header frame's payload if it is a message header whose property
    /// block is byte for byte equal to `properties`. This avoids validating a repeated block again.
    #[inline(always)]
    #[must_use]
    pub fn body_size_if_same_properties(payload: &[u8], properties: Properties<'_>) -> Option<u64> {
        let mut reader = Reader::new(payload);
        let (class_id, weight, body_size) = (reader.u16()?, reader.u16()?, reader.u64()?);
        let matches =
            class_id == BASIC_CLASS_ID && weight == 0 && reader.rest() == properties.raw();
        matches.then_some(body_size)
    }
}
