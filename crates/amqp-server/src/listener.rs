//! Accepts sockets and spawns a task for each. On shutdown, ends all connections within a bounded
//! time.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use auth::Authenticator;
use broker::{Broker, TlsDetails};
use futures::FutureExt;
use proxy_protocol::{Endpoints, TrustedProxies};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use tls::{CertificateName, TlsAcceptor, TlsConnection};

use crate::connection::serve_connection;
use crate::context::{ClientTls, ConnectionContext, SocketAddresses};
use crate::options::{AmqpServerOptions, LiveOptions};
use crate::socket::{self, SharedWriter};

/// The pause after `accept` has failed for lack of file descriptors or memory. Retrying at once
/// would only waste CPU time.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(200);

/// The TLS configuration of an AMQP listener.
#[derive(Clone)]
pub struct ListenerTls {
    /// Performs the TLS handshakes.
    pub acceptor: TlsAcceptor,
    /// Selects the name in a client's certificate that is used as the user name.
    pub login_from: CertificateName,
}

/// A listening AMQP 0-9-1 server.
pub struct AmqpServer {
    listener: std::net::TcpListener,
    shared: Arc<ListenerShared>,
    /// `None` unless the listener uses the PROXY protocol.
    proxies: Option<TrustedProxies>,
}

/// The state that all connections of a listener share.
struct ListenerShared {
    broker: Broker,
    authenticator: Authenticator,
    options: LiveOptions,
    tls: Option<ListenerTls>,
}

impl ListenerShared {
    /// Reopens the listening socket when the node accepts clients again.
    fn listen_again(&self, address: SocketAddr) -> Option<TcpListener> {
        let listener = platform::listen(address, self.options.current().backlog);
        let opened = listener.and_then(TcpListener::from_std);
        opened
            .inspect_err(|error| {
                tracing::error!(%address, %error, "failed to resume the AMQP listener; free the address, then run `sluicectl \
                    resume_listeners` again");
            })
            .ok()
    }

    /// Splits a connection's socket, and sizes its buffers.
    fn split(&self, stream: TcpStream) -> (OwnedReadHalf, Arc<OwnedWriteHalf>) {
        let (reader, writer) = stream.into_split();
        let (writer, options) = (Arc::new(writer), &self.options);
        let watermark = self.broker.admission_watermark();
        (options.socket_buffers).add(&writer, options.connections.open(), watermark);
        (reader, writer)
    }

    fn context(
        &self,
        tls: Option<ClientTls>,
        socket: Weak<OwnedWriteHalf>,
    ) -> Arc<ConnectionContext> {
        Arc::new(ConnectionContext {
            broker: self.broker.clone(),
            authenticator: self.authenticator.clone(),
            options: self.options.current(),
            tls,
            socket,
        })
    }
}

impl AmqpServer {
    /// Opens the listening socket. No connection is accepted until [`AmqpServer::serve`] runs. With
    /// port 0 the system chooses a port, which [`AmqpServer::local_addr`] returns.
    ///
    /// # Errors
    /// The address cannot be bound.
    pub fn bind(
        address: SocketAddr,
        broker: Broker,
        authenticator: Authenticator,
        options: impl Into<LiveOptions>,
    ) -> io::Result<Self> {
        let options = options.into();
        let listener = platform::listen(address, options.current().backlog)?;
        Ok(Self {
            listener,
            shared: Arc::new(ListenerShared {
                broker,
                authenticator,
                options,
                tls: None,
            }),
            proxies: None,
        })
    }

    /// Like [`AmqpServer::bind`], but for TLS connections.
    ///
    /// # Errors
    /// The address cannot be bound.
    pub fn bind_tls(
        address: SocketAddr,
        broker: Broker,
        authenticator: Authenticator,
        options: impl Into<LiveOptions>,
        tls: ListenerTls,
    ) -> io::Result<Self> {
        let options = options.into();
        let listener = platform::listen(address, options.current().backlog)?;
        Ok(Self {
            listener,
            shared: Arc::new(ListenerShared {
                broker,
                authenticator,
                options,
                tls: Some(tls),
            }),
            proxies: None,
        })
    }

    /// Expects a PROXY header from these sources, and takes their clients' addresses from it.
    #[must_use]
    pub fn behind(self, proxies: Option<TrustedProxies>) -> Self {
        Self { proxies, ..self }
    }

