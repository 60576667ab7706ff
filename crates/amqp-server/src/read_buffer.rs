//! The read buffer of a connection: bytes that were received and not yet handled.
//!
//! One read takes at most [`READ_BYTES_MAX`] bytes, and frames are decoded as slices of the buffer.
//! The buffer is allocated when the first bytes arrive, grows while reads fill it, and is freed
//! when the peer is idle. An idle connection therefore uses almost no memory.

use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};

/// The size limit of one read.
pub(crate) const READ_BYTES_MAX: usize = 128 << 10;

/// The initial capacity. It is smaller than a page, because larger buffers for the handshakes of
/// thousands of connections would be freed between long-lived allocations and could not be returned
/// to the system.
const READ_BYTES_MIN: usize = 512;

/// The size limit of the first read after the buffer was freed. That read uses a stack buffer.
const FIRST_READ_BYTES_MAX: usize = 4 << 10;

/// A peer that sends at most this many bytes between two checks is idle. These are mostly
/// heartbeats.
const IDLE_BYTES_MAX: usize = 64;

/// Received bytes that have not been handled yet. They are bounded by one incomplete frame plus one
/// read.
#[derive(Debug, Default)]
pub(crate) struct ReadBuffer {
    bytes: BytesMut,
    /// The capacity to reserve before the next read. It doubles whenever a read fills it. It is 0
    /// while the buffer is freed, so no memory is held during a wait that may last for days.
    reserve_bytes: usize,
    /// The bytes read since the last idle check.
    recent_bytes: usize,
}

impl ReadBuffer {
    /// Returns the unhandled bytes.
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Drops `count` handled bytes from the front.
    pub(crate) fn consume(&mut self, count: usize) {
        self.bytes.advance(count);
    }

    /// Reads once and returns the number of bytes, or 0 at the end of the stream. This method is
    /// cancel safe.
    ///
    /// # Errors
    /// The read fails.
    pub(crate) async fn fill(
        &mut self,
        reader: &mut (impl AsyncRead + Unpin),
    ) -> io::Result<usize> {
        self.fill_at_most(reader, READ_BYTES_MAX).await
    }

    /// Like [`ReadBuffer::fill`], but reads at most `bytes_max` bytes.
    ///
    /// # Errors
    /// The read fails.
    pub(crate) async fn fill_at_most(
        &mut self,
        reader: &mut (impl AsyncRead + Unpin),
        bytes_max: usize,
    ) -> io::Result<usize> {
        let want = self.reserve_bytes;
        if want == 0 {
            return self.first_read(reader, bytes_max).await;
        }
        self.bytes.reserve(want);
        // `take` bounds the read even if the buffer has more capacity than was reserved.
        let mut bounded = reader.take(bytes_max as u64);
        let count = bounded.read_buf(&mut self.bytes).await?;
        if count >= want {
            self.reserve_bytes = (want * 2).min(READ_BYTES_MAX);
        }
        self.recent_bytes += count;
        Ok(count)
    }

    /// Performs the first read after the buffer was freed. Allocates only once bytes have arrived.
    async fn first_read(
        &mut self,
        reader: &mut (impl AsyncRead + Unpin),
        bytes_max: usize,
    ) -> io::Result<usize> {
        let count = poll_fn(|context| {
            let mut memory = [MaybeUninit::uninit(); FIRST_READ_BYTES_MAX];
            let memory = &mut memory[..bytes_max.min(FIRST_READ_BYTES_MAX)];
            let mut first = ReadBuf::uninit(memory);
            ready!(Pin::new(&mut *reader).poll_read(context, &mut first))?;
            self.bytes.extend_from_slice(first.filled());
            Poll::Ready(io::Result::Ok(first.filled().len()))
        })
        .await?;
        self.reserve_bytes = READ_BYTES_MIN;
        self.recent_bytes += count;
        Ok(count)
    }

    /// Frees the buffer if the peer has sent almost nothing since the last call. Returns whether
    /// the peer is idle. Call this periodically.
    pub(crate) fn release_if_idle(&mut self) -> bool {
        let is_quiet = std::mem::take(&mut self.recent_bytes) <= IDLE_BYTES_MAX;
        if is_quiet {
            self.release_memory();
        }
        is_quiet
    }

    /// Frees the buffer unless it has unhandled bytes.
    pub(crate) fn release_memory(&mut self) {
        self.recent_bytes = 0;
        if self.bytes.is_empty() {
            self.bytes = BytesMut::new();
            self.reserve_bytes = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::AsyncWriteExt;

    use super::*;

    #[tokio::test]
    async fn read_size_grows_with_the_input_and_stays_bounded() {
        let source = vec![7_u8; 3 << 20];
        let mut reader = &source[..];
        let mut input = ReadBuffer::default();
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
        let mut input = ReadBuffer::default();
        input.fill(&mut reader).await.unwrap();
        input.consume(1);
        input.release_memory();
        assert_eq!(input.bytes(), b"bc");
        input.consume(2);
        input.release_memory();
        assert_eq!(input.bytes(), b"");
    }

    #[tokio::test]
    async fn idle_input_frees_its_buffer_and_resumes_where_it_was() {
        let (mut reader, mut writer) = tokio::io::duplex(64);
        let mut input = ReadBuffer::default();
        for data in [&b"first"[..], b"second"] {
            input.release_if_idle();
            let waited = tokio::time::timeout(Duration::ZERO, input.fill(&mut reader)).await;
            assert!(waited.is_err(), "nothing is there");
            assert_eq!(input.bytes.capacity(), 0);
            assert!(data.len() <= IDLE_BYTES_MAX);
            writer.write_all(data).await.unwrap();
            assert_eq!(input.fill(&mut reader).await.unwrap(), data.len());
            assert_eq!(input.bytes(), data);
            input.consume(data.len());
        }
    }
}
