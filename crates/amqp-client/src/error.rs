//! Errors of the AMQP client, grouped by cause.

use std::io;

use amqp::{ContentHeaderError, FrameError, MethodError};

/// Why a connection could not be opened or has ended.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the message of each variant describes it")]
pub enum ClientError {
    // The broker refused an operation.
    #[error("the broker closed the connection: {code} {text}")]
    ConnectionClosed { code: u16, text: String },
    #[error("the broker closed channel {channel}: {code} {text}")]
    ChannelClosed {
        channel: u16,
        code: u16,
        text: String,
    },
    #[error("the broker cancelled consumer {tag:?}; was its queue deleted?")]
    Cancelled { tag: String },
    #[error("the broker does not support AMQP 0-9-1: it responded with {answer:?}")]
    OtherProtocol { answer: String },
    #[error("the broker offers only the login mechanisms {offered:?}")]
    NoMechanism { offered: String },

    // The broker is unreachable, or the connection was lost.
    #[error("cannot connect to {endpoint}: {source}")]
    Unreachable { endpoint: String, source: io::Error },
    #[error("the broker closed the socket without sending connection.close")]
    Dropped,
    #[error("connection lost: {0}")]
    Io(#[from] io::Error),
    #[error("no response to {question} within {seconds} s")]
    ReplyTimeout { question: String, seconds: u64 },
    #[error(
        "missed heartbeats: nothing received from the broker for {seconds} s (twice the \
         heartbeat interval)"
    )]
    HeartbeatTimeout { seconds: u64 },

    // The broker violated the protocol.
    #[error("the broker sent an invalid frame: {0}")]
    Frame(#[from] FrameError),
    #[error("the broker sent an invalid method: {0}")]
    Method(#[from] MethodError),
    #[error("the broker sent an invalid content header: {0}")]
    Header(#[from] ContentHeaderError),
    #[error("the broker sent {got}, expected {expected}")]
    Unexpected { got: String, expected: String },
    #[error("{0}")]
    Confirm(String),

    // The client cannot do what it was asked to.
    #[error("{endpoint} has no allowed address")]
    AddressNotAllowed { endpoint: String },
    #[error("TLS: {0}")]
    Tls(String),
}

impl ClientError {
    /// Creates the error for a frame or method that the protocol does not allow at this point.
    pub fn unexpected(got: impl Into<String>, expected: impl Into<String>) -> Self {
        Self::Unexpected {
            got: got.into(),
            expected: expected.into(),
        }
    }

    /// Returns whether the broker closed the channel with 404 (not found).
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::ChannelClosed { code: 404, .. })
    }
}
