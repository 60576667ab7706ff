//! One AMQP connection: buffered I/O, frame decoding and synchronous calls.
//!
//! The owner either appends frames to `out`, polls, and takes frames from `input`, or it makes one
//! call and awaits the reply. This module handles heartbeats and the closing of channels and
//! connections. It does not interpret other traffic on a channel.

use std::future::poll_fn;
use std::task::{Context, Poll};
use std::time::Duration;

use amqp::protocol::{AMQPClass, channel, connection};
use amqp::{
    Frame, FrameDecoder, FrameEncoder, FrameKind, HEARTBEAT_FRAME, Method, OtherMethod, Table,
    encode_method, encode_method_with_table,
};

use crate::error::ClientError;
use crate::handshake::{ServerIdentity, Tuning};
use crate::socket::Socket;

/// The most bytes in one write, and roughly the most that are buffered for writing.
pub const WRITE_BYTES_MAX: usize = 128 * 1024;
/// The frame size limit until `connection.tune`.
const FRAME_BYTES_BEFORE_TUNING: u32 = 131_072;
const REPLY_SECONDS_MAX: u64 = 60;
const CLOSE_SECONDS_MAX: u64 = 5;
const REPLY_SUCCESS: u16 = 200;
/// The calls of [`Connection::heartbeat_tick`] in two heartbeat intervals.
const SILENT_TICKS_MAX: u32 = 8;

/// An open connection to a broker.
pub struct Connection {
    socket: Socket,
    /// Bytes that have been read and not decoded yet.
    pub input: ReadBuffer,
    /// Encoded frames that have not been written yet.
    pub out: Vec<u8>,
    written: usize,
    flush_due: bool,
    /// Encodes messages for the negotiated frame size.
    pub encoder: FrameEncoder,
    /// What the broker has said about itself.
    pub server: ServerIdentity,
    /// The properties of `connection.start`.
    pub server_properties: Table,
    heartbeat_seconds: u64,
    channel_max: u16,
    /// The negotiated frame size.
    pub frame_bytes_max: usize,
    /// The heartbeat ticks since the last read.
    silent_ticks: u32,
}

/// The read buffer, from which complete frames are decoded.
pub struct ReadBuffer {
    bytes: Vec<u8>,
    start: usize,
    end: usize,
    decoder: FrameDecoder,
}

impl ReadBuffer {
    fn new(frame_bytes_max: u32) -> Self {
        let decoder = FrameDecoder::new(frame_bytes_max);
        Self {
            bytes: vec![0; decoder.buffer_bytes_max()],
            start: 0,
            end: 0,
            decoder,
        }
    }

    /// Returns the next complete frame, if one is buffered.
    #[inline(always)]
    pub fn next_frame(&mut self) -> Result<Option<Frame<'_>>, ClientError> {
        let unread = &self.bytes[self.start..self.end];
        let Some((frame, consumed)) = self.decoder.next(unread)? else {
            return Ok(None);
        };
        self.start += consumed;
        Ok(Some(frame))
    }

    fn unread(&self) -> &[u8] {
        &self.bytes[self.start..self.end]
    }

    /// Moves the unread bytes to the front and returns the free space after them. The buffer is
    /// large enough for at least one complete frame.
    fn spare_capacity(&mut self) -> &mut [u8] {
        if self.start > 0 {
            self.bytes.copy_within(self.start..self.end, 0);
            self.end -= self.start;
            self.start = 0;
        }
        &mut self.bytes[self.end..]
    }
}

impl Connection {
    pub(crate) fn unopened(link: Socket) -> Self {
        Self {
            socket: link,
            input: ReadBuffer::new(FRAME_BYTES_BEFORE_TUNING),
            out: Vec::with_capacity(WRITE_BYTES_MAX / 8),
            written: 0,
            flush_due: false,
            encoder: FrameEncoder::new(FRAME_BYTES_BEFORE_TUNING),
            server: ServerIdentity::default(),
            server_properties: Table::new(),
            heartbeat_seconds: 0,
            channel_max: 0,
            frame_bytes_max: FRAME_BYTES_BEFORE_TUNING as usize,
            silent_ticks: 0,
        }
    }

    pub(crate) fn apply_tuning(&mut self, tuned: Tuning) {
        self.encoder = FrameEncoder::new(tuned.frame_bytes_max);
        self.heartbeat_seconds = u64::from(tuned.heartbeat_seconds);
        self.channel_max = tuned.channel_max;
        self.frame_bytes_max = tuned.frame_bytes_max as usize;
    }

    /// Returns how many channels the broker allows on this connection.
    pub fn channels_max(&self) -> u16 {
        if self.channel_max == 0 {
            u16::MAX
        } else {
            self.channel_max
        }
    }

    /// Returns whether all appended frames have been written and flushed.
    pub fn is_flushed(&self) -> bool {
        self.out.is_empty() && !self.flush_due
    }

