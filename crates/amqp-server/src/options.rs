//! The operator's settings for AMQP connections, with RabbitMQ's defaults.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;

use crate::connection_count::ConnectionCount;
use crate::socket_buffers::SocketBuffers;

/// The smallest frame size that may be negotiated, which is the protocol's minimum. RabbitMQ
/// refuses sizes below 8192, which locks out old Node.js clients.
// amqp 1.4.2.1.1.6 tune-ok frame-max
pub const FRAME_SIZE_MIN: u32 = 4096;

/// The largest frame size that can be offered. With more, a single frame could use too much memory.
pub const FRAME_SIZE_CEILING: u32 = 16 << 20;

/// The largest body size that a content header may declare.
// rabbitmq: 512 MiB
pub const MESSAGE_SIZE_CEILING: u64 = 512 << 20;

/// The options of an [`AmqpServer`](crate::AmqpServer). [`AmqpServerOptions::bounded`] clamps
/// values that are out of range.
#[derive(Clone, Debug)]
pub struct AmqpServerOptions {
    /// The server properties that are sent in `connection.start`.
    pub identity: ServerIdentity,
    /// The frame size to offer, in bytes and including the envelope.
    pub frame_max: u32,
    /// Whether logins may carry access tokens, which need larger frames before tuning.
    pub accepts_tokens: bool,
    /// The limit on open channels per connection to offer, at least 1.
    pub channel_max: u16,
    /// The heartbeat interval to offer, in seconds. 0 turns heartbeats off unless the client
    /// requests them.
    pub heartbeat_s: u16,
    /// The largest message body to accept, in bytes.
    pub max_message_size: u64,
    /// The limit on open connections. Further sockets are closed as soon as they are accepted.
    pub connections_max: usize,
    /// The time limit from accept to `connection.open-ok`.
    pub handshake_timeout: Duration,
    /// How long to wait before dropping the socket after a failed login or a protocol error. This
    /// slows down password guessing and gives the peer time to read the final frames.
    pub refusal_delay: Duration,
    /// Whether `channel.flow` from a client pauses its deliveries. RabbitMQ replies with 540
    /// instead.
    pub obeys_client_flow: bool,
    /// How long connections may take to end after a shutdown.
    pub shutdown_grace: Duration,
    /// The length of the kernel's queue of connections that have not been accepted yet.
    pub backlog: i32,
}

impl Default for AmqpServerOptions {
    fn default() -> Self {
        Self {
            identity: ServerIdentity::default(),
            frame_max: 131_072,
            accepts_tokens: false,
            channel_max: 2047,
            heartbeat_s: 60,
            max_message_size: 16 << 20,
            connections_max: 65_536,
            handshake_timeout: Duration::from_secs(10),
            refusal_delay: Duration::from_secs(3),
            obeys_client_flow: true,
            shutdown_grace: Duration::from_secs(5),
            backlog: 1024,
        }
    }
}

impl AmqpServerOptions {
    /// Returns the options with every number clamped to its valid range.
    #[must_use]
    pub fn bounded(mut self) -> Self {
        self.frame_max = self.frame_max.clamp(FRAME_SIZE_MIN, FRAME_SIZE_CEILING);
        self.channel_max = self.channel_max.max(1);
        self.max_message_size = self.max_message_size.min(MESSAGE_SIZE_CEILING);
        self.connections_max = self.connections_max.max(1);
        self.backlog = self.backlog.max(1);
        self
    }
}

/// Options that can be replaced while servers are running. New connections use the new values, and
/// open connections keep theirs. Clones share one value, and servers that are given clones share
/// one connection limit.
#[derive(Clone, Debug)]
pub struct LiveOptions {
    options: Arc<ArcSwap<AmqpServerOptions>>,
    pub(crate) connections: ConnectionCount,
    pub(crate) socket_buffers: SocketBuffers,
}

impl LiveOptions {
    /// Replaces the options.
    pub fn set(&self, options: AmqpServerOptions) {
        self.options.store(Arc::new(options.bounded()));
    }

    pub(crate) fn current(&self) -> Arc<AmqpServerOptions> {
        self.options.load_full()
    }
}

impl From<AmqpServerOptions> for LiveOptions {
    fn from(options: AmqpServerOptions) -> Self {
        Self {
            options: Arc::new(ArcSwap::from_pointee(options.bounded())),
            connections: ConnectionCount::default(),
            socket_buffers: SocketBuffers::default(),
        }
    }
}

/// The server properties of `connection.start`. Clients choose their behaviour by `product` and
/// `version`, so `version` is the RabbitMQ version that the server is compatible with.
#[derive(Clone, Debug)]
pub struct ServerIdentity {
    /// The `cluster_name` property.
    pub cluster_name: String,
    /// The `copyright` property.
    pub copyright: String,
    /// The `information` property.
    pub information: String,
    /// The `platform` property.
    pub platform: String,
    /// The `product` property.
    pub product: String,
    /// The `version` property: three numbers separated by dots.
    pub version: String,
    /// The `sluicemq_version` property: the version of this program.
    pub sluicemq_version: String,
}

impl Default for ServerIdentity {
    fn default() -> Self {
        Self {
            cluster_name: "sluicemq@localhost".into(),
            copyright: "The SluiceMQ authors".into(),
            information: "Licensed under the Apache License 2.0".into(),
            platform: "Rust".into(),
            product: "SluiceMQ".into(),
            version: "4.4.0".into(),
            sluicemq_version: env!("CARGO_PKG_VERSION").into(),
        }
    }
}
