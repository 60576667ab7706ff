//! Password hashes in RabbitMQ's format, so that definitions can be moved between the two brokers.
//!
//! `broker_core::password_format` has the stored form and the algorithms.

use std::fmt;
use std::num::NonZeroU32;

use aws_lc_rs::pbkdf2;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use broker_core::definitions::Definitions;
use broker_core::metadata::UserRecord;
pub use broker_core::password_format::{HashingAlgorithm, InvalidHash, UnknownAlgorithm};
use md5::Md5;
use sha2::digest::Digest;
use sha2::{Sha256, Sha512};
use subtle::ConstantTimeEq;

/// A hash does not store this number, so it belongs to the algorithm's name.
// rabbitmq: rabbit_password_hashing_pbkdf2_sha256
const PBKDF2_ITERATIONS: NonZeroU32 = NonZeroU32::new(600_000).expect("it is not 0");
/// Release 0.6.0 has stored hashes with this number under the same name.
const EARLY_PBKDF2_ITERATIONS: NonZeroU32 = NonZeroU32::new(210_000).expect("it is not 0");

fn digest_of(algorithm: HashingAlgorithm, salt: &[u8], password: &[u8]) -> Vec<u8> {
    let stretched = |iterations| {
        let mut digest = vec![0; algorithm.digest_bytes()];
        let function = pbkdf2::PBKDF2_HMAC_SHA256;
        pbkdf2::derive(function, iterations, salt, password, &mut digest);
        digest
    };
    match algorithm {
        HashingAlgorithm::Md5 => salted::<Md5>(salt, password),
        HashingAlgorithm::Sha256 => salted::<Sha256>(salt, password),
        HashingAlgorithm::Sha512 => salted::<Sha512>(salt, password),
        HashingAlgorithm::Pbkdf2Sha256 => stretched(PBKDF2_ITERATIONS),
        HashingAlgorithm::EarlyPbkdf2Sha256 => stretched(EARLY_PBKDF2_ITERATIONS),
    }
}

fn salted<D: Digest>(salt: &[u8], password: &[u8]) -> Vec<u8> {
    D::new()
        .chain_update(salt)
        .chain_update(password)
        .finalize()
        .to_vec()
}

/// Replaces the passwords in `definitions` by their hashes with `algorithm`, and names that algorithm
/// for each hash that names none and has its length. `stored` returns the record of a user. This blocks
/// as [`HashedPassword::hash_for_storage`] does, for each password.
pub fn hash_definitions<'a>(
    definitions: &mut Definitions,
    algorithm: HashingAlgorithm,
    stored: impl Fn(&str) -> Option<&'a UserRecord>,
) {
    definitions.hash_passwords(|name, password| {
        HashedPassword::hash_for_storage(algorithm, stored(name), password)
    });
    for user in definitions.users.iter_mut().flatten() {
        if user.hashing_algorithm.is_none() && algorithm.decode(&user.password_hash).is_ok() {
            user.hashing_algorithm = Some(algorithm.name().into());
        }
    }
}

/// A stored password: its salt, digest and hashing algorithm.
#[derive(Clone, PartialEq, Eq)]
pub struct HashedPassword {
    algorithm: HashingAlgorithm,
    salt: Vec<u8>,
    digest: Vec<u8>,
}

impl HashedPassword {
    /// Hashes a password with `algorithm`. Returns the hash and the algorithm's name, as
    /// definitions store them. Those of the `stored` user are kept if they fit, so that applying the
    /// same password again changes nothing. This blocks for a check and a new hash.
    pub fn hash_for_storage(
        algorithm: HashingAlgorithm,
        stored: Option<&UserRecord>,
        password: &str,
    ) -> (Box<str>, Box<str>) {
        let kept = stored
            .filter(|user| *user.hashing_algorithm == *algorithm.name())
            .and_then(|user| Self::parse(algorithm, &user.password_hash).ok())
            .filter(|hash| hash.matches(password.as_bytes()));
        let hash = kept.unwrap_or_else(|| Self::new(algorithm, password.as_bytes()));
        (hash.to_string().into(), algorithm.name().into())
    }

    /// Hashes a password with a fresh salt. With PBKDF2, this blocks for up to tenths of a second.
    pub fn new(algorithm: HashingAlgorithm, password: &[u8]) -> Self {
        let salt = Vec::from_iter((0..algorithm.salt_bytes()).map(|_| rand::random::<u8>()));
        Self::with_salt(algorithm, &salt, password)
    }

    fn with_salt(algorithm: HashingAlgorithm, salt: &[u8], password: &[u8]) -> Self {
        Self {
            algorithm,
            salt: salt.to_vec(),
            digest: digest_of(algorithm, salt, password),
        }
    }

    /// Parses the stored form.
    ///
    /// # Errors
    /// [`InvalidHash`] if it is not a valid hash for this algorithm.
    pub fn parse(algorithm: HashingAlgorithm, stored: &str) -> Result<Self, InvalidHash> {
        let (salt, digest) = algorithm.decode(stored)?;
        Ok(Self {
            algorithm,
            salt,
            digest,
        })
    }