    /// Writes pending output and, if `may_read`, reads available input. Ready if any I/O happened.
    pub fn poll_io(
        &mut self,
        cx: &mut Context<'_>,
        may_read: bool,
    ) -> Poll<Result<(), ClientError>> {
        let wrote = self.poll_out(cx)?;
        let read = may_read && self.poll_in(cx)?;
        if wrote || read {
            Poll::Ready(Ok(()))
        } else {
            Poll::Pending
        }
    }

    fn poll_out(&mut self, cx: &mut Context<'_>) -> Result<bool, ClientError> {
        let mut wrote = false;
        if self.written < self.out.len() {
            let end = self.out.len().min(self.written + WRITE_BYTES_MAX);
            match self.socket.poll_write(cx, &self.out[self.written..end]) {
                Poll::Ready(Ok(0)) => return Err(ClientError::Dropped),
                Poll::Ready(Ok(bytes)) => {
                    self.written += bytes;
                    wrote = true;
                }
                Poll::Ready(Err(error)) => return Err(self.close_reason_or(cx, error.into())),
                Poll::Pending => return Ok(false),
            }
            if self.written == self.out.len() {
                self.out.clear();
                self.written = 0;
                self.flush_due = true;
            }
        }
        if self.flush_due && self.socket.poll_flush(cx)?.is_ready() {
            self.flush_due = false;
            wrote = true;
        }
        Ok(wrote)
    }

    fn poll_in(&mut self, cx: &mut Context<'_>) -> Result<bool, ClientError> {
        let room = self.input.spare_capacity();
        if room.is_empty() {
            return Ok(false);
        }
        match self.socket.poll_read(cx, room) {
            Poll::Ready(Ok(0)) => Err(ClientError::Dropped),
            Poll::Ready(Ok(bytes)) => {
                self.input.end += bytes;
                self.silent_ticks = 0;
                Ok(true)
            }
            Poll::Ready(Err(error)) => Err(error.into()),
            Poll::Pending => Ok(false),
        }
    }

    /// Returns the broker's close reason if one can still be read, and otherwise the write error. A
    /// closing broker may stop reading while we are still writing, and its reason is more useful
    /// than a broken pipe.
    fn close_reason_or(&mut self, cx: &mut Context<'_>, error: ClientError) -> ClientError {
        while let Ok(true) = self.poll_in(cx) {
            while let Ok(Some(frame)) = self.input.next_frame() {
                if let Some(closed) = close_error(&frame) {
                    return closed;
                }
            }
        }
        error
    }

    /// Sends a heartbeat, and fails if nothing was received for two heartbeat intervals. Call this
    /// every `heartbeat_tick_period`.
    pub fn heartbeat_tick(&mut self) -> Result<(), ClientError> {
        if self.heartbeat_seconds == 0 {
            return Ok(());
        }
        self.silent_ticks += 1;
        if self.silent_ticks > SILENT_TICKS_MAX {
            let seconds = 2 * self.heartbeat_seconds;
            return Err(ClientError::HeartbeatTimeout { seconds });
        }
        if self.out.is_empty() {
            self.out.extend_from_slice(&HEARTBEAT_FRAME);
        }
        Ok(())
    }

    /// Forgets how long the broker has been silent. Call this before a tick while the owner is not
    /// reading, because the broker's heartbeats are then not seen.
    pub fn reset_silence(&mut self) {
        self.silent_ticks = 0;
    }

    /// Returns a quarter of the heartbeat interval; `None` if heartbeats are off.
    pub fn heartbeat_tick_period(&self) -> Option<Duration> {
        (self.heartbeat_seconds > 0).then(|| Duration::from_millis(self.heartbeat_seconds * 250))
    }

    /// Sends a method and waits for the reply.
    pub async fn call(
        &mut self,
        channel: u16,
        question: &AMQPClass,
    ) -> Result<OtherMethod, ClientError> {
        encode_method(&mut self.out, channel, question);
        self.wait_for_reply(channel, &format!("{question:?}")).await
    }

    /// Like [`Connection::call`], for a method that has a table argument.
    pub async fn call_with_table(
        &mut self,
        channel: u16,
        question: &AMQPClass,
        table: &Table,
    ) -> Result<OtherMethod, ClientError> {
        encode_method_with_table(&mut self.out, channel, question, table);
        self.wait_for_reply(channel, &format!("{question:?}")).await
    }

    /// Flushes the output, then waits for the next reply on the channel. `question` names the
    /// request in a timeout error.
    pub(crate) async fn wait_for_reply(
        &mut self,
        channel: u16,
        question: &str,
    ) -> Result<OtherMethod, ClientError> {
        let limit = Duration::from_secs(REPLY_SECONDS_MAX);
        tokio::time::timeout(limit, self.next_reply(channel))
            .await
            .map_err(|_elapsed| ClientError::ReplyTimeout {
                question: question.to_owned(),
                seconds: REPLY_SECONDS_MAX,
            })?
    }

