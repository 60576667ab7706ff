//! The bytes of a connection that were read and not yet understood.
//!
//! One read takes at most [`READ_BYTES_MAX`]; frames are cut from the buffer as slices. The
//! buffer comes with the first bytes, grows while reads fill it and is given back when the peer is
//! quiet, so that an idle connection costs next to nothing. Knows no frames.

use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};

/// Most bytes taken by one read.
pub(crate) const READ_BYTES_MAX: usize = 128 << 10;

/// Capacity for whoever has said something. Smaller than a page: what thousands of connections need for
/// their first words would not come back to the system in pieces between what they keep.
const READ_BYTES_MIN: usize = 512;

/// Most bytes of the first read after a rest; they pass over the stack.
const FIRST_BYTES_MAX: usize = 4 << 10;

/// Whoever says no more between two looks is quiet: heartbeats, mostly.
const QUIET_BYTES: usize = 64;

/// Read bytes that wait to be handled. Bound: one incomplete frame and one read.
#[derive(Debug, Default)]
pub(crate) struct Input {
    bytes: BytesMut,
    /// Room asked for before the next read; doubles while reads come back full. None at rest: no memory is
    /// kept for what is waited for, perhaps for days.
    want: usize,
    /// Read since the last look at how quiet it is.
    recent_bytes: usize,
}

impl Input {
    /// What is there, oldest first.
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Drops `count` handled bytes from the front.
    pub(crate) fn consume(&mut self, count: usize) {
        self.bytes.advance(count);
    }

    /// Reads once. Answers the number of bytes, 0 at the end of the stream. Cancelling the wait
    /// loses nothing.
    ///
    /// # Errors
    /// What the socket says.
    pub(crate) async fn fill(
        &mut self,
        reader: &mut (impl AsyncRead + Unpin),
    ) -> io::Result<usize> {
        self.fill_at_most(reader, READ_BYTES_MAX).await
    }

    /// As [`Input::fill`], of at most so many bytes.
    ///
    /// # Errors
    /// What the socket says.
    pub(crate) async fn fill_at_most(
        &mut self,
        reader: &mut (impl AsyncRead + Unpin),
        bytes_max: usize,
    ) -> io::Result<usize> {
        let want = self.want;
        if want == 0 {
            return self.wake(reader, bytes_max).await;
        }
        self.bytes.reserve(want);
        // `take` bounds the read even where the buffer has more room than was asked for.
        let mut bounded = reader.take(bytes_max as u64);
        let count = bounded.read_buf(&mut self.bytes).await?;
        if count >= want {
            self.want = (want * 2).min(READ_BYTES_MAX);
        }
        self.recent_bytes += count;
        Ok(count)
    }

    /// The first read after a rest.
    async fn wake(
        &mut self,
        reader: &mut (impl AsyncRead + Unpin),
        bytes_max: usize,
    ) -> io::Result<usize> {
        let count = poll_fn(|context| {
            let mut memory = [MaybeUninit::uninit(); FIRST_BYTES_MAX];
            let memory = &mut memory[..bytes_max.min(FIRST_BYTES_MAX)];
            let mut first = ReadBuf::uninit(memory);
            ready!(Pin::new(&mut *reader).poll_read(context, &mut first))?;
            self.bytes.extend_from_slice(first.filled());
            Poll::Ready(io::Result::Ok(first.filled().len()))
        })
        .await?;
        self.want = READ_BYTES_MIN;
        self.recent_bytes += count;
        Ok(count)
    }

    /// Called once in a while: whoever says next to nothing needs no memory. Answers whether the peer is quiet.
    pub(crate) fn rest_if_quiet(&mut self) -> bool {
        let is_quiet = std::mem::take(&mut self.recent_bytes) <= QUIET_BYTES;
        if is_quiet {
            self.rest();
        }
        is_quiet
    }

    /// Gives memory back.
    pub(crate) fn rest(&mut self) {
        self.recent_bytes = 0;
        if self.bytes.is_empty() {
            self.bytes = BytesMut::new();
            self.want = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::AsyncWriteExt;

    use super::*;

    #[tokio::test]
    async fn reads_grow_with_what_comes_and_stay_bounded() {
        let source = vec![7_u8; 3 << 20];
        let mut reader = &source[..];
        let mut input = Input::default();
        let mut total = 0;
        let mut largest = 0;
        loop {
            let count = input.fill(&mut reader).await.unwrap();
            if count == 0 {
                break;
            }
            largest = largest.max(count);
            total += count;
            assert_eq!(input.bytes().len(), count);
            input.consume(count);
        }
        assert_eq!(total, source.len());
        assert!(largest <= READ_BYTES_MAX);
        assert!(largest > READ_BYTES_MIN);
    }

    #[tokio::test]
    async fn a_rest_keeps_unhandled_bytes() {
        let mut reader = &b"abc"[..];
        let mut input = Input::default();
        input.fill(&mut reader).await.unwrap();
        input.consume(1);
        input.rest();
        assert_eq!(input.bytes(), b"bc");
        input.consume(2);
        input.rest();
        assert_eq!(input.bytes(), b"");
    }

    #[tokio::test]
    async fn a_quiet_input_waits_without_memory_and_goes_on_where_it_was() {
        let (mut reader, mut writer) = tokio::io::duplex(64);
        let mut input = Input::default();
        for word in [&b"first"[..], b"second"] {
            input.rest_if_quiet();
            let waited = tokio::time::timeout(Duration::ZERO, input.fill(&mut reader)).await;
            assert!(waited.is_err(), "nothing is there");
            assert_eq!(input.bytes.capacity(), 0);
            assert!(word.len() <= QUIET_BYTES);
            writer.write_all(word).await.unwrap();
            assert_eq!(input.fill(&mut reader).await.unwrap(), word.len());
            assert_eq!(input.bytes(), word);
            input.consume(word.len());
        }
    }
}
