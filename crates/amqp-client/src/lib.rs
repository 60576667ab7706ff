//! A minimal AMQP 0-9-1 client. A [`Connection`] has no task of its own; its owner polls it.
//!
//! `uri` parses addresses, `socket` opens the socket, `handshake` negotiates the connection, and
//! `connection` does the I/O and the synchronous calls. Publishing and consuming are left to the
//! owner: the load generator, or a shovel or federation link.

mod connection;
#[cfg(feature = "tls")]
mod encryption;
mod endpoint;
mod error;
mod handshake;
mod options;
mod socket;
mod uri;

pub use connection::{Connection, ReadBuffer, WRITE_BYTES_MAX, acknowledge_close, close_error};
pub use endpoint::Endpoint;
pub use error::ClientError;
pub use handshake::ServerIdentity;
pub use options::{ClientOptions, Mechanism, Password, TlsClientOptions};
pub use socket::{ByteStream, Dialer, Dialing};
pub use uri::{Uri, UriError};
