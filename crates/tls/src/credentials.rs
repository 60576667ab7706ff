//! Reads certificate files, pairs a chain with its key, and explains why a file is refused.

use std::path::Path;

use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{Error, InconsistentKeys, RootCertStore};
use webpki::EndEntityCert;

use crate::certificate::{CertificateName, PeerCertificate};
use crate::error::{TlsError, TlsFileError, file_error, refused};
use crate::openssl_commands::{NEW_CERTIFICATE, Reissue, SIGNED_BY_CA, quoted};
use crate::pem::{self, Section};

/// Like [`read_certified_key`], for an identity of the node itself, which no restricted link may use.
pub(crate) fn certified_key(
    certificate: &Path,
    private_key: &Path,
    password: Option<&str>,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, TlsError> {
    let certified = read_certified_key(certificate, private_key, password, provider)?;
    crate::node_keys::remember(&*certified.key, private_key, password);
    Ok(certified)
}

/// Reads a certificate chain and its private key, and checks that they belong together.
pub(crate) fn read_certified_key(
    certificate: &Path,
    private_key: &Path,
    password: Option<&str>,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, TlsError> {
    let chain = certificates(certificate)?;
    let key = crate::private_key::read(private_key, password)?;
    let key = provider.key_provider.load_private_key(key).map_err(|_| {
        let why = format!(
            "the private key is damaged or of an unsupported type (supported: RSA of 2048 to 8192 \
             bits, ECDSA on P-256, P-384 or P-521, Ed25519); create a new key and certificate \
             with {NEW_CERTIFICATE}"
        );
        refused(private_key, why)
    })?;
    if let Some(first) = chain.first()
        && let Err(error) = EndEntityCert::try_from(first)
    {
        let why = unusable(&error, first, certificate, private_key);
        return Err(refused(certificate, why));
    }
    let certified = CertifiedKey::new(chain, key);
    match certified.keys_match() {
        // A key that cannot report its public key may still be the right one.
        Ok(()) | Err(Error::InconsistentKeys(InconsistentKeys::Unknown)) => Ok(certified),
        Err(_) if matches_later_certificate(&certified) => {
            let why = format!(
                "the private key belongs to a later certificate in this file; put the server's \
                 certificate first, followed by its issuers; list the order with \
                 `openssl storeutl -noout -text -certs {}`",
                quoted(certificate)
            );
            Err(refused(certificate, why))
        }
        Err(_) => Err(file_error(private_key, TlsFileError::KeyMismatch)),
    }
}

fn matches_later_certificate(certified: &CertifiedKey) -> bool {
    certified.cert.iter().skip(1).any(|later| {
        let pair = CertifiedKey::new(vec![later.clone()], certified.key.clone());
        pair.keys_match().is_ok()
    })
}

/// Explains why the server's own certificate cannot be parsed.
fn unusable(error: &webpki::Error, der: &[u8], certificate: &Path, private_key: &Path) -> String {
    let cause = match error {
        webpki::Error::UnsupportedCertVersion => "is X.509 version 1, and version 3 is required",
        webpki::Error::UnsupportedCriticalExtension => "has an unsupported critical extension",
        _ => return damaged(certificate),
    };
    let parsed = PeerCertificate::from_der(der);
    let reissue = Reissue {
        certificate: quoted(certificate),
        key: quoted(private_key),
        is_self_signed: parsed
            .as_ref()
            .is_some_and(|names| names.subject == names.issuer),
        keeps_extensions: false,
    };
    let is_host = |c: char| c.is_ascii_alphanumeric() || c == '.' || c == '-';
    let host = parsed
        .and_then(|parsed| parsed.name(CertificateName::CommonName))
        .filter(|name| name.chars().all(is_host))
        .unwrap_or_else(|| "HOST".to_owned());
    let kind = match host.parse::<std::net::Ipv4Addr>() {
        Ok(_) => "IP",
        Err(_) => "DNS",
    };
    let command = reissue.command(&format!("subjectAltName={kind}:{host}"));
    format!("the certificate {cause}; reissue it with {command}")
}

fn damaged(path: &Path) -> String {
    format!(
        "contains a damaged certificate; restore the file and check it with \
         `openssl storeutl -noout -text -certs {}`",
        quoted(path)
    )
}

/// Turns certificates from the file at `path` into trust anchors.
pub(crate) fn trust_anchors(
    path: &Path,
    certificates: &[CertificateDer<'static>],
) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates {
        roots
            .add(certificate.clone())
            .map_err(|_| refused(path, damaged(path)))?;
    }
    Ok(roots)
}

/// Returns the certificates in a PEM file: at least one.
pub(crate) fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let bytes = pem::read(path)?;
    let sections = pem::sections(&bytes);
    let chain: Option<Vec<CertificateDer<'static>>> = sections
        .iter()
        .filter(|section| section.label == "CERTIFICATE")
        .map(|section| section.der().map(CertificateDer::from))
        .collect();
    match chain {
        None => Err(refused(path, damaged(path))),
        Some(chain) if chain.is_empty() => Err(without_certificate(path, &bytes, &sections)),
        Some(chain) => Ok(chain),
    }
}

fn without_certificate(path: &Path, bytes: &[u8], sections: &[Section]) -> TlsError {
    let file = quoted(path);
    let has = |label: &str| {
        sections
            .iter()
            .any(|section| section.label.ends_with(label))
    };
    let why = if has("CERTIFICATE REQUEST") {
        format!(
            "is a signing request, not a certificate; sign it with \
             `echo subjectAltName=DNS:HOST | openssl x509 -req -in {file} {SIGNED_BY_CA} \
             -days 365 -extfile /dev/stdin -out new.pem`"
        )
    } else if has("TRUSTED CERTIFICATE") {
        format!(
            "is in OpenSSL's TRUSTED CERTIFICATE format; convert it with \
             `openssl x509 -in {file} -clrtrust -clrreject -out new.pem`"
        )
    } else if has("PKCS7") {
        format!(
            "is a PKCS#7 bundle; extract the certificates with \
             `openssl pkcs7 -in {file} -print_certs -out new.pem`"
        )
    } else if pem::is_pkcs12(bytes) {
        format!(
            "is a PKCS#12 archive, not PEM; extract the certificates with \
             `openssl pkcs12 -in {file} -nokeys -out new.pem`"
        )
    } else if pem::is_der(bytes) {
        format!(
            "is in DER format, not PEM; convert it with \
             `openssl x509 -inform DER -in {file} -out new.pem`"
        )
    } else {
        return file_error(path, TlsFileError::Missing("certificate"));
    };
    refused(path, why)
}
