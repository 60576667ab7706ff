//! Reads and writes one method at a time on a socket during the handshake.

use std::io;

use amqp::protocol::{AMQPClass, connection};
use amqp::{FrameDecoder, FrameError, FrameKind, Method, MethodError, ProtocolHeader, Table};
use auth::backend::oauth2::TOKEN_BYTES_MAX;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::HandshakeError;
use crate::read_buffer::ReadBuffer;

/// The frame size limit before `tune-ok`, not counting an access token.
// rabbitmq: frames over 8192 bytes before tuning end the connection
const FRAME_SIZE_UNTUNED: u32 = 8192;

/// Limits how many handshakes of the process hold a frame above [`FRAME_SIZE_UNTUNED`], so that
/// clients without a login cannot take much memory. The others wait, and are not read meanwhile.
static LARGE_FRAMES: Semaphore = Semaphore::const_new(512);

/// Both halves of a socket and its read buffer, until the handshake is complete.
pub(super) struct HandshakeTransport<R, W> {
    pub(super) reader: R,
    pub(super) writer: W,
    pub(super) input: ReadBuffer,
    pub(super) decoder: FrameDecoder,
    /// Kept until the handshake ends, because the buffer keeps its size.
    large_frame: Option<SemaphorePermit<'static>>,
}

impl<R: AsyncRead + Unpin, W: AsyncWrite + Unpin> HandshakeTransport<R, W> {
    pub(super) fn new(reader: R, writer: W, accepts_tokens: bool) -> Self {
        let token_bytes = if accepts_tokens { TOKEN_BYTES_MAX } else { 0 };
        Self {
            reader,
            writer,
            input: ReadBuffer::default(),
            decoder: FrameDecoder::new(FRAME_SIZE_UNTUNED + token_bytes as u32),
            large_frame: None,
        }
    }

    /// Waits for the client's first bytes, and keeps them.
    pub(super) async fn wait_for_data(&mut self) -> Result<(), HandshakeError> {
        self.fill().await.map_err(HandshakeError::NoData)
    }

    /// Reads the eight-byte protocol header.
    pub(super) async fn read_protocol_header(&mut self) -> Result<ProtocolHeader, HandshakeError> {
        loop {
            if let Some(header) = ProtocolHeader::parse(self.input.bytes()) {
                self.input.consume(amqp::PROTOCOL_HEADER.len());
                return Ok(header);
            }
            self.fill().await?;
        }
    }

    /// Reads the next method on channel 0 and its table. Skips heartbeats.
    pub(super) async fn read_method(
        &mut self,
    ) -> Result<(connection::AMQPMethod, Table), HandshakeError> {
        loop {
            let cut = self.decoder.next(self.input.bytes());
            let cut = cut.map_err(|error| HandshakeError::Protocol(error.explanation()))?;
            let Some((frame, used)) = cut else {
                self.admit_large_frame().await;
                self.fill().await?;
                continue;
            };
            if frame.kind == FrameKind::Heartbeat {
                self.input.consume(used);
                continue;
            }
            if frame.kind != FrameKind::Method || frame.channel != 0 {
                return Err(HandshakeError::UnexpectedFrame(FrameError::unexpected(
                    &frame,
                )));
            }
            let method = connection_method(frame.payload)?;
            self.input.consume(used);
            return Ok(method);
        }
    }

    /// Waits for a permit if the incomplete frame in the buffer is a large one.
    async fn admit_large_frame(&mut self) {
        let usual = FrameDecoder::new(FRAME_SIZE_UNTUNED);
        if self.large_frame.is_none() && usual.frame_bytes(self.input.bytes()).is_err() {
            self.large_frame = LARGE_FRAMES.acquire().await.ok();
        }
    }

    async fn fill(&mut self) -> io::Result<()> {
        match self.input.fill(&mut self.reader).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }

    pub(super) async fn send_method(&mut self, method: &AMQPClass) -> io::Result<()> {
        self.send(&super::frame(method)).await
    }

    pub(super) async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.writer.write_all(bytes).await?;
        self.writer.flush().await
    }

    /// Shuts down the write side of the socket.
    pub(super) async fn shutdown(&mut self) {
        let _ = self.writer.shutdown().await;
    }
}

fn connection_method(payload: &[u8]) -> Result<(connection::AMQPMethod, Table), HandshakeError> {
    let method = Method::decode(payload);
    let method = method.map_err(|error| HandshakeError::Protocol(describe(error, payload)))?;
    if let Method::Other(other) = method
        && let AMQPClass::Connection(method) = other.call
    {
        return Ok((method, other.table));
    }
    Err(HandshakeError::Protocol(
        "expected a method of class 'connection' during the handshake".into(),
    ))
}

/// Returns the log text for a method that cannot be decoded. It names the nesting limit if that is
/// the cause.
fn describe(error: MethodError, payload: &[u8]) -> String {
    let explanation = error.explanation(0, payload);
    match error {
        MethodError::Malformed { .. } if !explanation.is_empty() => {
            format!("{error}: {explanation}")
        }
        _ => error.to_string(),
    }
}
