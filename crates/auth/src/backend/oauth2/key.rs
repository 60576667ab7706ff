//! The keys that verify the signatures of tokens, read from PEM files and from JSON Web Keys.
//!
//! A key decides which algorithms it may be used with. A token's header only chooses among those,
//! so a public key can never be taken for an HMAC secret.

use std::fs::File;
use std::io::Read;
use std::ops::RangeInclusive;
use std::path::Path;

use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind};
use serde_json::Value;
use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_cert::der::asn1::{ObjectIdentifier, UintRef};
use x509_cert::spki::SubjectPublicKeyInfoOwned;

use super::jwk::{self, UNSUPPORTED};

const FILE_BYTES_MAX: u64 = 1 << 20;

/// The sizes of a modulus with which signatures can be verified: 2,048 to 8,192 bits.
const MODULUS_BYTES: RangeInclusive<usize> = 256..=1024;

const RSA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.1.1");
const ELLIPTIC_CURVE: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.2.1");
const ED25519: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.101.112");

/// The sizes of uncompressed points on P-256 and P-384.
const POINT_BYTES: [usize; 2] = [65, 97];

/// A key that verifies signatures.
pub(super) struct SigningKey {
    /// The name by which the `kid` of a token selects the key.
    pub(super) id: Option<String>,
    pub(super) material: DecodingKey,
    /// The only algorithm that the key is for, if its JSON Web Key names one.
    algorithm: Option<Algorithm>,
}

impl SigningKey {
    /// Reads a file with a public key or a certificate in PEM, or with a JSON Web Key.
    pub(super) fn from_file(id: &str, path: &Path) -> Result<Self, String> {
        let mut bytes = Vec::new();
        File::open(path)
            .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
            .map_err(|error| error.to_string())?;
        if bytes.len() as u64 > FILE_BYTES_MAX {
            return Err("the file is larger than the limit of 1 MiB".to_owned());
        }
        Self::parse(id, &bytes)
    }

    fn parse(id: &str, bytes: &[u8]) -> Result<Self, String> {
        let id = Some(id.to_owned());
        if bytes.trim_ascii_start().starts_with(b"{") {
            // The parser's message could quote a secret.
            let entry: Value = serde_json::from_slice(bytes)
                .map_err(|_| "the file is not a valid JSON Web Key")?;
            let key = Self::from_jwk(&entry)?;
            return Ok(Self { id, ..key });
        }
        Ok(Self {
            id,
            material: from_pem(bytes)?,
            algorithm: None,
        })
    }

    /// Reads an entry of a JSON Web Key Set that a provider has published.
    pub(super) fn from_published(entry: &Value) -> Result<Self, String> {
        let key = Self::from_jwk(entry)?;
        if key.material.family() == AlgorithmFamily::Hmac {
            return Err("anybody could sign with a shared secret that is published".to_owned());
        }
        key.check_size()?;
        Ok(key)
    }

    fn from_jwk(entry: &Value) -> Result<Self, String> {
        jwk::check_purpose(entry)?;
        Ok(Self {
            id: entry["kid"].as_str().map(str::to_owned),
            material: jwk::material(entry)?,
            algorithm: jwk::algorithm(entry)?,
        })
    }

    /// Refuses an RSA key whose size would make every signature appear to be wrong.
    pub(super) fn check_size(&self) -> Result<(), String> {
        if self.material.family() != AlgorithmFamily::Rsa {
            return Ok(());
        }
        let bytes = match self.material.kind() {
            DecodingKeyKind::RsaModulusExponent { n, .. } => n.len(),
            // rfc 8017, appendix A.1.1
            DecodingKeyKind::SecretOrDer(der) => {
                let numbers = Vec::<UintRef<'_>>::from_der(der).unwrap_or_default();
                numbers.first().map_or(0, |n| n.as_bytes().len())
            }
        };
        if MODULUS_BYTES.contains(&bytes) {
            return Ok(());
        }
        Err(format!(
            "the RSA key has {} bits, and must have 2048 to 8192",
            bytes * 8
        ))
    }

    /// Returns whether the key may verify a signature of this algorithm.
    pub(super) fn allows(&self, algorithm: Algorithm) -> bool {
        self.material.family() == algorithm.family()
            && self.algorithm.is_none_or(|only| only == algorithm)
    }
}

