//! Data types for failures in frame handling and for the ways in which a connection ends.

use std::fmt;

use broker_core::Refusal;

use crate::protocol_error::{MethodId, ProtocolFault};
use crate::reply::Close;

/// Why a connection ends, which determines how it is closed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// The client sent `connection.close`.
    ClosedByClient,
    /// The server sends `connection.close` and waits for `close-ok`.
    Closed(Close),
    /// The server sends `connection.close` and decodes no further frames.
    Fatal(Close),
    /// The socket is dropped without `connection.close`, which either cannot or must not be sent.
    Dropped(String),
}

impl fmt::Display for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ClosedByClient => f.write_str("closed by client"),
            Self::Closed(close) | Self::Fatal(close) => {
                write!(f, "{} {}", close.code.number(), close.text)
            }
            Self::Dropped(why) => f.write_str(why),
        }
    }
}

/// A failure to handle a frame, with the method to report in the close.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) cause: Cause,
    pub(crate) at: MethodId,
}

/// The cause of a [`FrameFailure`].
#[derive(Debug)]
pub(crate) enum Cause {
    Refused(Refusal),
    Protocol(ProtocolFault),
    /// A method has an unknown class. RabbitMQ drops the socket without sending `connection.close`.
    UnknownClass(u16),
    /// Not an error: the client is closing the connection.
    ClosedByClient,
}

impl From<Refusal> for Cause {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<ProtocolFault> for Cause {
    fn from(fault: ProtocolFault) -> Self {
        Self::Protocol(fault)
    }
}

impl Cause {
    pub(crate) fn at(self, at: MethodId) -> Failure {
        Failure { cause: self, at }
    }
}