    /// Returns the address that the server listens on.
    ///
    /// # Errors
    /// The system cannot report the socket's address.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Serves connections until `shutdown` is cancelled. Then closes the listener, closes every
    /// connection with reply code 320, and returns when all have ended or
    /// [`AmqpServerOptions::shutdown_grace`] has expired.
    ///
    /// # Errors
    /// The listening socket cannot be registered with the runtime.
    pub async fn serve(self, shutdown: CancellationToken) -> io::Result<()> {
        let address = self.local_addr()?;
        let mut listener = Some(TcpListener::from_std(self.listener)?);
        let mut admission = self.shared.broker.watch_accepting();
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                () = shutdown.cancelled() => break,
                // An error means that the sender was dropped and shutdown is imminent, so it is
                // ignored.
                Ok(()) = admission.changed() => {
                    listener = if *admission.borrow_and_update() {
                        // Binding again would fail while the socket is still open.
                        listener.or_else(|| self.shared.listen_again(address))
                    } else {
                        None
                    };
                }
                accepted = accept(listener.as_ref()) => match accepted {
                    Ok((stream, peer)) => {
                        let (host, proxies) = (&self.shared, self.proxies.as_ref());
                        spawn_connection(&mut connections, host, proxies, stream, peer, &shutdown);
                    }
                    Err(error) => {
                        tracing::warn!(%error, "failed to accept a connection");
                        if socket::is_resource_exhausted(&error) {
                            tokio::time::sleep(ACCEPT_BACKOFF).await;
                        }
                    }
                },
                Some(ended) = connections.join_next(), if !connections.is_empty() => {
                    log_panic(ended);
                    let ListenerShared { options, broker, .. } = &*self.shared;
                    let open = options.connections.open();
                    options.socket_buffers.resize(open, broker.admission_watermark());
                }
            }
        }
        drop(listener);
        let grace = self.shared.options.current().shutdown_grace;
        join_connections(connections, grace, &self.shared.broker).await;
        Ok(())
    }
}

/// Serves one connection on any byte stream, without a listener, until it has ended. `peer` and
/// `local` are the addresses that the connection shows.
pub async fn serve_stream(
    stream: impl AsyncRead + AsyncWrite + Send + 'static,
    (peer, local): (SocketAddr, SocketAddr),
    broker: Broker,
    authenticator: Authenticator,
    options: AmqpServerOptions,
    shutdown: CancellationToken,
) {
    let context = Arc::new(ConnectionContext::new(broker, authenticator, options));
    let (reader, writer) = tokio::io::split(stream);
    let addresses = SocketAddresses { peer, local };
    serve_connection(reader, writer, addresses, context, shutdown).await;
}

/// Accepts a socket. Never completes while the listener is suspended.
async fn accept(listener: Option<&TcpListener>) -> io::Result<(TcpStream, SocketAddr)> {
    match listener {
        Some(listener) => listener.accept().await,
        None => std::future::pending().await,
    }
}

fn spawn_connection(
    connections: &mut JoinSet<()>,
    host: &Arc<ListenerShared>,
    proxies: Option<&TrustedProxies>,
    stream: TcpStream,
    peer: SocketAddr,
    shutdown: &CancellationToken,
) {
    let connections_max = host.options.current().connections_max;
    let Some(permit) = host.options.connections.acquire(connections_max) else {
        tracing::warn!(
            %peer,
            limit = connections_max,
            "connection refused: connection limit reached; raise `limits.max_connections` or \
             the open files limit"
        );
        return;
    };
    let prepared = socket::prepare(&stream);
    let local = match prepared.and_then(|()| stream.local_addr()) {
        Ok(local) => local,
        Err(error) => {
            tracing::debug!(%peer, %error, "socket error before the handshake");
            return;
        }
    };
    let endpoint = SocketAddresses { peer, local };
    let (host, shutdown) = (Arc::clone(host), shutdown.clone());
    match (proxies, host.tls.clone()) {
        (Some(proxies), _) => {
            let serving = serve_proxied(stream, proxies.clone(), endpoint, host, shutdown);
            connections.spawn(serving.map(move |()| drop(permit)));
        }
        (None, Some(tls)) => {
            let serving = serve_encrypted(stream, tls, endpoint, host, shutdown);
            connections.spawn(serving.map(move |()| drop(permit)));
        }
        (None, None) => {
            let serving = serve_plain(stream, endpoint, &host, shutdown);
            connections.spawn(serving.map(move |()| drop(permit)));
        }
    }
}

