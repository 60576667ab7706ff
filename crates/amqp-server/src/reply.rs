//! Builds the methods that the server sends: closes with their reply codes and texts, and simple
//! replies.
//!
//! The explanation in a close comes from `broker_core::Refusal` or [`ProtocolError`]. This module
//! prefixes it with the name of the reply code and truncates it to the protocol's limit.

use amqp::protocol::{AMQPClass, access, basic, channel, confirm, connection, exchange, queue, tx};
use amqp::{ReplyCode, protocol_types::ShortString, reply_text};
use broker_core::Refusal;
use broker_core::refusal::CloseScope;

use crate::protocol_error::{MethodId, ProtocolError, TuneError};

/// The arguments of `connection.close` or `channel.close`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Close {
    pub(crate) code: ReplyCode,
    /// `NAME - explanation`, at most 255 bytes.
    pub(crate) text: String,
    pub(crate) method_id: MethodId,
}

impl Close {
    fn new(code: ReplyCode, explanation: &str, at: MethodId) -> Self {
        let text = reply_text(code, explanation);
        let text = String::from_utf8_lossy(text.as_bytes()).into_owned();
        Self {
            code,
            text,
            method_id: at,
        }
    }

    /// Creates the close for a refusal by the broker.
    pub(crate) fn refusal(refusal: &Refusal, at: MethodId) -> Self {
        let code = ReplyCode::from_number(refusal.code().number());
        match (code, refusal) {
            // The details of an internal error belong in the log. The client sees only the code.
            (None, _) | (_, Refusal::Broken { .. }) => Self::new(ReplyCode::InternalError, "", at),
            (Some(code), refusal) => Self::new(code, &refusal.to_string(), at),
        }
    }

    /// Creates the close for a protocol error.
    pub(crate) fn protocol_error(error: &ProtocolError, at: MethodId) -> Self {
        Self::new(error.code(), &error.to_string(), at)
    }

    /// Creates the close for an invalid `tune-ok`. RabbitMQ drops the socket without a close, so
    /// its clients never learn the reason. Sending one harms no client.
    pub(crate) fn tune(error: &TuneError) -> Self {
        const TUNE_OK: MethodId = MethodId {
            class: 10,
            method: 31,
        };
        Self::new(ReplyCode::NotAllowed, &error.to_string(), TUNE_OK)
    }

    /// Returns this close as `connection.close`.
    pub(crate) fn to_connection_close(&self) -> AMQPClass {
        AMQPClass::Connection(connection::AMQPMethod::Close(connection::Close {
            reply_code: self.code.number(),
            reply_text: short_string(&self.text),
            class_id: self.method_id.class,
            method_id: self.method_id.method,
        }))
    }

    /// Returns this close as `channel.close`.
    pub(crate) fn to_channel_close(&self) -> AMQPClass {
        AMQPClass::Channel(channel::AMQPMethod::Close(channel::Close {
            reply_code: self.code.number(),
            reply_text: short_string(&self.text),
            class_id: self.method_id.class,
            method_id: self.method_id.method,
        }))
    }
}

/// Returns whether a refusal on this channel closes the channel or the connection. On channel 0 it
/// is always the connection.
pub(crate) fn scope(refusal: &Refusal, channel: u16) -> CloseScope {
    if channel == 0 {
        CloseScope::Connection
    } else {
        refusal.scope()
    }
}

/// Converts text to a short string, truncating it to 255 bytes at a character boundary. Names
/// always fit, because they come from the wire or are generated.
pub(crate) fn short_string(text: &str) -> ShortString {
    let end = text.floor_char_boundary(amqp::SHORT_STRING_BYTES_MAX);
    ShortString::try_new(&text[..end]).unwrap_or_default()
}

