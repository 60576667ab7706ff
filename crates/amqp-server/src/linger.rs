//! Lingering close: waits for a bounded time so that the peer can receive the server's final
//! frames.
//!
//! If a socket is closed while it has unread input, the kernel resets the connection, and the reset
//! can overtake a close frame. These functions therefore read and discard the peer's input first.

use std::time::Duration;

use amqp::{FrameDecoder, FrameKind};
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::protocol_error::MethodId;
use crate::read_buffer::ReadBuffer;

/// How long to wait for the peer to close its side after the server has closed its own.
pub(crate) const EOF_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a client that sends `connection.close` during the handshake may take to close the
/// socket.
pub(crate) const CLIENT_DISCONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The longest wait for `close-ok`, regardless of the heartbeat interval.
const CLOSE_OK_SECONDS_MAX: u16 = 30;

const CONNECTION_CLOSE: MethodId = MethodId {
    class: 10,
    method: 50,
};
const CONNECTION_CLOSE_OK: MethodId = MethodId {
    class: 10,
    method: 51,
};

/// What the peer sent while the connection was closing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CloseReply {
    /// The peer sent `connection.close-ok`.
    CloseOk,
    /// The peer sent its own `connection.close` and expects `close-ok`.
    Close,
    /// Like `Close`, after messages that were discarded.
    CloseAfterMessages,
    /// The peer disconnected, timed out or sent an invalid frame.
    Nothing,
}

/// Returns how long a peer may take to reply to `connection.close`.
// rabbitmq: the smaller of heartbeat and 30 s
pub(crate) fn close_ok_timeout(heartbeat_s: u16) -> Duration {
    let seconds = match heartbeat_s {
        0 => CLOSE_OK_SECONDS_MAX,
        heartbeat_s => heartbeat_s.min(CLOSE_OK_SECONDS_MAX),
    };
    Duration::from_secs(seconds.into())
}

/// Discards frames until the peer sends `connection.close` or `close-ok`, or `limit` expires.
pub(crate) async fn until_close_ok<R: AsyncRead + Unpin>(
    reader: &mut R,
    input: &mut ReadBuffer,
    decoder: &FrameDecoder,
    limit: Duration,
) -> CloseReply {
    let listen = async {
        let mut has_messages = false;
        loop {
            while let Ok(Some((frame, used))) = decoder.next(input.bytes()) {
                let is_method = frame.kind == FrameKind::Method && frame.channel == 0;
                let method_id = is_method.then(|| MethodId::of(frame.payload));
                has_messages |= matches!(frame.kind, FrameKind::Header | FrameKind::Body);
                input.consume(used);
                match method_id {
                    Some(CONNECTION_CLOSE_OK) => return CloseReply::CloseOk,
                    Some(CONNECTION_CLOSE) if has_messages => {
                        return CloseReply::CloseAfterMessages;
                    }
                    Some(CONNECTION_CLOSE) => return CloseReply::Close,
                    _ => {}
                }
            }
            if decoder.next(input.bytes()).is_err() {
                return CloseReply::Nothing;
            }
            match input.fill(reader).await {
                Ok(0) | Err(_) => return CloseReply::Nothing,
                Ok(_) => {}
            }
        }
    };
    tokio::time::timeout(limit, listen)
        .await
        .unwrap_or(CloseReply::Nothing)
}

/// Discards input until the peer closes its side or `limit` expires.
pub(crate) async fn until_eof<R: AsyncRead + Unpin>(reader: &mut R, limit: Duration) {
    let discard = async {
        let mut sink = [0; 4096];
        while let Ok(1..) = reader.read(&mut sink).await {}
    };
    let _ = tokio::time::timeout(limit, discard).await;
}
