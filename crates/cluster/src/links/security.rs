//! The hook through which configured certificates secure the connections between nodes.

use std::fmt;
use std::io;
use std::pin::Pin;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

/// A stream of bytes between two nodes.
pub trait LinkStream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> LinkStream for S {}

/// A future that resolves to the secured stream.
pub type Securing<'a> = Pin<Box<dyn Future<Output = io::Result<Box<dyn LinkStream>>> + Send + 'a>>;

/// Secures each connection between nodes before the handshake is sent on it.
pub trait LinkSecurity: fmt::Debug + Send + Sync {
    /// Secures an outgoing connection to `host`.
    fn dialled<'a>(&'a self, stream: TcpStream, host: &'a str) -> Securing<'a>;
    /// Secures an incoming connection.
    fn accepted(&self, stream: TcpStream) -> Securing<'_>;
}

/// Leaves the encryption to the link's handshake.
#[derive(Debug)]
pub(super) struct Plaintext;

impl LinkSecurity for Plaintext {
    fn dialled<'a>(&'a self, stream: TcpStream, _host: &'a str) -> Securing<'a> {
        Box::pin(async move { Ok(Box::new(stream) as Box<dyn LinkStream>) })
    }

    fn accepted(&self, stream: TcpStream) -> Securing<'_> {
        Box::pin(async move { Ok(Box::new(stream) as Box<dyn LinkStream>) })
    }
}
