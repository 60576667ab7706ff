//! TLS for client listeners and for links between nodes, built on rustls.
//!
//! - [`TlsOptions`] names the certificate, key and CRL files.
//! - [`TlsAcceptor`] accepts clients and can reload those files at run time.
//! - [`PeerCertificate`] exposes the names in a client's certificate.
//! - [`MutualTls`] secures connections between nodes, on which both ends present a certificate.
//! - [`connect_anonymous`] and [`accept_anonymous`] encrypt connections between nodes that have no certificates.
//! - [`OutgoingTls`] secures connections to other services.

mod acceptor;
mod anonymous;
mod asn1;
mod certificate;
mod credentials;
mod decrypt;
mod distinguished_name;
mod error;
mod handshake_error;
mod load;
mod mutual;
mod node_keys;
mod openssl_commands;
mod outgoing;
mod pem;
mod private_key;
mod revocation;
mod server_checks;
mod server_verifier;
mod stream;

pub use acceptor::{TlsAcceptor, TlsConnection};
pub use anonymous::{SessionBinding, accept_anonymous, connect_anonymous};
pub use certificate::{CertificateName, PeerCertificate, SanKind};
pub use error::{TlsError, TlsFileError};
pub use load::{ClientCertificates, NamedCertificate, TlsOptions, TlsVersion};
pub use mutual::MutualTls;
pub use outgoing::{OutgoingTls, OutgoingTlsOptions};
pub use server_checks::ServerChecks;
pub use stream::ListenerStream;
pub use tokio_rustls::server::TlsStream;
