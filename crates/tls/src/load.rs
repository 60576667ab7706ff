//! Builds a rustls server configuration from [`TlsOptions`] and the files that they name.

mod verifier;

use std::collections::HashMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio_rustls::rustls::crypto::{CryptoProvider, aws_lc_rs};
use tokio_rustls::rustls::server::{ClientHello, ResolvesServerCert};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::version::{TLS12, TLS13};
use tokio_rustls::rustls::{ServerConfig, SupportedCipherSuite, SupportedProtocolVersion};

use self::verifier::ClientVerifier;
use crate::certificate::expires_at_s;
use crate::credentials::{certificates, certified_key};
use crate::error::TlsError;
use crate::revocation;

/// The operator's TLS settings.
#[derive(Clone, PartialEq, Eq)]
pub struct TlsOptions {
    /// The PEM file with the server's certificate, followed by its intermediate certificates.
    pub certificate: PathBuf,
    /// The PEM file with the certificate's private key.
    pub private_key: PathBuf,
    /// Additional certificates, selected by the server name that a client requests (SNI).
    pub by_name: Vec<NamedCertificate>,
    /// The PEM file with the CA certificates that client certificates are verified against.
    pub client_authorities: Option<PathBuf>,
    /// Whether clients must present a certificate.
    pub client_certificates: ClientCertificates,
    /// The oldest TLS version to accept.
    pub minimum_version: TlsVersion,
    /// The names of the allowed cipher suites. Empty means the library's safe defaults.
    pub cipher_suites: Vec<String>,
    /// CRL files in PEM or DER format, or directories of them. If there are any, a client's
    /// certificate needs a current CRL from its issuer and must not be revoked.
    pub revocation_lists: Vec<PathBuf>,
    /// The password of the private keys that are encrypted.
    pub key_password: Option<String>,
    /// The most intermediate certificates allowed between a client's certificate and its root CA.
    // rabbitmq: ssl_options.depth
    pub chain_depth_max: Option<u8>,
}

impl fmt::Debug for TlsOptions {
    /// Leaves out the password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsOptions")
            .field("certificate", &self.certificate)
            .field("private_key", &self.private_key)
            .field("by_name", &self.by_name)
            .field("client_authorities", &self.client_authorities)
            .field("client_certificates", &self.client_certificates)
            .field("minimum_version", &self.minimum_version)
            .field("cipher_suites", &self.cipher_suites)
            .field("revocation_lists", &self.revocation_lists)
            .field("chain_depth_max", &self.chain_depth_max)
            .finish_non_exhaustive()
    }
}

/// A certificate for clients that request a particular server name (SNI).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedCertificate {
    /// The server name.
    pub name: String,
    /// The PEM file with the certificate chain.
    pub certificate: PathBuf,
    /// The PEM file with the private key.
    pub private_key: PathBuf,
}

/// Whether clients must present a certificate. A certificate that is presented must be valid.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientCertificates {
    /// No certificate is requested.
    #[default]
    Off,
    /// Clients may present a certificate.
    Optional,
    /// Clients must present a certificate.
    Required,
}

/// A version of TLS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TlsVersion {
    /// TLS 1.2.
    #[default]
    Tls12,
    /// TLS 1.3.
    Tls13,
}

impl TlsOptions {
    /// Returns every file and directory that the options name.
    pub fn files(&self) -> Vec<&Path> {
        let mut files = vec![self.certificate.as_path(), self.private_key.as_path()];
        for named in &self.by_name {
            files.extend([named.certificate.as_path(), named.private_key.as_path()]);
        }
        files.extend(self.client_authorities.as_deref());
        files.extend(self.revocation_lists.iter().map(PathBuf::as_path));
        files
    }

    /// Returns [`TlsOptions::files`] and the files that are now in the CRL directories. A change
    /// to any of them calls for a reload.
    pub fn watched_files(&self) -> Vec<PathBuf> {
        let mut files: Vec<PathBuf> = self.files().into_iter().map(Path::to_owned).collect();
        for path in &self.revocation_lists {
            files.extend(revocation::files_in(path).unwrap_or_default());
        }
        files
    }