    async fn next_reply(&mut self, channel: u16) -> Result<OtherMethod, ClientError> {
        loop {
            if self.input.unread().starts_with(b"AMQP") {
                let answer = String::from_utf8_lossy(self.input.unread()).into_owned();
                return Err(ClientError::OtherProtocol { answer });
            }
            while let Some(frame) = self.input.next_frame()? {
                if frame.kind != FrameKind::Method {
                    continue;
                }
                if let Some(closed) = close_error(&frame) {
                    acknowledge_close(&mut self.out, &closed);
                    self.flush().await;
                    return Err(closed);
                }
                if frame.channel != channel {
                    continue;
                }
                if let Method::Other(other) = Method::decode(frame.payload)?
                    && !is_notification(&other.call)
                {
                    return Ok(*other);
                }
            }
            poll_fn(|cx| self.poll_io(cx, true)).await?;
        }
    }

    /// Writes pending output, giving up on a socket error or after a timeout.
    async fn flush(&mut self) {
        let flushed = poll_fn(|cx| match self.poll_out(cx) {
            Ok(_) if self.is_flushed() => Poll::Ready(()),
            Ok(true) => {
                cx.waker().wake_by_ref();
                Poll::Pending
            }
            Ok(false) => Poll::Pending,
            Err(_gone) => Poll::Ready(()),
        });
        let limit = Duration::from_secs(CLOSE_SECONDS_MAX);
        let _sent_or_given_up = tokio::time::timeout(limit, flushed).await;
    }

    /// Opens the channel with this number.
    pub async fn open_channel(&mut self, channel: u16) -> Result<(), ClientError> {
        let open = AMQPClass::Channel(channel::AMQPMethod::Open(channel::Open {}));
        match self.call(channel, &open).await?.call {
            AMQPClass::Channel(channel::AMQPMethod::OpenOk(_)) => Ok(()),
            other => Err(ClientError::unexpected(
                format!("{other:?}"),
                "channel.open-ok",
            )),
        }
    }

    /// Sends `connection.close` and waits a limited time for the reply.
    pub async fn close(mut self) -> Result<(), ClientError> {
        let close = connection::Close {
            reply_code: REPLY_SUCCESS,
            reply_text: "finished".into(),
            class_id: 0,
            method_id: 0,
        };
        let close = AMQPClass::Connection(connection::AMQPMethod::Close(close));
        encode_method(&mut self.out, 0, &close);
        let limit = Duration::from_secs(CLOSE_SECONDS_MAX);
        let closed = tokio::time::timeout(limit, self.next_reply(0));
        match closed.await {
            Ok(answer) => answer.map(drop),
            Err(_elapsed) => Err(ClientError::ReplyTimeout {
                question: "connection.close".to_owned(),
                seconds: CLOSE_SECONDS_MAX,
            }),
        }
    }
}

/// Returns the corresponding error if the frame is `connection.close` or `channel.close`.
#[inline(always)]
pub fn close_error(frame: &Frame<'_>) -> Option<ClientError> {
    const CONNECTION_CLOSE: (u16, u16) = (10, 50);
    const CHANNEL_CLOSE: (u16, u16) = (20, 40);
    if frame.kind != FrameKind::Method {
        return None;
    }
    // Check the ids first, so that other methods are not decoded twice.
    let ids = Method::ids(frame.payload)?;
    if ids != CONNECTION_CLOSE && ids != CHANNEL_CLOSE {
        return None;
    }
    read_close(frame)
}

#[cold]
fn read_close(frame: &Frame<'_>) -> Option<ClientError> {
    let Ok(Method::Other(other)) = Method::decode(frame.payload) else {
        return None;
    };
    match other.call {
        AMQPClass::Connection(connection::AMQPMethod::Close(close)) => {
            Some(ClientError::ConnectionClosed {
                code: close.reply_code,
                text: close.reply_text.as_str().to_owned(),
            })
        }
        AMQPClass::Channel(channel::AMQPMethod::Close(close)) => Some(ClientError::ChannelClosed {
            channel: frame.channel,
            code: close.reply_code,
            text: close.reply_text.as_str().to_owned(),
        }),
        _ => None,
    }
}

/// Appends the `close-ok` for a close that the broker sent.
pub fn acknowledge_close(out: &mut Vec<u8>, closed: &ClientError) {
    match closed {
        ClientError::ConnectionClosed { .. } => {
            let ok = connection::AMQPMethod::CloseOk(connection::CloseOk {});
            encode_method(out, 0, &AMQPClass::Connection(ok));
        }
        ClientError::ChannelClosed { channel, .. } => {
            let ok = channel::AMQPMethod::CloseOk(channel::CloseOk {});
            encode_method(out, *channel, &AMQPClass::Channel(ok));
        }
        _ => {}
    }
}

/// Returns whether the method is an unsolicited notification rather than a reply.
fn is_notification(call: &AMQPClass) -> bool {
    matches!(
        call,
        AMQPClass::Connection(
            connection::AMQPMethod::Blocked(_) | connection::AMQPMethod::Unblocked(_)
        ) | AMQPClass::Channel(channel::AMQPMethod::Flow(_))
    )
}
