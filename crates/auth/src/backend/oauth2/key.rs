//! The keys that verify the signatures of tokens, read from PEM files and from JSON Web Keys.
//!
//! A key decides which algorithms it may be used with. A token's header only chooses among those,
//! so a public key can never be taken for an HMAC secret.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk, KeyOperations, PublicKeyUse};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey};
use serde::Deserialize;
use serde_json::Value;
use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_cert::der::asn1::ObjectIdentifier;
use x509_cert::spki::SubjectPublicKeyInfoOwned;

const FILE_BYTES_MAX: u64 = 1 << 20;
/// rfc 7518, section 3.2
const SECRET_BYTES_MIN: usize = 32;

const RSA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.1.1");
const ELLIPTIC_CURVE: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.2.1");
const ED25519: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.101.112");

/// The sizes of uncompressed points on P-256 and P-384.
const POINT_BYTES: [usize; 2] = [65, 97];

const UNSUPPORTED: &str = "the key is not RSA, ECDSA on P-256 or P-384, or Ed25519";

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
            let jwk: Jwk = serde_json::from_slice(bytes)
                .map_err(|_| "the file is not a valid JSON Web Key")?;
            let key = Self::from_jwk(&jwk)?;
            return Ok(Self { id, ..key });
        }
        Ok(Self {
            id,
            material: from_pem(bytes)?,
            algorithm: None,
        })
    }

    /// Returns the usable keys of a JSON Web Key Set that a provider has published.
    // rfc 7517, section 5: keys that are not understood are ignored
    pub(super) fn from_published_set(set: &Value) -> Vec<Self> {
        let entries = set["keys"].as_array().into_iter().flatten();
        entries
            .filter_map(|entry| Self::from_jwk(&Jwk::deserialize(entry).ok()?).ok())
            // Anybody could sign with a secret that is published.
            .filter(|key| key.material.family() != AlgorithmFamily::Hmac)
            .collect()
    }

    fn from_jwk(jwk: &Jwk) -> Result<Self, &'static str> {
        let common = &jwk.common;
        let operations = common.key_operations.as_ref();
        if !matches!(common.public_key_use, None | Some(PublicKeyUse::Signature))
            || operations.is_some_and(|all| !all.contains(&KeyOperations::Verify))
        {
            return Err("the key is not meant for verifying signatures");
        }
        if matches!(&jwk.algorithm, AlgorithmParameters::EllipticCurve(key) if key.curve == EllipticCurve::P521)
        {
            return Err(UNSUPPORTED);
        }
        let material = DecodingKey::from_jwk(jwk).map_err(|_| UNSUPPORTED)?;
        let is_short = |secret: &[u8]| secret.len() < SECRET_BYTES_MIN;
        if material.family() == AlgorithmFamily::Hmac
            && material.try_get_as_bytes().is_ok_and(is_short)
        {
            return Err("a shared secret must have at least 32 bytes");
        }
        let algorithm = common.key_algorithm.map(Algorithm::try_from).transpose();
        Ok(Self {
            id: common.key_id.clone(),
            material,
            algorithm: algorithm.map_err(|_| "the key's algorithm is not supported")?,
        })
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
        assert!(SigningKey::from_published_set(&json!({"keys": [secret]})).is_empty());
    }

    #[test]
    fn a_key_set_keeps_only_keys_for_signatures() {
        let set = json!({"keys": [
            {"kty": "RSA", "kid": "signs", "alg": "RS256", "use": "sig", "n": SECRET, "e": "AQAB"},
            {"kty": "RSA", "kid": "encrypts", "use": "enc", "n": SECRET, "e": "AQAB"},
            {"kty": "RSA", "kid": "wraps", "alg": "RSA-OAEP", "n": SECRET, "e": "AQAB"},
            {"kty": "unheard-of", "kid": "unknown"},
            7,
        ]});
        let keys = SigningKey::from_published_set(&set);
        assert_eq!(keys.len(), 1);
        assert_eq!(keys[0].id.as_deref(), Some("signs"));
        assert!(keys[0].allows(Algorithm::RS256) && !keys[0].allows(Algorithm::PS256));
    }
}
