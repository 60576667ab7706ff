//! Serves the connections of one HTTP listener, and limits their number and their idle time.
//!
//! At the limit, a new connection replaces the one that has gone longest without an authenticated
//! request. Clients that cannot log in therefore cannot lock out operators or health probes.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{ConnectInfo, Request};
use axum::serve::Listener;
use hyper::body::Incoming;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use proxy_protocol::{Endpoints, TrustedProxies};
use tls::{ListenerStream, TlsAcceptor};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{AbortHandle, Id, JoinSet};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

use crate::http::paths;
use crate::http::request_audit;
use crate::http::response_guard::with_guard;
use crate::http::write_timeout::WriteTimeout;

/// The longest wait for a complete request head, on a new connection and between two requests.
const HEAD_TIME_MAX: Duration = Duration::from_secs(10);
/// Fits the largest access token as a password, which Base64 makes a third larger.
const HEAD_BYTES_MAX: usize = 96 << 10;
const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(10);
/// How long a stopping listener waits for requests in progress. Without a limit, one client that
/// never finishes its request would delay the leadership transfer and the final sync.
const STOP_GRACE: Duration = Duration::from_secs(1);
/// How often a full listener checks for a connection that it can replace.
const FULL_POLL_INTERVAL: Duration = Duration::from_millis(50);
const FULL_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The client's address.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PeerAddress(pub(crate) SocketAddr);

/// Tracks whether a connection is serving an authenticated request. Each of its requests carries
/// this as an extension.
#[derive(Clone, Debug)]
pub(crate) struct ConnectionActivity(Arc<ActivityState>);

#[derive(Debug)]
struct ActivityState {
    is_authenticated: AtomicBool,
    /// When the connection was accepted, or when its last authenticated request ended.
    idle_since: Mutex<Instant>,
}

impl ConnectionActivity {
    /// Protects the connection from replacement until the current response has been sent.
    pub(crate) fn mark_authenticated(&self) {
        self.0.is_authenticated.store(true, Ordering::Relaxed);
    }

    fn idle_since(&self) -> Option<Instant> {
        let is_idle = !self.0.is_authenticated.load(Ordering::Relaxed);
        is_idle.then(|| *self.0.idle_since.lock())
    }
}

/// Marks the connection as idle again when dropped, which happens once the response is sent.
struct RequestGuard(ConnectionActivity);

impl Drop for RequestGuard {
    fn drop(&mut self) {
        let state = &self.0.0;
        if state.is_authenticated.swap(false, Ordering::Relaxed) {
            *state.idle_since.lock() = Instant::now();
        }
    }
}

/// The open connections of a listener.
#[derive(Default)]
struct Connections {
    tasks: JoinSet<()>,
    open: HashMap<Id, (AbortHandle, ConnectionActivity)>,
    logged_full_at: Option<Instant>,
}

impl Connections {
    /// Returns when fewer than `limit` connections are open, closing idle ones if necessary.
    async fn wait_for_slot(&mut self, limit: usize) {
        loop {
            while let Some(ended) = self.tasks.try_join_next_with_id() {
                self.open
                    .remove(&ended.map_or_else(|error| error.id(), |(id, ())| id));
            }
            if self.open.len() < limit {
                return;
            }
            if self
                .logged_full_at
                .is_none_or(|at| at.elapsed() >= FULL_LOG_INTERVAL)
            {
                self.logged_full_at = Some(Instant::now());
                tracing::warn!(
                    limit,
                    "HTTP connection limit reached; closing the longest idle connections"
                );
            }
            let open = self.open.iter();
            let idle = open.filter_map(|(id, (_, activity))| Some((activity.idle_since()?, *id)));
            let longest = idle.min_by_key(|(since, _)| *since);
            match longest.and_then(|(_, id)| self.open.remove(&id)) {
                Some((task, _)) => {
                    task.abort();
                    // Lets the task close its socket, and earlier connections be served.
                    tokio::task::yield_now().await;
                }
                None => tokio::time::sleep(FULL_POLL_INTERVAL).await,
            }
        }
    }
}

