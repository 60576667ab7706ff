//! [`Network`], the source of the byte streams that links run on, and its implementation with TCP
//! sockets. The simulator has another one, so that everything above the sockets runs unchanged.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use tokio::net::{TcpListener, TcpStream, lookup_host};
use tokio::sync::OnceCell;

use super::security::{LinkSecurity, Plaintext, Securing};

/// The result of a call to a [`Network`].
pub type NetworkFuture<'a, T> = Pin<Box<dyn Future<Output = io::Result<T>> + Send + 'a>>;

/// Opens and accepts the connections of one node.
pub trait Network: fmt::Debug + Send + Sync {
    /// Returns the addresses that `host:port` stands for.
    fn resolve<'a>(&'a self, address: &'a str) -> NetworkFuture<'a, Vec<SocketAddr>>;
    /// Connects to an address that `host` resolved to, and secures the connection.
    fn connect<'a>(&'a self, address: SocketAddr, host: &'a str) -> Securing<'a>;
    /// Waits for a connection. Returns a future that secures it, and the remote address. This is
    /// cancel safe.
    fn accept(&self) -> NetworkFuture<'_, (Securing<'static>, SocketAddr)>;
    /// Returns the address of the listening socket, if there is one.
    fn local_address(&self) -> Option<SocketAddr> {
        None
    }
    /// Returns whether connections are already private, so that a link starts no TLS of its own. All
    /// nodes must give the same answer.
    fn is_encrypted(&self) -> bool;
}

/// A [`Network`] of TCP sockets.
#[derive(Debug)]
pub struct TcpNetwork {
    bound: std::net::TcpListener,
    /// The same socket, registered with the runtime of the first call to `accept`.
    listener: OnceCell<TcpListener>,
    security: Arc<dyn LinkSecurity>,
    is_encrypted: bool,
}

impl TcpNetwork {
    /// Accepts connections on `listener`. Without `security`, the links encrypt them.
    pub fn new(listener: std::net::TcpListener, security: Option<Arc<dyn LinkSecurity>>) -> Self {
        Self {
            bound: listener,
            listener: OnceCell::new(),
            is_encrypted: security.is_some(),
            security: security.unwrap_or_else(|| Arc::new(Plaintext)),
        }
    }

    async fn register(&self) -> io::Result<TcpListener> {
        let listener = self.bound.try_clone()?;
        listener.set_nonblocking(true)?;
        TcpListener::from_std(listener)
    }
}

impl Network for TcpNetwork {
    fn resolve<'a>(&'a self, address: &'a str) -> NetworkFuture<'a, Vec<SocketAddr>> {
        Box::pin(async move { Ok(lookup_host(address).await?.collect()) })
    }

    fn connect<'a>(&'a self, address: SocketAddr, host: &'a str) -> Securing<'a> {
        Box::pin(async move {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            platform::limit_unsent_bytes(&stream, super::send_queue::SOCKET_UNSENT_BYTES_MAX);
            self.security.dialled(stream, host).await
        })
    }

    fn accept(&self) -> NetworkFuture<'_, (Securing<'static>, SocketAddr)> {
        Box::pin(async move {
            let listener = self.listener.get_or_try_init(|| self.register()).await?;
            let (stream, address) = listener.accept().await?;
            let security = Arc::clone(&self.security);
            let securing: Securing<'static> = Box::pin(async move {
                stream.set_nodelay(true)?;
                security.accepted(stream).await
            });
            Ok((securing, address))
        })
    }

    fn local_address(&self) -> Option<SocketAddr> {
        self.bound.local_addr().ok()
    }

    fn is_encrypted(&self) -> bool {
        self.is_encrypted
    }
}
