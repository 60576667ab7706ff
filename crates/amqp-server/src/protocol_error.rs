//! The protocol errors that a client can cause. The texts and reply codes are RabbitMQ's.
//!
//! The broker's refusals, such as for a missing permission or queue, are in `broker_core`.

use amqp::{ContentHeaderError, FrameError, PropertyError, ReplyCode, TableError};

/// A class id and method id. A close uses it to report the failing method, or 0/0 if there is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct MethodId {
    pub(crate) class: u16,
    pub(crate) method: u16,
}

impl MethodId {
    /// The value for an error that no method caused.
    pub(crate) const NONE: Self = Self {
        class: 0,
        method: 0,
    };
    /// `basic.publish`, which is also reported for errors in its content.
    pub(crate) const BASIC_PUBLISH: Self = Self {
        class: 60,
        method: 40,
    };

    /// `basic.ack`.
    pub(crate) const BASIC_ACK: Self = Self {
        class: 60,
        method: 80,
    };

    /// `channel.close`, which may arrive at any time.
    pub(crate) const CHANNEL_CLOSE: Self = Self {
        class: 20,
        method: 40,
    };

    /// `tx.commit`, which may be refused after it has waited for a queue.
    pub(crate) const TX_COMMIT: Self = Self {
        class: 90,
        method: 20,
    };

    /// Reads the ids from the start of a method frame's payload. A missing id is 0.
    pub(crate) fn of(payload: &[u8]) -> Self {
        let number = |at: usize| match payload.get(at..at + 2) {
            Some(&[high, low]) => u16::from_be_bytes([high, low]),
            _ => 0,
        };
        Self {
            class: number(0),
            method: number(2),
        }
    }
}

/// A protocol violation by the client. Each of these ends the connection.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProtocolError {
    /// A content header or body frame arrived without a preceding `basic.publish`.
    #[error("expected method frame, got non method frame instead")]
    ContentWithoutPublish,
    /// Another frame arrived instead of the content header.
    #[error("expected content header for class 60, got non content header frame instead")]
    HeaderExpected,
    /// A content header has a class other than `basic`.
    #[error("expected content header for class 60, got one for class {class} instead")]
    HeaderOfOtherClass { class: u16 },
    /// Another frame arrived instead of a body frame.
    #[error("expected content body, got non content body frame instead")]
    BodyExpected,
    /// The body frames exceed the declared size.
    #[error("content body frame exceeds remaining content size")]
    BodyTooLong,
    /// The declared body size exceeds `MESSAGE_SIZE_CEILING`.
    #[error("content body size {size} exceeds maximum allowed size {max}")]
    BodyAnnouncedTooLarge { size: u64, max: u64 },
    /// The frame is malformed or on the wrong channel.
    #[error("{}", .0.explanation())]
    Frame(FrameError),
    /// A method cannot be decoded. The text shows its arguments in Erlang notation.
    #[error("{text}")]
    Method { code: ReplyCode, text: String },
    /// A property block is malformed. RabbitMQ replies with only the name of the code.
    #[error("")]
    MalformedProperties,
    /// The message headers exceed the nesting limit.
    #[error("message headers: {}", TableError::TooDeep)]
    HeadersTooDeep,
    /// A method arrived on a channel that is not open.
    #[error("expected 'channel.open'")]
    ChannelNotOpen,
    /// `channel.open` arrived on a channel that is already open.
    #[error("second 'channel.open' seen")]
    ChannelOpenTwice,
    /// A method arrived on channel 0 that is not valid on an open connection.
    #[error("unexpected method in connection state running")]
    UnexpectedInRunning,
    /// Another method arrived instead of `connection.open`.
    #[error("unexpected method in connection state opening")]
    UnexpectedInOpening,
    /// The method is one that only servers send, or is not valid on this channel.
    #[error("unimplemented method")]
    UnimplementedMethod,
    /// A client sent `channel.flow` to pause, and the server is configured to refuse that like
    /// RabbitMQ.
    #[error("active=false")]
    FlowNotImplemented,
    /// A back end refused the secret of `connection.update-secret`.
    #[error("Secret update failed")]
    SecretRefused,
    /// The secret of `connection.update-secret` is another user's.
    #[error("New secret was refused by one of the backends")]
    SecretOfOtherUser,
    /// The partial bodies of the connection exceed their size limit.
    #[error("incomplete messages of this connection exceed {max} bytes")]
    PartialBodiesTooLarge { max: u64 },
    /// The properties of the connection's partial messages, which stay in memory, exceed their
    /// limit.
    #[error("the properties of this connection's incomplete messages exceed {max} bytes")]
    PartialPropertiesTooLarge { max: u64 },
    /// The client stopped sending in the middle of a body.
    #[error("the message body on channel {channel} made no progress for {seconds} s")]
    BodyStalled { channel: u16, seconds: u64 },
}

