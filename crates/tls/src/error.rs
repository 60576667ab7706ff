//! Errors in the TLS options and in the files that they name.

use std::fmt;
use std::path::{Path, PathBuf};

/// Why TLS cannot be served with these options.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be used.
    #[error("{}: {reason}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: TlsFileError,
    },
    /// A file of a restricted link cannot be used. The text is the same for every cause, because
    /// the causes describe what files hold.
    #[error(
        "the link's TLS files cannot be used; check that they are readable PEM files, that the key \
         and its password fit the certificate, and that the key is not one of this node, which \
         only an administrator's link may use; the node's log has the cause"
    )]
    RestrictedFile,
    /// The TLS library does not support a configured cipher suite.
    #[error("unknown cipher suite {name}; the supported suites are {}", known.join(", "))]
    CipherSuite {
        /// The configured name.
        name: String,
        /// The names of the supported suites.
        known: Vec<String>,
    },
    /// Client certificates are enabled, but no CA certificates are configured.
    #[error(
        "client certificates are enabled, but there are no CA certificates to verify them against; \
        set `tls.client_authorities`"
    )]
    NoAuthorities,
    /// The options are incompatible with each other.
    #[error("{0}")]
    IncompatibleOptions(String),
}

/// What is wrong with a file.
#[derive(Debug)]
pub enum TlsFileError {
    /// The file cannot be read.
    Unreadable(String),
    /// The file does not contain the named item, such as a certificate.
    Missing(&'static str),
    /// The private key does not match the certificate.
    KeyMismatch,
    /// The content cannot be used. The text gives the reason.
    Refused(String),
}

impl fmt::Display for TlsFileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreadable(why) => write!(f, "cannot be read: {why}; check path and permissions"),
            Self::Missing(what) => write!(
                f,
                "contains no {what} in PEM format; check the path, and list what the file holds \
                 with `openssl storeutl -noout FILE`"
            ),
            Self::KeyMismatch => f.write_str(
                "the private key does not match the certificate; use the key for which \
                 `openssl pkey -in KEY -pubout` prints the same as \
                 `openssl x509 -in CERTIFICATE -noout -pubkey`",
            ),
            Self::Refused(why) => f.write_str(why),
        }
    }
}

pub(crate) fn file_error(path: &Path, reason: TlsFileError) -> TlsError {
    TlsError::File {
        path: path.to_owned(),
        reason,
    }
}

/// Returns the error for a file whose content cannot be used.
pub(crate) fn refused(path: &Path, why: String) -> TlsError {
    file_error(path, TlsFileError::Refused(why))
}
