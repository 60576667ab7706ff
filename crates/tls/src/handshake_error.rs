//! Explains a handshake that failed because of a certificate: which one, why, and the command that
//! fixes it.

use std::cell::Cell;
use std::io;

use tokio_rustls::rustls::{AlertDescription, CertificateError, Error};

use crate::certificate::PeerCertificate;
use crate::openssl_commands::{END_ENTITY, NEW_CERTIFICATE, NEW_CRL, Reissue};

/// The most characters of a subject or issuer to show in a message. The peer controls these names.
const NAME_CHARACTERS_MAX: usize = 256;

tokio::task_local! {
    /// The certificate that the peer presented. rustls drops it when a handshake fails, and its
    /// error cannot carry it without changing the alert that the peer receives.
    static PRESENTED: Cell<Option<Vec<u8>>>;
}

/// The other end of a handshake.
#[derive(Clone, Copy)]
pub(crate) enum PeerKind {
    /// A client of a listener.
    Client,
    /// Another node, whose certificate is used in both roles.
    Node,
}

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Explanation(String);

/// Records the peer's certificate for the handshake that [`explained`] is running.
pub(crate) fn record_peer_certificate(der: &[u8]) {
    let _ = PRESENTED.try_with(|presented| presented.set(Some(der.to_vec())));
}

/// Runs a handshake and replaces an error about a certificate with its explanation.
pub(crate) async fn explained<T>(
    peer: PeerKind,
    handshake: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    let run = async move {
        handshake.await.map_err(|error| {
            let presented = PRESENTED.with(|presented| presented.take());
            let cause = error
                .get_ref()
                .and_then(|inner| inner.downcast_ref::<Error>());
            match cause.and_then(|cause| explain(cause, peer, presented.as_deref())) {
                Some(text) => io::Error::new(error.kind(), Explanation(text)),
                None => error,
            }
        })
    };
    PRESENTED.scope(Cell::new(None), run).await
}

/// Returns whether [`explained`] found that a certificate caused the error.
pub(crate) fn is_about_certificate(error: &io::Error) -> bool {
    error
        .get_ref()
        .is_some_and(|inner| inner.is::<Explanation>())
}

pub(crate) fn explain(error: &Error, peer: PeerKind, presented: Option<&[u8]>) -> Option<String> {
    let who = match peer {
        PeerKind::Client => "client",
        PeerKind::Node => "node",
    };
    match error {
        Error::InvalidCertificate(error) => {
            let names = presented.and_then(PeerCertificate::from_der);
            let names = names.as_ref().map(describe).unwrap_or_default();
            let why = cause_and_fix(error, peer, who);
            Some(format!("refused the {who}'s certificate{names}: {why}"))
        }
        Error::NoCertificatesPresented => Some(format!(
            "the {who} presented no certificate, but one is required; configure it with a \
             certificate from a CA in `tls.client_authorities`; create one with {NEW_CERTIFICATE}"
        )),
        Error::AlertReceived(
            alert @ (AlertDescription::UnknownCA
            | AlertDescription::BadCertificate
            | AlertDescription::CertificateExpired
            | AlertDescription::CertificateUnknown
            | AlertDescription::UnsupportedCertificate),
        ) => Some(format!(
            "the {who} refused this broker's certificate (alert {alert:?}); it must trust the \
             issuing CA and use a host name that the certificate lists; find the cause with \
             `openssl verify -CAfile ca.pem -untrusted server.pem -verify_hostname HOST server.pem`"
        )),
        _ => None,
    }
}

fn describe(certificate: &PeerCertificate) -> String {
    format!(
        " (subject \"{:.limit$}\", issuer \"{:.limit$}\", serial {}, valid {})",
        certificate.subject,
        certificate.issuer,
        certificate.serial_number,
        certificate.validity,
        limit = NAME_CHARACTERS_MAX,
    )
}

