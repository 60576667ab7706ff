//! The wire encoding of field tables.
//!
//! The type letters are RabbitMQ's, which differ from the standard: `s` is a signed 16-bit integer,
//! there is no short string type, and `L` is read as a signed integer.
//!
//! The decoder never allocates on the basis of a length field alone: the bytes must be present. The
//! memory of a decoded table is therefore bounded by a small multiple of its encoded size.

use crate::strings::{ByteString, ShortString};
use crate::value::{Table, Value};
use crate::wire::{Reader, put_length_prefixed, put_long_string, put_short_string};

/// The nesting limit for tables and arrays. The outermost table is level 1.
///
/// The broker applies the same limit to values in JSON and YAML. Parsers of those formats stop at
/// 128 levels, which leaves enough levels for the document around a value.
pub const TABLE_DEPTH_MAX: usize = 100;

/// The nesting limit for reading the headers of a message that was already accepted.
///
/// They can exceed [`TABLE_DEPTH_MAX`]: the firehose wraps headers in two more tables, and stored
/// messages may come from release 0.1.0, whose HTTP API accepted 125 levels.
const TRUSTED_DEPTH_MAX: usize = 128;

/// Why bytes are not a valid table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TableError {
    /// A length-prefixed or fixed-size value extends past the end of the input.
    #[error("the table is truncated")]
    Truncated,
    /// The table is nested deeper than [`TABLE_DEPTH_MAX`].
    #[error("the table is nested deeper than the limit of {TABLE_DEPTH_MAX} levels")]
    TooDeep,
    /// A value has an undefined type octet.
    #[error("unknown value type {type_octet}")]
    UnknownType {
        /// The type octet.
        type_octet: u8,
    },
}

/// Whether a table's values are encoded in the form that every client can read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum TableEncoding {
    /// Every client can read all values. Encoding a [`Table`] always produces this form.
    #[default]
    Canonical,
    /// A value has a form that only some clients can read: `L` for a 64-bit integer, as Python
    /// clients write it, or a boolean greater than 1.
    NonCanonical,
}

impl Table {
    /// Decodes the entries of a table; `block` is exactly what follows the four length octets.
    ///
    /// # Errors
    /// Any [`TableError`].
    pub fn decode(block: &[u8]) -> Result<Self, TableError> {
        decode_table(block, TABLE_DEPTH_MAX)
    }

    /// Like [`Table::decode`], for the headers of a message that was already accepted.
    pub(crate) fn decode_trusted(block: &[u8]) -> Result<Self, TableError> {
        decode_table(block, TRUSTED_DEPTH_MAX)
    }

    /// Decodes a table that starts with its four length octets, and returns it with the number of
    /// bytes consumed. Bytes after the table are ignored.
    ///
    /// # Errors
    /// Any [`TableError`].
    pub fn decode_prefixed(bytes: &[u8]) -> Result<(Self, usize), TableError> {
        let mut reader = Reader::new(bytes);
        let block = reader.long_string().ok_or(TableError::Truncated)?;
        Ok((Self::decode(block)?, block.len().saturating_add(4)))
    }

    /// Validates a table like [`Table::decode`], but without allocating. Returns whether its
    /// encoding is canonical.
    ///
    /// # Errors
    /// Any [`TableError`].
    pub fn check(block: &[u8]) -> Result<TableEncoding, TableError> {
        skip_table(block, TABLE_DEPTH_MAX)
    }

    /// Returns the encoded size in bytes of the entries whose keys satisfy `wanted`. The table must
    /// have been validated.
    #[must_use]
    pub fn encoded_size_of(block: &[u8], wanted: impl Fn(&[u8]) -> bool) -> usize {
        let entries = Self::encoded_entries(block).filter(|(name, _)| wanted(name));
        entries.map(|(_, entry)| entry.len()).sum()
    }

    /// Returns the key and all encoded bytes of each entry. The table must have been validated.
    pub(crate) fn encoded_entries(block: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
        let mut reader = Reader::new(block);
        std::iter::from_fn(move || {
            let before = reader.rest();
            let name = reader.short_string()?;
            skip_value(&mut reader, TRUSTED_DEPTH_MAX - 1).ok()?;
            let taken = before.len().saturating_sub(reader.rest().len());
            Some((name, before.get(..taken)?))
        })
    }

