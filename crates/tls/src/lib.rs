//! TLS for listeners: files to a server that accepts, swapped while it runs, and the names in the
//! certificates that clients show. And TLS between equals, who both show one.
//!
//! Knows rustls and X.509. Must not know AMQP, HTTP, users, or where the files' names come from.

mod acceptor;
mod asn1;
mod certificate;
mod credentials;
mod decrypt;
mod distinguished_name;
mod error;
mod handshake_error;
mod load;
mod mutual;
mod openssl_commands;
mod pem;
mod private_key;
mod revocation;
mod stream;

pub use acceptor::{Accepted, TlsAcceptor};
pub use certificate::{CertificateName, PeerCertificate, SanKind};
pub use error::{FileFault, TlsError};
pub use load::{ClientCertificates, NamedCertificate, TlsOptions, TlsVersion};
pub use mutual::MutualTls;
pub use stream::ListenerStream;
pub use tokio_rustls::server::TlsStream;
