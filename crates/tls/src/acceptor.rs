//! Accepts TLS connections with a configuration that can be reloaded at run time.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::server::TlsStream;

use crate::certificate::PeerCertificate;
use crate::error::TlsError;
use crate::handshake_error::{PeerKind, explained, is_about_certificate};
use crate::load::TlsOptions;
use crate::stream::ListenerStream;

/// Performs the server side of TLS handshakes. Clones share one configuration.
#[derive(Clone)]
pub struct TlsAcceptor {
    config: Arc<ArcSwap<ServerConfig>>,
    /// The earliest expiry of the server's certificates, in seconds since the epoch, or 0 if
    /// unknown.
    expires_at_s: Arc<AtomicU64>,
}

/// A client connection whose TLS handshake has completed.
pub struct TlsConnection<S> {
    /// The encrypted stream.
    pub stream: TlsStream<S>,
    /// The protocol version: `TLSv1.3` or `TLSv1.2`.
    pub protocol: String,
    /// The cipher suite's name.
    pub cipher_suite: String,
    /// The client's verified certificate, if it presented one.
    pub certificate: Option<PeerCertificate>,
}

impl TlsAcceptor {
    /// Creates an acceptor from the files that the options name.
    ///
    /// # Errors
    /// [`TlsError`] for the first file or option that cannot be used.
    pub fn load(options: &TlsOptions) -> Result<Self, TlsError> {
        let acceptor = Self {
            config: Arc::new(ArcSwap::new(options.load()?)),
            expires_at_s: Arc::default(),
        };
        acceptor.update_expiry(options)?;
        Ok(acceptor)
    }

    /// Reads the files again and uses them for new connections. On error, the old configuration
    /// stays in effect.
    ///
    /// # Errors
    /// The same as [`TlsAcceptor::load`].
    pub fn reload(&self, options: &TlsOptions) -> Result<(), TlsError> {
        let config = options.load()?;
        self.update_expiry(options)?;
        self.config.store(config);
        Ok(())
    }

    fn update_expiry(&self, options: &TlsOptions) -> Result<(), TlsError> {
        let expires_at_s = options.expires_at_s()?.unwrap_or(0);
        self.expires_at_s.store(expires_at_s, Ordering::Relaxed);
        Ok(())
    }

    /// Returns the earliest expiry of the server's certificates, in seconds since the epoch.
    pub fn expires_at_s(&self) -> Option<u64> {
        Some(self.expires_at_s.load(Ordering::Relaxed)).filter(|at| *at > 0)
    }

    /// Performs the handshake with a client.
    ///
    /// # Errors
    /// The client does not speak TLS, presents an invalid certificate, or disconnects. An error
    /// about a certificate names the cause and the `openssl` command that fixes it.
    pub async fn accept<S>(&self, stream: S) -> io::Result<TlsConnection<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let acceptor = tokio_rustls::TlsAcceptor::from(self.config.load_full());
        let stream = explained(PeerKind::Client, acceptor.accept(stream)).await?;
        let (_, session) = stream.get_ref();
        let protocol = session
            .protocol_version()
            .and_then(|version| version.as_str())
            .unwrap_or("TLS");
        let cipher_suite = session.negotiated_cipher_suite();
        let presented = session.peer_certificates().and_then(<[_]>::first);
        Ok(TlsConnection {
            protocol: protocol.replacen("TLSv1_", "TLSv1.", 1),
            cipher_suite: cipher_suite
                .map(|suite| format!("{:?}", suite.suite()).replacen("TLS13_", "TLS_", 1))
                .unwrap_or_default(),
            certificate: presented.and_then(|der| PeerCertificate::from_der(der)),
            stream,
        })
    }

    /// Returns a stream that performs the handshake on its first read or write, so that a slow
    /// client does not block the accept loop. The handshake fails after the given timeout. A
    /// refused certificate is logged here with `peer`, because the reader of the stream sees only a
    /// failed read.
    pub fn accept_lazily(
        &self,
        stream: TcpStream,
        peer: SocketAddr,
        timeout: Duration,
    ) -> ListenerStream {
        let acceptor = tokio_rustls::TlsAcceptor::from(self.config.load_full());
        let handshake = async move {
            let result = explained(PeerKind::Client, acceptor.accept(stream)).await;
            if let Err(error) = &result
                && is_about_certificate(error)
            {
                tracing::info!(%peer, %error, "TLS handshake failed");
            }
            result
        };
        ListenerStream::handshaking(Box::pin(handshake), timeout)
    }
}