    /// Decodes the value of the first entry with this key, skipping all other entries. The table
    /// must have been validated.
    ///
    /// # Errors
    /// Any [`TableError`] in that entry or an earlier one.
    pub fn find(block: &[u8], key: impl AsRef<[u8]>) -> Result<Option<Value>, TableError> {
        let key = key.as_ref();
        let mut reader = Reader::new(block);
        while !reader.is_empty() {
            let name = reader.short_string().ok_or(TableError::Truncated)?;
            if name == key {
                return decode_value(&mut reader, TRUSTED_DEPTH_MAX - 1).map(Some);
            }
            skip_value(&mut reader, TRUSTED_DEPTH_MAX - 1)?;
        }
        Ok(None)
    }

    /// Calls `visit` with the key of each entry of a table that has been validated.
    #[inline]
    pub(crate) fn for_each_key(
        block: &[u8],
        mut visit: impl FnMut(&[u8]),
    ) -> Result<(), TableError> {
        let mut reader = Reader::new(block);
        while !reader.is_empty() {
            visit(reader.short_string().ok_or(TableError::Truncated)?);
            skip_value(&mut reader, TRUSTED_DEPTH_MAX - 1)?;
        }
        Ok(())
    }

    /// Appends the entries without a length prefix.
    pub fn encode(&self, out: &mut Vec<u8>) {
        for (key, value) in self {
            put_short_string(out, key.as_bytes());
            encode_value(value, out);
        }
    }

    /// Appends the four length octets and the entries.
    pub fn encode_prefixed(&self, out: &mut Vec<u8>) {
        put_length_prefixed(out, |out| self.encode(out));
    }
}

fn decode_table(block: &[u8], levels: usize) -> Result<Table, TableError> {
    let levels = levels.checked_sub(1).ok_or(TableError::TooDeep)?;
    let mut table = Table::new();
    let mut reader = Reader::new(block);
    while !reader.is_empty() {
        let key = reader.short_string().ok_or(TableError::Truncated)?;
        table.push(
            ShortString::from_wire(key),
            decode_value(&mut reader, levels)?,
        );
    }
    Ok(table)
}

fn decode_array(block: &[u8], levels: usize) -> Result<Vec<Value>, TableError> {
    let levels = levels.checked_sub(1).ok_or(TableError::TooDeep)?;
    let mut elements = Vec::new();
    let mut reader = Reader::new(block);
    while !reader.is_empty() {
        elements.push(decode_value(&mut reader, levels)?);
    }
    Ok(elements)
}

/// `levels` is how many levels of tables and arrays the value may have.
fn decode_value(reader: &mut Reader<'_>, levels: usize) -> Result<Value, TableError> {
    let type_octet = reader.u8().ok_or(TableError::Truncated)?;
    let value = match type_octet {
        b't' => reader.u8().map(|octet| Value::Bool(octet != 0)),
        b'b' => reader.u8().map(|n| Value::I8(n.cast_signed())),
        b'B' => reader.u8().map(Value::U8),
        b's' => reader.u16().map(|n| Value::I16(n.cast_signed())),
        b'u' => reader.u16().map(Value::U16),
        b'I' => reader.u32().map(|n| Value::I32(n.cast_signed())),
        b'i' => reader.u32().map(Value::U32),
        // rabbitmq: `L` is read as a signed number.
        b'l' | b'L' => reader.u64().map(|n| Value::I64(n.cast_signed())),
        b'f' => reader.u32().map(|bits| Value::F32(f32::from_bits(bits))),
        b'd' => reader.u64().map(|bits| Value::F64(f64::from_bits(bits))),
        b'D' => decode_decimal(reader),
        b'T' => reader.u64().map(Value::Timestamp),
        b'S' => reader
            .long_string()
            .map(|bytes| Value::LongString(ByteString::from(bytes))),
        b'x' => reader
            .long_string()
            .map(|bytes| Value::ByteArray(ByteString::from(bytes))),
        b'A' => {
            let block = reader.long_string().ok_or(TableError::Truncated)?;
            Some(Value::Array(decode_array(block, levels)?))
        }
        b'F' => {
            let block = reader.long_string().ok_or(TableError::Truncated)?;
            Some(Value::Table(decode_table(block, levels)?))
        }
        b'V' => Some(Value::Void),
        _ => return Err(TableError::UnknownType { type_octet }),
    };
    value.ok_or(TableError::Truncated)
}

