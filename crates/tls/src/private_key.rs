//! Reads a private key file, which may be encrypted.

use std::path::Path;

use tokio_rustls::rustls::pki_types::PrivateKeyDer;

use crate::decrypt::{self, DecryptError, ITERATIONS_MAX};
use crate::error::{TlsError, TlsFileError, file_error, refused};
use crate::openssl_commands::quoted;
use crate::pem::{self, Section};

const ENCRYPTED_PKCS8: &str = "ENCRYPTED PRIVATE KEY";
const LABELS: [&str; 4] = [
    "PRIVATE KEY",
    "RSA PRIVATE KEY",
    "EC PRIVATE KEY",
    ENCRYPTED_PKCS8,
];

/// Returns the first key in the file. The password is not used for a key that is not encrypted.
pub(crate) fn read(
    path: &Path,
    password: Option<&str>,
) -> Result<PrivateKeyDer<'static>, TlsError> {
    let bytes = pem::read(path)?;
    let sections = pem::sections(&bytes);
    let is_key = |section: &&Section| LABELS.contains(&section.label.as_str());
    let Some(section) = sections.iter().find(is_key) else {
        return Err(without_key(path, &bytes));
    };
    let failed = |error: DecryptError| refused(path, explain(&error, &quoted(path)));
    let der = section.der().ok_or_else(|| failed(DecryptError::Damaged))?;
    let info = section.header("DEK-Info");
    let der = if info.is_some() || section.label == ENCRYPTED_PKCS8 {
        let password = password.ok_or_else(|| without_password(path))?.as_bytes();
        let decrypted = match info {
            Some(info) => decrypt::traditional(info, &der, password),
            None => decrypt::pkcs8(&der, password),
        };
        decrypted.map_err(failed)?
    } else {
        der
    };
    Ok(match section.label.as_str() {
        "RSA PRIVATE KEY" => PrivateKeyDer::Pkcs1(der.into()),
        "EC PRIVATE KEY" => PrivateKeyDer::Sec1(der.into()),
        _ => PrivateKeyDer::Pkcs8(der.into()),
    })
}

fn without_key(path: &Path, bytes: &[u8]) -> TlsError {
    let file = quoted(path);
    let why = if pem::is_pkcs12(bytes) {
        format!(
            "is a PKCS#12 archive, not PEM; extract the key with \
             `openssl pkcs12 -in {file} -nocerts -noenc -out new.key`"
        )
    } else if pem::is_der(bytes) {
        format!(
            "is in DER format, not PEM; convert it with \
             `openssl pkey -inform DER -in {file} -out new.key`"
        )
    } else {
        return file_error(path, TlsFileError::Missing("private key"));
    };
    refused(path, why)
}

fn without_password(path: &Path) -> TlsError {
    let why = format!(
        "the private key is encrypted and no password is set; set `tls.key_password` \
         (`ssl_options.password` in rabbitmq.conf), or decrypt the key with \
         `openssl pkey -in {} -out new.key`",
        quoted(path)
    );
    refused(path, why)
}

fn explain(error: &DecryptError, file: &str) -> String {
    let check = format!("`openssl pkey -in {file} -noout`");
    let encrypt = format!("encrypt it again with `openssl pkey -in {file} -aes256 -out new.key`");
    match error {
        DecryptError::Damaged => {
            format!("the private key is damaged; restore the file and check it with {check}")
        }
        DecryptError::WrongPassword => format!(
            "the password does not decrypt the private key; correct `tls.key_password` \
             (`ssl_options.password` in rabbitmq.conf); to try a password, run {check}"
        ),
        DecryptError::Unsupported(algorithm) => format!(
            "the private key is encrypted with the unsupported algorithm {algorithm:?}; {encrypt}"
        ),
        DecryptError::TooManyIterations => format!(
            "the encryption of the private key uses more than the limit of {ITERATIONS_MAX} \
             iterations; {encrypt}"
        ),
    }
}