impl ProtocolError {
    /// Converts the error for a content header that cannot be decoded.
    #[cold]
    pub(crate) fn of_header(error: ContentHeaderError) -> Self {
        match error {
            ContentHeaderError::Properties(PropertyError::Headers(TableError::TooDeep)) => {
                Self::HeadersTooDeep
            }
            _ => Self::MalformedProperties,
        }
    }

    pub(crate) fn code(&self) -> ReplyCode {
        match self {
            Self::ContentWithoutPublish
            | Self::HeaderExpected
            | Self::HeaderOfOtherClass { .. }
            | Self::BodyExpected => ReplyCode::UnexpectedFrame,
            Self::BodyTooLong | Self::BodyAnnouncedTooLarge { .. } | Self::HeadersTooDeep => {
                ReplyCode::FrameError
            }
            Self::Method { code, .. } => *code,
            Self::Frame(error) => error.reply_code(),
            Self::MalformedProperties => ReplyCode::InternalError,
            Self::ChannelNotOpen
            | Self::ChannelOpenTwice
            | Self::UnexpectedInRunning
            | Self::UnexpectedInOpening => ReplyCode::ChannelError,
            Self::UnimplementedMethod => ReplyCode::CommandInvalid,
            Self::SecretRefused | Self::SecretOfOtherUser => ReplyCode::NotAllowed,
            Self::FlowNotImplemented => ReplyCode::NotImplemented,
            Self::PartialBodiesTooLarge { .. }
            | Self::PartialPropertiesTooLarge { .. }
            | Self::BodyStalled { .. } => ReplyCode::ResourceError,
        }
    }

    /// Returns the method to report when this error is found in a content frame.
    // rabbitmq: reports no method for a malformed property block
    pub(crate) fn method_of_content(&self) -> MethodId {
        match self {
            Self::MalformedProperties => MethodId::NONE,
            _ => MethodId::BASIC_PUBLISH,
        }
    }

    /// Returns whether frame boundaries can no longer be trusted, so that no further frame may be
    /// decoded.
    pub(crate) fn is_fatal(&self) -> bool {
        matches!(self, Self::Frame(_)) && self.code() == ReplyCode::FrameError
    }
}

/// A value in `connection.tune-ok` that is outside the offered range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TuneError {
    /// The value is 0 (unlimited), but the server has a limit.
    #[error("negotiated {term} = 0 (no limit) is higher than the maximum allowed value ({max})")]
    NoLimit { term: &'static str, max: u32 },
    /// The value is higher than offered.
    #[error("negotiated {term} = {value} is higher than the maximum allowed value ({max})")]
    TooHigh {
        term: &'static str,
        value: u32,
        max: u32,
    },
    /// The value is below the protocol's minimum.
    #[error("negotiated {term} = {value} is lower than the minimum allowed value ({min})")]
    TooLow {
        term: &'static str,
        value: u32,
        min: u32,
    },
}