fn decode_decimal(reader: &mut Reader<'_>) -> Option<Value> {
    Some(Value::Decimal {
        scale: reader.u8()?,
        value: reader.u32()?,
    })
}

fn skip_table(block: &[u8], levels: usize) -> Result<TableEncoding, TableError> {
    let levels = levels.checked_sub(1).ok_or(TableError::TooDeep)?;
    let mut reader = Reader::new(block);
    let mut spelling = TableEncoding::Canonical;
    while !reader.is_empty() {
        reader.short_string().ok_or(TableError::Truncated)?;
        spelling = spelling.max(skip_value(&mut reader, levels)?);
    }
    Ok(spelling)
}

fn skip_array(block: &[u8], levels: usize) -> Result<TableEncoding, TableError> {
    let levels = levels.checked_sub(1).ok_or(TableError::TooDeep)?;
    let mut reader = Reader::new(block);
    let mut spelling = TableEncoding::Canonical;
    while !reader.is_empty() {
        spelling = spelling.max(skip_value(&mut reader, levels)?);
    }
    Ok(spelling)
}

fn skip_value(reader: &mut Reader<'_>, levels: usize) -> Result<TableEncoding, TableError> {
    let type_octet = reader.u8().ok_or(TableError::Truncated)?;
    let fixed_bytes = match type_octet {
        b'V' => 0,
        b't' | b'b' | b'B' => 1,
        b's' | b'u' => 2,
        b'I' | b'i' | b'f' => 4,
        b'D' => 5,
        b'l' | b'L' | b'd' | b'T' => 8,
        b'S' | b'x' | b'A' | b'F' => {
            let block = reader.long_string().ok_or(TableError::Truncated)?;
            return match type_octet {
                b'A' => skip_array(block, levels),
                b'F' => skip_table(block, levels),
                _ => Ok(TableEncoding::Canonical),
            };
        }
        _ => return Err(TableError::UnknownType { type_octet }),
    };
    let octets = reader.take(fixed_bytes).ok_or(TableError::Truncated)?;
    Ok(match (type_octet, octets) {
        (b'L', _) | (b't', [2..=u8::MAX]) => TableEncoding::NonCanonical,
        _ => TableEncoding::Canonical,
    })
}

fn encode_value(value: &Value, out: &mut Vec<u8>) {
    match value {
        Value::Bool(truth) => out.extend_from_slice(&[b't', u8::from(*truth)]),
        Value::I8(n) => put_fixed(out, b'b', n.to_be_bytes()),
        Value::U8(n) => put_fixed(out, b'B', n.to_be_bytes()),
        Value::I16(n) => put_fixed(out, b's', n.to_be_bytes()),
        Value::U16(n) => put_fixed(out, b'u', n.to_be_bytes()),
        Value::I32(n) => put_fixed(out, b'I', n.to_be_bytes()),
        Value::U32(n) => put_fixed(out, b'i', n.to_be_bytes()),
        Value::I64(n) => put_fixed(out, b'l', n.to_be_bytes()),
        Value::F32(n) => put_fixed(out, b'f', n.to_bits().to_be_bytes()),
        Value::F64(n) => put_fixed(out, b'd', n.to_bits().to_be_bytes()),
        Value::Decimal { scale, value } => {
            out.extend_from_slice(&[b'D', *scale]);
            out.extend_from_slice(&value.to_be_bytes());
        }
        Value::Timestamp(seconds) => put_fixed(out, b'T', seconds.to_be_bytes()),
        Value::LongString(bytes) => {
            out.push(b'S');
            put_long_string(out, bytes.as_bytes());
        }
        Value::ByteArray(bytes) => {
            out.push(b'x');
            put_long_string(out, bytes.as_bytes());
        }
        Value::Array(elements) => {
            out.push(b'A');
            put_length_prefixed(out, |out| {
                for element in elements {
                    encode_value(element, out);
                }
            });
        }
        Value::Table(table) => {
            out.push(b'F');
            table.encode_prefixed(out);
        }
        Value::Void => out.push(b'V'),
    }
}

fn put_fixed<const N: usize>(out: &mut Vec<u8>, type_octet: u8, bytes: [u8; N]) {
    out.push(type_octet);
    out.extend_from_slice(&bytes);
}
