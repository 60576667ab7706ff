//! Password hashes in RabbitMQ's format, so that definitions can be moved between the two brokers.
//!
//! The stored form is `base64(salt + hash(salt + password))`, where the salt is four random bytes.

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use broker_core::metadata::UserRecord;
use md5::Md5;
use sha2::digest::Digest;
use sha2::{Sha256, Sha512};
use subtle::ConstantTimeEq;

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
}

/// The name of a hashing algorithm is not recognized.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown password hashing algorithm {name:?}")]
pub struct UnknownAlgorithm {
    /// The name as it was given.
    pub name: String,
}

impl HashingAlgorithm {
    /// Returns RabbitMQ's name of the algorithm, as in a user's `hashing_algorithm` field.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Md5 => "rabbit_password_hashing_md5",
            Self::Sha256 => "rabbit_password_hashing_sha256",
            Self::Sha512 => "rabbit_password_hashing_sha512",
        }
    }

    fn digest(self, salt: &[u8], password: &[u8]) -> Vec<u8> {
        match self {
            Self::Md5 => salted::<Md5>(salt, password),
            Self::Sha256 => salted::<Sha256>(salt, password),
            Self::Sha512 => salted::<Sha512>(salt, password),
        }
    }
}

fn salted<D: Digest>(salt: &[u8], password: &[u8]) -> Vec<u8> {
    D::new()
        .chain_update(salt)
        .chain_update(password)
        .finalize()
        .to_vec()
}

impl FromStr for HashingAlgorithm {
    type Err = UnknownAlgorithm;

    /// Parses RabbitMQ's name. An empty name means MD5, the only algorithm of definitions that
    /// predate the field.
    fn from_str(name: &str) -> Result<Self, UnknownAlgorithm> {
        match name {
            "" | "rabbit_password_hashing_md5" => Ok(Self::Md5),
            "rabbit_password_hashing_sha256" => Ok(Self::Sha256),
            "rabbit_password_hashing_sha512" => Ok(Self::Sha512),
            _ => Err(UnknownAlgorithm {
                name: name.to_owned(),
            }),
        }
    }
}

/// A stored password: its salt, digest and hashing algorithm.
#[derive(Clone, PartialEq, Eq)]
pub struct HashedPassword {
    algorithm: HashingAlgorithm,
    salt: [u8; SALT_BYTES],
    digest: Vec<u8>,
}

const SALT_BYTES: usize = 4;

/// A stored hash is not the base64 encoding of a salt and a digest of the algorithm's length.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the stored password hash is invalid: expected the base64 encoding of a 4-byte salt and a hash \
    of the user's hashing algorithm; set the password again"
)]
pub struct InvalidHash;

impl HashedPassword {
    /// Hashes a password with the default algorithm. Returns the hash and the algorithm's name, as
    /// definitions store them. Those of the `stored` user are kept if they fit, so that applying the
    /// same password again changes nothing.
    pub fn hash_for_storage(stored: Option<&UserRecord>, password: &str) -> (Box<str>, Box<str>) {
        let algorithm = HashingAlgorithm::default();
        let kept = stored
            .filter(|user| *user.hashing_algorithm == *algorithm.name())
            .and_then(|user| Self::parse(algorithm, &user.password_hash).ok())
            .filter(|hash| hash.matches(password.as_bytes()));
        let hash = kept.unwrap_or_else(|| Self::new(algorithm, password.as_bytes()));
        (hash.to_string().into(), algorithm.name().into())
    }

    /// Hashes a password with a fresh salt.
    pub fn new(algorithm: HashingAlgorithm, password: &[u8]) -> Self {
        Self::with_salt(algorithm, rand::random(), password)
    }

    /// Hashes a password with a given salt, as needed to compare with a known hash.
    pub fn with_salt(algorithm: HashingAlgorithm, salt: [u8; SALT_BYTES], password: &[u8]) -> Self {
        Self {
            algorithm,
            salt,
            digest: algorithm.digest(&salt, password),
        }
    }

    /// Parses the stored form.
    ///
    /// # Errors
    /// [`InvalidHash`] if it is not a valid hash for this algorithm.
    pub fn parse(algorithm: HashingAlgorithm, stored: &str) -> Result<Self, InvalidHash> {
        // rabbitmq: ignores whitespace in the stored form
        let stored: String = stored.split_ascii_whitespace().collect();
        let bytes = BASE64.decode(stored).map_err(|_| InvalidHash)?;
        let (salt, digest) = bytes.split_first_chunk().ok_or(InvalidHash)?;
        let hash_bytes = algorithm.digest(salt, b"").len();
        if digest.len() != hash_bytes {
            return Err(InvalidHash);
        }
        Ok(Self {
            algorithm,
            salt: *salt,
            digest: digest.to_vec(),
        })
    }

    /// Returns the hashing algorithm.
    pub const fn algorithm(&self) -> HashingAlgorithm {
        self.algorithm
    }

    /// Returns whether `password` is correct. The comparison takes constant time.
    pub fn matches(&self, password: &[u8]) -> bool {
        let offered = self.algorithm.digest(&self.salt, password);
        offered.ct_eq(&self.digest).into()
    }
}

impl fmt::Display for HashedPassword {
    /// Writes the stored form.
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str(&BASE64.encode([self.salt.as_slice(), &self.digest].concat()))
    }
}

