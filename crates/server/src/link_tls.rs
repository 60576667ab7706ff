//! TLS for the links between cluster nodes: implements `LinkSecurity` with the certificates of the
//! `tls` section.

use std::sync::Arc;

use broker::{LinkSecurity, LinkStream, Securing};
use settings::Settings;
use tls::{MutualTls, TlsError};
use tokio::net::TcpStream;

use crate::wiring;

#[derive(Debug)]
struct LinkTls(MutualTls);

/// Returns the TLS layer for cluster links, or `None` if they are configured as plain TCP.
pub(crate) fn security(settings: &Settings) -> Result<Option<Arc<dyn LinkSecurity>>, TlsError> {
    let Some(options) = wiring::tls_options(settings).filter(|_| settings.cluster.tls) else {
        return Ok(None);
    };
    let security = LinkTls(MutualTls::load(options)?);
    Ok(Some(Arc::new(security)))
}

impl LinkSecurity for LinkTls {
    fn dialled<'a>(&'a self, stream: TcpStream, host: &'a str) -> Securing<'a> {
        Box::pin(async move {
            let stream = self.0.connect(stream, host).await?;
            Ok(Box::new(stream) as Box<dyn LinkStream>)
        })
    }

    fn accepted(&self, stream: TcpStream) -> Securing<'_> {
        Box::pin(async move {
            let stream = self.0.accept(stream).await?;
            Ok(Box::new(stream) as Box<dyn LinkStream>)
        })
    }
}
