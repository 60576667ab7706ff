//! Decrypts private keys: PKCS#8 (RFC 8018) and OpenSSL's traditional PEM encryption.
//!
//! The crate `pkcs8` decrypts neither PBES1 nor traditional PEM, so only `pbes2` and `hmac` could go.
//! It would refuse salts of more than 32 bytes, and add a second implementation of AES and SHA-1.

use std::num::NonZeroU32;

use aws_lc_rs::cipher::{self, DecryptionContext, PaddedBlockDecryptingKey, UnboundCipherKey};
use aws_lc_rs::iv::FixedLength;
use aws_lc_rs::{digest, pbkdf2};
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockModeDecrypt, KeyIvInit};
use md5::{Digest, Md5};
use x509_cert::der::asn1::AnyRef;
use x509_cert::der::{Tag, Tagged};

use crate::asn1;

/// The most key derivation iterations to accept. OpenSSL uses 2,048 by default.
pub(crate) const ITERATIONS_MAX: u32 = 10_000_000;

const PBES1_MD5_DES: &str = "1.2.840.113549.1.5.3";
const PBES1_SHA1_DES: &str = "1.2.840.113549.1.5.10";
const PBES2: &str = "1.2.840.113549.1.5.13";
const PBKDF2: &str = "1.2.840.113549.1.5.12";

/// Why a key was not decrypted.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum DecryptError {
    /// The structure around the encrypted bytes is invalid.
    Damaged,
    /// The algorithm with this name or identifier is not implemented.
    Unsupported(String),
    /// The key asks for more than [`ITERATIONS_MAX`] rounds.
    TooManyIterations,
    /// The decrypted bytes are not a key.
    WrongPassword,
}

use DecryptError::{Damaged, TooManyIterations, Unsupported, WrongPassword};

/// A block cipher in CBC mode.
#[derive(Clone, Copy)]
enum Cipher {
    Aes128,
    Aes192,
    Aes256,
    Des,
    TripleDes,
}

impl Cipher {
    /// Looks a cipher up by OpenSSL's name or by its identifier.
    fn named(name: &str) -> Result<Self, DecryptError> {
        match name {
            "AES-128-CBC" | "2.16.840.1.101.3.4.1.2" => Ok(Self::Aes128),
            "AES-192-CBC" | "2.16.840.1.101.3.4.1.22" => Ok(Self::Aes192),
            "AES-256-CBC" | "2.16.840.1.101.3.4.1.42" => Ok(Self::Aes256),
            "DES-CBC" | "1.3.14.3.2.7" => Ok(Self::Des),
            "DES-EDE3-CBC" | "1.2.840.113549.3.7" => Ok(Self::TripleDes),
            _ => Err(Unsupported(name.to_owned())),
        }
    }

    fn key_bytes(self) -> usize {
        match self {
            Self::Des => 8,
            Self::Aes128 => 16,
            Self::Aes192 | Self::TripleDes => 24,
            Self::Aes256 => 32,
        }
    }

    fn decrypt(self, key: &[u8], iv: &[u8], encrypted: &[u8]) -> Result<Vec<u8>, DecryptError> {
        let block_bytes = match self {
            Self::Des | Self::TripleDes => 8,
            Self::Aes128 | Self::Aes192 | Self::Aes256 => 16,
        };
        if iv.len() != block_bytes
            || encrypted.is_empty()
            || !encrypted.len().is_multiple_of(block_bytes)
        {
            return Err(Damaged);
        }
        let mut buffer = encrypted.to_vec();
        let plain = match self {
            Self::Aes128 => with_aes(&cipher::AES_128, key, iv, &mut buffer),
            Self::Aes192 => with_aes(&cipher::AES_192, key, iv, &mut buffer),
            Self::Aes256 => with_aes(&cipher::AES_256, key, iv, &mut buffer),
            Self::Des => with_mode::<cbc::Decryptor<des::Des>>(key, iv, &mut buffer),
            Self::TripleDes => with_mode::<cbc::Decryptor<des::TdesEde3>>(key, iv, &mut buffer),
        };
        // One wrong password in 256 gives valid padding, so the content is checked too.
        plain
            .filter(|der| asn1::sequence(der).is_some())
            .ok_or(WrongPassword)
    }
}

fn with_aes(
    algorithm: &'static cipher::Algorithm,
    key: &[u8],
    iv: &[u8],
    buffer: &mut [u8],
) -> Option<Vec<u8>> {
    let key = UnboundCipherKey::new(algorithm, key).ok()?;
    let key = PaddedBlockDecryptingKey::cbc_pkcs7(key).ok()?;
    let context = DecryptionContext::Iv128(FixedLength::try_from(iv).ok()?);
    Some(key.decrypt(buffer, context).ok()?.to_vec())
}

fn with_mode<M: KeyIvInit + BlockModeDecrypt>(
    key: &[u8],
    iv: &[u8],
    buffer: &mut [u8],
) -> Option<Vec<u8>> {
    let mode = M::new_from_slices(key, iv).ok()?;
    Some(mode.decrypt_padded::<Pkcs7>(buffer).ok()?.to_vec())
}