macro_rules! answers {
    ($($(#[$doc:meta])* $name:ident = $class:ident, $module:ident, $method:ident;)*) => {
        $($(#[$doc])*
        pub(crate) fn $name() -> AMQPClass {
            AMQPClass::$class($module::AMQPMethod::$method($module::$method {}))
        })*
    };
}

answers! {
    /// Returns `access.request-ok`. Its ticket is always 1.
    access_ok = Access, access, RequestOk;
    bind_exchange_ok = Exchange, exchange, BindOk;
    bind_queue_ok = Queue, queue, BindOk;
    channel_close_ok = Channel, channel, CloseOk;
    channel_open_ok = Channel, channel, OpenOk;
    connection_close_ok = Connection, connection, CloseOk;
    connection_open_ok = Connection, connection, OpenOk;
    confirm_ok = Confirm, confirm, SelectOk;
    declare_exchange_ok = Exchange, exchange, DeclareOk;
    delete_exchange_ok = Exchange, exchange, DeleteOk;
    get_empty = Basic, basic, GetEmpty;
    qos_ok = Basic, basic, QosOk;
    recover_ok = Basic, basic, RecoverOk;
    tx_commit_ok = Tx, tx, CommitOk;
    tx_rollback_ok = Tx, tx, RollbackOk;
    tx_select_ok = Tx, tx, SelectOk;
    unbind_exchange_ok = Exchange, exchange, UnbindOk;
    unbind_queue_ok = Queue, queue, UnbindOk;
    unblocked = Connection, connection, Unblocked;
    update_secret_ok = Connection, connection, UpdateSecretOk;
}

/// Returns the server's `basic.cancel`. It has `no-wait` set, so the client must not reply.
pub(crate) fn cancel(consumer_tag: &str) -> AMQPClass {
    let consumer_tag = short_string(consumer_tag);
    AMQPClass::Basic(basic::AMQPMethod::Cancel(basic::Cancel {
        consumer_tag,
        nowait: true,
    }))
}

pub(crate) fn cancel_ok(consumer_tag: &str) -> AMQPClass {
    let consumer_tag = short_string(consumer_tag);
    AMQPClass::Basic(basic::AMQPMethod::CancelOk(basic::CancelOk {
        consumer_tag,
    }))
}

pub(crate) fn consume_ok(consumer_tag: &str) -> AMQPClass {
    let consumer_tag = short_string(consumer_tag);
    AMQPClass::Basic(basic::AMQPMethod::ConsumeOk(basic::ConsumeOk {
        consumer_tag,
    }))
}

/// Returns `connection.blocked`. The reason names the alarm.
pub(crate) fn blocked(reason: &str) -> AMQPClass {
    let reason = short_string(reason);
    AMQPClass::Connection(connection::AMQPMethod::Blocked(connection::Blocked {
        reason,
    }))
}

/// Returns the server's `channel.flow`.
pub(crate) fn flow(active: bool) -> AMQPClass {
    AMQPClass::Channel(channel::AMQPMethod::Flow(channel::Flow { active }))
}

pub(crate) fn flow_ok(active: bool) -> AMQPClass {
    AMQPClass::Channel(channel::AMQPMethod::FlowOk(channel::FlowOk { active }))
}

pub(crate) fn declare_queue_ok(name: &str, message_count: u32, consumer_count: u32) -> AMQPClass {
    let queue = short_string(name);
    let declared = queue::DeclareOk {
        queue,
        message_count,
        consumer_count,
    };
    AMQPClass::Queue(queue::AMQPMethod::DeclareOk(declared))
}

pub(crate) fn purge_ok(message_count: u32) -> AMQPClass {
    AMQPClass::Queue(queue::AMQPMethod::PurgeOk(queue::PurgeOk { message_count }))
}

pub(crate) fn delete_queue_ok(message_count: u32) -> AMQPClass {
    AMQPClass::Queue(queue::AMQPMethod::DeleteOk(queue::DeleteOk {
        message_count,
    }))
}

#[cfg(test)]
mod tests {
    use broker_core::{QueueName, VhostName};

    use super::*;

    const DECLARE: MethodId = MethodId {
        class: 50,
        method: 10,
    };

    fn missing(queue: &str) -> Refusal {
        Refusal::QueueNotFound {
            queue: QueueName::new(queue),
            vhost: VhostName::new("/"),
        }
    }

    #[test]
    fn a_refusal_becomes_code_name_and_explanation() {
        let close = Close::refusal(&missing("q"), DECLARE);
        assert_eq!(close.code, ReplyCode::NotFound);
        assert_eq!(close.text, "NOT_FOUND - no queue 'q' in vhost '/'");
        let AMQPClass::Channel(channel::AMQPMethod::Close(wire)) = close.to_channel_close() else {
            panic!("a channel.close");
        };
        assert_eq!(
            (wire.reply_code, wire.class_id, wire.method_id),
            (404, 50, 10)
        );
    }

    #[test]
    fn a_long_text_is_cut_to_a_short_string_ending_in_dots() {
        let close = Close::refusal(&missing(&"ü".repeat(200)), DECLARE);
        assert!(close.text.len() <= 255);
        assert!(close.text.ends_with("..."));
        let AMQPClass::Connection(connection::AMQPMethod::Close(wire)) =
            close.to_connection_close()
        else {
            panic!("a connection.close");
        };
        assert_eq!(wire.reply_text.as_str(), close.text);
    }

    #[test]
    fn internal_errors_are_not_explained_to_clients() {
        let refusal = Refusal::Broken {
            what: "index 7 points nowhere".into(),
        };
        let close = Close::refusal(&refusal, DECLARE);
        assert_eq!(
            (close.code.number(), close.text.as_str()),
            (541, "INTERNAL_ERROR")
        );
    }

    #[test]
    fn soft_refusals_on_channel_0_end_the_connection() {
        assert_eq!(scope(&missing("q"), 1), CloseScope::Channel);
        assert_eq!(scope(&missing("q"), 0), CloseScope::Connection);
        assert_eq!(
            scope(&Refusal::ImmediateNotSupported, 1),
            CloseScope::Connection
        );
    }

    #[test]
    fn protocol_errors_have_their_reply_codes_and_texts() {
        let cases: [(ProtocolError, u16, &str); 9] = [
            (
                ProtocolError::ContentWithoutPublish,
                505,
                "UNEXPECTED_FRAME - expected method frame, got non method frame instead",
            ),
            (
                ProtocolError::HeaderOfOtherClass { class: 50 },
                505,
                "UNEXPECTED_FRAME - expected content header for class 60, \
                 got one for class 50 instead",
            ),
            (
                ProtocolError::BodyTooLong,
                501,
                "FRAME_ERROR - content body frame exceeds remaining content size",
            ),
            (
                ProtocolError::BodyAnnouncedTooLarge {
                    size: 536_870_913,
                    max: 536_870_912,
                },
                501,
                "FRAME_ERROR - content body size 536870913 exceeds maximum allowed size 536870912",
            ),
            (ProtocolError::MalformedProperties, 541, "INTERNAL_ERROR"),
            (
                ProtocolError::ChannelNotOpen,
                504,
                "CHANNEL_ERROR - expected 'channel.open'",
            ),
            (
                ProtocolError::ChannelOpenTwice,
                504,
                "CHANNEL_ERROR - second 'channel.open' seen",
            ),
            (
                ProtocolError::UnexpectedInRunning,
                504,
                "CHANNEL_ERROR - unexpected method in connection state running",
            ),
            (
                ProtocolError::UnimplementedMethod,
                503,
                "COMMAND_INVALID - unimplemented method",
            ),
        ];
        for (error, code, text) in cases {
            let close = Close::protocol_error(&error, MethodId::NONE);
            assert_eq!((close.code.number(), close.text.as_str()), (code, text));
        }
    }
}
