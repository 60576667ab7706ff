//! Changes which checks a server's certificate must pass, for URIs and flags that ask for it.

use std::net::IpAddr;
use std::sync::Arc;

use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::crypto::{
    CryptoProvider, verify_tls12_signature, verify_tls13_signature,
};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};

use crate::server_verifier::ServerVerifier;

/// Deviations from the usual checks of a server's certificate. The default has none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ServerChecks {
    /// Accept any certificate. Handshake signatures are still verified.
    pub accept_any: bool,
    /// Send no server name, and accept a trusted certificate for any name.
    pub ignore_name: bool,
    /// The most certificates that the server may send besides its own and the trusted ones.
    pub intermediates_max: Option<usize>,
    /// Send no server name, and require a certificate for this address instead of the name.
    pub address: Option<IpAddr>,
}

/// A verifier that applies [`ServerChecks`].
#[derive(Debug)]
pub(crate) struct AdjustedVerifier {
    /// `None` accepts any certificate.
    verifier: Option<ServerVerifier>,
    checks: ServerChecks,
    provider: Arc<CryptoProvider>,
}

impl AdjustedVerifier {
    /// Fails if certificates are verified and none of the trusted ones can be parsed.
    pub(crate) fn new(
        trusted: Vec<CertificateDer<'static>>,
        checks: ServerChecks,
        provider: Arc<CryptoProvider>,
    ) -> Result<Self, Error> {
        let verifier = if checks.accept_any {
            None
        } else {
            Some(ServerVerifier::new(trusted, provider.clone())?)
        };
        Ok(Self {
            verifier,
            checks,
            provider,
        })
    }
}

impl ServerCertVerifier for AdjustedVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(verifier) = &self.verifier else {
            return Ok(ServerCertVerified::assertion());
        };
        let untrusted = intermediates.iter().filter(|sent| !verifier.trusts(sent));
        let limit = self.checks.intermediates_max;
        if limit.is_some_and(|limit| untrusted.count() > limit) {
            let why = "the server's certificate chain is longer than `depth` allows";
            return Err(Error::General(why.to_owned()));
        }
        let address = self.checks.address.map(ServerName::from);
        let name = address.as_ref().unwrap_or(name);
        match verifier.verify_server_cert(certificate, intermediates, name, ocsp_response, now) {
            // The name is checked last, so the chain is valid.
            Err(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) if self.checks.ignore_name => Ok(ServerCertVerified::assertion()),
            other => other,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let algorithms = &self.provider.signature_verification_algorithms;
        algorithms.supported_schemes()
    }
}
