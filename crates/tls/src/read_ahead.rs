//! Reads a busy socket in large pieces. rustls asks for 4 KiB at a time, which would cost a system
//! call for every few messages.

use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

/// The size of one read from a busy socket.
const AHEAD_BYTES: usize = 64 << 10;

/// A socket that reads ahead while it has more input than its reader asks for. It holds no buffer
/// while it waits for input.
#[derive(Debug)]
pub struct ReadAhead<S> {
    socket: S,
    ahead: Vec<u8>,
    /// How much of `ahead` the reader has taken.
    taken: usize,
    /// Whether the last read of the socket got all that it asked for.
    is_busy: bool,
}

impl<S> ReadAhead<S> {
    pub(crate) fn new(socket: S) -> Self {
        Self {
            socket,
            ahead: Vec::new(),
            taken: 0,
            is_busy: false,
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ReadAhead<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.ahead.is_empty() {
            if !std::mem::take(&mut this.is_busy) {
                ready!(Pin::new(&mut this.socket).poll_read(context, buffer))?;
                this.is_busy = buffer.remaining() == 0;
                return Poll::Ready(Ok(()));
            }
            let mut ahead = Vec::with_capacity(AHEAD_BYTES);
            let count = ready!(pin!(this.socket.read_buf(&mut ahead)).poll(context))?;
            (this.ahead, this.is_busy) = (ahead, count >= AHEAD_BYTES);
        }
        let left = &this.ahead[this.taken..];
        let count = left.len().min(buffer.remaining());
        buffer.put_slice(&left[..count]);
        this.taken += count;
        if this.taken == this.ahead.len() {
            (this.ahead, this.taken) = (Vec::new(), 0);
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ReadAhead<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn all_bytes_arrive_in_order_and_no_buffer_stays() {
        for len in [0, 100, 4_096, 4_097, 4_096 + AHEAD_BYTES, 300_000] {
            let sent = Vec::from_iter((0..len).map(|at| (at % 251) as u8));
            let (mut socket, mut received) = (ReadAhead::new(&sent[..]), Vec::new());
            let mut piece = [0; 4_096];
            while let count @ 1.. = socket.read(&mut piece).await.unwrap() {
                received.extend_from_slice(&piece[..count]);
            }
            assert!(received == sent, "{len} bytes");
            assert_eq!(socket.ahead.capacity(), 0);
        }
    }
}
