//! The tool's own AMQP client: one connection, driven by its owner.
//!
//! `socket` opens the socket, `handshake` shakes hands, `connection` moves bytes and asks questions.
//! Nothing here knows producers, consumers or figures.

mod connection;
mod error;
mod handshake;
mod socket;
#[cfg(feature = "tls")]
mod tls;

pub(crate) use connection::{Connection, WRITE_BYTES_MAX, acknowledge_close, closing_fault};
pub(crate) use error::ClientFault;
pub(crate) use handshake::{ClientOptions, ServerIdentity};
pub(crate) use socket::TlsTrust;
