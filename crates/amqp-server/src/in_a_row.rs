//! Frames that follow one of their kind on the same channel: a busy client says the same over and over, and what was
//! looked up for the first holds for all.
//!
//! Anything else, and anything faulty, ends the row and is left where it is. Knows frames; not channels' states.

use amqp::{Frame, FrameDecoder, FrameKind, Method};

use crate::assembler::{self, WholeContent};

/// What follows a method frame.
pub(crate) struct Row<'a> {
    decoder: FrameDecoder,
    channel: u16,
    bytes: &'a [u8],
    /// Bytes that belong to the row so far.
    pub(crate) taken: usize,
}

impl<'a> Row<'a> {
    pub(crate) fn new(decoder: FrameDecoder, channel: u16, bytes: &'a [u8]) -> Self {
        Self {
            decoder,
            channel,
            bytes,
            taken: 0,
        }
    }

    #[inline(always)]
    fn method(&self) -> Option<(Frame<'a>, usize)> {
        let (frame, used) = self.decoder.next(self.bytes.get(self.taken..)?).ok()??;
        (frame.kind == FrameKind::Method && frame.channel == self.channel).then_some((frame, used))
    }

    /// The tag of one more ack, and whether it is `multiple`.
    #[inline]
    pub(crate) fn ack(&mut self) -> Option<(u64, bool)> {
        let (frame, used) = self.method()?;
        let ack = Method::ack(frame.payload)?;
        self.taken += used;
        Some((ack.delivery_tag, ack.multiple))
    }

    /// The content of the publish that began the row, then that of each one with the same `method`, as long as they
    /// are whole.
    #[inline(always)]
    pub(crate) fn content(&mut self, method: &[u8], size_max: u64) -> Option<WholeContent<'a>> {
        let mut at = self.taken;
        if at > 0 {
            at += self
                .method()
                .filter(|(frame, _)| frame.payload == method)?
                .1;
        }
        let content =
            assembler::whole_content(&self.decoder, self.bytes.get(at..)?, self.channel, size_max)?;
        self.taken = at + content.used;
        Some(content)
    }
}
