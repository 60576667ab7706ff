//! Reads a *run*: consecutive publishes or acks on one channel.
//!
//! A busy client repeats the same method many times, so the lookups for the first frame can be
//! reused for the whole run. Any other frame, or an invalid one, ends the run and is left for the
//! normal path.

use amqp::{Content, FrameDecoder, FrameKind, Method, Properties};

use crate::assembler;

/// A cursor over the frames that follow the first method frame of a run.
pub(crate) struct FrameRun<'a> {
    decoder: FrameDecoder,
    channel: u16,
    bytes: &'a [u8],
    /// The number of bytes consumed so far.
    pub(crate) consumed: usize,
    /// The properties of the previous message.
    properties: Option<Properties<'a>>,
}

impl<'a> FrameRun<'a> {
    pub(crate) fn new(decoder: FrameDecoder, channel: u16, bytes: &'a [u8]) -> Self {
        Self {
            decoder,
            channel,
            bytes,
            consumed: 0,
            properties: None,
        }
    }

    /// Returns the payload of the next method frame and the bytes after it, without consuming it.
    #[inline(always)]
    fn peek_method(&self) -> Option<(&'a [u8], &'a [u8])> {
        let bytes = self.bytes.get(self.consumed..)?;
        self.decoder
            .next_matching(bytes, FrameKind::Method, self.channel)
    }

    /// Consumes the next frame if it is an ack, and returns its delivery tag and `multiple` flag.
    #[inline]
    pub(crate) fn next_ack(&mut self) -> Option<(u64, bool)> {
        let (payload, behind) = self.peek_method()?;
        let ack = Method::decode_ack(payload)?;
        self.consumed = self.bytes.len() - behind.len();
        Some((ack.delivery_tag, ack.multiple))
    }

    /// Consumes the content of the run's first publish, if it is complete.
    #[inline(always)]
    pub(crate) fn first_content(&mut self, size_max: u64) -> Option<Content<'a>> {
        self.content(self.bytes, size_max)
    }

    /// Consumes the next publish if its method payload equals `method`, and returns its content.
    /// Properties that equal the previous message's are returned as the same slice.
    #[inline(always)]
    pub(crate) fn next_content(&mut self, method: &[u8], size_max: u64) -> Option<Content<'a>> {
        let (_, behind) = self
            .peek_method()
            .filter(|(payload, _)| *payload == method)?;
        self.content(behind, size_max)
    }

    #[inline(always)]
    fn content(&mut self, bytes: &'a [u8], size_max: u64) -> Option<Content<'a>> {
        let (content, behind) = assembler::parse_complete_content(
            &self.decoder,
            bytes,
            self.channel,
            size_max,
            self.properties,
        )?;
        self.consumed = self.bytes.len() - behind.len();
        self.properties = Some(content.properties);
        Some(content)
    }
}