impl fmt::Debug for HashedPassword {
    /// Omits the hash, because a weak password can be recovered from it.
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.debug_struct("HashedPassword")
            .field("algorithm", &self.algorithm)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The worked example from RabbitMQ's documentation.
    // rabbitmq docs: passwords, "Computing Hashes"
    const DOCUMENTED: &str = "kI3GCqW5JLMJa4iX1lo7X4D6XbYqlLgxIs30+P6tENUV2POR";
    const SALT: [u8; 4] = [0x90, 0x8d, 0xc6, 0x0a];

    #[test]
    fn the_documented_example_hashes_to_the_documented_text() {
        let hashed = HashedPassword::with_salt(HashingAlgorithm::Sha256, SALT, b"test12");
        assert_eq!(hashed.to_string(), DOCUMENTED);
    }

    #[test]
    fn the_documented_hash_matches_only_its_password() {
        let stored = HashedPassword::parse(HashingAlgorithm::Sha256, DOCUMENTED).expect("a hash");
        assert!(stored.matches(b"test12"));
        for wrong in ["", "test1", "test123", "Test12", "test12\0"] {
            assert!(!stored.matches(wrong.as_bytes()), "{wrong:?}");
        }
    }

    /// Hashes in RabbitMQ's format, computed independently with Python's `hashlib`: `test12` with
    /// the documented salt, and `pässwörd €` with another salt.
    const KNOWN: [(HashingAlgorithm, &str, &str); 3] = [
        (
            HashingAlgorithm::Md5,
            "kI3GChNpte2FApYFXScl+0dIluk=",
            "AP8Qfw9k8MpCPeLssbLmKBZs1oE=",
        ),
        (
            HashingAlgorithm::Sha256,
            DOCUMENTED,
            "AP8QfylS8pzdJlx7tB/LsiFqWKYM9kse6Ekc7ikFMyasrTG5",
        ),
        (
            HashingAlgorithm::Sha512,
            "kI3GChuNuIYf8lRbCCxZjgjKwsY19ns6+uFO0zcXRBGA/XGJPYD8OWMy7EB8TaOmAzjP2azv84GbINYwX2cDWb4D\
             Hnc=",
            "AP8QfxxpTc6truOEWyiEWzhcyXQ2sm/iHr8z5dnPo269Z8qdTiywkREcNkjZb95e85Qd3S8SGGgaXyCg/x2eUNco\
             BDc=",
        ),
    ];
    const OTHER_SALT: [u8; 4] = [0x00, 0xff, 0x10, 0x7f];
    const OTHER: &str = "pässwörd €";

    #[test]
    fn every_algorithm_matches_hashes_of_another_implementation() {
        for (algorithm, documented, other) in KNOWN {
            for (salt, password, stored) in
                [(SALT, "test12", documented), (OTHER_SALT, OTHER, other)]
            {
                let computed = HashedPassword::with_salt(algorithm, salt, password.as_bytes());
                assert_eq!(computed.to_string(), stored, "{algorithm:?}");
                let parsed = HashedPassword::parse(algorithm, stored).expect("a hash");
                assert!(parsed.matches(password.as_bytes()), "{algorithm:?}");
                assert!(!parsed.matches(b"test13"), "{algorithm:?}");
            }
        }
    }

    #[test]
    fn every_algorithm_reads_what_it_writes() {
        let algorithms = [
            HashingAlgorithm::Md5,
            HashingAlgorithm::Sha256,
            HashingAlgorithm::Sha512,
        ];
        for algorithm in algorithms {
            let stored = HashedPassword::new(algorithm, "pässword".as_bytes()).to_string();
            let read = HashedPassword::parse(algorithm, &stored).expect("its own form");
            assert!(read.matches("pässword".as_bytes()), "{algorithm:?}");
            assert!(!read.matches(b"password"), "{algorithm:?}");
            assert_eq!(algorithm.name().parse(), Ok(algorithm));
        }
    }

    #[test]
    fn a_hash_of_another_algorithm_is_unreadable() {
        let long = HashedPassword::new(HashingAlgorithm::Sha512, b"x").to_string();
        for stored in [long.as_str(), "", "kI3G", "not base64!", "kI3GCqW5"] {
            let read = HashedPassword::parse(HashingAlgorithm::Sha256, stored);
            assert_eq!(read, Err(InvalidHash), "{stored:?}");
        }
    }

    #[test]
    fn two_hashes_of_one_password_differ_by_their_salt() {
        // Two random salts are equal with probability 2^-32, so eight equal hashes indicate a bug.
        let hash = || HashedPassword::new(HashingAlgorithm::Sha256, b"same").to_string();
        let first = hash();
        assert!((0..8).any(|_| hash() != first));
    }

    #[test]
    fn definitions_without_an_algorithm_mean_md5() {
        assert_eq!("".parse(), Ok(HashingAlgorithm::Md5));
        let unknown = "rot13"
            .parse::<HashingAlgorithm>()
            .expect_err("no algorithm");
        assert_eq!(
            unknown.to_string(),
            "unknown password hashing algorithm \"rot13\""
        );
    }

    #[test]
    fn a_hash_does_not_print_in_a_dump() {
        let stored = HashedPassword::parse(HashingAlgorithm::Sha256, DOCUMENTED).expect("a hash");
        assert_eq!(
            format!("{stored:?}"),
            "HashedPassword { algorithm: Sha256, .. }"
        );
    }
}
