//! Mutual TLS between nodes: both ends present a certificate from a CA that both trust.
//!
//! There are few such connections, so the files are read again for each one. A replaced certificate
//! takes effect with the next connection.

use std::io;
use std::sync::Arc;

use tokio::net::TcpStream;
use tokio_rustls::TlsStream;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::client::WebPkiServerVerifier;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::sign::SingleCertAndKey;

use crate::credentials::{certificates, certified_key, trust_anchors};
use crate::error::{TlsError, refused};
use crate::handshake_error::{PeerKind, explained};
use crate::load::{ClientCertificates, TlsOptions};

/// Performs both the client and the server side of mutual TLS with one certificate.
#[derive(Clone, Debug)]
pub struct MutualTls(TlsOptions);

impl MutualTls {
    /// Reads the files once to validate them. The CRLs and the chain depth limit are ignored for
    /// connections between nodes, because an expired CRL must not split a cluster.
    ///
    /// # Errors
    /// [`TlsError`] for the first file or option that cannot be used, or if no CA file is
    /// configured.
    pub fn load(options: TlsOptions) -> Result<Self, TlsError> {
        let client_certificates = ClientCertificates::Required;
        let mutual = Self(TlsOptions {
            client_certificates,
            revocation_lists: Vec::new(),
            chain_depth_max: None,
            ..options
        });
        mutual.0.load()?;
        mutual.client()?;
        Ok(mutual)
    }

    /// Performs the client side of the handshake. The peer's certificate must be valid for `host`.
    ///
    /// # Errors
    /// The files cannot be loaded, the connection fails, or a certificate is refused.
    pub async fn connect(&self, stream: TcpStream, host: &str) -> io::Result<TlsStream<TcpStream>> {
        let config = self.client().map_err(io::Error::other)?;
        let name =
            ServerName::try_from(without_brackets(host).to_owned()).map_err(io::Error::other)?;
        let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
        let handshake = connector.connect(name, stream);
        Ok(explained(PeerKind::Node, handshake).await?.into())
    }

    /// Performs the server side of the handshake.
    ///
    /// # Errors
    /// The same as [`MutualTls::connect`].
    pub async fn accept(&self, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let config = self.0.load().map_err(io::Error::other)?;
        let acceptor = tokio_rustls::TlsAcceptor::from(config);
        Ok(explained(PeerKind::Node, acceptor.accept(stream))
            .await?
            .into())
    }

    fn client(&self) -> Result<ClientConfig, TlsError> {
        let options = &self.0;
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
        let config = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(options.versions())
            .map_err(|error| TlsError::IncompatibleOptions(error.to_string()))?
            .with_webpki_verifier(verifier)
            .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
        Ok(config)
    }
}

/// Returns an IPv6 literal as certificates name it, without brackets and zone.
fn without_brackets(host: &str) -> &str {
    match host
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'))
    {
        Some(literal) => literal
            .split_once('%')
            .map_or(literal, |(address, _)| address),
        None => host,
    }
}
