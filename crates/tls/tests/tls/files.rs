//! Key and certificate files: what is accepted, and the message for what is not.

use std::fs;
use std::path::{Path, PathBuf};

use tls::{TlsAcceptor, TlsOptions};

use crate::support::{assert_mentions, authority, load_error, options, write};

/// Returns a file that `tests/data/generate` made.
fn data(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/data")
        .join(name)
}

fn with_password(certificate: &str, key: &str, password: &str) -> TlsOptions {
    TlsOptions {
        key_password: Some(password.to_owned()),
        ..options(data(certificate), data(key))
    }
}

#[test]
fn encrypted_keys_load_with_their_password_only() {
    let traditional = ["aes128", "aes192", "aes256", "des", "des3"];
    let pkcs8 = ["aes128", "aes192", "aes256", "des3", "md5-des", "sha1-des"];
    let mut pairs = vec![("rsa.pem", "rsa-traditional-des3.key".to_owned())];
    pairs.extend(traditional.map(|name| ("ec.pem", format!("ec-traditional-{name}.key"))));
    pairs.extend(pkcs8.map(|name| ("ec.pem", format!("ec-pkcs8-{name}.key"))));
    for (certificate, key) in pairs {
        if let Err(error) = TlsAcceptor::load(&with_password(certificate, &key, "secret")) {
            panic!("{error}");
        }
        let wrong = load_error(&with_password(certificate, &key, "mistyped"));
        assert_mentions(&wrong, &[key.as_str(), "does not decrypt", "openssl pkey"]);
        assert!(!wrong.contains("mistyped"), "{wrong}");
        let missing = load_error(&options(data(certificate), data(&key)));
        assert_mentions(&missing, &["is encrypted and no password", "openssl pkey"]);
    }
}

#[test]
fn a_plain_key_ignores_the_password_and_debug_output_hides_it() {
    let options = with_password("ec.pem", "ec.key", "hidden-word");
    assert!(TlsAcceptor::load(&options).is_ok());
    assert!(!format!("{options:?}").contains("hidden-word"));
}

#[test]
fn one_file_may_hold_an_encrypted_key_and_the_certificate() {
    let directory = tempfile::tempdir().expect("a directory");
    let parts = ["ec-traditional-aes256.key", "ec.pem"];
    let parts = parts.map(|name| fs::read_to_string(data(name)).expect("read"));
    let file = write(
        directory.path(),
        "both.pem",
        parts.concat().replace('\n', "\r\n"),
    );
    let options = TlsOptions {
        key_password: Some("secret".to_owned()),
        ..options(file.clone(), file)
    };
    assert!(TlsAcceptor::load(&options).is_ok());
}

#[test]
fn unsupported_encryption_is_named_with_a_conversion() {
    let error = load_error(&with_password("ec.pem", "ec-pkcs8-scrypt.key", "secret"));
    assert_mentions(&error, &["unsupported algorithm", "-aes256 -out new.key"]);
}

#[test]
fn a_version_1_certificate_is_refused_with_the_command_that_reissues_it() {
    let error = load_error(&options(data("version-1.pem"), data("ec.key")));
    let parts = [
        "X.509 version 1",
        "subjectAltName=DNS:broker.test",
        "openssl x509 -req -signkey",
    ];
    assert_mentions(&error, &parts);
}

#[test]
fn other_formats_and_damaged_files_are_refused_with_a_command() {
    let directory = tempfile::tempdir().expect("a directory");
    let other = authority("other", 1, None);
    let own = fs::read_to_string(data("ec.pem")).expect("read");
    let labelled = |label: &str| own.replace("CERTIFICATE", label).into_bytes();
    let cases = [
        (other.der().to_vec(), "openssl x509 -inform DER -in '"),
        (vec![0x30, 0x82, 9, 0, 2, 1, 3, 0x30], "openssl pkcs12"),
        (labelled("PKCS7"), "openssl pkcs7"),
        (labelled("CERTIFICATE REQUEST"), "is a signing request"),
        (labelled("TRUSTED CERTIFICATE"), "-clrtrust"),
        (own.as_bytes()[..200].to_vec(), "damaged certificate"),
        (
            format!("{}{own}", other.pem()).into_bytes(),
            "later certificate",
        ),
        (Vec::new(), "contains no certificate"),
    ];
    for (content, expected) in cases {
        let file = write(directory.path(), "my certificate", content);
        let error = load_error(&options(file, data("ec.key")));
        assert_mentions(&error, &[expected, "openssl "]);
    }
}