/// Decrypts a PEM section whose `DEK-Info` header has the value `info`.
pub(crate) fn traditional(
    info: &str,
    encrypted: &[u8],
    password: &[u8],
) -> Result<Vec<u8>, DecryptError> {
    let (name, iv) = info.split_once(',').unwrap_or((info, ""));
    let cipher = Cipher::named(&name.to_ascii_uppercase())?;
    let iv = from_hexadecimal(iv.trim()).ok_or(Damaged)?;
    let salt = iv.get(..8).ok_or(Damaged)?;
    // OpenSSL's EVP_BytesToKey with MD5 and one round.
    let mut key = hash_md5(&[password, salt].concat());
    let second_half = hash_md5(&[key.as_slice(), password, salt].concat());
    key.extend(second_half);
    key.truncate(cipher.key_bytes());
    cipher.decrypt(&key, &iv, encrypted)
}

/// Decrypts an `EncryptedPrivateKeyInfo`.
pub(crate) fn pkcs8(der: &[u8], password: &[u8]) -> Result<Vec<u8>, DecryptError> {
    let fields = asn1::sequence(der).ok_or(Damaged)?;
    let &[scheme, encrypted] = fields.as_slice() else {
        return Err(Damaged);
    };
    let (scheme, parameters) = asn1::algorithm(scheme).ok_or(Damaged)?;
    let parameters = parameters.and_then(asn1::fields).ok_or(Damaged)?;
    let encrypted = encrypted.value();
    match scheme.as_str() {
        PBES2 => pbes2(&parameters, encrypted, password),
        PBES1_MD5_DES => pbes1(hash_md5, &parameters, encrypted, password),
        PBES1_SHA1_DES => pbes1(hash_sha1, &parameters, encrypted, password),
        _ => Err(Unsupported(scheme)),
    }
}

fn pbes1(
    hash: fn(&[u8]) -> Vec<u8>,
    parameters: &[AnyRef<'_>],
    encrypted: &[u8],
    password: &[u8],
) -> Result<Vec<u8>, DecryptError> {
    let &[salt, rounds] = parameters else {
        return Err(Damaged);
    };
    let mut derived = [password, salt.value()].concat();
    for _ in 0..iterations(rounds)?.get() {
        derived = hash(&derived);
    }
    Cipher::Des.decrypt(&derived[..8], &derived[8..16], encrypted)
}

fn pbes2(
    parameters: &[AnyRef<'_>],
    encrypted: &[u8],
    password: &[u8],
) -> Result<Vec<u8>, DecryptError> {
    let &[derivation, encryption] = parameters else {
        return Err(Damaged);
    };
    let (cipher, iv) = asn1::algorithm(encryption).ok_or(Damaged)?;
    let cipher = Cipher::named(&cipher)?;
    let (derivation, parameters) = asn1::algorithm(derivation).ok_or(Damaged)?;
    if derivation != PBKDF2 {
        return Err(Unsupported(derivation));
    }
    let parameters = parameters.and_then(asn1::fields).ok_or(Damaged)?;
    let [salt, rounds, optional @ ..] = parameters.as_slice() else {
        return Err(Damaged);
    };
    let hmac = match optional.iter().find(|field| field.tag() == Tag::Sequence) {
        Some(function) => hmac(*function)?,
        None => pbkdf2::PBKDF2_HMAC_SHA1,
    };
    let mut key = vec![0; cipher.key_bytes()];
    pbkdf2::derive(hmac, iterations(*rounds)?, salt.value(), password, &mut key);
    cipher.decrypt(&key, iv.ok_or(Damaged)?.value(), encrypted)
}

fn hmac(function: AnyRef<'_>) -> Result<pbkdf2::Algorithm, DecryptError> {
    let (identifier, _) = asn1::algorithm(function).ok_or(Damaged)?;
    match identifier.as_str() {
        "1.2.840.113549.2.7" => Ok(pbkdf2::PBKDF2_HMAC_SHA1),
        "1.2.840.113549.2.9" => Ok(pbkdf2::PBKDF2_HMAC_SHA256),
        "1.2.840.113549.2.10" => Ok(pbkdf2::PBKDF2_HMAC_SHA384),
        "1.2.840.113549.2.11" => Ok(pbkdf2::PBKDF2_HMAC_SHA512),
        _ => Err(Unsupported(identifier)),
    }
}

fn iterations(value: AnyRef<'_>) -> Result<NonZeroU32, DecryptError> {
    let count = value.decode_as::<u32>().map_err(|_| Damaged)?;
    if count > ITERATIONS_MAX {
        return Err(TooManyIterations);
    }
    NonZeroU32::new(count).ok_or(Damaged)
}

fn hash_md5(bytes: &[u8]) -> Vec<u8> {
    Md5::digest(bytes).to_vec()
}

fn hash_sha1(bytes: &[u8]) -> Vec<u8> {
    let hash = digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, bytes);
    hash.as_ref().to_vec()
}

fn from_hexadecimal(text: &str) -> Option<Vec<u8>> {
    (0..text.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(text.get(at..at + 2)?, 16).ok())
        .collect()
}
