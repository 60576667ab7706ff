//! Errors in the TLS options and in the files that they name.

use std::fmt;
use std::path::{Path, PathBuf};

/// Why TLS cannot be served with these options.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file.
    #[error("{}: {fault}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        fault: FileFault,
    },
    /// A cipher suite that the library does not have.
    #[error("unknown cipher suite {name}; the supported suites are {}", known.join(", "))]
    CipherSuite {
        /// Its name.
        name: String,
        /// What there is.
        known: Vec<String>,
    },
    /// Clients shall show certificates, and nothing says which are good.
    #[error(
        "client certificates are enabled, but there are no CA certificates to verify them against; \
        set `tls.client_authorities`"
    )]
    NoAuthorities,
    /// What was chosen does not go together.
    #[error("{0}")]
    Unsound(String),
}

/// What is wrong with a file.
#[derive(Debug)]
pub enum FileFault {
    /// It cannot be read.
    Unreadable(String),
    /// It does not hold what it should.
    Lacks(&'static str),
    /// The private key is not that of the certificate.
    OtherKey,
    /// It holds something that the library refuses.
    Refused(String),
}

impl fmt::Display for FileFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreadable(why) => write!(f, "cannot be read: {why}; check path and permissions"),
            Self::Lacks(what) => write!(
                f,
                "contains no {what} in PEM format; check the path, and list what the file holds \
                 with `openssl storeutl -noout FILE`"
            ),
            Self::OtherKey => f.write_str(
                "the private key does not match the certificate; use the key for which \
                 `openssl pkey -in KEY -pubout` prints the same as \
                 `openssl x509 -in CERTIFICATE -noout -pubkey`",
            ),
            Self::Refused(why) => f.write_str(why),
        }
    }
}

pub(crate) fn file_error(path: &Path, fault: FileFault) -> TlsError {
    TlsError::File {
        path: path.to_owned(),
        fault,
    }
}

/// Returns the error for a file whose content cannot be used.
pub(crate) fn refused(path: &Path, why: String) -> TlsError {
    file_error(path, FileFault::Refused(why))
}
