//! Reads a JSON Web Key, also in the forms in which providers deviate from the standard.
//!
//! Members that verification does not need, such as `x5c`, are not read. No error quotes the key.
// rfc 7517; rfc 7518, section 6; rfc 8037

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, DecodingKey};
use serde_json::Value;

use super::token::quoted;

pub(super) const UNSUPPORTED: &str = "the key is not RSA, ECDSA on P-256 or P-384, or Ed25519";

/// rfc 7518, section 3.2
const SECRET_BYTES_MIN: usize = 32;

const ED25519_KEY_BYTES: usize = 32;

/// The first byte of a point whose two coordinates follow.
const UNCOMPRESSED_POINT: u8 = 4;

/// Refuses a key that is marked for other purposes than signatures.
pub(super) fn check_purpose(jwk: &Value) -> Result<(), String> {
    let allows = |member: &str, wanted: &str| match &jwk[member] {
        Value::Null => true,
        Value::String(text) => text.is_empty() || text == wanted,
        Value::Array(all) => all.is_empty() || all.iter().any(|one| one.as_str() == Some(wanted)),
        _ => false,
    };
    if allows("use", "sig") && allows("key_ops", "verify") {
        return Ok(());
    }
    Err("the key is not meant for verifying signatures".to_owned())
}

/// Returns the only algorithm that the key is for, if it names one.
pub(super) fn algorithm(jwk: &Value) -> Result<Option<Algorithm>, String> {
    let name = match &jwk["alg"] {
        Value::Null => return Ok(None),
        Value::String(name) => name.as_str(),
        _ => return Err("the key's `alg` is not a string".to_owned()),
    };
    let standard = match name {
        // Some providers repeat the key's type.
        "" | "RSA" | "EC" => return Ok(None),
        // These are Java's names.
        "SHA256withRSA" => "RS256",
        "SHA384withRSA" => "RS384",
        "SHA512withRSA" => "RS512",
        "SHA256withECDSA" => "ES256",
        "SHA384withECDSA" => "ES384",
        "Ed25519" => "EdDSA",
        other => other,
    };
    match standard.parse::<Algorithm>() {
        Ok(algorithm) => Ok(Some(algorithm)),
        Err(_) => Err(format!(
            "the key's algorithm {} is not supported",
            quoted(name)
        )),
    }
}

/// Returns the public key or the shared secret.
pub(super) fn material(jwk: &Value) -> Result<DecodingKey, String> {
    match (jwk["kty"].as_str(), jwk["crv"].as_str()) {
        (Some("RSA"), _) => {
            let (modulus, exponent) = (integer(jwk, "n")?, integer(jwk, "e")?);
            Ok(DecodingKey::from_rsa_raw_components(&modulus, &exponent))
        }
        (Some("EC"), Some("P-256")) => point(jwk, 32),
        (Some("EC"), Some("P-384")) => point(jwk, 48),
        (Some("OKP"), Some("Ed25519")) => {
            let key = bytes(jwk, "x")?;
            if key.len() != ED25519_KEY_BYTES {
                return Err("the key's `x` does not fit its curve".to_owned());
            }
            Ok(DecodingKey::from_ed_der(&key))
        }
        (Some("oct"), _) => {
            let secret = bytes(jwk, "k")?;
            if secret.len() < SECRET_BYTES_MIN {
                return Err("a shared secret must have at least 32 bytes".to_owned());
            }
            DecodingKey::from_secret(&secret).map_err(|error| error.to_string())
        }
        _ => Err(UNSUPPORTED.to_owned()),
    }
}

fn point(jwk: &Value, coordinate_bytes: usize) -> Result<DecodingKey, String> {
    let mut encoded = vec![UNCOMPRESSED_POINT];
    for member in ["x", "y"] {
        let coordinate = integer(jwk, member)?;
        let Some(zeros) = coordinate_bytes.checked_sub(coordinate.len()) else {
            return Err(format!("the key's `{member}` does not fit its curve"));
        };
        encoded.resize(encoded.len() + zeros, 0);
        encoded.extend(coordinate);
    }
    Ok(DecodingKey::from_ec_der(&encoded))
}

/// Returns a big-endian number without leading zeros, which Java's `BigInteger` adds as a sign.
// rfc 7518, section 6.3.1.1
fn integer(jwk: &Value, member: &str) -> Result<Vec<u8>, String> {
    let all = bytes(jwk, member)?.into_iter();
    Ok(all.skip_while(|byte| *byte == 0).collect())
}

/// Decodes a member in either alphabet of Base64, with or without padding and line breaks.
fn bytes(jwk: &Value, member: &str) -> Result<Vec<u8>, String> {
    let Some(text) = jwk[member].as_str() else {
        return Err(format!("the key has no `{member}`"));
    };
    let text = text.replace(['=', '\r', '\n'], "");
    BASE64_URL_SAFE_NO_PAD
        .decode(text.replace('+', "-").replace('/', "_"))
        .map_err(|_| format!("the key's `{member}` is not Base64"))
}
