//! TLS for the links between cluster nodes: implements `LinkSecurity` with the certificates of the
//! `tls` section.
//!
//! Links last long, so a certificate that peers refuse would show only when one breaks. It therefore
//! never replaces one that works. Each new link reads the files again, because nothing reloads them
//! while a starting node waits for its peers.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use broker::{LinkSecurity, LinkStream, Securing};
use settings::Settings;
use tls::{MutualTls, TlsError, TlsOptions};
use tokio::net::TcpStream;

use crate::wiring;

/// The TLS layer of this node's links. Clones share their credentials.
#[derive(Clone, Debug)]
pub(crate) struct LinkTls {
    /// This node's host in `cluster.nodes`.
    host: String,
    current: Arc<Mutex<Credentials>>,
}

/// The options of the links, and what has been read from their files.
#[derive(Debug)]
pub(crate) struct Credentials {
    options: TlsOptions,
    tls: MutualTls,
}

fn own_host(settings: &Settings) -> Option<String> {
    let mut members = settings.cluster.members()?.into_iter();
    let (_, address) = members.find(|(node, _)| *node == settings.cluster.node)?;
    Some(address.rsplit_once(':')?.0.to_owned())
}

impl LinkTls {
    /// Reads the files. Returns `None` for a standalone node, and for links without certificates.
    pub(crate) fn load(settings: &Settings) -> Result<Option<Self>, TlsError> {
        let options = wiring::tls_options(settings).filter(|_| settings.cluster.tls);
        let Some((options, host)) = options.zip(own_host(settings)) else {
            return Ok(None);
        };
        let tls = MutualTls::load(options.clone())?;
        let current = Arc::new(Mutex::new(Credentials { options, tls }));
        Ok(Some(Self { host, current }))
    }

    fn current(&self) -> MutexGuard<'_, Credentials> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Verifies the certificate in use as a peer would.
    pub(crate) fn verify(&self) -> Result<(), TlsError> {
        let tls = self.current().tls.clone();
        tls.verify_as_peer(&self.host)
    }

    /// Logs a failure of [`Self::verify`]. The node runs anyway, because its peers may trust other CAs.
    pub(crate) fn log_if_refused(&self) {
        if let Err(error) = self.verify() {
            tracing::error!(%error, "the other nodes will probably refuse this node's certificate");
        }
    }

    /// Reads the files, and returns their credentials if they may replace those in use.
    pub(crate) fn read(&self, options: TlsOptions) -> Result<Credentials, TlsError> {
        let tls = MutualTls::load(options.clone())?;
        match tls.verify_as_peer(&self.host) {
            Err(error) if self.verify().is_ok() => Err(error),
            _ => Ok(Credentials { options, tls }),
        }
    }

    /// Uses these credentials for new links.
    pub(crate) fn set(&self, credentials: Credentials) {
        *self.current() = credentials;
        self.log_if_refused();
    }

    /// Returns the credentials for a new link. The reloader reports files that are refused.
    async fn refreshed(&self) -> MutualTls {
        let (this, options) = (self.clone(), self.current().options.clone());
        let read = tokio::task::spawn_blocking(move || this.read(options)).await;
        let mut current = self.current();
        // A reload may have changed the options meanwhile.
        if let Ok(Ok(new)) = read
            && new.options == current.options
        {
            *current = new;
        }
        current.tls.clone()
    }
}

impl LinkSecurity for LinkTls {
    fn dialled<'a>(&'a self, stream: TcpStream, host: &'a str) -> Securing<'a> {
        Box::pin(async move {
            let stream = self.refreshed().await.connect(stream, host).await?;
            Ok(Box::new(stream) as Box<dyn LinkStream>)
        })
    }

    fn accepted(&self, stream: TcpStream) -> Securing<'_> {
        Box::pin(async move {
            let stream = self.refreshed().await.accept(stream).await?;
            Ok(Box::new(stream) as Box<dyn LinkStream>)
        })
    }
}