/// Reads the PROXY header, with the same timeout as the AMQP handshake, then serves the connection
/// with the addresses from the header.
async fn serve_proxied(
    mut stream: TcpStream,
    proxies: TrustedProxies,
    SocketAddresses { peer, local }: SocketAddresses,
    host: Arc<ListenerShared>,
    shutdown: CancellationToken,
) {
    let timeout = host.options.current().handshake_timeout;
    let reading = proxies.client_addresses(&mut stream, Endpoints { peer, local }, timeout);
    let client = shutdown.run_until_cancelled(reading).await;
    let Some(Endpoints { peer, local }) = client.flatten() else {
        return;
    };
    let endpoint = SocketAddresses { peer, local };
    // Boxed, so that a plain connection does not carry the larger state of an encrypted one.
    let serving = match host.tls.clone() {
        Some(tls) => serve_encrypted(stream, tls, endpoint, host, shutdown).boxed(),
        None => serve_plain(stream, endpoint, &host, shutdown).boxed(),
    };
    serving.await;
}

fn serve_plain(
    stream: TcpStream,
    endpoint: SocketAddresses,
    host: &ListenerShared,
    shutdown: CancellationToken,
) -> impl Future<Output = ()> + use<> {
    let (reader, writer) = host.split(stream);
    let context = host.context(None, Arc::downgrade(&writer));
    serve_connection(reader, SharedWriter(writer), endpoint, context, shutdown)
}

/// Performs the TLS handshake, with the same timeout as the AMQP handshake, then serves the
/// connection.
async fn serve_encrypted(
    stream: TcpStream,
    tls: ListenerTls,
    endpoint: SocketAddresses,
    host: Arc<ListenerShared>,
    shutdown: CancellationToken,
) {
    let timeout = host.options.current().handshake_timeout;
    let (mut reader, writer) = host.split(stream);
    let socket = Arc::downgrade(&writer);
    let acceptor = &tls.acceptor;
    let accepting = async move {
        // A load balancer's TCP check ends before its first byte, and is no failed handshake.
        let mut first = [0];
        if !matches!(reader.peek(&mut first).await, Ok(1..)) {
            return None;
        }
        let stream = tokio::io::join(reader, SharedWriter(writer));
        Some(acceptor.accept(stream).await)
    };
    let accepted = tokio::select! {
        () = shutdown.cancelled() => return,
        accepted = tokio::time::timeout(timeout, accepting) => accepted,
    };
    let accepted = match accepted {
        Ok(Some(Ok(accepted))) => accepted,
        Ok(None) => {
            tracing::debug!(peer = %endpoint.peer, "connection ended without data");
            return;
        }
        Ok(Some(Err(error))) => {
            tracing::info!(peer = %endpoint.peer, %error, "TLS handshake failed");
            return;
        }
        Err(_) => {
            tracing::info!(peer = %endpoint.peer, "TLS handshake timed out");
            return;
        }
    };
    let context = host.context(Some(client_tls(&accepted, tls.login_from)), socket);
    let (reader, writer) = tokio::io::split(accepted.stream);
    serve_connection(reader, writer, endpoint, context, shutdown).await;
}

fn client_tls<S>(accepted: &TlsConnection<S>, login_from: CertificateName) -> ClientTls {
    let presented = accepted.certificate.as_ref();
    ClientTls {
        details: TlsDetails {
            protocol: accepted.protocol.clone(),
            cipher_suite: accepted.cipher_suite.clone(),
            subject: presented.map(|certificate| certificate.subject.clone()),
            issuer: presented.map(|certificate| certificate.issuer.clone()),
            validity: presented.map(|certificate| certificate.validity.clone()),
            serial_number: presented.map(|certificate| certificate.serial_number.clone()),
        },
        has_certificate: presented.is_some(),
        certificate_name: presented.and_then(|certificate| certificate.name(login_from)),
    }
}

async fn join_connections(mut connections: JoinSet<()>, grace: Duration, broker: &Broker) {
    let all_ended = async {
        while let Some(ended) = connections.join_next().await {
            log_panic(ended);
        }
    };
    if tokio::time::timeout(grace, all_ended).await.is_ok() {
        return;
    }
    // An idle client of a blocking library reads nothing. Its session has ended in order all the same.
    if broker.connections().is_empty() {
        tracing::info!("closed the sockets of clients that did not reply to connection.close");
    } else {
        tracing::warn!("dropped connections that did not close in time");
    }
}

fn log_panic(ended: Result<(), tokio::task::JoinError>) {
    if let Err(error) = ended
        && error.is_panic()
    {
        // A panic in a connection task does not affect other connections.
        tracing::error!(%error, "connection task failed");
    }
}
