//! The writer task, which sends a connection's outbox to its socket.
//!
//! It repeatedly swaps out the outbox's buffer and sends it with vectored writes. It also sends a
//! heartbeat when it has written nothing for too long.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Buf;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::time::Instant;

use crate::heartbeat;
use crate::outbox::FrameOutbox;
use crate::write_buffer::WriteBuffer;

/// The idle time after which buffers are freed if heartbeats are off.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Buffers that have held this much are freed after a shorter time. No budget covers an empty buffer,
/// and a client that does not read still lets its socket take megabytes.
const LARGE_BUFFER_BYTES: usize = 32 << 10;
const LARGE_BUFFER_IDLE_TIMEOUT: Duration = Duration::from_millis(50);
/// When the socket has taken nothing for this long, the buffers give up their unused capacity, which
/// no budget covers either.
const STALLED_WRITE_TIMEOUT: Duration = Duration::from_millis(10);

/// Writes until the outbox has ended and is empty, or the socket fails. Calls `on_drained` when a
/// full outbox has dropped below half of `OUTBOX_HIGH_WATER`, so that deliveries resume, and when
/// bytes that are charged to the in-flight budget have been freed.
pub(crate) async fn run<W, F>(
    mut socket: W,
    outbox: Arc<FrameOutbox>,
    heartbeat_s: u16,
    on_drained: F,
) where
    W: AsyncWrite + Unpin,
    F: Fn(),
{
    let silence_max = heartbeat::send_after(heartbeat_s);
    if let Err(error) = write_all(&mut socket, &outbox, silence_max, &on_drained).await {
        outbox.fail(error);
        return;
    }
    // The peer sees the end of the stream after the last frame.
    let _ = socket.shutdown().await;
}

async fn write_all<W, F>(
    socket: &mut W,
    outbox: &FrameOutbox,
    silence_max: Option<Duration>,
    on_drained: &F,
) -> io::Result<()>
where
    W: AsyncWrite + Unpin,
    F: Fn(),
{
    let silence = silence_max.unwrap_or(IDLE_TIMEOUT);
    let mut turn = WriteBuffer::default();
    let mut last_write = Instant::now();
    let mut has_large_buffers = false;
    loop {
        let idle_time = if has_large_buffers {
            LARGE_BUFFER_IDLE_TIMEOUT
        } else {
            silence
        };
        let Ok(more) =
            tokio::time::timeout_at(last_write + idle_time, outbox.wait_for_output()).await
        else {
            // Idle connections hold no buffers.
            turn.release();
            outbox.release_memory();
            if std::mem::take(&mut has_large_buffers) {
                continue;
            }
            if silence_max.is_some() {
                outbox.push_heartbeat();
            }
            last_write = Instant::now();
            continue;
        };
        if !more {
            return socket.flush().await;
        }
        outbox.swap(&mut turn);
        has_large_buffers |= turn.remaining() >= LARGE_BUFFER_BYTES;
        while turn.has_remaining() {
            let count = if has_large_buffers {
                write_or_shrink(socket, outbox, &mut turn).await?
            } else {
                socket.write_buf(&mut turn).await?
            };
            if count == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            if outbox.record_write(count) {
                on_drained();
            }
        }
        socket.flush().await?;
        turn.clear();
        if outbox.record_cleared() {
            on_drained();
        }
        last_write = Instant::now();
    }
}

/// Writes a part of `turn`. Shrinks both buffers if the client makes that wait.
async fn write_or_shrink<W: AsyncWrite + Unpin>(
    socket: &mut W,
    outbox: &FrameOutbox,
    turn: &mut WriteBuffer,
) -> io::Result<usize> {
    // `write_buf` is cancel safe.
    if let Ok(written) = tokio::time::timeout(STALLED_WRITE_TIMEOUT, socket.write_buf(turn)).await {
        return written;
    }
    turn.shrink_to_fit();
    outbox.shrink_to_fit();
    socket.write_buf(turn).await
}
