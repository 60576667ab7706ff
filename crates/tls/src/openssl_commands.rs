//! The `openssl` commands that several messages suggest. They need OpenSSL 3.0 or later.

use std::path::Path;

/// The options that sign a certificate with the operator's CA.
pub(crate) const SIGNED_BY_CA: &str = "-CA ca.pem -CAkey ca.key -CAcreateserial";

/// The extension that makes a certificate version 3 and marks it as not a CA.
pub(crate) const END_ENTITY: &str = "basicConstraints=CA:FALSE";

/// The command that creates a new key and a certificate for it.
pub(crate) const NEW_CERTIFICATE: &str = "`openssl req -x509 -newkey rsa:2048 -noenc \
    -subj /CN=NAME -addext subjectAltName=DNS:NAME -addext basicConstraints=CA:FALSE \
    -CA ca.pem -CAkey ca.key -days 365 -keyout new.key -out new.pem`";

/// The command that creates a current CRL.
pub(crate) const NEW_CRL: &str = "`openssl ca -config ca.cnf -gencrl -crldays 30 -out ca.crl`";

/// Builds the command that signs a certificate again, with the same subject and key.
pub(crate) struct Reissue {
    /// The certificate's file, as a shell word.
    pub(crate) certificate: String,
    /// Its private key's file, as a shell word.
    pub(crate) key: String,
    /// Whether the certificate is self-signed. Otherwise the operator's CA signs it.
    pub(crate) is_self_signed: bool,
    /// Whether the new certificate inherits the extensions of the old one.
    pub(crate) keeps_extensions: bool,
}

impl Reissue {
    /// Uses the placeholders `NAME.pem` and `NAME.key`, for a certificate whose paths are not
    /// known.
    pub(crate) fn named(name: &str) -> Self {
        Self {
            certificate: format!("{name}.pem"),
            key: format!("{name}.key"),
            is_self_signed: false,
            keeps_extensions: true,
        }
    }

    /// Returns the command that also sets `extension`. It goes through a signing request, because
    /// `openssl x509 -CA` refuses a certificate that is not self-signed.
    pub(crate) fn command(&self, extension: &str) -> String {
        let (certificate, key) = (&self.certificate, &self.key);
        let copy = if self.keeps_extensions {
            "copy"
        } else {
            "none"
        };
        let signer = if self.is_self_signed {
            format!("-signkey {key}")
        } else {
            SIGNED_BY_CA.to_owned()
        };
        format!(
            "`echo {extension} > new.ext && openssl x509 -x509toreq -in {certificate} \
             -signkey {key} -copy_extensions {copy} | openssl x509 -req {signer} \
             -copy_extensions copy -extfile new.ext -days 365 -out new.pem`"
        )
    }
}

/// Returns a path as one word of a shell command.
pub(crate) fn quoted(path: &Path) -> String {
    let text = path.display().to_string();
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-".contains(c);
    if text.chars().all(is_plain) {
        text
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}
