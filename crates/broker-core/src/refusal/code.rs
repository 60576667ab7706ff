//! Classifies each refusal: its AMQP reply code, whether it closes the channel or the connection,
//! and who caused it.

use super::{Refusal, StreamError, TenantLimitKind};
use crate::object_kind::ObjectKind;

/// The AMQP reply codes that a refusal can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u16)]
pub enum RefusalCode {
    /// An operator or the node closed the connection.
    ConnectionForced = 320,
    /// The client is not permitted to do this.
    AccessRefused = 403,
    /// The object does not exist.
    NotFound = 404,
    /// Another connection or consumer has locked the object.
    ResourceLocked = 405,
    /// A precondition of the request does not hold.
    PreconditionFailed = 406,
    /// The operation is not allowed on this connection.
    NotAllowed = 530,
    /// The broker does not implement the operation.
    NotImplemented = 540,
    /// The broker had an internal error.
    InternalError = 541,
}

impl RefusalCode {
    /// Returns the numeric reply code.
    pub fn number(self) -> u16 {
        self as u16
    }
}

/// What a refusal closes for an AMQP client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CloseScope {
    /// The channel.
    Channel,
    /// The whole connection.
    Connection,
}

impl Refusal {
    /// Returns the reply code. Refusals that only the HTTP API can cause count as failed
    /// preconditions.
    // amqp 1.2: constants
    pub fn code(&self) -> RefusalCode {
        use Refusal as R;
        match self {
            R::AccessRefused { .. }
            | R::BuiltInExchange { .. }
            | R::DeadLettersRestricted { .. }
            | R::DefaultExchange
            | R::DeletionOfSystemExchange { .. }
            | R::EventExchangeRestricted { .. }
            | R::ExclusiveUse { .. }
            | R::InternalExchange { .. }
            | R::LoginRefused { .. }
            | R::PolicyReadOnly { .. }
            | R::QueueConsumerLimit { .. }
            | R::ReservedPrefix { .. }
            | R::TopicAccessRefused { .. }
            | R::VolatileQueueBinding => RefusalCode::AccessRefused,
            R::ExchangeNotFound { .. }
            | R::NoPreviousQueue
            | R::QueueDown { .. }
            | R::QueueNotFound { .. }
            | R::QueueStopped { .. }
            | R::RecordNotFound { .. }
            | R::UserNotFound { .. } => RefusalCode::NotFound,
            R::ResourceLocked { .. } | R::SingleActiveConsumerGet { .. } => {
                RefusalCode::ResourceLocked
            }
            R::ClosedByOperator { .. }
            | R::CredentialExpired
            | R::NodeOutOfService
            | R::PermissionWithdrawn { .. }
            | R::Shutdown
            | R::UserDeleted { .. }
            | R::VhostDeleted { .. } => RefusalCode::ConnectionForced,
            R::TenantLimit {
                what: TenantLimitKind::Channel | TenantLimitKind::ConnectionRate,
                ..
            }
            | R::ChannelMaxReached { .. }
            | R::ConsumerTagInUse { .. }
            | R::ConsumersPerChannel { .. }
            | R::MemoryExhausted { .. }
            | R::ConnectionMemoryLimit { .. }
            | R::NodeChannelLimit { .. }
            | R::NodeConnectionLimit { .. }
            | R::ObjectMemoryLimit {
                kind: ObjectKind::Channel,
                ..
            }
            | R::UserChannelLimit { .. }
            | R::UserConnectionLimit { .. }
            | R::VhostAccessRefused { .. }
            | R::VhostConnectionLimit { .. }
            | R::VhostNotFound { .. } => RefusalCode::NotAllowed,
            R::DeleteConditionNotSupported { .. }
            | R::ImmediateNotSupported
            | R::PrefetchSizeNotSupported { .. }
            | R::RecoverWithoutRequeue
            | R::Stream {
                why: StreamError::NoAck | StreamError::Get | StreamError::Purge,
                ..
            }
            | R::VolatileQueueGet { .. } => RefusalCode::NotImplemented,
            R::Broken { .. }
            | R::DeprecatedFeature { .. }
            | R::NoMajority { .. }
            | R::VhostDown { .. } => RefusalCode::InternalError,
            _ => RefusalCode::PreconditionFailed,
        }
    }

    /// Returns what the refusal closes: the channel for a soft error code, the connection for a
    /// hard one. A refused login closes the connection, because it has no channel yet.
    pub fn scope(&self) -> CloseScope {
        match (self, self.code()) {
            (Refusal::LoginRefused { .. }, _) => CloseScope::Connection,
            (
                _,
                RefusalCode::AccessRefused
                | RefusalCode::NotFound
                | RefusalCode::ResourceLocked
                | RefusalCode::PreconditionFailed,
            ) => CloseScope::Channel,
            _ => CloseScope::Connection,
        }
    }
}
