//! A test client that can send any bytes, valid or not.

use std::assert_matches;
use std::time::Duration;

use amqp::protocol::{AMQPClass, basic, channel, connection, queue};
use amqp::protocol_types::{LongString, ShortString};
use amqp::{
    BasicPublish, Content, FrameDecoder, FrameEncoder, FrameKind, Method, Properties, Table, Value,
    encode_method, encode_method_with_table,
};
use bytes::{Buf, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

/// A test that waits longer than this for a byte is considered hung.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// What the client received from the server, with message contents assembled.
#[derive(Debug, PartialEq)]
pub(super) enum Received {
    Method(u16, AMQPClass),
    Deliver {
        channel: u16,
        consumer_tag: String,
        delivery_tag: u64,
        redelivered: bool,
        body: Vec<u8>,
    },
    GetOk {
        channel: u16,
        delivery_tag: u64,
        message_count: u32,
        body: Vec<u8>,
    },
    Return {
        channel: u16,
        code: u16,
        text: String,
        body: Vec<u8>,
    },
    Ack {
        channel: u16,
        delivery_tag: u64,
        multiple: bool,
    },
    Nack {
        channel: u16,
        delivery_tag: u64,
        multiple: bool,
    },
    Heartbeat,
    End,
}

/// A `connection.close` or `channel.close` that the server sent.
#[derive(Debug, PartialEq)]
pub(super) struct Closed {
    pub(super) channel: u16,
    pub(super) code: u16,
    pub(super) text: String,
    pub(super) at: (u16, u16),
}

pub(super) struct Client {
    stream: DuplexStream,
    input: BytesMut,
    pub(super) frame_max: u32,
    write_failed: bool,
}

impl Client {
    pub(super) fn new(stream: DuplexStream) -> Self {
        Self {
            stream,
            input: BytesMut::new(),
            frame_max: 131_072,
            write_failed: false,
        }
    }

    /// Sends bytes. It does not panic if the server has disconnected: the test detects that by
    /// reading.
    pub(super) async fn send(&mut self, bytes: &[u8]) {
        self.write_failed |= self.stream.write_all(bytes).await.is_err();
    }

    /// Returns whether a write has failed.
    pub(super) fn has_write_failed(&self) -> bool {
        self.write_failed
    }

    /// Shuts down the client's write side.
    pub(super) async fn end(&mut self) {
        self.stream.shutdown().await.expect("a pipe ends");
    }

    pub(super) async fn send_method(&mut self, channel: u16, method: AMQPClass) {
        let mut bytes = Vec::new();
        encode_method(&mut bytes, channel, &method);
        self.send(&bytes).await;
    }

    /// Sends `basic.publish` to the default exchange.
    pub(super) async fn publish(&mut self, channel: u16, queue: &str, body: &[u8]) {
        let bytes = self.publish_bytes(channel, queue, false, body);
        self.send(&bytes).await;
    }

    /// Returns the frames of a publish to the default exchange.
    pub(super) fn publish_bytes(
        &self,
        channel: u16,
        queue: &str,
        mandatory: bool,
        body: &[u8],
    ) -> Vec<u8> {
        let mut bytes = Vec::new();
        let publish = BasicPublish {
            exchange: "",
            routing_key: queue,
            mandatory,
            immediate: false,
        };
        let content = Content {
            properties: Properties::empty(),
            body,
        };
        FrameEncoder::new(self.frame_max).publish(&mut bytes, channel, &publish, content);
        bytes
    }

    /// Reads `count` bytes, or fewer if the stream ends.
    pub(super) async fn bytes(&mut self, count: usize) -> Vec<u8> {
        while self.input.len() < count && self.fill().await {}
        let count = count.min(self.input.len());
        self.input.split_to(count).to_vec()
    }

    async fn fill(&mut self) -> bool {
        let read = self.stream.read_buf(&mut self.input);
        let count = tokio::time::timeout(READ_TIMEOUT, read)
            .await
            .expect("the server says something");
        matches!(count, Ok(1..))
    }

    async fn frame(&mut self) -> Option<(FrameKind, u16, Vec<u8>)> {
        let decoder = FrameDecoder::new(0);
        loop {
            let cut = decoder
                .next(&self.input)
                .expect("the server sends good frames");
            if let Some((frame, used)) = cut {
                let frame = (frame.kind, frame.channel, frame.payload.to_vec());
                self.input.advance(used);
                return Some(frame);
            }
            if !self.fill().await {
                assert!(self.input.is_empty(), "the stream ends within a frame");
                return None;
            }
        }
    }

    async fn body(&mut self, channel: u16) -> Vec<u8> {
        let (kind, on, payload) = self.frame().await.expect("a content header");
        assert_eq!((kind, on), (FrameKind::Header, channel));
        let size = u64::from_be_bytes(payload[4..12].try_into().expect("eight octets")) as usize;
        let mut body = Vec::new();
        while body.len() < size {
            let (kind, on, payload) = self.frame().await.expect("a body");
            assert_eq!((kind, on), (FrameKind::Body, channel));
            assert!(payload.len() + 8 <= self.frame_max as usize);
            body.extend(payload);
        }
        assert_eq!(body.len(), size);
        body
    }

    /// Receives the next method, message or heartbeat, or the end of the stream.
    pub(super) async fn receive(&mut self) -> Received {
        let Some((kind, channel, payload)) = self.frame().await else {
            return Received::End;
        };
        if kind == FrameKind::Heartbeat {
            return Received::Heartbeat;
        }
        assert_eq!(kind, FrameKind::Method);
        match Method::decode(&payload).expect("the server sends good methods") {
            Method::BasicDeliver(deliver) => Received::Deliver {
                channel,
                consumer_tag: deliver.consumer_tag.to_owned(),
                delivery_tag: deliver.delivery_tag,
                redelivered: deliver.redelivered,
                body: self.body(channel).await,
            },
            Method::BasicGetOk(got) => Received::GetOk {
                channel,
                delivery_tag: got.delivery_tag,
                message_count: got.message_count,
                body: self.body(channel).await,
            },
            Method::BasicReturn(returned) => Received::Return {
                channel,
                code: returned.reply_code,
                text: returned.reply_text.to_owned(),
                body: self.body(channel).await,
            },
            Method::BasicAck(ack) => Received::Ack {
                channel,
                delivery_tag: ack.delivery_tag,
                multiple: ack.multiple,
            },
            Method::BasicNack(nack) => Received::Nack {
                channel,
                delivery_tag: nack.delivery_tag,
                multiple: nack.multiple,
            },
            Method::Other(other) => Received::Method(channel, other.call),
            other => panic!("a server does not send {other:?}"),
        }
    }

    /// Receives a method, which must be on this channel.
    pub(super) async fn method(&mut self, channel: u16) -> AMQPClass {
        match self.receive().await {
            Received::Method(on, method) if on == channel => method,
            other => panic!("a method on channel {channel} is due, not {other:?}"),
        }
    }

    /// Receives a method, which must be a close.
    pub(super) async fn closed(&mut self) -> Closed {
        match self.receive().await {
            Received::Method(
                channel,
                AMQPClass::Connection(connection::AMQPMethod::Close(close)),
            ) => Closed {
                channel,
                code: close.reply_code,
                text: close.reply_text.to_string(),
                at: (close.class_id, close.method_id),
            },
            Received::Method(channel, AMQPClass::Channel(channel::AMQPMethod::Close(close))) => {
                Closed {
                    channel,
                    code: close.reply_code,
                    text: close.reply_text.to_string(),
                    at: (close.class_id, close.method_id),
                }
            }
            other => panic!("a close is due, not {other:?}"),
        }
    }

    /// Performs the handshake and accepts the server's offer unchanged.
    pub(super) async fn handshake(&mut self) {
        let tune = self
            .log_in("PLAIN", b"\0guest\0guest", &capabilities())
            .await;
        self.tune_ok(tune.channel_max, tune.frame_max, tune.heartbeat)
            .await;
        self.open_vhost("/").await;
        let opened = self.method(0).await;
        assert_matches!(
            opened,
            AMQPClass::Connection(connection::AMQPMethod::OpenOk(_))
        );
    }

    /// Sends the protocol header and the login, and returns the server's `connection.tune`.
    pub(super) async fn log_in(
        &mut self,
        mechanism: &str,
        response: &[u8],
        properties: &Table,
    ) -> connection::Tune {
        self.start_ok(mechanism, response, properties).await;
        match self.method(0).await {
            AMQPClass::Connection(connection::AMQPMethod::Tune(tune)) => tune,
            other => panic!("connection.tune is due, not {other:?}"),
        }
    }

    /// Sends the protocol header and the login.
    pub(super) async fn start_ok(&mut self, mechanism: &str, response: &[u8], properties: &Table) {
        self.send(&amqp::PROTOCOL_HEADER).await;
        let start = self.method(0).await;
        assert_matches!(
            start,
            AMQPClass::Connection(connection::AMQPMethod::Start(_))
        );
        let start_ok = connection::StartOk {
            mechanism: mechanism.into(),
            response: LongString::from(response.to_vec()),
            locale: "en_US".into(),
            ..connection::StartOk::default()
        };
        let method = AMQPClass::Connection(connection::AMQPMethod::StartOk(start_ok));
        let mut bytes = Vec::new();
        encode_method_with_table(&mut bytes, 0, &method, properties);
        self.send(&bytes).await;
    }

    pub(super) async fn tune_ok(&mut self, channel_max: u16, frame_max: u32, heartbeat: u16) {
        self.frame_max = frame_max;
        let tune_ok = connection::TuneOk {
            channel_max,
            frame_max,
            heartbeat,
        };
        self.send_method(
            0,
            AMQPClass::Connection(connection::AMQPMethod::TuneOk(tune_ok)),
        )
        .await;
    }

    pub(super) async fn open_vhost(&mut self, vhost: &str) {
        let open = connection::Open {
            virtual_host: vhost.into(),
        };
        self.send_method(0, AMQPClass::Connection(connection::AMQPMethod::Open(open)))
            .await;
    }

    pub(super) async fn open_channel(&mut self, number: u16) {
        self.send_method(number, channel_open()).await;
        let opened = self.method(number).await;
        assert_matches!(opened, AMQPClass::Channel(channel::AMQPMethod::OpenOk(_)));
    }

    /// Declares a transient queue and waits for the reply.
    pub(super) async fn declare(&mut self, channel: u16, queue: &str) {
        self.send_method(channel, declare_queue(queue)).await;
        match self.method(channel).await {
            AMQPClass::Queue(queue::AMQPMethod::DeclareOk(declared)) => {
                assert_eq!(declared.queue.as_str(), queue);
            }
            other => panic!("queue.declare-ok is due, not {other:?}"),
        }
    }

    /// Starts a consumer and waits for the reply.
    pub(super) async fn consume(&mut self, channel: u16, queue: &str, tag: &str) {
        self.send_method(channel, consume(queue, tag)).await;
        match self.method(channel).await {
            AMQPClass::Basic(basic::AMQPMethod::ConsumeOk(ok)) => {
                assert_eq!(ok.consumer_tag.as_str(), tag);
            }
            other => panic!("basic.consume-ok is due, not {other:?}"),
        }
    }

    /// Sends `basic.get` and returns the reply.
    pub(super) async fn get(&mut self, channel: u16, queue: &str) -> Received {
        let get = basic::Get {
            queue: queue.into(),
            no_ack: true,
        };
        self.send_method(channel, AMQPClass::Basic(basic::AMQPMethod::Get(get)))
            .await;
        self.receive().await
    }

    /// Closes the connection with the normal close handshake.
    pub(super) async fn close(&mut self) {
        self.send_method(0, connection_close()).await;
        assert_eq!(
            self.receive().await,
            Received::Method(0, connection_close_ok())
        );
        self.end().await;
        assert_eq!(self.receive().await, Received::End);
    }
}

/// Returns client properties with every capability that the server evaluates.
pub(super) fn capabilities() -> Table {
    let mut capabilities = Table::new();
    for name in [
        "authentication_failure_close",
        "consumer_cancel_notify",
        "connection.blocked",
    ] {
        capabilities.push(name, Value::Bool(true));
    }
    let mut properties = Table::new();
    properties.push("capabilities", Value::Table(capabilities));
    properties
}

pub(super) fn connection_close() -> AMQPClass {
    let close = connection::Close {
        reply_code: 200,
        reply_text: "bye".into(),
        ..connection::Close::default()
    };
    AMQPClass::Connection(connection::AMQPMethod::Close(close))
}

pub(super) fn connection_close_ok() -> AMQPClass {
    AMQPClass::Connection(connection::AMQPMethod::CloseOk(connection::CloseOk {}))
}

pub(super) fn channel_open() -> AMQPClass {
    AMQPClass::Channel(channel::AMQPMethod::Open(channel::Open {}))
}

pub(super) fn channel_open_ok() -> AMQPClass {
    AMQPClass::Channel(channel::AMQPMethod::OpenOk(channel::OpenOk {}))
}

pub(super) fn channel_close() -> AMQPClass {
    let close = channel::Close {
        reply_code: 200,
        reply_text: "bye".into(),
        ..channel::Close::default()
    };
    AMQPClass::Channel(channel::AMQPMethod::Close(close))
}

pub(super) fn channel_close_ok() -> AMQPClass {
    AMQPClass::Channel(channel::AMQPMethod::CloseOk(channel::CloseOk {}))
}

pub(super) fn declare_queue(queue: &str) -> AMQPClass {
    let declare = queue::Declare {
        queue: short(queue),
        ..queue::Declare::default()
    };
    AMQPClass::Queue(queue::AMQPMethod::Declare(declare))
}

/// Returns a passive `queue.declare`, which is refused if the queue does not exist.
pub(super) fn declare_passive(queue: &str) -> AMQPClass {
    let declare = queue::Declare {
        queue: short(queue),
        passive: true,
        ..queue::Declare::default()
    };
    AMQPClass::Queue(queue::AMQPMethod::Declare(declare))
}

pub(super) fn consume(queue: &str, tag: &str) -> AMQPClass {
    let consume = basic::Consume {
        queue: short(queue),
        consumer_tag: short(tag),
        no_ack: true,
        ..basic::Consume::default()
    };
    AMQPClass::Basic(basic::AMQPMethod::Consume(consume))
}

pub(super) fn short(text: &str) -> ShortString {
    ShortString::from(text)
}

/// Encodes a frame with any type and payload, valid or not.
pub(super) fn frame(kind: u8, channel: u16, payload: &[u8]) -> Vec<u8> {
    let mut bytes = vec![kind];
    bytes.extend_from_slice(&channel.to_be_bytes());
    bytes.extend_from_slice(&(payload.len() as u32).to_be_bytes());
    bytes.extend_from_slice(payload);
    bytes.push(amqp::FRAME_END);
    bytes
}
