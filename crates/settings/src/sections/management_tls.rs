//! `management_tls`: TLS settings of the HTTP API, where they differ from those of AMQP.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::{Settings, Tls};
use crate::scalar::{ClientCertificates, CountLimit, Secret, TlsVersion};

/// `management_tls`: if any key differs from its default, the section replaces `tls` for the HTTP
/// API.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ManagementTls {
    /// PEM file of the certificate chain. If unset, the certificates and keys of `tls` are used.
    pub certificate: Option<PathBuf>,
    /// PEM file of the certificate's private key.
    pub private_key: Option<PathBuf>,
    /// Password of an encrypted private key.
    pub key_password: Option<Secret>,
    /// PEM file of the CA certificates that verify clients.
    pub client_authorities: Option<PathBuf>,
    /// Whether clients present a certificate.
    pub client_certificates: ClientCertificates,
    /// Certificate revocation lists, as files or directories.
    pub revocation_lists: Vec<PathBuf>,
    /// Most intermediate certificates in a client's chain.
    pub chain_depth_max: CountLimit,
    /// The oldest version that is accepted.
    pub minimum_version: TlsVersion,
    /// Cipher suites that may be used; empty for all that are safe.
    pub cipher_suites: Vec<String>,
}

impl Default for ManagementTls {
    fn default() -> Self {
        Self {
            certificate: None,
            private_key: None,
            key_password: None,
            client_authorities: None,
            client_certificates: ClientCertificates::Off,
            revocation_lists: Vec::new(),
            chain_depth_max: CountLimit::Unlimited,
            minimum_version: TlsVersion::Tls12,
            cipher_suites: Vec::new(),
        }
    }
}

impl Settings {
    /// Returns the TLS settings that apply to the HTTP API.
    pub fn https(&self) -> Tls {
        let mut tls = self.tls.clone();
        let own = self.management_tls.clone();
        if own == ManagementTls::default() {
            return tls;
        }
        if own.certificate.is_some() {
            tls.certificate = own.certificate;
            tls.private_key = own.private_key;
            tls.key_password = None;
            tls.certificates_by_name.clear();
        }
        Tls {
            key_password: own.key_password.or(tls.key_password),
            client_authorities: own.client_authorities,
            client_certificates: own.client_certificates,
            revocation_lists: own.revocation_lists,
            chain_depth_max: own.chain_depth_max,
            minimum_version: own.minimum_version,
            cipher_suites: own.cipher_suites,
            ..tls
        }
    }
}
