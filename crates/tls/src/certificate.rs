//! Extracts the names from a certificate: subject, common name and subject alternative names. The
//! caller chooses which of them is the user name.

use std::net::IpAddr;

use x509_cert::Certificate;
use x509_cert::der::{Decode, Encode};
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

use crate::distinguished_name::{self, COMMON_NAME};

/// The names and details of a peer's certificate. Its chain is verified during the handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerCertificate {
    /// The subject on one line, last component first, in RabbitMQ's variant of RFC 4514.
    pub subject: String,
    /// The issuer, in the same format as the subject.
    pub issuer: String,
    /// The serial number in hexadecimal digits.
    pub serial_number: String,
    /// The validity period, as `not_before - not_after`.
    pub validity: String,
    common_names: Vec<String>,
    alternative_names: Vec<(SanKind, String)>,
}

/// A type of subject alternative name (SAN).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SanKind {
    /// A DNS name.
    Dns,
    /// An IP address.
    Ip,
    /// An email address.
    Email,
    /// A URI.
    Uri,
    /// An `otherName`, read as text.
    OtherName,
}

/// Selects one of the names in a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertificateName {
    /// The whole subject.
    DistinguishedName,
    /// The subject's common name. Several common names are joined with commas.
    CommonName,
    /// One of the subject alternative names.
    AlternativeName {
        /// The type of the name.
        kind: SanKind,
        /// The zero-based index among the names of that type.
        index: usize,
    },
}

impl PeerCertificate {
    /// Parses a DER certificate. Returns `None` if it is malformed.
    pub fn from_der(der: &[u8]) -> Option<Self> {
        let certificate = Certificate::from_der(der).ok()?;
        let body = certificate.tbs_certificate();
        let common_names = body
            .subject()
            .iter()
            .filter(|part| part.oid.to_string() == COMMON_NAME)
            .filter_map(|part| distinguished_name::text(&part.value))
            .collect();
        let names = body.get_extension::<SubjectAltName>().ok().flatten();
        let names = names.into_iter().flat_map(|(_, names)| names.0);
        let validity = body.validity();
        Some(Self {
            subject: distinguished_name::format(body.subject()),
            issuer: distinguished_name::format(body.issuer()),
            serial_number: hexadecimal(body.serial_number().as_bytes()),
            validity: format!("{} - {}", validity.not_before, validity.not_after),
            common_names,
            alternative_names: names.filter_map(alternative_name).collect(),
        })
    }

    /// Returns the selected name, or `None` if it is missing or empty.
    // rabbitmq: ssl_cert_login_from
    pub fn name(&self, which: CertificateName) -> Option<String> {
        let name = match which {
            CertificateName::DistinguishedName => self.subject.clone(),
            CertificateName::CommonName => self.common_names.join(","),
            CertificateName::AlternativeName { kind, index } => {
                let of_kind = self.alternative_names.iter().filter(|(of, _)| *of == kind);
                of_kind.map(|(_, name)| name.clone()).nth(index)?
            }
        };
        (!name.is_empty()).then_some(name)
    }
}

/// Returns a certificate's expiry in seconds since the epoch, or `None` if it is malformed.
pub(crate) fn expires_at_s(der: &[u8]) -> Option<u64> {
    let certificate = Certificate::from_der(der).ok()?;
    let not_after = certificate.tbs_certificate().validity().not_after;
    Some(not_after.to_unix_duration().as_secs())
}

fn text(bytes: &[u8]) -> Option<String> {
    String::from_utf8(bytes.to_vec()).ok()
}

fn hexadecimal(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn alternative_name(name: GeneralName) -> Option<(SanKind, String)> {
    match name {
        GeneralName::DnsName(name) => Some((SanKind::Dns, name.as_str().to_owned())),
        GeneralName::Rfc822Name(name) => Some((SanKind::Email, name.as_str().to_owned())),
        GeneralName::UniformResourceIdentifier(name) => {
            Some((SanKind::Uri, name.as_str().to_owned()))
        }
        GeneralName::IpAddress(bytes) => {
            let bytes = bytes.as_bytes();
            let four = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            let address = four.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
            Some((SanKind::Ip, address.ok()?.to_string()))
        }
        GeneralName::OtherName(name) => {
            let value = name.value.to_der().ok()?;
            let inner = x509_cert::der::Any::from_der(&value).ok()?;
            Some((SanKind::OtherName, text(inner.value())?))
        }
        _ => None,
    }
}
