//! TLS for connections to other services, such as an identity provider or the HTTP API.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{ClientConfig, Error};

use crate::credentials::{certificates, certified_key, read_certified_key, trust_anchors};
use crate::error::{TlsError, refused};
use crate::server_checks::{AdjustedVerifier, ServerChecks};

/// Reads a certificate and its key, with the key's password.
type ReadIdentity =
    fn(&Path, &Path, Option<&str>, &CryptoProvider) -> Result<CertifiedKey, TlsError>;

/// The files for connections to one service.
#[derive(Clone, Default)]
pub struct OutgoingTlsOptions {
    /// PEM file of the certificates to trust. If unset, the system's CA certificates are trusted.
    pub authorities: Option<PathBuf>,
    /// PEM files of a client certificate and of its private key.
    pub client_certificate: Option<(PathBuf, PathBuf)>,
    /// Password of an encrypted private key.
    pub key_password: Option<String>,
}

/// The loaded form of [`OutgoingTlsOptions`]. It is cheap to clone.
#[derive(Clone, Debug)]
pub struct OutgoingTls(Arc<ClientConfig>);

impl OutgoingTls {
    /// Reads the files. The server's certificate and name will be verified.
    ///
    /// # Errors
    /// [`TlsError`] for the first file that cannot be used, or if there is no certificate to trust.
    pub fn load(options: &OutgoingTlsOptions) -> Result<Self, TlsError> {
        Self::load_with(options, ServerChecks::default())
    }

    /// Like [`OutgoingTls::load`], with other checks of the server's certificate.
    ///
    /// # Errors
    /// Those of [`OutgoingTls::load`].
    pub fn load_with(options: &OutgoingTlsOptions, checks: ServerChecks) -> Result<Self, TlsError> {
        Self::build(options, checks, certified_key)
    }

    /// Like [`OutgoingTls::load_with`], for a link, whose key does not count as one of the node.
    ///
    /// # Errors
    /// Those of [`OutgoingTls::load`].
    pub fn load_for_link(
        options: &OutgoingTlsOptions,
        checks: ServerChecks,
    ) -> Result<Self, TlsError> {
        Self::build(options, checks, read_certified_key)
    }

    /// Like [`OutgoingTls::load_for_link`], for an author who may neither use the node's keys nor
    /// learn what its files hold.
    ///
    /// # Errors
    /// [`TlsError::RestrictedFile`] for any file that cannot be used. Its cause is only logged.
    pub fn load_for_restricted_link(
        options: &OutgoingTlsOptions,
        checks: ServerChecks,
    ) -> Result<Self, TlsError> {
        Self::build(options, checks, foreign_certified_key).map_err(|error| match error {
            TlsError::File { .. } => {
                tracing::warn!(%error, "the link of a policymaker cannot use a TLS file");
                TlsError::RestrictedFile
            }
            other => other,
        })
    }

    fn build(
        options: &OutgoingTlsOptions,
        checks: ServerChecks,
        read_identity: ReadIdentity,
    ) -> Result<Self, TlsError> {
        let provider = Arc::new(default_provider());
        let trusted = if checks.accept_any {
            Vec::new()
        } else {
            trusted(options)?
        };
        let verifier = AdjustedVerifier::new(trusted, checks, provider.clone()).map_err(|_| {
            let why = "this system has no CA certificates to verify the server with; install \
                       them, or set `authorities` to a PEM file";
            TlsError::IncompatibleOptions(why.to_owned())
        })?;
        let password = options.key_password.as_deref();
        let identity = match &options.client_certificate {
            Some((certificate, key)) => Some(read_identity(certificate, key, password, &provider)?),
            None => None,
        };
        let mut config = client_config(provider, verifier, identity)
            .map_err(|error| TlsError::IncompatibleOptions(error.to_string()))?;
        config.enable_sni = !checks.ignore_name && checks.address.is_none();
        Ok(Self(Arc::new(config)))
    }

    /// Like [`OutgoingTls::load`], for a caller that has read the certificates to trust, and
    /// optionally a client's certificate chain and its key.
    ///
    /// # Errors
    /// None of the trusted certificates can be parsed, or the key does not fit the chain.
    pub fn from_der(
        trusted: Vec<CertificateDer<'static>>,
        identity: Option<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)>,
    ) -> Result<Self, Error> {
        let provider = Arc::new(default_provider());
        let verifier = AdjustedVerifier::new(trusted, ServerChecks::default(), provider.clone())?;
        let identity = identity.map(|(chain, key)| CertifiedKey::from_der(chain, key, &provider));
        let config = client_config(provider, verifier, identity.transpose()?)?;
        Ok(Self(Arc::new(config)))
    }

    /// Returns the configuration, for a library that performs the handshake itself.
    pub fn config(&self) -> Arc<ClientConfig> {
        self.0.clone()
    }

    /// Performs the handshake. `host` is a DNS name, or an IP address without brackets.
    ///
    /// # Errors
    /// The connection fails, or a certificate is refused.
    pub async fn connect(&self, stream: TcpStream, host: &str) -> io::Result<TlsStream<TcpStream>> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let connector = TlsConnector::from(self.config());
        connector.connect(name, stream).await
    }
}

/// Reads an identity whose key is not one of the node.
fn foreign_certified_key(
    certificate: &Path,
    private_key: &Path,
    password: Option<&str>,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, TlsError> {
    let certified = read_certified_key(certificate, private_key, password, provider)?;
    if crate::node_keys::includes(&*certified.key, provider) {
        let why = "is a key of this node; give the link a certificate and a key of its own";
        return Err(refused(private_key, why.to_owned()));
    }
    Ok(certified)
}

fn client_config(
    provider: Arc<CryptoProvider>,
    verifier: AdjustedVerifier,
    identity: Option<CertifiedKey>,
) -> Result<ClientConfig, Error> {
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    Ok(match identity {
        Some(key) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))),
        None => builder.with_no_client_auth(),
    })
}

fn trusted(options: &OutgoingTlsOptions) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let Some(path) = &options.authorities else {
        return Ok(rustls_native_certs::load_native_certs().certs);
    };
    let trusted = certificates(path)?;
    // This names the file if a certificate in it is damaged.
    trust_anchors(path, &trusted)?;
    Ok(trusted)
}