    /// Returns the hashing algorithm.
    pub const fn algorithm(&self) -> HashingAlgorithm {
        self.algorithm
    }

    /// Returns whether `password` is correct. The comparison takes constant time. This blocks about
    /// as long as [`HashedPassword::new`].
    pub fn matches(&self, password: &[u8]) -> bool {
        let matches_with = |algorithm| {
            let offered = digest_of(algorithm, &self.salt, password);
            bool::from(offered.ct_eq(&self.digest))
        };
        let is_equal = if self.is_slow() {
            matches_with(HashingAlgorithm::EarlyPbkdf2Sha256)
                || matches_with(HashingAlgorithm::Pbkdf2Sha256)
        } else {
            matches_with(self.algorithm)
        };
        is_equal && self.can_match(password)
    }

    /// Returns whether a check takes too long for a thread that serves connections.
    pub(crate) fn is_slow(&self) -> bool {
        matches!(
            self.algorithm,
            HashingAlgorithm::Pbkdf2Sha256 | HashingAlgorithm::EarlyPbkdf2Sha256
        )
    }

    /// PBKDF2 pads a password with zero bytes. If a client could add them too, it would evade the
    /// rules for the empty password and for `guest`.
    pub(crate) fn can_match(&self, password: &[u8]) -> bool {
        !self.is_slow() || password.last() != Some(&0)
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
        let hashed = HashedPassword::with_salt(HashingAlgorithm::Sha256, &SALT, b"test12");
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
                let computed = HashedPassword::with_salt(algorithm, &salt, password.as_bytes());
                assert_eq!(computed.to_string(), stored, "{algorithm:?}");
                let parsed = HashedPassword::parse(algorithm, stored).expect("a hash");
                assert!(parsed.matches(password.as_bytes()), "{algorithm:?}");
                assert!(!parsed.matches(b"test13"), "{algorithm:?}");
            }
        }
    }

    /// Computed with Python's `hashlib.pbkdf2_hmac("sha256", b"test12", salt, iterations, 32)`, with
    /// 600,000 and with 210,000 iterations.
    const PBKDF2: [(HashingAlgorithm, &str); 2] = [
        (
            HashingAlgorithm::Pbkdf2Sha256,
            "AAECAwQFBgcICQoLDA0ODxTE56M7zvew00TL+bw4s8IOKMvxCdIIyAfZyi6eagjm",
        ),
        (
            HashingAlgorithm::EarlyPbkdf2Sha256,
            "AAECAwQFBgcICQoLDA0OD59QWCF6KYjDzF6ZKlPDTtlTVi/D3w1n7IXK5Ut3u81O",
        ),
    ];

    #[test]
    fn each_form_of_pbkdf2_is_written_with_its_own_iterations() {
        let salt = Vec::from_iter(0..16);
        for (algorithm, stored) in PBKDF2 {
            let computed = HashedPassword::with_salt(algorithm, &salt, b"test12");
            assert_eq!(computed.to_string(), stored, "{algorithm:?}");
        }
    }

    /// Otherwise the nodes of two releases would replace each other's hashes of a policy file.
    #[test]
    fn the_same_password_keeps_its_hash_in_either_form_of_pbkdf2() {
        for (configured, _) in PBKDF2 {
            for (algorithm, stored) in PBKDF2 {
                let user = UserRecord {
                    password_hash: stored.into(),
                    hashing_algorithm: algorithm.name().into(),
                    ..UserRecord::default()
                };
                let (hash, _) = HashedPassword::hash_for_storage(configured, Some(&user), "test12");
                assert_eq!(&*hash, stored, "{configured:?}");
            }
        }
    }

    /// Computed with Python's `hashlib.pbkdf2_hmac("sha256", password, salt, 210_000, 32)`.
    #[test]
    fn pbkdf2_matches_the_hashes_that_the_previous_release_has_stored() {
        let longer_than_a_block = "long ".repeat(20);
        for (password, stored) in [
            (
                "test12",
                "AAECAwQFBgcICQoLDA0OD59QWCF6KYjDzF6ZKlPDTtlTVi/D3w1n7IXK5Ut3u81O",
            ),
            (
                OTHER,
                "8PHy8/T19vf4+fr7/P3+//PbVFBtSmP8WNpl7uL7FB0MjUXnM8ODHFBf0r3gxFbD",
            ),
            (
                longer_than_a_block.as_str(),
                "AAECAwQFBgcICQoLDA0ODyZQUyvlw27+46ZS3kI/uCisLNUVnR6hhOSQAHY3gAaf",
            ),
        ] {
            let parsed =
                HashedPassword::parse(HashingAlgorithm::Pbkdf2Sha256, stored).expect("a hash");
            assert!(parsed.matches(password.as_bytes()), "{password}");
            assert!(!parsed.matches(format!("{password}\0").as_bytes()));
            assert_eq!(parsed.to_string(), stored);
        }
    }

    #[test]
    fn every_algorithm_reads_what_it_writes() {
        for algorithm in HashingAlgorithm::ALL {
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
