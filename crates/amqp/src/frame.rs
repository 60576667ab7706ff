//! Frames, framing errors, and the protocol header that opens a connection.
//!
//! The *envelope* of a frame is everything but its payload: the type, channel and size before it,
//! and the end octet after it. Payloads are decoded in `method` and `content_header`.

use std::fmt;

use crate::erlang_notation::push_binary;
use crate::reply_code::ReplyCode;

/// The size of a frame without its payload: type, channel, size and end octet.
pub const FRAME_ENVELOPE_BYTES: usize = FRAME_HEADER_BYTES + 1;

/// The size of the fields before the payload.
pub(crate) const FRAME_HEADER_BYTES: usize = 7;

/// The last octet of every frame.
pub const FRAME_END: u8 = 0xCE;

/// The first bytes that an AMQP 0-9-1 client sends. The server also sends them in reply to a
/// request for another protocol.
pub const PROTOCOL_HEADER: [u8; 8] = *b"AMQP\x00\x00\x09\x01";

/// The most payload octets that an error text shows.
const SNIPPET_BYTES_MAX: usize = 16;

/// The type of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum FrameKind {
    /// A method.
    Method = 1,
    /// A content header.
    Header = 2,
    /// A part of a message body.
    Body = 3,
    /// A heartbeat.
    Heartbeat = 8,
}

impl FrameKind {
    /// Returns the kind for a type octet, or `None` if the type is unknown.
    #[inline]
    #[must_use]
    pub const fn from_octet(octet: u8) -> Option<Self> {
        match octet {
            1 => Some(Self::Method),
            2 => Some(Self::Header),
            3 => Some(Self::Body),
            8 => Some(Self::Heartbeat),
            _ => None,
        }
    }
}

/// A complete frame, borrowed from the caller's buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Frame<'a> {
    /// The frame type.
    pub kind: FrameKind,
    /// The channel number. Channel 0 is the connection itself.
    pub channel: u16,
    /// The bytes between the size field and the end octet.
    pub payload: &'a [u8],
}

/// The first sixteen octets of a payload at most, kept for an error text.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Snippet {
    octets: [u8; SNIPPET_BYTES_MAX],
    length: usize,
    is_truncated: bool,
}

impl Snippet {
    pub(crate) fn of(payload: &[u8]) -> Self {
        let mut octets = [0; SNIPPET_BYTES_MAX];
        let length = payload.len().min(SNIPPET_BYTES_MAX);
        for (slot, octet) in octets.iter_mut().zip(payload) {
            *slot = *octet;
        }
        Self {
            octets,
            length,
            is_truncated: payload.len() > SNIPPET_BYTES_MAX,
        }
    }

    /// Returns the octets that were kept.
    #[must_use]
    pub fn octets(&self) -> &[u8] {
        self.octets.get(..self.length).unwrap_or(&self.octets)
    }
}

impl fmt::Debug for Snippet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let more = if self.is_truncated { " and more" } else { "" };
        write!(f, "{:?}{more}", self.octets())
    }
}

/// Formats `type 1, all octets = <<…>>` or `type 1, first 16 octets = <<…>>`.
fn describe(type_octet: &u8, snippet: &Snippet) -> String {
    let quantifier = if snippet.is_truncated {
        "first 16"
    } else {
        "all"
    };
    let mut text = format!("type {type_octet}, {quantifier} octets = ");
    push_binary(&mut text, snippet.octets());
    text
}

/// The peer sent a malformed or misplaced frame. This ends the connection, and the bytes after the
/// frame are not processed. The `Display` text is RabbitMQ's explanation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The declared payload size exceeds the negotiated frame size.
    #[error("type {type_octet}, all octets = <<>>: {{frame_too_large,{size},{max}}}")]
    TooLarge {
        /// The type octet as sent, which may be invalid.
        type_octet: u8,
        /// The channel number as sent.
        channel: u16,
        /// The declared payload size in bytes.
        size: u32,
        /// The payload size of a full frame: the negotiated size minus the envelope.
        max: u32,
    },
    /// The octet after the payload is not [`FRAME_END`].
    #[error("{}: {{invalid_frame_end_marker,{end_octet}}}", describe(.type_octet, .snippet))]
    InvalidEnd {
        /// The frame's type as sent.
        type_octet: u8,
        /// The octet that was found instead.
        end_octet: u8,
        /// The beginning of the payload.
        snippet: Snippet,
    },
    /// The frame has an unknown type, is a heartbeat with a payload, or is a method or header frame
    /// that is too short for its ids.
    #[error("{}: unknown_frame", describe(.type_octet, .snippet))]
    Unknown {
        /// The frame's type as sent.
        type_octet: u8,
        /// The beginning of the payload.
        snippet: Snippet,
    },
    /// A well-formed frame on the wrong channel: a heartbeat on a channel other than 0, or content
    /// on channel 0.
    #[error("{}", describe(.type_octet, .snippet))]
    Unexpected {
        /// The frame's type.
        type_octet: u8,
        /// The beginning of the payload.
        snippet: Snippet,
    },
}

impl FrameError {
    /// Creates the error for a well-formed frame that is not allowed where it arrived.
    #[must_use]
    pub fn unexpected(frame: &Frame<'_>) -> Self {
        Self::Unexpected {
            type_octet: frame.kind as u8,
            snippet: Snippet::of(frame.payload),
        }
    }

    /// Returns the reply code to close the connection with.
    #[must_use]
    pub const fn reply_code(&self) -> ReplyCode {
        match self {
            Self::TooLarge { .. } | Self::InvalidEnd { .. } | Self::Unknown { .. } => {
                ReplyCode::FrameError
            }
            Self::Unexpected { .. } => ReplyCode::UnexpectedFrame,
        }
    }

    /// Returns RabbitMQ's explanation, without the name of the reply code.
    #[must_use]
    pub fn explanation(&self) -> String {
        self.to_string()
    }
}

/// The protocol that the first eight octets of a connection request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProtocolHeader {
    /// AMQP 0-9-1.
    Amqp091,
    /// AMQP 0-9, which RabbitMQ treats as a request for 0-9-1.
    Amqp09,
    /// AMQP 1.0 with this protocol id (0 plain, 2 TLS, 3 SASL).
    Amqp10 {
        /// The protocol id.
        protocol_id: u8,
    },
    /// The header starts with `AMQP` but requests another version.
    OtherVersion {
        /// The four octets after `AMQP`.
        asked: [u8; 4],
    },
    /// Not AMQP at all.
    Foreign,
}

impl ProtocolHeader {
    /// Parses the first eight octets. Returns `None` if there are fewer.
    #[must_use]
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let [a, m, q, p, asked @ ..] = *bytes.first_chunk::<8>()?;
        if [a, m, q, p] != *b"AMQP" {
            return Some(Self::Foreign);
        }
        Some(match asked {
            [0, 0, 9, 1] => Self::Amqp091,
            [1, 1, 0, 9] => Self::Amqp09,
            [protocol_id, 1, 0, 0] => Self::Amqp10 { protocol_id },
            asked => Self::OtherVersion { asked },
        })
    }

    /// Returns whether the server accepts this protocol and continues with `connection.start`.
    #[must_use]
    pub const fn is_supported(&self) -> bool {
        matches!(self, Self::Amqp091 | Self::Amqp09)
    }
}
