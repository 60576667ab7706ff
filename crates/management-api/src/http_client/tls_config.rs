//! Builds the client's TLS configuration from certificates and keys in PEM.

use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use tls::OutgoingTls;
use ureq::tls::{Certificate, ClientCert, PrivateKey, RootCerts, TlsConfig};

use super::{ClientError, ClientOptions};

pub(super) fn client_certificate(chain: &[u8], key: &[u8]) -> Result<ClientCert, ClientError> {
    fn invalid(part: &str, why: impl std::fmt::Display) -> ClientError {
        ClientError::Options(format!("invalid client {part}: {why}"))
    }
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(chain).collect();
    let chain = chain.map_err(|error| invalid("certificate", error))?;
    if chain.is_empty() {
        return Err(invalid("certificate", "expected a certificate in PEM"));
    }
    let certificates: Vec<Certificate<'static>> = chain
        .iter()
        .map(|der| Certificate::from_der(der.as_ref()).to_owned())
        .collect();
    let no_key = || invalid("key", "expected an unencrypted private key in PEM");
    // ureq panics at the first request if rustls refuses the pair, so it is checked here.
    let key_der = PrivateKeyDer::from_pem_slice(key).map_err(|_| no_key())?;
    let provider = rustls::crypto::aws_lc_rs::default_provider();
    CertifiedKey::from_der(chain, key_der, &provider)
        .map_err(|error| invalid("certificate or key", error))?;
    let key = PrivateKey::from_pem(key).map_err(|_| no_key())?;
    Ok(ClientCert::new_with_certs(&certificates, key))
}

pub(super) fn ureq_tls_config(
    options: &ClientOptions,
    certificate: Option<ClientCert>,
) -> Result<TlsConfig, ClientError> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = TlsConfig::builder()
        .unversioned_rustls_crypto_provider(provider)
        .client_cert(certificate)
        .disable_verification(options.insecure);
    let mut certificates = Vec::new();
    for item in ureq::tls::parse_pem(&options.certificates) {
        match item {
            Ok(ureq::tls::PemItem::Certificate(certificate)) => certificates.push(certificate),
            Ok(_) => {}
            Err(error) => return Err(ClientError::Options(error.to_string())),
        }
    }
    if certificates.is_empty() && options.url.starts_with("https://") && !options.insecure {
        let why = "no CA certificates to verify the server with; specify a CA certificate file";
        return Err(ClientError::Options(why.to_owned()));
    }
    let certificates: Vec<Certificate<'static>> = certificates;
    Ok(config
        .root_certs(RootCerts::from(certificates.into_iter()))
        .build())
}

/// Returns the configuration for a server that is verified. All arguments are PEM.
pub(super) fn verifying_tls(
    trusted: &[u8],
    identity: Option<(&[u8], &[u8])>,
) -> Result<Arc<rustls::ClientConfig>, Box<dyn std::error::Error>> {
    let certificates = |pem: &[u8]| -> Result<Vec<CertificateDer<'static>>, _> {
        CertificateDer::pem_slice_iter(pem).collect::<Result<_, rustls::pki_types::pem::Error>>()
    };
    let trusted = certificates(trusted)?;
    let identity = match identity {
        Some((chain, key)) => Some((certificates(chain)?, PrivateKeyDer::from_pem_slice(key)?)),
        None => None,
    };
    Ok(OutgoingTls::from_der(trusted, identity)?.config())
}
