//! Decodes the payload of a method frame. The entry point is [`Method::decode`].
//!
//! The methods that are sent for every message have hand-written decoders that borrow from the
//! payload and do not allocate. All others are parsed by `amq-protocol`. Their tables are not,
//! because that crate would lose the order, the types and duplicate keys. This crate decodes the
//! table and returns it next to the method.

use std::borrow::Cow;
use std::ops::Range;

use amq_protocol::protocol::{AMQPClass, parse_class};

use crate::basic::{
    BasicAck, BasicDeliver, BasicGetOk, BasicNack, BasicPublish, BasicReject, BasicReturn,
};
use crate::content_header::BASIC_CLASS_ID;
use crate::erlang_notation::push_binary_as_numbers;
use crate::layout::{Layout, LayoutError};
use crate::reply_code::ReplyCode;
use crate::table_codec::TableError;
use crate::value::Table;
use crate::wire::Reader;

/// The size of the class id and method id at the start of every method frame's payload.
pub(crate) const METHOD_IDS_BYTES: usize = 4;

/// A decoded method.
#[derive(Clone, Debug, PartialEq)]
pub enum Method<'a> {
    /// `basic.publish`
    BasicPublish(BasicPublish<&'a str>),
    /// `basic.ack`
    BasicAck(BasicAck),
    /// `basic.nack`
    BasicNack(BasicNack),
    /// `basic.reject`
    BasicReject(BasicReject),
    /// `basic.deliver`
    BasicDeliver(BasicDeliver<&'a str>),
    /// `basic.get-ok`
    BasicGetOk(BasicGetOk<&'a str>),
    /// `basic.return`
    BasicReturn(BasicReturn<&'a str>),
    /// Any other method. It is boxed to keep the enum small.
    Other(Box<OtherMethod>),
}

/// A method that is not on the per-message path.
#[derive(Clone, Debug, PartialEq)]
pub struct OtherMethod {
    /// The method. Its own table field is always empty: see [`OtherMethod::table`].
    pub call: AMQPClass,
    /// The arguments of declare, bind, unbind and consume, or the properties of start and start-ok,
    /// as they were sent. Empty for methods without a table.
    pub table: Table,
}

/// Why a payload is not a valid method. Each of these errors ends the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MethodError {
    /// The class does not exist. RabbitMQ drops the socket without sending `connection.close`.
    #[error("unknown class {class}")]
    UnknownClass {
        /// The class id.
        class: u16,
    },
    /// The class exists, the method does not.
    #[error("unknown method {class}/{method}")]
    UnknownMethod {
        /// The class id.
        class: u16,
        /// The method id.
        method: u16,
    },
    /// The arguments are truncated, have trailing bytes, or contain an invalid table.
    #[error("malformed arguments of method {class}/{method}")]
    Malformed {
        /// The class id.
        class: u16,
        /// The method id.
        method: u16,
    },
    /// A short string is not UTF-8.
    #[error("a short string of method {class}/{method} is not UTF-8")]
    NotUtf8 {
        /// The class id.
        class: u16,
        /// The method id.
        method: u16,
    },
}

impl MethodError {
    /// Returns the reply code to close the connection with. `None` means that the socket is dropped
    /// without `connection.close`.
    // rabbitmq: on channel 0, arguments that cannot be decoded crash its reader process
    #[must_use]
    pub const fn reply_code(&self, channel: u16) -> Option<ReplyCode> {
        match self {
            Self::UnknownClass { .. } => None,
            Self::Malformed { .. } if channel == 0 => Some(ReplyCode::InternalError),
            _ => Some(ReplyCode::FrameError),
        }
    }

    /// Returns RabbitMQ's explanation for the payload that failed to decode, or an empty string if
    /// RabbitMQ gives none. For a table that is nested too deeply, the explanation names the limit.
    #[must_use]
    pub fn explanation(&self, channel: u16, payload: &[u8]) -> String {
        let arguments = payload.get(METHOD_IDS_BYTES..).unwrap_or_default();
        match self {
            Self::UnknownClass { .. } => String::new(),
            Self::Malformed { class, method } if has_too_deep_table(*class, *method, arguments) => {
                TableError::TooDeep.to_string()
            }
            Self::Malformed { .. } if channel == 0 => String::new(),
            Self::UnknownMethod { .. } | Self::Malformed { .. } => {
                let mut text = "cannot decode ".to_owned();
                push_binary_as_numbers(&mut text, arguments);
                text
            }
            Self::NotUtf8 { .. } => "Malformed UTF-8 in shortstr".to_owned(),
        }
    }

    /// Returns the class id and method id to report in the close, or `(0, 0)` where RabbitMQ
    /// reports none.
    #[must_use]
    pub const fn ids(&self, channel: u16) -> (u16, u16) {
        match *self {
            Self::UnknownClass { .. } => (0, 0),
            Self::Malformed { .. } if channel == 0 => (0, 0),
            Self::NotUtf8 { .. } => (0, 0),
            Self::UnknownMethod { class, method } | Self::Malformed { class, method } => {
                (class, method)
            }
        }
    }
}

impl<'a> Method<'a> {
    /// Decodes a method frame's payload.
    ///
    /// # Errors
    /// Any [`MethodError`].
    #[inline]
    pub fn decode(payload: &'a [u8]) -> Result<Self, MethodError> {
        let mut reader = Reader::new(payload);
        let (Some(class), Some(method)) = (reader.u16(), reader.u16()) else {
            return Err(MethodError::Malformed {
                class: 0,
                method: 0,
            });
        };
        if class != BASIC_CLASS_ID {
            return decode_other(class, method, payload);
        }
        let malformed = MethodError::Malformed { class, method };
        let not_utf8 = MethodError::NotUtf8 { class, method };
        match method {
            40 => {
                let publish =
                    if_fully_read(BasicPublish::read(&mut reader), &reader).ok_or(malformed)?;
                publish
                    .validate_utf8()
                    .map(Self::BasicPublish)
                    .ok_or(not_utf8)
            }
            80 => if_fully_read(BasicAck::read(&mut reader), &reader)
                .map(Self::BasicAck)
                .ok_or(malformed),
            60 => {
                let deliver =
                    if_fully_read(BasicDeliver::read(&mut reader), &reader).ok_or(malformed)?;
                deliver
                    .validate_utf8()
                    .map(Self::BasicDeliver)
                    .ok_or(not_utf8)
            }
            120 => if_fully_read(BasicNack::read(&mut reader), &reader)
                .map(Self::BasicNack)
                .ok_or(malformed),
            90 => if_fully_read(BasicReject::read(&mut reader), &reader)
                .map(Self::BasicReject)
                .ok_or(malformed),
            71 => {
                let get_ok =
                    if_fully_read(BasicGetOk::read(&mut reader), &reader).ok_or(malformed)?;
                get_ok.validate_utf8().map(Self::BasicGetOk).ok_or(not_utf8)
            }
            50 => {
                let returned =
                    if_fully_read(BasicReturn::read(&mut reader), &reader).ok_or(malformed)?;
                returned
                    .validate_utf8()
                    .map(Self::BasicReturn)
                    .ok_or(not_utf8)
            }
            _ => decode_other(class, method, payload),
        }
    }

    /// Decodes `basic.publish` without requiring its names to be UTF-8. Returns `None` for any
    /// other payload.
    #[must_use]
    pub fn raw_publish(payload: &'a [u8]) -> Option<BasicPublish<&'a [u8]>> {
        let mut reader = Reader::new(payload);
        let ids = (reader.u16()?, reader.u16()?);
        let publish = BasicPublish::read(&mut reader).filter(|_| ids == (BASIC_CLASS_ID, 40));
        if_fully_read(publish, &reader)
    }

    /// Decodes `basic.deliver` without validating its names. Returns `None` for any other payload.
    #[inline]
    #[must_use]
    pub fn raw_deliver(payload: &'a [u8]) -> Option<BasicDeliver<&'a [u8]>> {
        let mut reader = Reader::new(payload);
        let ids = (reader.u16()?, reader.u16()?);
        let deliver = BasicDeliver::read(&mut reader).filter(|_| ids == (BASIC_CLASS_ID, 60));
        if_fully_read(deliver, &reader)
    }

    /// Decodes a well-formed `basic.ack`. Returns `None` for any other payload, without decoding
    /// it.
    #[inline]
    #[must_use]
    pub fn decode_ack(payload: &[u8]) -> Option<BasicAck> {
        let mut reader = Reader::new(payload);
        let ids = (reader.u16()?, reader.u16()?);
        let ack = BasicAck::read(&mut reader).filter(|_| ids == (BASIC_CLASS_ID, 80));
        if_fully_read(ack, &reader)
    }

    /// Returns the class id and method id of a payload, even if its arguments are invalid.
    #[must_use]
    pub fn ids(payload: &[u8]) -> Option<(u16, u16)> {
        let mut reader = Reader::new(payload);
        Some((reader.u16()?, reader.u16()?))
    }
}

/// Returns the decoded value only if the reader is empty, because trailing bytes also make
/// arguments malformed.
#[inline]
fn if_fully_read<T>(read: Option<T>, reader: &Reader<'_>) -> Option<T> {
    read.filter(|_| reader.is_empty())
}

#[cold]
#[inline(never)]
fn decode_other<'a>(class: u16, method: u16, payload: &[u8]) -> Result<Method<'a>, MethodError> {
    let slots = match Layout::of(class, method) {
        Layout::Known(slots) => slots,
        Layout::UnknownMethod => return Err(MethodError::UnknownMethod { class, method }),
        Layout::UnknownClass => return Err(MethodError::UnknownClass { class }),
    };
    let malformed = MethodError::Malformed { class, method };
    let arguments = payload.get(METHOD_IDS_BYTES..).unwrap_or_default();
    let table_range = Layout::validate(slots, arguments).map_err(|error| match error {
        LayoutError::Length => malformed,
        LayoutError::NotUtf8 => MethodError::NotUtf8 { class, method },
    })?;
    let (table, bare) = match table_range {
        Some(table_range) => take_table(payload, table_range).ok_or(malformed)?,
        None => (Table::new(), Cow::Borrowed(payload)),
    };
    match parse_class(bare.as_ref()) {
        Ok(([], call)) => Ok(Method::Other(Box::new(OtherMethod { call, table }))),
        _ => Err(malformed),
    }
}

/// Returns whether the arguments of a method contain a table that exceeds the nesting limit.
fn has_too_deep_table(class: u16, method: u16, arguments: &[u8]) -> bool {
    let Layout::Known(slots) = Layout::of(class, method) else {
        return false;
    };
    let Ok(Some(table_range)) = Layout::validate(slots, arguments) else {
        return false;
    };
    let table = arguments.get(table_range).unwrap_or_default();
    matches!(Table::decode_prefixed(table), Err(TableError::TooDeep))
}

/// Decodes the table in the range `table_range` of the arguments. Also returns a copy of the payload with
/// an empty table in that position.
fn take_table(payload: &[u8], table_range: Range<usize>) -> Option<(Table, Cow<'_, [u8]>)> {
    const NO_ENTRIES: [u8; 4] = [0; 4];
    let (before, rest) = payload.split_at_checked(METHOD_IDS_BYTES + table_range.start)?;
    let (table, consumed) = Table::decode_prefixed(rest).ok()?;
    let behind = rest.get(consumed..)?;
    Some((table, Cow::Owned([before, &NO_ENTRIES, behind].concat())))
}
