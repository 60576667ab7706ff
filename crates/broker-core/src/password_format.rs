//! The stored form of a password, which is RabbitMQ's: `base64(salt + digest)`, next to the name of
//! the algorithm. The crate `auth` computes the digests.

use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use crate::metadata::{Feature, Metadata};

/// The hash function of a stored password.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HashingAlgorithm {
    /// MD5. It is accepted from old definitions and not used for new passwords.
    Md5,
    /// SHA-256, the default.
    #[default]
    Sha256,
    /// SHA-512.
    Sha512,
    /// PBKDF2 with HMAC-SHA-256, which is slow on purpose.
    // rabbitmq: 4.4
    Pbkdf2Sha256,
    /// PBKDF2 with the fewer iterations of release 0.6.0. Its name and its stored form are the same,
    /// so only a password tells the two apart.
    EarlyPbkdf2Sha256,
}

/// The name of a hashing algorithm is not recognized.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown password hashing algorithm {name:?}")]
pub struct UnknownAlgorithm {
    /// The name as it was given.
    pub name: String,
}

/// A stored hash is not the base64 encoding of a salt and a digest of the algorithm's lengths.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the stored password hash is invalid: expected the base64 encoding of a salt and a hash of the \
    user's hashing algorithm; set the password again"
)]
pub struct InvalidHash;

impl HashingAlgorithm {
    /// Every algorithm that a name stands for, with the default first.
    pub const ALL: [Self; 4] = [Self::Sha256, Self::Sha512, Self::Md5, Self::Pbkdf2Sha256];

    /// Returns RabbitMQ's name of the algorithm, as in a user's `hashing_algorithm` field.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Md5 => "rabbit_password_hashing_md5",
            Self::Sha256 => "rabbit_password_hashing_sha256",
            Self::Sha512 => "rabbit_password_hashing_sha512",
            Self::Pbkdf2Sha256 | Self::EarlyPbkdf2Sha256 => "rabbit_password_hashing_pbkdf2_sha256",
        }
    }

    /// Returns the form of this algorithm that every node of the cluster can check, for a new hash.
    #[must_use]
    pub fn for_cluster(self, metadata: &Metadata) -> Self {
        match self {
            Self::Pbkdf2Sha256 if !metadata.has_feature(Feature::ExactRules) => {
                Self::EarlyPbkdf2Sha256
            }
            _ => self,
        }
    }

    /// Returns the length of a salt.
    pub const fn salt_bytes(self) -> usize {
        match self {
            Self::Md5 | Self::Sha256 | Self::Sha512 => 4,
            Self::Pbkdf2Sha256 | Self::EarlyPbkdf2Sha256 => 16,
        }
    }

    /// Returns the length of a digest.
    pub const fn digest_bytes(self) -> usize {
        match self {
            Self::Md5 => 16,
            Self::Sha256 | Self::Pbkdf2Sha256 | Self::EarlyPbkdf2Sha256 => 32,
            Self::Sha512 => 64,
        }
    }

    /// Returns the salt and the digest of a stored hash.
    ///
    /// # Errors
    /// [`InvalidHash`] if it is not a valid hash for this algorithm.
    pub fn decode(self, stored: &str) -> Result<(Vec<u8>, Vec<u8>), InvalidHash> {
        // rabbitmq: ignores whitespace in the stored form
        let stored: String = stored.split_ascii_whitespace().collect();
        let mut salt = BASE64.decode(stored).map_err(|_| InvalidHash)?;
        if salt.len() != self.salt_bytes() + self.digest_bytes() {
            return Err(InvalidHash);
        }
        let digest = salt.split_off(self.salt_bytes());
        Ok((salt, digest))
    }
}

impl FromStr for HashingAlgorithm {
    type Err = UnknownAlgorithm;

    /// Parses RabbitMQ's name. An empty name means MD5, the only algorithm of definitions that
    /// predate the field.
    fn from_str(name: &str) -> Result<Self, UnknownAlgorithm> {
        if name.is_empty() {
            return Ok(Self::Md5);
        }
        let found = Self::ALL.into_iter().find(|known| known.name() == name);
        found.ok_or_else(|| UnknownAlgorithm {
            name: name.to_owned(),
        })
    }
}

/// Returns what is wrong with a user's hash, as the rest of a sentence about it, if no password can be
/// checked against it. An empty hash stands for a user without a password, which is no fault.
pub fn hash_fault(hash: &str, algorithm: &str) -> Option<String> {
    if hash.is_empty() {
        return None;
    }
    match algorithm.parse::<HashingAlgorithm>() {
        Ok(known) if known.decode(hash).is_ok() => None,
        Ok(known) => Some(format!("is not one of {}", known.name())),
        Err(_) => Some(format!("has the unknown algorithm {algorithm:?}")),
    }
}

/// Returns the [`hash_fault`] with its consequence and the next step.
pub fn why_uncheckable(hash: &str, algorithm: &str) -> Option<String> {
    let fault = hash_fault(hash, algorithm)?;
    Some(format!(
        "its password hash {fault}, so it cannot log in with a password; set one with \
         `sluicectl change_password`"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::MetadataChange;

    #[test]
    fn new_hashes_suit_the_previous_release_until_no_node_runs_it() {
        let mut metadata = Metadata::default();
        let (current, other) = (HashingAlgorithm::Pbkdf2Sha256, HashingAlgorithm::Sha512);
        let early = current.for_cluster(&metadata);
        assert_eq!(early, HashingAlgorithm::EarlyPbkdf2Sha256);
        assert_eq!(early.name(), current.name());
        assert_eq!(other.for_cluster(&metadata), other);

        let feature = Feature::ExactRules;
        let enable = MetadataChange::EnableFeature { feature };
        metadata.apply(&enable).unwrap();
        assert_eq!(current.for_cluster(&metadata), current);
    }

    #[test]
    fn only_a_hash_of_a_known_algorithm_and_its_length_can_be_checked() {
        for (algorithm, bytes) in HashingAlgorithm::ALL.into_iter().zip([36, 68, 20, 48]) {
            let why =
                |bytes: usize| why_uncheckable(&BASE64.encode(vec![7_u8; bytes]), algorithm.name());
            assert_eq!(why(bytes), None, "{algorithm:?}");
            assert!(why(bytes - 1).is_some() && why(bytes + 1).is_some());
        }
        assert_eq!(why_uncheckable("", "rot13"), None);
        assert_eq!(
            why_uncheckable("AAAA", "rot13").unwrap(),
            "its password hash has the unknown algorithm \"rot13\", so it cannot log in with a \
             password; set one with `sluicectl change_password`"
        );
    }
}
