//! TLS for `amqps:` URIs.

use std::path::PathBuf;

use tls::{OutgoingTls, OutgoingTlsOptions, ServerChecks};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

use crate::error::ClientError;
use crate::options::TlsClientOptions;

pub(crate) async fn connect(
    socket: TcpStream,
    host: &str,
    options: &TlsClientOptions,
) -> Result<TlsStream<TcpStream>, ClientError> {
    let owned = options.clone();
    let loaded = tokio::task::spawn_blocking(move || load(owned)).await;
    let config = loaded.map_err(tls_error)??;
    let name = options.server_name.as_deref().unwrap_or(host);
    config.connect(socket, name).await.map_err(tls_error)
}

fn load(options: TlsClientOptions) -> Result<OutgoingTls, ClientError> {
    let identity = options.identity.iter();
    let identity = identity.flat_map(|(chain, key)| [chain, key]);
    // Reading a pipe or a terminal could block this thread for good.
    let is_special = |path: &&PathBuf| path.metadata().is_ok_and(|found| !found.is_file());
    if let Some(path) = options.authorities.iter().chain(identity).find(is_special) {
        let path = path.display();
        return Err(ClientError::Tls(format!("{path} is not a regular file")));
    }
    let checks = ServerChecks {
        accept_any: options.insecure,
        ignore_name: options.without_server_name,
        intermediates_max: options.intermediates_max,
        address: None,
    };
    let files = OutgoingTlsOptions {
        authorities: options.authorities,
        client_certificate: options.identity,
        key_password: options.key_password.map(|password| password.0),
    };
    let loaded = if options.is_restricted {
        OutgoingTls::load_for_restricted_link(&files, checks)
    } else {
        OutgoingTls::load_for_link(&files, checks)
    };
    loaded.map_err(tls_error)
}

fn tls_error(error: impl std::fmt::Display) -> ClientError {
    ClientError::Tls(error.to_string())
}
