//! Frames that follow one of their kind on the same channel: a busy client says the same over and over, and what was
//! looked up for the first holds for all.
//!
//! Anything else, and anything faulty, ends the row and is left where it is. Knows frames; not channels' states.

use amqp::{Content, FrameDecoder, FrameKind, Method, Properties};

use crate::assembler;

/// What follows a method frame.
pub(crate) struct Sequel<'a> {
    decoder: FrameDecoder,
    channel: u16,
    bytes: &'a [u8],
    /// Bytes that belong to the row so far.
    pub(crate) taken: usize,
    /// Of the last content.
    properties: Option<Properties<'a>>,
}

impl<'a> Sequel<'a> {
    pub(crate) fn new(decoder: FrameDecoder, channel: u16, bytes: &'a [u8]) -> Self {
        Self {
            decoder,
            channel,
            bytes,
            taken: 0,
            properties: None,
        }
    }

    /// The payload of the next method, and what is behind it.
    #[inline(always)]
    fn method(&self) -> Option<(&'a [u8], &'a [u8])> {
        let bytes = self.bytes.get(self.taken..)?;
        self.decoder
            .expected(bytes, FrameKind::Method, self.channel)
    }

    /// The tag of one more ack, and whether it is `multiple`.
    #[inline]
    pub(crate) fn ack(&mut self) -> Option<(u64, bool)> {
        let (payload, behind) = self.method()?;
        let ack = Method::ack(payload)?;
        self.taken = self.bytes.len() - behind.len();
        Some((ack.delivery_tag, ack.multiple))
    }

    /// The content of the publish that began the row, if it is whole.
    #[inline(always)]
    pub(crate) fn first_content(&mut self, size_max: u64) -> Option<Content<'a>> {
        self.content(self.bytes, size_max)
    }

    /// That of one more with the same `method`. Equal properties are given as the very same ones.
    #[inline(always)]
    pub(crate) fn next_content(&mut self, method: &[u8], size_max: u64) -> Option<Content<'a>> {
        let (_, behind) = self.method().filter(|(payload, _)| *payload == method)?;
        self.content(behind, size_max)
    }

    #[inline(always)]
    fn content(&mut self, bytes: &'a [u8], size_max: u64) -> Option<Content<'a>> {
        let (content, behind) = assembler::whole_content(
            &self.decoder,
            bytes,
            self.channel,
            size_max,
            self.properties,
        )?;
        self.taken = self.bytes.len() - behind.len();
        self.properties = Some(content.properties);
        Some(content)
    }
}
