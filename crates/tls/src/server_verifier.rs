//! Verifies a server's certificate against the certificates that the user trusts.
//!
//! `openssl req -x509` marks a self-signed certificate as a CA, and often gives it only a common
//! name. webpki refuses both for a server. They are accepted here if the server presents exactly
//! one of the trusted certificates.

use std::sync::Arc;

use tokio_rustls::rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::client::{WebPkiServerVerifier, verify_server_name};
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{CertificateError, Error, RootCertStore};
use x509_cert::der::Decode;

/// Accepts a certificate that a trusted one has issued, or that is itself trusted.
#[derive(Debug)]
pub(crate) struct ServerVerifier {
    trusted: Vec<CertificateDer<'static>>,
    chains: Arc<WebPkiServerVerifier>,
}

impl ServerVerifier {
    /// Creates a verifier that trusts these certificates.
    ///
    /// # Errors
    /// None of the certificates can be parsed.
    pub(crate) fn new(
        trusted: Vec<CertificateDer<'static>>,
        provider: Arc<CryptoProvider>,
    ) -> Result<Self, Error> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        let chains = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider)
            .build()
            .map_err(|error| Error::General(error.to_string()))?;
        Ok(Self { trusted, chains })
    }

    /// Returns whether the certificate is one of the trusted ones.
    pub(crate) fn trusts(&self, certificate: &CertificateDer<'_>) -> bool {
        self.trusted
            .iter()
            .any(|known| known[..] == certificate[..])
    }

    /// Verifies a server's certificate chain and its name.
    pub(crate) fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verified =
            self.chains
                .verify_server_cert(certificate, intermediates, name, ocsp_response, now);
        match verified {
            Err(error) if self.trusts(certificate) && is_about_issuer_or_name(&error) => {
                verify_name(certificate, name).map(|()| ServerCertVerified::assertion())
            }
            other => other,
        }
    }
}

/// webpki returns these errors only after it has checked the validity period.
fn is_about_issuer_or_name(error: &Error) -> bool {
    match error {
        Error::InvalidCertificate(CertificateError::Other(other)) => matches!(
            other.0.downcast_ref::<webpki::Error>(),
            Some(webpki::Error::CaUsedAsEndEntity)
        ),
        Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::NotValidForNameContext { .. },
        ) => true,
        _ => false,
    }
}

/// The common name counts only in a certificate without subject alternative names.
// rfc 6125, section 6.4.4
fn verify_name(certificate: &CertificateDer<'_>, name: &ServerName<'_>) -> Result<(), Error> {
    match verify_server_name(&ParsedCertificate::try_from(certificate)?, name) {
        Err(Error::InvalidCertificate(CertificateError::NotValidForNameContext {
            presented,
            ..
        })) if presented.is_empty()
            && common_name(certificate)
                .is_some_and(|common| common.eq_ignore_ascii_case(&name.to_str())) =>
        {
            Ok(())
        }
        other => other,
    }
}

fn common_name(der: &[u8]) -> Option<String> {
    let certificate = x509_cert::Certificate::from_der(der).ok()?;
    let name = certificate
        .tbs_certificate()
        .subject()
        .common_name()
        .ok()??;
    Some(name.value().into_owned())
}
