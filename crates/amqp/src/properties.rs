//! The *property block* of a content header: a two-octet flag word, followed by the fields whose
//! flags are set.
//!
//! [`Properties`] keeps the block as the bytes that arrived, so it can be forwarded unchanged, and
//! reads fields on demand. Short strings are returned as bytes, because RabbitMQ does not check
//! properties for UTF-8.

mod add_header;
mod builder;

pub use builder::PropertiesBuilder;

use crate::table_codec::{TableEncoding, TableError};
use crate::value::{Table, Value};
use crate::wire::Reader;

/// Why bytes are not a valid property block. RabbitMQ replies to each with 541 `INTERNAL_ERROR`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PropertyError {
    /// Flag bit 0 is set. It means that a second flag word follows, which no property needs.
    #[error("the property flags have the continuation bit set, which is not supported")]
    ContinuationFlag,
    /// A field extends past the end of the block.
    #[error("the property block is truncated")]
    Truncated,
    /// Bytes are left after the last field.
    #[error("unexpected data after the last property (length {bytes})")]
    TrailingBytes {
        /// The number of extra bytes.
        bytes: usize,
    },
    /// The headers are not a valid table.
    #[error("headers: {0}")]
    Headers(#[from] TableError),
}

/// The fields in the order of their flags, bit 15 downward.
// amqp: class basic, fields
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub(crate) enum Field {
    ContentType,
    ContentEncoding,
    Headers,
    DeliveryMode,
    Priority,
    CorrelationId,
    ReplyTo,
    Expiration,
    MessageId,
    Timestamp,
    Type,
    UserId,
    AppId,
    ClusterId,
}

impl Field {
    pub(crate) const ALL: [Self; 14] = [
        Self::ContentType,
        Self::ContentEncoding,
        Self::Headers,
        Self::DeliveryMode,
        Self::Priority,
        Self::CorrelationId,
        Self::ReplyTo,
        Self::Expiration,
        Self::MessageId,
        Self::Timestamp,
        Self::Type,
        Self::UserId,
        Self::AppId,
        Self::ClusterId,
    ];

    /// Returns this field's bit in the flag word.
    #[inline]
    pub(crate) const fn flag(self) -> u16 {
        0x8000 >> self as u8
    }

    /// Consumes this field and returns its bytes without the length prefix.
    #[inline]
    fn read<'a>(self, reader: &mut Reader<'a>) -> Option<&'a [u8]> {
        match self {
            Self::DeliveryMode | Self::Priority => reader.take(1),
            Self::Timestamp => reader.take(8),
            Self::Headers => reader.long_string(),
            _ => reader.short_string(),
        }
    }
}

/// Flag bit 0: a second flag word follows.
const CONTINUATION_FLAG: u16 = 1;

/// The block of a message without properties.
const EMPTY: &[u8] = &[0, 0];

/// A borrowed property block in wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Properties<'a> {
    raw: &'a [u8],
}

/// The properties that the broker acts on when a message is published, read in one pass.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PropertyScan<'a> {
    /// 2 means persistent. Any other value, or none, means transient.
    pub delivery_mode: Option<u8>,
    /// The priority as published, before a queue's maximum is applied.
    pub priority: Option<u8>,
    /// The message TTL in milliseconds, as decimal text. Not validated.
    pub expiration: Option<&'a [u8]>,
    /// Whether there is a headers table, even an empty one.
    pub has_headers: bool,
    /// Whether the header values are encoded canonically. [`Properties::scan`] does not set this.
    pub header_encoding: TableEncoding,
    /// The user name that the publisher claims.
    pub user_id: Option<&'a [u8]>,
    /// The address for replies.
    pub reply_to: Option<&'a [u8]>,
}

