//! Data types for failures in frame handling and for the ways in which a connection ends.

use std::fmt;

use broker_core::Refusal;

use crate::protocol_error::{MethodId, ProtocolError};
use crate::reply::Close;

/// Why a connection ends, which determines how it is closed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CloseReason {
    /// The client sent `connection.close`.
    ClosedByClient,
    /// The server sends `connection.close` and waits for `close-ok`.
    ClosedByServer(Close),
    /// The server sends `connection.close` and decodes no further frames.
    Fatal(Close),
    /// The socket is dropped without `connection.close`, which either cannot or must not be sent.
    Dropped(String),
}

impl fmt::Display for CloseReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ClosedByClient => f.write_str("closed by client"),
            Self::ClosedByServer(close) | Self::Fatal(close) => {
                write!(f, "{} {}", close.code.number(), close.text)
            }
            Self::Dropped(why) => f.write_str(why),
        }
    }
}

/// A failure to handle a frame, with the method to report in the close.
#[derive(Debug)]
pub(crate) struct FrameFailure {
    pub(crate) cause: FailureCause,
    pub(crate) method_id: MethodId,
}

/// The cause of a [`FrameFailure`].
#[derive(Debug)]
pub(crate) enum FailureCause {
    Refused(Refusal),
    Protocol(ProtocolError),
    /// A method has an unknown class. RabbitMQ drops the socket without sending `connection.close`.
    UnknownClass(u16),
    /// Not an error: the client is closing the connection.
    ClosedByClient,
}

impl From<Refusal> for FailureCause {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<ProtocolError> for FailureCause {
    fn from(error: ProtocolError) -> Self {
        Self::Protocol(error)
    }
}

impl FailureCause {
    pub(crate) fn in_method(self, at: MethodId) -> FrameFailure {
        FrameFailure {
            cause: self,
            method_id: at,
        }
    }
}
