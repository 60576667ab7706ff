//! A minimal AMQP 0-9-1 client. A [`Connection`] has no task of its own; its owner polls it.
//!
//! `socket` opens the socket, `handshake` negotiates the connection, and `connection` does the I/O
//! and the synchronous calls. Publishing, consuming and statistics are implemented elsewhere.

mod connection;
mod error;
mod handshake;
mod socket;
#[cfg(feature = "tls")]
mod tls;
mod uri;

pub use connection::{Connection, ReadBuffer, WRITE_BYTES_MAX, acknowledge_close, close_error};
pub use error::ClientError;
pub use handshake::{ClientOptions, ServerIdentity};
pub use socket::TlsClientOptions;
pub use uri::{Endpoint, UriError};
