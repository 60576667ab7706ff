//! The AMQP 0-9-1 codec, in RabbitMQ's dialect: frames, methods, content headers, properties and
//! field tables.
//!
//! The crate does no I/O and has no connection or channel state. Callers supply the bytes and act
//! on the decoded values.
//!
//! - To decode, split a buffer with [`FrameDecoder`], then pass each payload to [`Method::decode`]
//!   or [`ContentHeader::decode`].
//! - To encode, use [`FrameEncoder`] for messages and [`encode_method`] for other methods.
//! - [`Properties`] reads a message's properties in place, and [`PropertiesBuilder`] changes them.
//! - [`Table`] and [`Value`] represent headers and arguments.
//!
//! Decoding never copies frames or bodies. The methods that are sent for every message have
//! hand-written codecs that do not allocate. The `amq-protocol` crate handles all other methods.
#![deny(clippy::indexing_slicing)]
#![cfg_attr(test, allow(clippy::indexing_slicing))]

mod basic;
mod content_header;
mod decoder;
mod encoder;
mod erlang_notation;
mod frame;
mod layout;
mod method;
mod method_payload;
mod properties;
mod reply_code;
mod strings;
mod table_codec;
mod table_index;
mod table_serde;
mod value;
mod wire;

pub use strings::{ByteString, SHORT_STRING_BYTES_MAX, ShortString, ShortStringTooLong};
pub use table_codec::{TABLE_DEPTH_MAX, TableEncoding, TableError};
pub use table_index::TableIndex;
pub use value::{Table, Value};

pub use properties::{Properties, PropertiesBuilder, PropertyError, PropertyScan};

pub use basic::{
    BasicAck, BasicDeliver, BasicGetOk, BasicNack, BasicPublish, BasicReject, BasicReturn,
};
pub use content_header::{BASIC_CLASS_ID, ContentHeader, ContentHeaderError};
pub use decoder::FrameDecoder;
pub use encoder::{
    Content, ContentByReference, DeliveryTemplate, FrameEncoder, HEARTBEAT_FRAME, Splice,
    encode_ack, encode_method, encode_method_with_table, encode_nack, encode_reject,
};
pub use frame::{
    FRAME_END, FRAME_ENVELOPE_BYTES, Frame, FrameError, FrameKind, PROTOCOL_HEADER, ProtocolHeader,
    Snippet,
};
pub use method::{Method, MethodError, OtherMethod};
pub use reply_code::{ReplyCode, ReplyScope, reply_text};

/// The types of all other methods, as `amq-protocol` defines them.
pub use amq_protocol::protocol;
/// The string and table types that `amq-protocol` uses in its methods.
pub use amq_protocol::types as protocol_types;
