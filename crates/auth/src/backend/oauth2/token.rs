//! Reads from a JSON Web Token what selects its key, and verifies its signature.
//!
//! Before the signature is verified, only a few fields of fixed types are parsed. Keys and URLs in
//! the token's header (`jwk`, `jku`, `x5c`, `x5u`) are never used.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use jsonwebtoken::Algorithm;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Map, Value};

use super::key::SigningKey;

/// The size limit of a token.
pub const TOKEN_BYTES_MAX: usize = 64 << 10;

/// The most characters of a client's or a provider's text that a message quotes.
const QUOTED_CHARACTERS_MAX: usize = 200;

/// It says nothing about the content, which may be a password.
const NOT_A_TOKEN: &str = "the password is not a JSON Web Token";

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    crit: Option<IgnoredAny>,
}

#[derive(Deserialize)]
struct Recipients {
    aud: Option<Audience>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Audience {
    Text(String),
    List(Vec<String>),
}

/// A well-formed token, whose content cannot be trusted yet.
pub(super) struct UnverifiedToken<'a> {
    pub(super) algorithm: Algorithm,
    pub(super) key_id: Option<String>,
    pub(super) audiences: Vec<String>,
    /// The encoded header and claims, with the dot between them.
    signed: &'a str,
    claims: &'a str,
    signature: &'a str,
}

impl<'a> UnverifiedToken<'a> {
    pub(super) fn parse(secret: &'a [u8]) -> Result<Self, String> {
        if secret.len() > TOKEN_BYTES_MAX {
            return Err(format!(
                "the token is larger than the limit of {TOKEN_BYTES_MAX} bytes"
            ));
        }
        let text = std::str::from_utf8(secret).map_err(|_| NOT_A_TOKEN)?;
        // A token that was read from a file often ends with a line break.
        let (signed, signature) = text.trim_ascii().rsplit_once('.').ok_or(NOT_A_TOKEN)?;
        let (header, claims) = signed.split_once('.').ok_or(NOT_A_TOKEN)?;
        let header: Header = decode(header)?;
        let recipients: Recipients = decode(claims)?;
        // rfc 7515, section 4.1.11
        if header.crit.is_some() {
            return Err("the token has critical extensions, which are not supported".to_owned());
        }
        let algorithm = header.alg.parse::<Algorithm>().map_err(|_| {
            format!(
                "the token's algorithm {} is not accepted",
                quoted(&header.alg)
            )
        })?;
        let audiences = match recipients.aud {
            None => Vec::new(),
            // rabbitmq: a string may hold several audiences
            Some(Audience::Text(text)) => text.split(' ').map(str::to_owned).collect(),
            Some(Audience::List(list)) => list,
        };
        Ok(Self {
            algorithm,
            key_id: header.kid,
            audiences,
            signed,
            claims,
            signature,
        })
    }

    /// Returns the claims, if the token was signed with this key.
    pub(super) fn verify(&self, key: &SigningKey) -> Result<Map<String, Value>, String> {
        let name = || quoted(key.id.as_deref().unwrap_or_default());
        if !key.allows(self.algorithm) {
            return Err(format!(
                "the key {} cannot be used with the token's algorithm {:?}",
                name(),
                self.algorithm
            ));
        }
        let signed = self.signed.as_bytes();
        match jsonwebtoken::crypto::verify(self.signature, signed, &key.material, self.algorithm) {
            Ok(true) => decode(self.claims),
            Ok(false) | Err(_) => Err(match key.check_size() {
                Ok(()) => format!("the token's signature does not match the key {}", name()),
                Err(why) => format!("the token's key {} cannot be used: {why}", name()),
            }),
        }
    }
}

fn decode<T: DeserializeOwned>(part: &str) -> Result<T, String> {
    let json = BASE64_URL_SAFE_NO_PAD
        .decode(part)
        .map_err(|_| NOT_A_TOKEN)?;
    serde_json::from_slice(&json).map_err(|_| NOT_A_TOKEN.to_owned())
}

/// Returns somebody else's text for a message: shortened, escaped and in quotes.
pub(super) fn quoted(text: &str) -> String {
    match text.char_indices().nth(QUOTED_CHARACTERS_MAX) {
        Some((end, _)) => format!("{:?}…", &text[..end]),
        None => format!("{text:?}"),
    }
}