    /// Reads the files and builds the server configuration.
    pub(crate) fn load(&self) -> Result<Arc<ServerConfig>, TlsError> {
        let provider = Arc::new(self.provider()?);
        let builder = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(self.versions())
            .map_err(|error| TlsError::IncompatibleOptions(error.to_string()))?;
        let builder = match self.client_verifier(&provider)? {
            Some(verifier) => builder.with_client_cert_verifier(Arc::new(verifier)),
            None => builder.with_no_client_auth(),
        };
        let certificates = Arc::new(self.certificates(&provider)?);
        let mut config = builder.with_cert_resolver(certificates);
        // rabbitmq: ssl_options.honor_cipher_order
        config.ignore_client_order = true;
        Ok(Arc::new(config))
    }

    /// Returns the earliest expiry of the server's certificates in seconds since the epoch, or
    /// `None` if none of them can be parsed.
    pub(crate) fn expires_at_s(&self) -> Result<Option<u64>, TlsError> {
        let by_name = self.by_name.iter().map(|named| &named.certificate);
        let mut earliest = None;
        for path in by_name.chain([&self.certificate]) {
            let chain = certificates(path)?;
            let ends = chain.iter().filter_map(|der| expires_at_s(der));
            earliest = ends.chain(earliest).min();
        }
        Ok(earliest)
    }

    pub(crate) fn versions(&self) -> &'static [&'static SupportedProtocolVersion] {
        static FROM_12: [&SupportedProtocolVersion; 2] = [&TLS13, &TLS12];
        static FROM_13: [&SupportedProtocolVersion; 1] = [&TLS13];
        match self.minimum_version {
            TlsVersion::Tls12 => &FROM_12,
            TlsVersion::Tls13 => &FROM_13,
        }
    }

    pub(crate) fn provider(&self) -> Result<CryptoProvider, TlsError> {
        let mut provider = aws_lc_rs::default_provider();
        if self.cipher_suites.is_empty() {
            return Ok(provider);
        }
        let all = std::mem::take(&mut provider.cipher_suites);
        for name in &self.cipher_suites {
            let found = all.iter().find(|suite| is_named(suite, name));
            let suite = found.ok_or_else(|| TlsError::CipherSuite {
                name: name.clone(),
                known: all.iter().map(suite_name).collect(),
            })?;
            provider.cipher_suites.push(*suite);
        }
        Ok(provider)
    }

    fn client_verifier(
        &self,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Option<ClientVerifier>, TlsError> {
        if self.client_certificates == ClientCertificates::Off {
            return Ok(None);
        }
        let path = self
            .client_authorities
            .as_deref()
            .ok_or(TlsError::NoAuthorities)?;
        ClientVerifier::load(path, self, provider).map(Some)
    }

    fn certificates(&self, provider: &CryptoProvider) -> Result<Certificates, TlsError> {
        let password = self.key_password.as_deref();
        let default = certified_key(&self.certificate, &self.private_key, password, provider)?;
        let by_name = self.by_name.iter().map(|named| {
            let key = certified_key(&named.certificate, &named.private_key, password, provider)?;
            Ok((named.name.to_ascii_lowercase(), Arc::new(key)))
        });
        Ok(Certificates {
            default: Arc::new(default),
            by_name: by_name.collect::<Result<_, TlsError>>()?,
        })
    }
}

/// Selects the certificate for the server name that a client requests, or else the default one.
#[derive(Debug)]
struct Certificates {
    default: Arc<CertifiedKey>,
    by_name: HashMap<String, Arc<CertifiedKey>>,
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let named = hello
            .server_name()
            .and_then(|name| self.by_name.get(&name.to_ascii_lowercase()));
        Some(named.unwrap_or(&self.default).clone())
    }
}

/// Returns the standard (IANA) name of the suite.
fn suite_name(suite: &SupportedCipherSuite) -> String {
    format!("{:?}", suite.suite()).replacen("TLS13_", "TLS_", 1)
}

/// Returns whether `name` is the standard name or OpenSSL's name of the suite.
fn is_named(suite: &SupportedCipherSuite, name: &str) -> bool {
    let (known, name) = (
        normalize_suite_name(&suite_name(suite)),
        normalize_suite_name(name),
    );
    // OpenSSL omits the hash from the names of some suites.
    !name.is_empty() && (known == name || known.strip_suffix("SHA256") == Some(name.as_str()))
}

fn normalize_suite_name(name: &str) -> String {
    let upper = name.to_ascii_uppercase();
    let words = upper.split(['_', '-']);
    words
        .filter(|word| !matches!(*word, "TLS" | "TLS13" | "WITH"))
        .collect()
}
