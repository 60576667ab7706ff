//! Assembles a published message from its method, content header and body frames.
//!
//! There are two paths. [`parse_complete_content`] is the fast one: it finds a message that is
//! entirely in the read buffer and returns slices of it, without copying. [`Assembly`] is the state
//! of a channel whose message arrives in several body frames or several reads, and it owns the
//! parts received so far. Neither path allocates for the size that a header declares before the
//! bytes have arrived.

use amqp::{
    BASIC_CLASS_ID, BasicPublish, ContentHeader, FrameDecoder, FrameKind, Properties, TableEncoding,
};

use crate::options::MESSAGE_SIZE_CEILING;
use crate::protocol_error::ProtocolError;

/// Parses a content header and its body at the start of `bytes`, and returns them with the
/// remaining bytes.
///
/// Returns `None` if they are incomplete, the body has several frames, anything is invalid, or the
/// headers need re-encoding. The caller then handles the same frames one by one with an
/// [`Assembly`]. `known` is a property block that was validated earlier: an identical block is not
/// validated again.
#[inline(always)]
pub(crate) fn parse_complete_content<'a>(
    decoder: &FrameDecoder,
    bytes: &'a [u8],
    channel: u16,
    size_max: u64,
    known: Option<Properties<'a>>,
) -> Option<(amqp::Content<'a>, &'a [u8])> {
    let (header, behind) = decoder.next_matching(bytes, FrameKind::Header, channel)?;
    let (body_size, properties) = match known {
        Some(known)
            if let Some(size) = ContentHeader::body_size_if_same_properties(header, known) =>
        {
            (size, known)
        }
        _ => canonical_header(header)?,
    };
    let (body, behind) = match body_size {
        0 => (&[][..], behind),
        _ if body_size > size_max.min(MESSAGE_SIZE_CEILING) => return None,
        _ => decoder.next_matching(behind, FrameKind::Body, channel)?,
    };
    (body.len() as u64 == body_size).then_some((amqp::Content { properties, body }, behind))
}

/// Returns the body size and properties of a valid header that needs no re-encoding.
#[inline(always)]
fn canonical_header(payload: &[u8]) -> Option<(u64, Properties<'_>)> {
    let header = read_header(payload).ok()?;
    (header.scan.header_encoding != TableEncoding::NonCanonical)
        .then_some((header.body_size, header.properties))
}

/// Decodes a content header and checks that it is valid for a publish.
#[inline(always)]
fn read_header(payload: &[u8]) -> Result<ContentHeader<'_>, ProtocolError> {
    let header = ContentHeader::decode(payload).map_err(ProtocolError::of_header)?;
    // rabbitmq: checks the weight first.
    if header.weight != 0 {
        return Err(ProtocolError::HeaderExpected);
    }
    if header.class_id != BASIC_CLASS_ID {
        return Err(ProtocolError::HeaderOfOtherClass {
            class: header.class_id,
        });
    }
    if header.body_size > MESSAGE_SIZE_CEILING {
        return Err(ProtocolError::BodyAnnouncedTooLarge {
            size: header.body_size,
            max: MESSAGE_SIZE_CEILING,
        });
    }
    Ok(header)
}

/// The arguments of a `basic.publish` whose content has not fully arrived.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct PublishMethod {
    pub(crate) exchange: Box<str>,
    pub(crate) routing_key: Box<[u8]>,
    pub(crate) mandatory: bool,
    pub(crate) immediate: bool,
}

impl PublishMethod {
    /// `exchange` is `call.exchange`, validated as UTF-8.
    pub(crate) fn new(exchange: &str, call: &BasicPublish<&[u8]>) -> Self {
        Self {
            exchange: exchange.into(),
            routing_key: call.routing_key.into(),
            mandatory: call.mandatory,
            immediate: call.immediate,
        }
    }
}

/// A published message that was copied together from several frames.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct AssembledMessage {
    pub(crate) method: PublishMethod,
    /// The encoded property block.
    pub(crate) properties: Vec<u8>,
    pub(crate) body: Vec<u8>,
    /// The size of the body on the wire. It exceeds the length of `body` if the message is over the
    /// size limit, because such a body is discarded as it arrives.
    pub(crate) body_size: u64,
}

/// The state of a channel's incomplete publish.
#[derive(Debug)]
pub(crate) enum Assembly {
    /// The method has arrived, and the content header is expected next.
    AwaitHeader(PublishMethod),
    /// The header has arrived, and body frames are expected next.
    AwaitBody {
        /// The parts received so far.
        content: AssembledMessage,
        /// The number of body bytes still expected.
        remaining: u64,
    },
}

/// The result of adding a frame to an [`Assembly`].
#[derive(Debug)]
pub(crate) enum AssemblyStep {
    /// More frames are expected.
    More(Assembly),
    /// The message is complete.
    Complete(AssembledMessage),
}

impl Assembly {
    /// Returns the error for a frame, such as a method, that arrives instead of the expected one.
    pub(crate) fn unexpected_frame_error(&self) -> ProtocolError {
        match self {
            Self::AwaitHeader(_) => ProtocolError::HeaderExpected,
            Self::AwaitBody { .. } => ProtocolError::BodyExpected,
        }
    }

    /// Adds a content header frame.
    ///
    /// # Errors
    /// The header is unexpected, of another class or malformed, or it declares a body larger than
    /// [`MESSAGE_SIZE_CEILING`].
    pub(crate) fn add_header(self, payload: &[u8]) -> Result<AssemblyStep, ProtocolError> {
        let Self::AwaitHeader(call) = self else {
            return Err(ProtocolError::BodyExpected);
        };
        let header = read_header(payload)?;
        let content = AssembledMessage {
            method: call,
            properties: match header.scan.header_encoding {
                TableEncoding::Canonical => header.properties.raw().to_vec(),
                TableEncoding::NonCanonical => header.properties.with_canonical_headers(),
            },
            body: Vec::new(),
            body_size: header.body_size,
        };
        Ok(match header.body_size {
            0 => AssemblyStep::Complete(content),
            remaining => AssemblyStep::More(Self::AwaitBody { content, remaining }),
        })
    }

    /// Adds a body frame. If the declared body size exceeds `size_max`, the bytes are counted and
    /// discarded.
    ///
    /// # Errors
    /// The frame is unexpected, or the body is longer than declared.
    pub(crate) fn add_body(
        self,
        payload: &[u8],
        size_max: u64,
    ) -> Result<AssemblyStep, ProtocolError> {
        let Self::AwaitBody {
            mut content,
            remaining,
        } = self
        else {
            return Err(ProtocolError::HeaderExpected);
        };
        let remaining = remaining
            .checked_sub(payload.len() as u64)
            .ok_or(ProtocolError::BodyTooLong)?;
        if content.body_size <= size_max {
            append(&mut content.body, payload, remaining as usize);
        }
        Ok(match remaining {
            0 => AssemblyStep::Complete(content),
            remaining => AssemblyStep::More(Self::AwaitBody { content, remaining }),
        })
    }
}

/// Appends a part of a body, after which `remaining` bytes are expected. The buffer grows by at most
/// what has arrived, because only that is accounted for, and never beyond the end of the body.
fn append(body: &mut Vec<u8>, part: &[u8], remaining: usize) {
    if body.capacity() - body.len() < part.len() {
        body.reserve_exact(part.len() + remaining.min(body.len() + part.len()));
    }
    body.extend_from_slice(part);
}

#[cfg(test)]
mod tests;
