//! Mutual TLS between nodes: both ends present a certificate from a CA that both trust.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use tokio::net::TcpStream;
use tokio_rustls::TlsStream;
use tokio_rustls::rustls::client::{Resumption, WebPkiServerVerifier};
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::sign::SingleCertAndKey;
use tokio_rustls::rustls::{
    ClientConfig, ClientConnection, Connection, Error, ServerConfig, ServerConnection,
};

use crate::credentials::{certificates, certified_key, trust_anchors};
use crate::error::{TlsError, refused};
use crate::handshake_error::{PeerKind, explain, explained};
use crate::load::{ClientCertificates, TlsOptions};

/// Performs both the client and the server side of mutual TLS with one certificate.
#[derive(Clone, Debug)]
pub struct MutualTls {
    certificate: PathBuf,
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
}

impl MutualTls {
    /// Reads the files. The CRLs and the chain depth limit are ignored for
    /// connections between nodes, because an expired CRL must not split a cluster.
    ///
    /// # Errors
    /// [`TlsError`] for the first file or option that cannot be used, or if no CA file is
    /// configured.
    pub fn load(options: TlsOptions) -> Result<Self, TlsError> {
        let client_certificates = ClientCertificates::Required;
        let options = TlsOptions {
            client_certificates,
            revocation_lists: Vec::new(),
            chain_depth_max: None,
            ..options
        };
        Ok(Self {
            server: options.load()?,
            client: Arc::new(Self::client(&options)?),
            certificate: options.certificate,
        })
    }

    /// Verifies the certificate in both roles, as a peer would that trusts the same CAs and knows
    /// this node as `host`.
    ///
    /// # Errors
    /// Why that peer would refuse it.
    pub fn verify_as_peer(&self, host: &str) -> Result<(), TlsError> {
        self.handshake_in_memory(host).map_err(|error| {
            let why =
                explain(&error, PeerKind::Node, None).unwrap_or_else(|| format!("failed: {error}"));
            refused(
                &self.certificate,
                format!("a test of a cluster link to {host} {why}"),
            )
        })
    }

    fn handshake_in_memory(&self, host: &str) -> Result<(), Error> {
        let name = ServerName::try_from(without_brackets(host).to_owned()).map_err(general)?;
        let mut client = Connection::Client(ClientConnection::new(self.client.clone(), name)?);
        let mut server = Connection::Server(ServerConnection::new(self.server.clone())?);
        while client.wants_write() {
            transfer(&mut client, &mut server)?;
            transfer(&mut server, &mut client)?;
        }
        Ok(())
    }

    /// Performs the client side of the handshake. The peer's certificate must be valid for `host`.
    ///
    /// # Errors
    /// The connection fails, or a certificate is refused.
    pub async fn connect(&self, stream: TcpStream, host: &str) -> io::Result<TlsStream<TcpStream>> {
        let name =
            ServerName::try_from(without_brackets(host).to_owned()).map_err(io::Error::other)?;
        let connector = tokio_rustls::TlsConnector::from(self.client.clone());
        let handshake = connector.connect(name, stream);
        Ok(explained(PeerKind::Node, handshake).await?.into())
    }

    /// Performs the server side of the handshake.
    ///
    /// # Errors
    /// The same as [`MutualTls::connect`].
    pub async fn accept(&self, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let acceptor = tokio_rustls::TlsAcceptor::from(self.server.clone());
        Ok(explained(PeerKind::Node, acceptor.accept(stream))
            .await?
            .into())
    }

    fn client(options: &TlsOptions) -> Result<ClientConfig, TlsError> {
        let provider = Arc::new(options.provider()?);
        let path = options.client_authorities.as_deref();
        let path = path.ok_or(TlsError::NoAuthorities)?;
        let roots = Arc::new(trust_anchors(path, &certificates(path)?)?);
        let verifier = WebPkiServerVerifier::builder_with_provider(roots, provider.clone())
            .build()
            .map_err(|error| refused(path, error.to_string()))?;
        let password = options.key_password.as_deref();
        let key = certified_key(
            &options.certificate,
            &options.private_key,
            password,
            &provider,
        )?;
        let mut config = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(options.versions())
            .map_err(|error| TlsError::IncompatibleOptions(error.to_string()))?
            .with_webpki_verifier(verifier)
            .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
        // A resumed session would skip the checks of the certificates.
        config.resumption = Resumption::disabled();
        Ok(config)
    }
}

/// Passes all that one end has to send to the other.
fn transfer(from: &mut Connection, to: &mut Connection) -> Result<(), Error> {
    let mut bytes: Vec<u8> = Vec::new();
    while from.wants_write() {
        from.write_tls(&mut bytes).map_err(general)?;
    }
    let mut rest = bytes.as_slice();
    while !rest.is_empty() {
        to.read_tls(&mut rest).map_err(general)?;
        to.process_new_packets()?;
    }
    Ok(())
}

fn general(error: impl std::fmt::Display) -> Error {
    Error::General(error.to_string())
}

/// Returns an IPv6 literal as certificates name it, without brackets and zone.
fn without_brackets(host: &str) -> &str {
    match host.strip_circumfix('[', ']') {
        Some(literal) => literal
            .split_once('%')
            .map_or(literal, |(address, _)| address),
        None => host,
    }
}
