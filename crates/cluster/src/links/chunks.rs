//! A sequence of bytes whose large parts are shared instead of copied. It holds a frame that is
//! being built, or the frames of one write.

use std::io::{self, IoSlice};

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncWrite, AsyncWriteExt};

/// A smaller part is copied, which is cheaper than sharing it.
const SHARED_BYTES_MIN: usize = 4 << 10;

#[derive(Default)]
pub(crate) struct Chunks {
    complete: Vec<Bytes>,
    /// The copied bytes that follow `complete`.
    tail: BytesMut,
}

impl Chunks {
    pub(super) fn with_capacity(copied_bytes: usize) -> Self {
        Self {
            complete: Vec::new(),
            tail: BytesMut::with_capacity(copied_bytes),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.complete.is_empty() && self.tail.is_empty()
    }

    /// Appends a copy of the bytes.
    pub(crate) fn copy(&mut self, bytes: &[u8]) {
        self.tail.extend_from_slice(bytes);
    }

    /// Appends the bytes, without a copy if they are large.
    pub(crate) fn share(&mut self, bytes: &Bytes) {
        if bytes.len() < SHARED_BYTES_MIN {
            return self.copy(bytes);
        }
        self.end_tail();
        self.complete.push(bytes.clone());
    }

    /// Returns the parts in order. None of them is empty.
    pub(crate) fn into_parts(mut self) -> Vec<Bytes> {
        self.end_tail();
        self.complete
    }

    /// Writes and removes all bytes.
    pub(super) async fn write_to(&mut self, out: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        if self.complete.is_empty() {
            out.write_all(&self.tail).await?;
        } else {
            self.write_vectored(out).await?;
        }
        self.complete.clear();
        self.tail.clear();
        out.flush().await
    }

    async fn write_vectored(&self, out: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        let parts = self.complete.iter().map(|part| &part[..]);
        let tail = Some(&self.tail[..]).filter(|tail| !tail.is_empty());
        let mut slices = Vec::from_iter(parts.chain(tail).map(IoSlice::new));
        let mut rest = &mut slices[..];
        while !rest.is_empty() {
            match out.write_vectored(rest).await? {
                0 => return Err(io::ErrorKind::WriteZero.into()),
                written => IoSlice::advance_slices(&mut rest, written),
            }
        }
        Ok(())
    }

    fn end_tail(&mut self) {
        if !self.tail.is_empty() {
            self.complete.push(self.tail.split().freeze());
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    fn filled(large: &Bytes) -> Chunks {
        let mut chunks = Chunks::default();
        chunks.copy(b"a");
        chunks.share(&Bytes::from_static(b"b"));
        chunks.share(large);
        chunks.share(large);
        chunks.copy(b"c");
        chunks
    }

    #[tokio::test]
    async fn large_parts_are_shared_and_partial_writes_keep_the_order() {
        let large = Bytes::from_iter((0..SHARED_BYTES_MIN).map(|at| at as u8));
        let parts = filled(&large).into_parts();
        assert_eq!(parts, [&b"ab"[..], &large, &large, b"c"]);
        assert_eq!(parts[1].as_ptr(), large.as_ptr());

        let (mut near, mut far) = tokio::io::duplex(100);
        let (mut chunks, mut received) = (filled(&large), vec![0; parts.concat().len()]);
        let (written, read) =
            tokio::join!(chunks.write_to(&mut near), far.read_exact(&mut received));
        assert!(written.is_ok() && read.is_ok() && chunks.is_empty());
        assert_eq!(received, parts.concat());
    }
}
