//! The inputs for serving one connection: broker, authenticator, options, TLS details and socket
//! addresses.

use std::net::SocketAddr;
use std::sync::{Arc, Weak};

use auth::Authenticator;
use broker::{Broker, TlsDetails};
use tokio::net::tcp::OwnedWriteHalf;

use crate::options::AmqpServerOptions;

/// The dependencies and settings of one connection.
pub(crate) struct ConnectionContext {
    pub(crate) broker: Broker,
    pub(crate) authenticator: Authenticator,
    pub(crate) options: Arc<AmqpServerOptions>,
    pub(crate) tls: Option<ClientTls>,
    /// The socket's write half, for its low-water mark and for writes that bypass the writer task. It
    /// is dangling if the connection has no TCP socket.
    pub(crate) socket: Weak<OwnedWriteHalf>,
}

/// The TLS state of a connection.
pub(crate) struct ClientTls {
    /// The details that connection listings show.
    pub(crate) details: TlsDetails,
    /// Whether the client presented a certificate.
    pub(crate) has_certificate: bool,
    /// The user name taken from the certificate.
    pub(crate) certificate_name: Option<String>,
}

impl ConnectionContext {
    pub(crate) fn new(
        broker: Broker,
        authenticator: Authenticator,
        options: AmqpServerOptions,
    ) -> Self {
        Self {
            broker,
            authenticator,
            options: Arc::new(options.bounded()),
            tls: None,
            socket: Weak::new(),
        }
    }

    /// Returns the client's address and certificate name for authentication.
    pub(crate) fn login_client(&self, endpoint: SocketAddresses) -> auth::LoginClient {
        let named = self.tls.as_ref();
        auth::LoginClient {
            address: endpoint.peer.ip(),
            certificate_name: named.and_then(|tls| tls.certificate_name.clone()),
            is_never_local: false,
        }
    }
}

/// The remote and local addresses of a socket.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SocketAddresses {
    pub(crate) peer: SocketAddr,
    pub(crate) local: SocketAddr,
}