fn from_pem(bytes: &[u8]) -> Result<DecodingKey, &'static str> {
    const DAMAGED: &str = "the PEM section is damaged";
    let section = pem::parse(bytes).map_err(|_| "the file is neither PEM nor a JSON Web Key")?;
    let der = section.contents();
    match section.tag() {
        "RSA PUBLIC KEY" => Ok(DecodingKey::from_rsa_der(der)),
        "PUBLIC KEY" => {
            from_key_info(&SubjectPublicKeyInfoOwned::from_der(der).map_err(|_| DAMAGED)?)
        }
        "CERTIFICATE" => {
            let certificate = Certificate::from_der(der).map_err(|_| DAMAGED)?;
            from_key_info(certificate.tbs_certificate().subject_public_key_info())
        }
        _ => Err("expected a public key or a certificate; the private key stays with the provider"),
    }
}

fn from_key_info(info: &SubjectPublicKeyInfoOwned) -> Result<DecodingKey, &'static str> {
    let key = info.subject_public_key.raw_bytes();
    let kind = info.algorithm.oid;
    if kind == RSA {
        Ok(DecodingKey::from_rsa_der(key))
    } else if kind == ELLIPTIC_CURVE && POINT_BYTES.contains(&key.len()) {
        Ok(DecodingKey::from_ec_der(key))
    } else if kind == ED25519 {
        Ok(DecodingKey::from_ed_der(key))
    } else {
        Err(UNSUPPORTED)
    }
}

#[cfg(test)]
mod tests {
    use rcgen::KeyPair;
    use serde_json::json;

    use super::*;

    const SECRET: &str = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY";

    fn parse(text: &str) -> Result<SigningKey, String> {
        SigningKey::parse("k", text.as_bytes())
    }

    #[test]
    fn a_public_key_allows_only_the_algorithms_of_its_type() {
        let kinds = [
            (&rcgen::PKCS_ECDSA_P256_SHA256, Algorithm::ES256),
            (&rcgen::PKCS_ECDSA_P384_SHA384, Algorithm::ES384),
            (&rcgen::PKCS_ED25519, Algorithm::EdDSA),
        ];
        for (kind, algorithm) in kinds {
            let pair = KeyPair::generate_for(kind).expect("a key pair");
            let key = parse(&pair.public_key_pem()).expect("a key");
            assert!(key.allows(algorithm));
            assert!(!key.allows(Algorithm::HS256) && !key.allows(Algorithm::RS256));
        }
    }

    #[test]
    fn a_certificate_stands_for_its_key_and_a_private_key_is_refused() {
        let made = rcgen::generate_simple_self_signed(["idp".to_owned()]).expect("a certificate");
        let key = parse(&made.cert.pem()).expect("a key");
        assert_eq!(
            key.material.try_get_as_bytes().ok(),
            Some(made.signing_key.public_key_raw())
        );
        let refused = parse(&made.signing_key.serialize_pem()).err();
        assert!(refused.is_some_and(|why| why.contains("private key")));
    }

    #[test]
    fn a_shared_secret_must_be_long_and_come_from_a_file() {
        let secret = json!({"kty": "oct", "k": SECRET});
        assert!(parse(&secret.to_string()).is_ok_and(|key| key.allows(Algorithm::HS256)));
        assert!(parse(r#"{"kty": "oct", "k": "c2hvcnQ"}"#).is_err());
        assert!(SigningKey::from_published(&secret).is_err());
    }

    #[test]
    fn the_size_of_an_rsa_key_is_read_from_either_format() {
        let pair = KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256).expect("a key pair");
        let key = parse(&pair.public_key_pem()).expect("a key");
        assert_eq!(key.check_size(), Ok(()));
        let short = json!({"kty": "RSA", "alg": "RS256", "n": SECRET, "e": "AQAB"});
        let key = parse(&short.to_string()).expect("a key");
        assert!(key.check_size().is_err_and(|why| why.contains("256 bits")));
        assert!(key.allows(Algorithm::RS256) && !key.allows(Algorithm::PS256));
    }
}
