//! The crate's entry points: [`Management`] binds the HTTP listeners, and [`HttpServer`] serves one
//! of them until shutdown.

mod peer_handler;
mod sampler;
mod startup;

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Once};

use auth::Authenticator;
use broker::{Broker, Startup};
use proxy_protocol::TrustedProxies;
use tls::TlsAcceptor;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use self::peer_handler::PeerQueryHandler;
use crate::diagnosis::problems;
use crate::http::connections::{self, Transport};
use crate::options::{ListenerInfo, ManagementOptions};
use crate::prometheus;
use crate::routes;
use crate::state::Api;

/// The HTTP API and metrics of a broker. Cheap to clone.
#[derive(Clone)]
pub struct Management {
    api: Api,
    sampling: Arc<Once>,
}

impl Management {
    /// Creates the API for a running broker. No listener is bound yet.
    pub fn new(broker: Broker, authenticator: Authenticator, options: ManagementOptions) -> Self {
        let api = Api::new(broker, authenticator, options);
        let handler = PeerQueryHandler(api.downgrade());
        api.broker().set_query_handler(Arc::new(handler));
        Self {
            api,
            sampling: Arc::new(Once::new()),
        }
    }

    /// Starts the tasks that sample statistics and check for problems, unless they are running.
    /// Needs a tokio runtime.
    fn start_sampling(&self) {
        self.sampling.call_once(|| {
            tokio::spawn(sampler::run(self.api.downgrade()));
            tokio::spawn(problems::monitor(self.api.downgrade()));
        });
    }

    /// Binds a listener for the HTTP API. Must be called within a Tokio runtime.
    ///
    /// # Errors
    /// The address is in use, not permitted or not available.
    pub fn bind_api(&self, address: SocketAddr) -> io::Result<HttpServer> {
        self.bind_routes(address, None)
    }

    /// Like [`Management::bind_api`], with TLS.
    ///
    /// # Errors
    /// The address is in use, not permitted or not available.
    pub fn bind_api_tls(&self, address: SocketAddr, tls: TlsAcceptor) -> io::Result<HttpServer> {
        self.bind_routes(address, Some(tls))
    }

    fn bind_routes(&self, address: SocketAddr, tls: Option<TlsAcceptor>) -> io::Result<HttpServer> {
        self.start_sampling();
        let is_tls = tls.is_some();
        let server = self.bind(address, routes::api(self.api.clone()), tls)?;
        let access = self.api.operator_access();
        access.add_listener(
            server.local_addr()?,
            is_tls,
            &self.api.options().path_prefix,
        );
        Ok(server)
    }

    /// Binds a listener for metrics and health probes. Must be called within a Tokio runtime.
    ///
    /// # Errors
    /// The address is in use, not permitted or not available.
    pub fn bind_metrics(&self, address: SocketAddr) -> io::Result<HttpServer> {
        self.start_sampling();
        self.bind(address, prometheus::paths(self.api.clone()), None)
    }

    fn bind(
        &self,
        address: SocketAddr,
        router: axum::Router,
        tls: Option<TlsAcceptor>,
    ) -> io::Result<HttpServer> {
        HttpServer::bind(address, router, tls, self.api.options().connections_max)
    }

    /// Sets the shovels and federation links that are listed and controlled. Call once.
    pub fn register_links(&self, links: bridge::Bridges) {
        self.api.register_links(links);
    }

    /// Sets the certificates whose expiry is reported. Call once.
    pub fn watch_certificates(&self, acceptors: Vec<TlsAcceptor>) {
        self.api.watch_certificates(acceptors);
    }

    /// Registers the node's listeners, for the overview and the health checks. Call once, after all
    /// of them are bound.
    pub fn register_listeners(&self, listeners: Vec<ListenerInfo>) {
        self.api.register_listeners(listeners);
    }

    /// Waits until the operator asks the node to stop. This method is cancel safe.
    pub async fn stop_requested(&self) {
        self.api.stop_request().cancelled().await;
    }
}

/// A bound HTTP listener.
pub struct HttpServer {
    listener: TcpListener,
    router: axum::Router,
    transport: Transport,
    connections_max: usize,
}

/// The connection limit of the temporary listeners that run while the node starts.
const STARTUP_CONNECTIONS_MAX: usize = 16;

impl HttpServer {
    /// Binds a temporary listener on the metrics address, for probes that arrive before the broker
    /// is open, and reports the progress in `startup`. Must be called within a Tokio runtime.
    ///
    /// # Errors
    /// The address is in use, not permitted or not available.
    pub fn bind_startup_probes(address: SocketAddr, startup: Startup) -> io::Result<Self> {
        Self::bind(
            address,
            startup::probe_routes(startup),
            None,
            STARTUP_CONNECTIONS_MAX,
        )
    }

    /// Binds a temporary listener on the API address, which responds with 503 and the progress in
    /// `startup`. Must be called within a Tokio runtime.
    ///
    /// # Errors
    /// The address is in use, not permitted or not available.
    pub fn bind_startup_api(
        address: SocketAddr,
        startup: Startup,
        tls: Option<TlsAcceptor>,
    ) -> io::Result<Self> {
        Self::bind(
            address,
            startup::api_routes(startup),
            tls,
            STARTUP_CONNECTIONS_MAX,
        )
    }

    fn bind(
        address: SocketAddr,
        router: axum::Router,
        tls: Option<TlsAcceptor>,
        connections_max: usize,
    ) -> io::Result<Self> {
        let listener = platform::listen(address, platform::BACKLOG_DEFAULT)?;
        let listener = TcpListener::from_std(listener)?;
        Ok(Self {
            listener,
            router,
            transport: Transport { proxies: None, tls },
            connections_max,
        })
    }

    /// Expects a PROXY header from these sources, and takes their clients' addresses from it.
    #[must_use]
    pub fn behind(mut self, proxies: Option<TrustedProxies>) -> Self {
        self.transport.proxies = proxies;
        self
    }

    /// Returns the bound address.
    ///
    /// # Errors
    /// The operating system cannot report the address.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Serves until `shutdown` is cancelled, then gives requests in progress one second to finish.
    ///
    /// # Errors
    /// Currently never fails: errors while accepting are retried.
    pub async fn serve(self, shutdown: CancellationToken) -> io::Result<()> {
        // Endless responses, such as event streams, use this token to end with the listener.
        let router = self.router.layer(axum::Extension(shutdown.clone()));
        connections::serve(
            self.listener,
            self.transport,
            router,
            self.connections_max,
            shutdown,
        )
        .await;
        Ok(())
    }
}
