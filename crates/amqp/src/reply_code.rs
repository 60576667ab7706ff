//! Reply codes, with the number, name and scope of each, and the format of reply texts.
//!
//! The code that detects an error chooses its reply code.

use crate::strings::{SHORT_STRING_BYTES_MAX, ShortString};

/// What a reply code closes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ReplyScope {
    /// Nothing. The code is used in `basic.return` or means success.
    None,
    /// The channel.
    Channel,
    /// The connection.
    Connection,
}

macro_rules! reply_codes {
    ($($(#[$doc:meta])* $variant:ident = $number:literal, $name:literal, $scope:ident;)*) => {
        /// A reply code of the protocol.
        // amqp 1.2 constants, with RabbitMQ's choice of scope
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[repr(u16)]
        pub enum ReplyCode {
            $($(#[$doc])* $variant = $number,)*
        }

        impl ReplyCode {
            /// All codes, in numeric order.
            pub const ALL: &'static [Self] = &[$(Self::$variant),*];

            /// Returns the name that reply texts start with, such as `PRECONDITION_FAILED`.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            /// Returns what this code closes.
            #[must_use]
            pub const fn scope(self) -> ReplyScope {
                match self {
                    $(Self::$variant => ReplyScope::$scope,)*
                }
            }

            /// Returns the code with this number, if there is one.
            #[must_use]
            pub const fn from_number(number: u16) -> Option<Self> {
                match number {
                    $($number => Some(Self::$variant),)*
                    _ => None,
                }
            }
        }
    };
}

reply_codes! {
    /// A normal close.
    ReplySuccess = 200, "REPLY_SUCCESS", None;
    /// The content is larger than the receiver can accept at present.
    ContentTooLarge = 311, "CONTENT_TOO_LARGE", Channel;
    /// `basic.return`: no queue matched.
    NoRoute = 312, "NO_ROUTE", None;
    /// An immediate message found no consumer. RabbitMQ never sends this code.
    NoConsumers = 313, "NO_CONSUMERS", Channel;
    /// An operator closed the connection.
    ConnectionForced = 320, "CONNECTION_FORCED", Connection;
    /// The path is unknown.
    InvalidPath = 402, "INVALID_PATH", Connection;
    /// The user lacks permission.
    AccessRefused = 403, "ACCESS_REFUSED", Channel;
    /// The requested object does not exist.
    NotFound = 404, "NOT_FOUND", Channel;
    /// Another client has exclusive use of the resource.
    ResourceLocked = 405, "RESOURCE_LOCKED", Channel;
    /// The request conflicts with the current state.
    PreconditionFailed = 406, "PRECONDITION_FAILED", Channel;
    /// A frame or method is malformed.
    FrameError = 501, "FRAME_ERROR", Connection;
    /// A field has an illegal value.
    SyntaxError = 502, "SYNTAX_ERROR", Connection;
    /// The method must not be sent.
    CommandInvalid = 503, "COMMAND_INVALID", Connection;
    /// The channel is in the wrong state for the method.
    ChannelError = 504, "CHANNEL_ERROR", Connection;
    /// A frame arrived out of sequence.
    UnexpectedFrame = 505, "UNEXPECTED_FRAME", Connection;
    /// The server lacks a resource.
    ResourceError = 506, "RESOURCE_ERROR", Connection;
    /// The server's policy forbids the request.
    NotAllowed = 530, "NOT_ALLOWED", Connection;
    /// The server does not implement the feature.
    NotImplemented = 540, "NOT_IMPLEMENTED", Connection;
    /// The server reports an internal error.
    InternalError = 541, "INTERNAL_ERROR", Connection;
}

impl ReplyCode {
    /// Returns the number that is sent on the wire.
    #[must_use]
    pub const fn number(self) -> u16 {
        self as u16
    }
}

/// The suffix of a truncated text.
const ELLIPSIS: &str = "...";

/// Formats `NAME - explanation`, or only the name if the explanation is empty. A text longer than
/// 255 bytes is truncated at a character boundary and ends in `...`.
// rabbitmq: reply_text of a close
#[must_use]
pub fn reply_text(code: ReplyCode, explanation: &str) -> ShortString {
    if explanation.is_empty() {
        return ShortString::from(code.name());
    }
    let mut text = format!("{} - {explanation}", code.name());
    if text.len() > SHORT_STRING_BYTES_MAX {
        text.truncate(text.floor_char_boundary(SHORT_STRING_BYTES_MAX - ELLIPSIS.len()));
        text.push_str(ELLIPSIS);
    }
    ShortString::from(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_text_is_name_dash_explanation() {
        let text = reply_text(ReplyCode::NotFound, "no queue 'q' in vhost '/'");
        assert_eq!(text.as_str(), Some("NOT_FOUND - no queue 'q' in vhost '/'"));
        assert_eq!(
            reply_text(ReplyCode::InternalError, "").as_str(),
            Some("INTERNAL_ERROR")
        );
    }

    #[test]
    fn a_text_of_255_bytes_stays_and_a_longer_one_ends_in_dots() {
        let prefix = "NOT_FOUND - ".len();
        let fits = reply_text(ReplyCode::NotFound, &"x".repeat(255 - prefix));
        assert_eq!(fits.as_bytes().len(), 255);
        assert!(fits.as_bytes().ends_with(b"xxx"));
        let cut = reply_text(ReplyCode::NotFound, &"x".repeat(256 - prefix));
        assert_eq!(cut.as_bytes().len(), 255);
        assert!(cut.as_bytes().ends_with(b"x..."));
    }

    #[test]
    fn truncation_never_splits_a_character() {
        for shift in 0..4 {
            let explanation = format!("{}{}", "x".repeat(shift), "€".repeat(200));
            let cut = reply_text(ReplyCode::NotAllowed, &explanation);
            let text = cut.as_str().expect("still text");
            assert!(text.ends_with("€..."), "{text}");
            assert!((253..=255).contains(&text.len()), "{}", text.len());
        }
    }

    #[test]
    fn every_number_finds_its_code_and_other_numbers_find_none() {
        for code in ReplyCode::ALL {
            assert_eq!(ReplyCode::from_number(code.number()), Some(*code));
        }
        let known = (0..=u16::MAX)
            .filter(|n| ReplyCode::from_number(*n).is_some())
            .count();
        assert_eq!(known, ReplyCode::ALL.len());
    }
}
