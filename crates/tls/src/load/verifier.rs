//! Verifies client certificates: the checks of rustls, then revocation and chain depth.

use std::path::Path;
use std::sync::Arc;

use tokio_rustls::rustls::client::danger::HandshakeSignatureValid;
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore,
    SignatureScheme,
};
use webpki::{
    CertRevocationList, EndEntityCert, ExpirationPolicy, KeyUsage, RevocationCheckDepth,
    RevocationOptionsBuilder, UnknownStatusPolicy, VerifiedPath,
};

use super::{ClientCertificates, TlsOptions};
use crate::certificate::PeerCertificate;
use crate::credentials::{certificates, trust_anchors};
use crate::error::{TlsError, refused};
use crate::{handshake_error, revocation};

/// Decides whether a client's certificate is accepted.
#[derive(Debug)]
pub(crate) struct ClientVerifier {
    /// Trusts every certificate in the CA file.
    standard: Arc<dyn ClientCertVerifier>,
    provider: Arc<CryptoProvider>,
    /// The certificates of the CA file that no other certificate in it has issued.
    roots: RootCertStore,
    /// The rest of the CA file. These count towards the depth and can be revoked.
    intermediates: Vec<CertificateDer<'static>>,
    revocation_lists: Vec<CertRevocationList<'static>>,
    depth_max: Option<u8>,
}

impl ClientVerifier {
    /// Reads the CA file at `path` and the CRLs.
    pub(crate) fn load(
        path: &Path,
        options: &TlsOptions,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Self, TlsError> {
        let authorities = certificates(path)?;
        let all = Arc::new(trust_anchors(path, &authorities)?);
        let builder = WebPkiClientVerifier::builder_with_provider(all, provider.clone());
        let builder = match options.client_certificates {
            ClientCertificates::Optional => builder.allow_unauthenticated(),
            _ => builder,
        };
        let standard = builder
            .build()
            .map_err(|error| refused(path, error.to_string()))?;
        let (roots, intermediates) = split_roots(authorities);
        Ok(Self {
            standard,
            provider: provider.clone(),
            roots: trust_anchors(path, &roots)?,
            intermediates,
            revocation_lists: revocation::load(&options.revocation_lists)?,
            depth_max: options.chain_depth_max,
        })
    }

    /// Looks for a path to a root that is short enough and has no revoked certificate.
    fn check_path(
        &self,
        end_entity: &CertificateDer<'_>,
        presented: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), webpki::Error> {
        if self.revocation_lists.is_empty() && self.depth_max.is_none() {
            return Ok(());
        }
        let certificate = EndEntityCert::try_from(end_entity)?;
        let mut intermediates: Vec<CertificateDer<'_>> = Vec::new();
        intermediates.extend(presented.iter().map(borrowed));
        for known in &self.intermediates {
            if !presented.iter().any(|der| der[..] == known[..]) {
                intermediates.push(borrowed(known));
            }
        }
        let lists: Vec<_> = self.revocation_lists.iter().collect();
        let depth_max = self.depth_max.map_or(usize::MAX, usize::from);
        let check_depth = |path: &VerifiedPath<'_>| {
            if path.intermediate_certificates().count() > depth_max {
                return Err(webpki::Error::MaximumPathDepthExceeded);
            }
            Ok(())
        };
        let verify = |depth: RevocationCheckDepth, unknown: UnknownStatusPolicy| {
            let revocation = RevocationOptionsBuilder::new(&lists).ok().map(|builder| {
                builder
                    .with_depth(depth)
                    .with_status_policy(unknown)
                    .with_expiration_policy(ExpirationPolicy::Enforce)
                    .build()
            });
            certificate
                .verify_for_usage(
                    self.provider.signature_verification_algorithms.all,
                    &self.roots.roots,
                    &intermediates,
                    now,
                    KeyUsage::client_auth(),
                    revocation,
                    Some(&check_depth),
                )
                .map(|_| ())
        };
        // An intermediate is checked if its issuer has a CRL. The client's own issuer must have one.
        verify(RevocationCheckDepth::Chain, UnknownStatusPolicy::Allow)?;
        if !lists.is_empty() {
            verify(RevocationCheckDepth::EndEntity, UnknownStatusPolicy::Deny)?;
        }
        Ok(())
    }
}

fn borrowed<'a>(der: &'a CertificateDer<'_>) -> CertificateDer<'a> {
    CertificateDer::from(&der[..])
}

/// Splits a CA file into roots and the certificates whose issuer is also in the file.
fn split_roots(
    authorities: Vec<CertificateDer<'static>>,
) -> (Vec<CertificateDer<'static>>, Vec<CertificateDer<'static>>) {
    let subjects: Vec<String> = authorities
        .iter()
        .filter_map(|der| Some(PeerCertificate::from_der(der)?.subject))
        .collect();
    authorities.into_iter().partition(|der| {
        PeerCertificate::from_der(der)
            .is_none_or(|names| names.subject == names.issuer || !subjects.contains(&names.issuer))
    })
}

/// Converts an error so that the client receives the matching alert.
fn certificate_error(error: webpki::Error) -> CertificateError {
    match error {
        webpki::Error::CertRevoked => CertificateError::Revoked,
        webpki::Error::UnknownRevocationStatus => CertificateError::UnknownRevocationStatus,
        webpki::Error::CrlExpired { .. } => CertificateError::ExpiredRevocationList,
        webpki::Error::CertExpired { .. } => CertificateError::Expired,
        webpki::Error::UnknownIssuer => CertificateError::UnknownIssuer,
        other => CertificateError::Other(OtherError(Arc::new(other))),
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.standard.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.standard.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        handshake_error::record_peer_certificate(end_entity);
        let verified = self
            .standard
            .verify_client_cert(end_entity, intermediates, now)?;
        self.check_path(end_entity, intermediates, now)
            .map_err(|error| Error::InvalidCertificate(certificate_error(error)))?;
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.standard
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.standard
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.standard.supported_verify_schemes()
    }
}
