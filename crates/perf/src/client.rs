//! A minimal AMQP client. A [`Connection`] has no task of its own; its owner polls it.
//!
//! `socket` opens the socket, `handshake` negotiates the connection, and `connection` does the I/O
//! and the synchronous calls. Publishing, consuming and statistics are implemented elsewhere.

mod connection;
mod error;
mod handshake;
mod socket;
#[cfg(feature = "tls")]
mod tls;

pub(crate) use connection::{Connection, WRITE_BYTES_MAX, acknowledge_close, close_error};
pub(crate) use error::ClientError;
pub(crate) use handshake::{ClientOptions, ServerIdentity};
pub(crate) use socket::TlsClientOptions;