/// What precedes HTTP on the connections of a listener.
#[derive(Clone)]
pub(crate) struct Transport {
    /// `None` unless the listener uses the PROXY protocol.
    pub(crate) proxies: Option<TrustedProxies>,
    pub(crate) tls: Option<TlsAcceptor>,
}

impl Transport {
    /// Returns the stream that carries HTTP, and the client's address. `None` refuses the
    /// connection.
    async fn open(
        self,
        mut socket: TcpStream,
        mut peer: SocketAddr,
    ) -> Option<(ListenerStream, SocketAddr)> {
        if let Some(proxies) = &self.proxies {
            let local = socket.local_addr().ok()?;
            let own = Endpoints { peer, local };
            let reading = proxies.client_addresses(&mut socket, own, HEAD_TIME_MAX);
            peer = reading.await?.peer;
        }
        let stream = match &self.tls {
            Some(acceptor) => acceptor.accept_lazily(socket, peer, HANDSHAKE_TIME_MAX),
            None => ListenerStream::plain(socket),
        };
        Some((stream, peer))
    }
}

/// Serves until `shutdown` is cancelled, then gives requests in progress [`STOP_GRACE`] to finish.
pub(crate) async fn serve(
    mut listener: TcpListener,
    transport: Transport,
    router: Router,
    connections_max: usize,
    shutdown: CancellationToken,
) {
    let mut connections = Connections::default();
    let accepting = async {
        loop {
            let (socket, peer) = Listener::accept(&mut listener).await;
            connections.wait_for_slot(connections_max).await;
            // Responses are small and written whole.
            if let Err(error) = socket.set_nodelay(true) {
                tracing::debug!(%error, "failed to set TCP_NODELAY on an HTTP connection");
            }
            let activity = ConnectionActivity(Arc::new(ActivityState {
                is_authenticated: AtomicBool::new(false),
                idle_since: Mutex::new(Instant::now()),
            }));
            let served = serve_client(
                transport.clone().open(socket, peer),
                activity.clone(),
                router.clone(),
                shutdown.clone(),
            );
            let task = connections.tasks.spawn(served);
            connections.open.insert(task.id(), (task, activity));
        }
    };
    shutdown.run_until_cancelled(accepting).await;
    drop(listener);
    let drained = async { while connections.tasks.join_next().await.is_some() {} };
    if tokio::time::timeout(STOP_GRACE, drained).await.is_err() {
        tracing::info!("stopping without waiting for unfinished HTTP requests");
    }
}

async fn serve_client(
    opening: impl Future<Output = Option<(ListenerStream, SocketAddr)>>,
    activity: ConnectionActivity,
    router: Router,
    shutdown: CancellationToken,
) {
    let Some((stream, peer)) = shutdown.run_until_cancelled(opening).await.flatten() else {
        return;
    };
    let service = hyper::service::service_fn(move |request: Request<Incoming>| {
        let mut request = request.map(Body::new);
        request
            .extensions_mut()
            .insert(ConnectInfo(PeerAddress(peer)));
        request.extensions_mut().insert(activity.clone());
        let (router, in_request) = (router.clone(), RequestGuard(activity.clone()));
        // The request runs in this task, so it ends with the connection.
        async move {
            let responding = router.oneshot(paths::normalise(request).await);
            let Ok(response) = request_audit::scope(peer).run(responding).await;
            io::Result::Ok(response.map(|body| with_guard(body, in_request)))
        }
    });
    let mut builder = hyper::server::conn::http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIME_MAX)
        .max_buf_size(HEAD_BYTES_MAX);
    let connection = builder.serve_connection(TokioIo::new(WriteTimeout::new(stream)), service);
    let mut connection = std::pin::pin!(connection);
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        () = shutdown.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%peer, %error, "HTTP connection closed");
    }
}
