//! The HTTP listeners: bound, bounded and served until told to stop.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Once};

use auth::Authenticator;
use broker::{Broker, Startup};
use tls::TlsAcceptor;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::connections;
use crate::options::{ListenerInfo, ManagementOptions};
use crate::peer_handler::Teller;
use crate::prometheus;
use crate::routes;
use crate::sampler;
use crate::startup;
use crate::state::Api;

/// The HTTP side of a broker. Cheap to clone.
#[derive(Clone)]
pub struct Management {
    api: Api,
    sampling: Arc<Once>,
}

impl Management {
    /// Over a running broker; nothing is served yet.
    pub fn new(broker: Broker, authenticator: Authenticator, options: ManagementOptions) -> Self {
        let api = Api::new(broker, authenticator, options);
        let handler = Teller(api.downgrade());
        api.broker().inform_through(Arc::new(handler));
        Self {
            api,
            sampling: Arc::new(Once::new()),
        }
    }

    /// Starts the task that samples statistics, unless it is running. Needs a tokio runtime.
    fn start_sampling(&self) {
        self.sampling.call_once(|| {
            tokio::spawn(sampler::run(self.api.downgrade()));
        });
    }

    /// Listens for the HTTP API. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// The address is taken, not allowed or not there.
    pub fn bind_api(&self, address: SocketAddr) -> io::Result<HttpServer> {
        self.bind_routes(address, None)
    }

    /// As [`Management::bind_api`], over TLS.
    ///
    /// # Errors
    /// The address is taken, not allowed or not there.
    pub fn bind_api_tls(&self, address: SocketAddr, tls: TlsAcceptor) -> io::Result<HttpServer> {
        self.bind_routes(address, Some(tls))
    }

    fn bind_routes(&self, address: SocketAddr, tls: Option<TlsAcceptor>) -> io::Result<HttpServer> {
        self.start_sampling();
        let server = self.bind(address, routes::api(self.api.clone()), tls)?;
        let port = server.local_addr()?.port();
        self.api.operator_access().add_port(port);
        Ok(server)
    }

    /// Listens for scrapers of metrics and for health probes. Must be called within a tokio
    /// runtime.
    ///
    /// # Errors
    /// The address is taken, not allowed or not there.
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

    /// Certificates that a health check is to look at.
    pub fn watch_certificates(&self, tls: TlsAcceptor) {
        self.api.watch_certificates(tls);
    }

    /// Tells which listeners are open, for overview and health checks; once, when all are.
    pub fn announce(&self, listeners: Vec<ListenerInfo>) {
        self.api.announce(listeners);
    }
}

/// A bound HTTP listener.
pub struct HttpServer {
    listener: TcpListener,
    router: axum::Router,
    tls: Option<TlsAcceptor>,
    connections_max: usize,
}

/// Connections of probes while a node starts.
const PROBES_MAX: usize = 16;

impl HttpServer {
    /// Listens where metrics will be served, for probes that come before there is a broker. Must be called
    /// within a tokio runtime.
    ///
    /// # Errors
    /// The address is taken, not allowed or not there.
    pub fn bind_while_starting(address: SocketAddr) -> io::Result<Self> {
        Self::bind_probes_of(address, Startup::default())
    }

    /// As [`HttpServer::bind_while_starting`], reporting what `startup` describes.
    ///
    /// # Errors
    /// The address is taken, not allowed or not there.
    pub fn bind_probes_of(address: SocketAddr, startup: Startup) -> io::Result<Self> {
        Self::bind(address, startup::probe_routes(startup), None, PROBES_MAX)
    }

    /// Listens where the API will be served, and answers 503 with what `startup` describes. Must be
    /// called within a tokio runtime.
    ///
    /// # Errors
    /// The address is taken, not allowed or not there.
    pub fn bind_api_of(
        address: SocketAddr,
        startup: Startup,
        tls: Option<TlsAcceptor>,
    ) -> io::Result<Self> {
        Self::bind(address, startup::api_routes(startup), tls, PROBES_MAX)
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
            tls,
            connections_max,
        })
    }

    /// Where it listens.
    ///
    /// # Errors
    /// The system does not say.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Serves until `shutdown` is cancelled, then gives requests in progress one second to finish.
    ///
    /// # Errors
    /// The listener broke.
    pub async fn serve(self, shutdown: CancellationToken) -> io::Result<()> {
        // Responses that last for ever end with the listener.
        let router = self.router.layer(axum::Extension(shutdown.clone()));
        connections::serve(
            self.listener,
            self.tls,
            router,
            self.connections_max,
            shutdown,
        )
        .await;
        Ok(())
    }
}
