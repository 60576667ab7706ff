//! A socket to a broker, with or without TLS.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, lookup_host};

use crate::endpoint::Endpoint;
use crate::error::ClientError;
use crate::options::{ClientOptions, TlsClientOptions};

/// Opens the byte streams of connections in place of TCP and TLS. The simulator has one.
pub trait Dialer: fmt::Debug + Send + Sync {
    /// Connects to the endpoint.
    fn dial<'a>(&'a self, endpoint: &'a Endpoint) -> Dialing<'a>;
}

/// The result of [`Dialer::dial`].
pub type Dialing<'a> = Pin<Box<dyn Future<Output = io::Result<Box<dyn ByteStream>>> + Send + 'a>>;

/// What a [`Dialer`] opens.
pub trait ByteStream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> ByteStream for S {}

pub(crate) enum Socket {
    Plain(TcpStream),
    Dialed(Box<dyn ByteStream>),
    #[cfg(feature = "tls")]
    Tls(Box<tokio_rustls::client::TlsStream<TcpStream>>),
}

impl Socket {
    pub(crate) async fn open(
        endpoint: &Endpoint,
        options: &ClientOptions,
        dialer: Option<&dyn Dialer>,
    ) -> Result<Self, ClientError> {
        let unreachable = |source| ClientError::Unreachable {
            endpoint: endpoint.to_string(),
            source,
        };
        if let Some(dialer) = dialer {
            let stream = dialer.dial(endpoint).await;
            return stream.map(Self::Dialed).map_err(unreachable);
        }
        // The name is resolved only once, so the addresses that are used are those that were checked.
        let resolved = lookup_host((endpoint.host.as_str(), endpoint.port)).await;
        let mut addresses: Vec<SocketAddr> = resolved.map_err(unreachable)?.collect();
        if let Some(allowed) = &options.allowed_addresses {
            addresses.retain(|address| {
                let address = address.ip().to_canonical();
                allowed.iter().any(|range| range.contains(&address))
            });
            if addresses.is_empty() {
                let endpoint = endpoint.to_string();
                return Err(ClientError::AddressNotAllowed { endpoint });
            }
        }
        let connect = TcpStream::connect(addresses.as_slice());
        let socket = connect.await.map_err(unreachable)?;
        // Disable Nagle's algorithm, so that a publish does not wait for the previous TCP ACK.
        socket.set_nodelay(true)?;
        if endpoint.tls {
            return Self::connect_tls(socket, endpoint, &options.tls).await;
        }
        Ok(Self::Plain(socket))
    }

    #[cfg(feature = "tls")]
    async fn connect_tls(
        socket: TcpStream,
        endpoint: &Endpoint,
        trust: &TlsClientOptions,
    ) -> Result<Self, ClientError> {
        let stream = crate::encryption::connect(socket, &endpoint.host, trust).await?;
        Ok(Self::Tls(Box::new(stream)))
    }

    #[cfg(not(feature = "tls"))]
    async fn connect_tls(
        _: TcpStream,
        _: &Endpoint,
        _: &TlsClientOptions,
    ) -> Result<Self, ClientError> {
        Err(ClientError::Tls(
            "this build does not support TLS; rebuild it with the `tls` feature".to_owned(),
        ))
    }

    pub(crate) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        bytes: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let mut buffer = ReadBuf::new(bytes);
        let polled = match self {
            Self::Plain(stream) => Pin::new(stream).poll_read(cx, &mut buffer),
            Self::Dialed(stream) => Pin::new(stream).poll_read(cx, &mut buffer),
            #[cfg(feature = "tls")]
            Self::Tls(stream) => Pin::new(stream).poll_read(cx, &mut buffer),
        };
        polled.map_ok(|()| buffer.filled().len())
    }

    pub(crate) fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self {
            Self::Plain(stream) => Pin::new(stream).poll_write(cx, bytes),
            Self::Dialed(stream) => Pin::new(stream).poll_write(cx, bytes),
            #[cfg(feature = "tls")]
            Self::Tls(stream) => Pin::new(stream).poll_write(cx, bytes),
        }
    }

    pub(crate) fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Self::Plain(stream) => Pin::new(stream).poll_flush(cx),
            Self::Dialed(stream) => Pin::new(stream).poll_flush(cx),
            #[cfg(feature = "tls")]
            Self::Tls(stream) => Pin::new(stream).poll_flush(cx),
        }
    }
}
