//! The options of a connection, apart from its address and login.

use std::fmt;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

/// The largest frame size to request. It is RabbitMQ's default; larger frames give no benefit.
pub(crate) const FRAME_BYTES_MAX: u32 = 131_072;

/// Options for opening connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientOptions {
    /// The options for `amqps:` endpoints.
    pub tls: TlsClientOptions,
    /// The heartbeat interval; 0 disables heartbeats. The smaller of this and the broker's applies.
    pub heartbeat_seconds: u16,
    /// The longest time from the first packet until the vhost is open.
    pub connect_timeout: Duration,
    /// The largest frame size to request; 0 means 128 KiB, which is also the most.
    pub frame_bytes_max: u32,
    /// The highest channel number to request; 0 leaves it to the broker.
    pub channel_max: u16,
    /// The SASL mechanisms in order of preference.
    pub mechanisms: Vec<Mechanism>,
    /// The client property `product`.
    pub product: &'static str,
    /// The name under which the broker lists the connection.
    pub connection_name: String,
    /// The addresses to which the host may resolve; `None` for all.
    pub allowed_addresses: Option<Vec<RangeInclusive<IpAddr>>>,
    /// Asks a SluiceMQ broker not to treat the client as local, even on the same machine.
    pub is_never_local: bool,
    /// Asks a SluiceMQ broker not to count the client's requeues towards delivery limits.
    pub has_uncounted_requeues: bool,
}

impl ClientOptions {
    /// Returns the default options for a program, whose name is also the connection name.
    pub fn new(product: &'static str) -> Self {
        Self {
            tls: TlsClientOptions::default(),
            heartbeat_seconds: 10,
            connect_timeout: Duration::from_secs(60),
            frame_bytes_max: 0,
            channel_max: 0,
            mechanisms: vec![Mechanism::Plain, Mechanism::AmqPlain],
            product,
            connection_name: product.to_owned(),
            allowed_addresses: None,
            is_never_local: false,
            has_uncounted_requeues: false,
        }
    }
}

/// A SASL mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mechanism {
    /// User name and password.
    Plain,
    /// User name and password in a field table.
    AmqPlain,
    /// The client certificate.
    External,
}

impl Mechanism {
    /// Returns the mechanism with this name, in any case.
    pub fn from_name(name: &str) -> Option<Self> {
        let mut all = [Self::Plain, Self::AmqPlain, Self::External].into_iter();
        all.find(|mechanism| mechanism.name().eq_ignore_ascii_case(name))
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::AmqPlain => "AMQPLAIN",
            Self::External => "EXTERNAL",
        }
    }
}

/// How to verify the broker's certificate, and which client certificate to present.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsClientOptions {
    /// The file of trusted CA certificates; `None` for the system's.
    pub authorities: Option<PathBuf>,
    /// Accept any server certificate.
    pub insecure: bool,
    /// The client certificate chain and key, for brokers that request one.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// The password of an encrypted key.
    pub key_password: Option<Password>,
    /// The name to send and to verify instead of the host's.
    pub server_name: Option<String>,
    /// Send no server name, and accept a trusted certificate for any name.
    pub without_server_name: bool,
    /// The most intermediate certificates that the broker may send.
    pub intermediates_max: Option<usize>,
    /// Refuse the keys of this process's own TLS identities, and do not say why a file is unusable.
    pub is_restricted: bool,
}

/// A password, which `Debug` does not show.
#[derive(Clone, PartialEq, Eq)]
pub struct Password(pub String);

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("********")
    }
}
