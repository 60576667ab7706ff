//! Puts a publish together from its method, content header and body frames.
//!
//! Two ways. [`whole_content`] finds a message that lies whole in the read buffer and answers
//! slices of it: nothing is copied. [`Assembly`] is the state of one channel whose message comes
//! in several frames or reads; it owns what came so far. What a header announces is never
//! believed before the bytes are there. Knows frames, not channels or queues.

use amqp::{
    BASIC_CLASS_ID, BasicPublish, ContentHeader, FrameDecoder, FrameKind, Properties, Spelling,
};

use crate::options::MESSAGE_SIZE_CEILING;
use crate::protocol_error::ProtocolFault;

/// Looks for header and body of a message right at the beginning of `bytes`; also answers what is behind them. `None` when
/// they are not both there in one piece, or anything is wrong with them or must be changed: the frame by frame way then
/// finds the same and deals with it. Properties that were found so before are `known`, and need no second look.
#[inline(always)]
pub(crate) fn whole_content<'a>(
    decoder: &FrameDecoder,
    bytes: &'a [u8],
    channel: u16,
    size_max: u64,
    known: Option<Properties<'a>>,
) -> Option<(amqp::Content<'a>, &'a [u8])> {
    let (header, behind) = decoder.expected(bytes, FrameKind::Header, channel)?;
    let (body_size, properties) = match known {
        Some(known) if let Some(size) = ContentHeader::body_size_with(header, known) => {
            (size, known)
        }
        _ => plain_header(header)?,
    };
    let (body, behind) = match body_size {
        0 => (&[][..], behind),
        _ if body_size > size_max.min(MESSAGE_SIZE_CEILING) => return None,
        _ => decoder.expected(behind, FrameKind::Body, channel)?,
    };
    (body.len() as u64 == body_size).then_some((amqp::Content { properties, body }, behind))
}

/// Size of the body and properties, of a header that can be taken as it is.
#[inline(always)]
fn plain_header(payload: &[u8]) -> Option<(u64, Properties<'_>)> {
    let header = read_header(payload).ok()?;
    (header.scan.spelling != Spelling::Rare).then_some((header.body_size, header.properties))
}

/// Reads a content header and checks what a publish needs of it.
#[inline(always)]
fn read_header(payload: &[u8]) -> Result<ContentHeader<'_>, ProtocolFault> {
    let header = ContentHeader::decode(payload).map_err(ProtocolFault::of_header)?;
    // rabbitmq: the weight is looked at first.
    if header.weight != 0 {
        return Err(ProtocolFault::HeaderExpected);
    }
    if header.class_id != BASIC_CLASS_ID {
        return Err(ProtocolFault::HeaderOfOtherClass {
            class: header.class_id,
        });
    }
    if header.body_size > MESSAGE_SIZE_CEILING {
        return Err(ProtocolFault::BodyAnnouncedTooLarge {
            size: header.body_size,
            max: MESSAGE_SIZE_CEILING,
        });
    }
    Ok(header)
}

/// A basic.publish whose content is under way.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct PublishCall {
    pub(crate) exchange: Box<str>,
    pub(crate) routing_key: Box<[u8]>,
    pub(crate) mandatory: bool,
    pub(crate) immediate: bool,
}

impl PublishCall {
    /// `exchange` is the call's, as text.
    pub(crate) fn new(exchange: &str, call: &BasicPublish<&[u8]>) -> Self {
        Self {
            exchange: exchange.into(),
            routing_key: call.routing_key.into(),
            mandatory: call.mandatory,
            immediate: call.immediate,
        }
    }
}

/// A publish that came in pieces and is complete.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Content {
    pub(crate) call: PublishCall,
    /// Raw property block.
    pub(crate) properties: Vec<u8>,
    pub(crate) body: Vec<u8>,
    /// Size of the body on the wire. Larger than `body` when the body was over the limit and
    /// has been dropped as it came.
    pub(crate) body_size: u64,
}

/// A channel's unfinished publish.
#[derive(Debug)]
pub(crate) enum Assembly {
    /// The method came; its header is due.
    AwaitHeader(PublishCall),
    /// The header came; body bytes are due.
    AwaitBody {
        /// What is there so far.
        content: Content,
        /// Bytes still due.
        remaining: u64,
    },
}

/// What a frame made of an assembly.
#[derive(Debug)]
pub(crate) enum Step {
    /// More frames are due.
    More(Assembly),
    /// The message is whole.
    Complete(Content),
}

impl Assembly {
    /// The fault of a frame that does not belong here, for instance a method.
    pub(crate) fn out_of_turn(&self) -> ProtocolFault {
        match self {
            Self::AwaitHeader(_) => ProtocolFault::HeaderExpected,
            Self::AwaitBody { .. } => ProtocolFault::BodyExpected,
        }
    }

    /// Takes a content header frame.
    ///
    /// # Errors
    /// It is not due, of another class, malformed, or announces more than the protocol's ceiling.
    pub(crate) fn header(self, payload: &[u8]) -> Result<Step, ProtocolFault> {
        let Self::AwaitHeader(call) = self else {
            return Err(ProtocolFault::BodyExpected);
        };
        let header = read_header(payload)?;
        let content = Content {
            call,
            properties: match header.scan.spelling {
                Spelling::Common => header.properties.raw().to_vec(),
                Spelling::Rare => header.properties.spelt_commonly(),
            },
            body: Vec::new(),
            body_size: header.body_size,
        };
        Ok(match header.body_size {
            0 => Step::Complete(content),
            remaining => Step::More(Self::AwaitBody { content, remaining }),
        })
    }

    /// Takes a body frame. A body announced above `size_max` is counted and dropped.
    ///
    /// # Errors
    /// It is not due, or longer than announced.
    pub(crate) fn body(self, payload: &[u8], size_max: u64) -> Result<Step, ProtocolFault> {
        let Self::AwaitBody {
            mut content,
            remaining,
        } = self
        else {
            return Err(ProtocolFault::HeaderExpected);
        };
        let remaining = remaining
            .checked_sub(payload.len() as u64)
            .ok_or(ProtocolFault::BodyTooLong)?;
        if content.body_size <= size_max {
            content.body.extend_from_slice(payload);
        }
        Ok(match remaining {
            0 => Step::Complete(content),
            remaining => Step::More(Self::AwaitBody { content, remaining }),
        })
    }
}

#[cfg(test)]
mod tests;