fn cause_and_fix(error: &CertificateError, peer: PeerKind, who: &str) -> String {
    let reissue = Reissue::named(who);
    let renew = reissue.command(END_ENTITY);
    match error {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            format!("it or an intermediate certificate has expired; renew it with {renew}")
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => format!(
            "it or an intermediate certificate is not valid yet; check this machine's clock, or \
             reissue it with {renew}"
        ),
        CertificateError::UnknownIssuer => format!(
            "its issuer is not in `tls.client_authorities`; send the intermediate certificates \
             with it, or reissue it from a trusted CA with {renew}"
        ),
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            let usage = match peer {
                PeerKind::Client => "clientAuth",
                PeerKind::Node => "serverAuth,clientAuth",
            };
            let command = reissue.command(&format!("extendedKeyUsage={usage}"));
            format!("its extended key usage does not include {usage}; reissue it with {command}")
        }
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            let command = reissue.command("subjectAltName=DNS:HOST");
            format!(
                "its alternative names do not include the host in `cluster.nodes`; reissue it \
                 with {command} (write IP:ADDRESS for an address)"
            )
        }
        CertificateError::Revoked => format!(
            "it or an intermediate certificate is revoked; create a new key and certificate with \
             {NEW_CERTIFICATE}"
        ),
        CertificateError::UnknownRevocationStatus => format!(
            "`tls.revocation_lists` has no CRL from its issuer; add one, created with {NEW_CRL}"
        ),
        CertificateError::ExpiredRevocationList => {
            format!("a CRL for its chain has expired; replace the CRL using {NEW_CRL}")
        }
        CertificateError::BadSignature => format!(
            "a signature is invalid: another CA of the same name issued it, or an RSA key has \
             fewer than 2048 bits; create a new key and certificate with {NEW_CERTIFICATE}"
        ),
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => format!(
            "it or an intermediate certificate is signed with an unsupported algorithm, such as \
             SHA-1; reissue it with {renew}"
        ),
        CertificateError::Other(other) => match other.0.downcast_ref::<webpki::Error>() {
            Some(error) => path_cause_and_fix(error, who, &renew),
            None => invalid(error, who),
        },
        _ => invalid(error, who),
    }
}

/// Explains the errors of path validation for which rustls has no variant.
fn path_cause_and_fix(error: &webpki::Error, who: &str, renew: &str) -> String {
    match error {
        webpki::Error::UnsupportedCertVersion => format!(
            "it or an intermediate certificate is X.509 version 1, and version 3 is required; \
             reissue it with {renew}"
        ),
        webpki::Error::CaUsedAsEndEntity => format!(
            "it is a CA certificate (CA:TRUE, the default of `openssl req -x509`); reissue it \
             with {renew}"
        ),
        webpki::Error::EndEntityUsedAsCa => format!(
            "its issuer is not marked as a CA; reissue the issuer's certificate with {}",
            Reissue::named("issuer").command("basicConstraints=critical,CA:TRUE")
        ),
        webpki::Error::UnsupportedCriticalExtension => format!(
            "it has an unsupported critical extension; reissue it without its extensions using {}",
            Reissue {
                keeps_extensions: false,
                ..Reissue::named(who)
            }
            .command(END_ENTITY)
        ),
        webpki::Error::MaximumPathDepthExceeded => format!(
            "its chain has too many intermediate certificates; raise `tls.chain_depth_max` \
             (`ssl_options.depth` in rabbitmq.conf), or reissue it from the root CA with {renew}"
        ),
        webpki::Error::PathLenConstraintViolated => format!(
            "its chain is longer than the path length of one of its CAs allows; reissue it from \
             the root CA with {renew}"
        ),
        webpki::Error::InvalidCrlSignatureForPublicKey
        | webpki::Error::UnsupportedCrlSignatureAlgorithmContext(_)
        | webpki::Error::UnsupportedCrlSignatureAlgorithmForPublicKeyContext(_) => format!(
            "a CRL for its chain is signed by another key or with an unsupported algorithm; set \
             `default_md = sha256` in ca.cnf and replace the CRL using {NEW_CRL}"
        ),
        webpki::Error::IssuerNotCrlSigner => format!(
            "its issuer may not sign CRLs; reissue the issuer's certificate with {}",
            Reissue::named("issuer").command("keyUsage=keyCertSign,cRLSign")
        ),
        _ => invalid(error, who),
    }
}

fn invalid(error: &dyn std::fmt::Debug, who: &str) -> String {
    format!(
        "it is invalid ({error:?}); find the cause with \
         `openssl verify -x509_strict -CAfile ca.pem -untrusted {who}.pem {who}.pem`"
    )
}