impl<'a> Properties<'a> {
    /// Returns the block of a message without properties.
    #[must_use]
    pub const fn empty() -> Properties<'static> {
        Properties { raw: EMPTY }
    }

    /// Validates the whole block: the flags, the length of every field and the structure of the
    /// headers. The unused flag bit 1 is ignored.
    ///
    /// # Errors
    /// Any [`PropertyError`].
    pub fn parse(raw: &'a [u8]) -> Result<Self, PropertyError> {
        Self::parse_and_scan(raw).map(|(properties, _)| properties)
    }

    /// Combines [`Properties::parse`] and [`Properties::scan`] in one pass, for the publish path.
    ///
    /// # Errors
    /// Any [`PropertyError`].
    #[inline(always)]
    pub fn parse_and_scan(raw: &'a [u8]) -> Result<(Self, PropertyScan<'a>), PropertyError> {
        let mut scan = PropertyScan::default();
        let mut reader = Reader::new(raw);
        let flags = reader.u16().ok_or(PropertyError::Truncated)?;
        if flags & CONTINUATION_FLAG != 0 {
            return Err(PropertyError::ContinuationFlag);
        }
        for field in Fields::of(flags) {
            let bytes = field.read(&mut reader).ok_or(PropertyError::Truncated)?;
            if field == Field::Headers {
                scan.header_encoding = Table::check(bytes)?;
            }
            scan.record(field, bytes);
        }
        match reader.rest().len() {
            0 => Ok((Self { raw }, scan)),
            bytes => Err(PropertyError::TrailingBytes { bytes }),
        }
    }

    /// Wraps a block that has already passed [`Properties::parse`], such as one from a stored
    /// record. An invalid block is read as far as possible and never causes a panic.
    #[must_use]
    pub const fn trusted(raw: &'a [u8]) -> Self {
        Self { raw }
    }

    /// Returns the encoded block: flags and fields.
    #[must_use]
    pub const fn raw(&self) -> &'a [u8] {
        self.raw
    }

    /// Returns a copy of the block with the headers re-encoded in the canonical form, which every
    /// client can read.
    // rabbitmq: re-encodes the types of header values.
    #[must_use]
    pub fn with_canonical_headers(self) -> Vec<u8> {
        match self.headers() {
            Ok(Some(headers)) => PropertiesBuilder::from(self).headers(&headers).build(),
            _ => self.raw.to_vec(),
        }
    }

    /// Reads the properties that the broker acts on when a message is published.
    #[must_use]
    pub fn scan(&self) -> PropertyScan<'a> {
        let mut scan = PropertyScan::default();
        let mut reader = Reader::new(self.raw);
        for field in Fields::of(reader.u16().unwrap_or(0)) {
            let Some(bytes) = field.read(&mut reader) else {
                break;
            };
            scan.record(field, bytes);
        }
        scan
    }

    /// Returns the MIME type of the body.
    #[must_use]
    pub fn content_type(&self) -> Option<&'a [u8]> {
        self.field(Field::ContentType)
    }

    /// Returns the MIME encoding of the body.
    #[must_use]
    pub fn content_encoding(&self) -> Option<&'a [u8]> {
        self.field(Field::ContentEncoding)
    }

    /// Returns the encoded entries of the headers table, without its four length octets.
    #[must_use]
    pub fn headers_raw(&self) -> Option<&'a [u8]> {
        self.field(Field::Headers)
    }

    /// Decodes the headers.
    ///
    /// # Errors
    /// Never for a block that passed [`Properties::parse`].
    pub fn headers(&self) -> Result<Option<Table>, TableError> {
        self.headers_raw().map(Table::decode_trusted).transpose()
    }

    /// Decodes a single header, without allocating for the others.
    #[must_use]
    pub fn header(&self, key: impl AsRef<[u8]>) -> Option<Value> {
        Table::find(self.headers_raw()?, key).ok().flatten()
    }

    /// Calls `visit` with the name of each header, without decoding any value.
    #[inline]
    pub fn for_each_header_name(&self, visit: impl FnMut(&[u8])) {
        if let Some(block) = self.headers_raw() {
            // The block has been validated.
            let _ = Table::for_each_key(block, visit);
        }
    }

    /// Returns whether there is a headers table, even an empty one.
    #[must_use]
    pub fn has_headers(&self) -> bool {
        self.flags() & Field::Headers.flag() != 0
    }

    /// Returns the delivery mode. 2 means persistent.
    #[must_use]
    pub fn delivery_mode(&self) -> Option<u8> {
        self.field(Field::DeliveryMode)?.first().copied()
    }

    /// Returns the priority as published.
    #[must_use]
    pub fn priority(&self) -> Option<u8> {
        self.field(Field::Priority)?.first().copied()
    }

    /// Returns the application's id of the request that this message replies to.
    #[must_use]
    pub fn correlation_id(&self) -> Option<&'a [u8]> {
        self.field(Field::CorrelationId)
    }

    /// Returns the address for replies.
    #[must_use]
    pub fn reply_to(&self) -> Option<&'a [u8]> {
        self.field(Field::ReplyTo)
    }

    /// Returns the message TTL in milliseconds, as decimal text. It is not validated.
    #[must_use]
    pub fn expiration(&self) -> Option<&'a [u8]> {
        self.field(Field::Expiration)
    }

    /// Returns the application's id of the message.
    #[must_use]
    pub fn message_id(&self) -> Option<&'a [u8]> {
        self.field(Field::MessageId)
    }

    /// Returns the timestamp in seconds since the Unix epoch.
    #[must_use]
    pub fn timestamp(&self) -> Option<u64> {
        self.field(Field::Timestamp)?
            .first_chunk()
            .copied()
            .map(u64::from_be_bytes)
    }

    /// Returns the application's message type.
    #[must_use]
    pub fn type_(&self) -> Option<&'a [u8]> {
        self.field(Field::Type)
    }

    /// Returns the user name that the publisher claims.
    #[must_use]
    pub fn user_id(&self) -> Option<&'a [u8]> {
        self.field(Field::UserId)
    }

    /// Returns the id of the publishing application.
    #[must_use]
    pub fn app_id(&self) -> Option<&'a [u8]> {
        self.field(Field::AppId)
    }

    /// Returns the cluster id. The standard deprecates it, but it is still forwarded.
    #[must_use]
    pub fn cluster_id(&self) -> Option<&'a [u8]> {
        self.field(Field::ClusterId)
    }

    fn flags(&self) -> u16 {
        Reader::new(self.raw).u16().unwrap_or(0)
    }

    fn field(&self, wanted: Field) -> Option<&'a [u8]> {
        let mut reader = Reader::new(self.raw);
        let flags = reader.u16()?;
        if flags & wanted.flag() == 0 {
            return None;
        }
        // Only the fields before the wanted one have to be skipped.
        let earlier = !(wanted.flag() | (wanted.flag() - 1));
        for field in Fields::of(flags & earlier) {
            field.read(&mut reader)?;
        }
        wanted.read(&mut reader)
    }

    /// Returns each field that is present with its encoded bytes, including the length prefix.
    pub(crate) fn encoded_fields(&self) -> impl Iterator<Item = (Field, &'a [u8])> {
        let mut reader = Reader::new(self.raw);
        let flags = reader.u16().unwrap_or(0);
        Fields::of(flags).map_while(move |field| {
            let before = reader.rest();
            field.read(&mut reader)?;
            let taken = before.len().saturating_sub(reader.rest().len());
            Some((field, before.get(..taken)?))
        })
    }
}

impl<'a> PropertyScan<'a> {
    #[inline]
    fn record(&mut self, field: Field, bytes: &'a [u8]) {
        match field {
            Field::Headers => self.has_headers = true,
            Field::DeliveryMode => self.delivery_mode = bytes.first().copied(),
            Field::Priority => self.priority = bytes.first().copied(),
            Field::ReplyTo => self.reply_to = Some(bytes),
            Field::Expiration => self.expiration = Some(bytes),
            Field::UserId => self.user_id = Some(bytes),
            _ => {}
        }
    }
}

/// Iterates over the fields whose bits are set in a flag word.
#[derive(Clone, Copy, Debug)]
struct Fields {
    flags: u16,
}

impl Fields {
    #[inline]
    fn of(flags: u16) -> Self {
        // Bits 0 and 1 do not correspond to a field.
        Self {
            flags: flags & !0b11,
        }
    }
}

impl Iterator for Fields {
    type Item = Field;

    #[inline]
    fn next(&mut self) -> Option<Field> {
        let index = usize::try_from(self.flags.leading_zeros()).ok()?;
        let field = *Field::ALL.get(index)?;
        self.flags &= !field.flag();
        Some(field)
    }
}
