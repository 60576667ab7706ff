//! Conversions between the types of `protocol` and the broker's own types.

use broker_core::queue::{Consumer, DiscardCause, QueueError, Requeue, ReturnCause, Settlement};
use bytes::Bytes;

use super::key::WireKey;
use super::{WireCause, WireConsumer, WireError, WireMessage, WireSettlement};
use crate::format::batch::{self, NewMessage};
use crate::format::message_ref::LoadedBlob;
use crate::format::message_view::MessageView;

impl From<&Consumer> for WireConsumer {
    fn from(consumer: &Consumer) -> Self {
        Self {
            id: consumer.id.0,
            prefetch: consumer.prefetch,
            priority: consumer.priority,
            exclusive: consumer.exclusive,
            no_ack: consumer.no_ack,
            timeout_ms: consumer.timeout_ms,
            cancel_notify: consumer.cancel_notify,
            paused: consumer.paused.bits(),
        }
    }
}

impl WireSettlement {
    pub(in crate::replication) fn of(
        how: Settlement,
        is_for_previous_release: impl FnOnce() -> bool,
    ) -> Self {
        match how {
            Settlement::Ack => Self::Ack,
            Settlement::AutoAck => Self::AutoAck,
            Settlement::Requeue(cause) => {
                Self::Requeue(WireCause::of(cause, is_for_previous_release))
            }
            Settlement::Discard(cause) => Self::Discard {
                nack: cause == DiscardCause::Nack,
            },
        }
    }

    pub(in crate::replication) fn settlement(self) -> Settlement {
        match self {
            Self::Ack => Settlement::Ack,
            Self::AutoAck => Settlement::AutoAck,
            Self::Requeue(cause) => Settlement::Requeue(cause.cause()),
            Self::Discard { nack: true } => Settlement::Discard(DiscardCause::Nack),
            Self::Discard { nack: false } => Settlement::Discard(DiscardCause::Reject),
        }
    }
}

impl WireCause {
    /// Release 0.6.0 cannot read the cause of an excused requeue, and takes it for the broker's.
    pub(in crate::replication) fn of(
        requeue: Requeue,
        is_for_previous_release: impl FnOnce() -> bool,
    ) -> Self {
        match requeue.cause {
            _ if requeue.is_excused && is_for_previous_release() => Self::Broker,
            cause if requeue.is_excused => Self::Excused(cause),
            ReturnCause::Nack => Self::Nack,
            ReturnCause::Reject => Self::Reject,
            ReturnCause::Recover => Self::Recover,
            ReturnCause::Timeout => Self::Timeout,
            ReturnCause::Broker => Self::Broker,
            ReturnCause::ChannelClosed => Self::ChannelClosed,
            ReturnCause::ConnectionLost | ReturnCause::NodeDown => Self::ConnectionLost,
        }
    }

    pub(in crate::replication) fn cause(self) -> Requeue {
        Requeue::from(match self {
            Self::Nack => ReturnCause::Nack,
            Self::Reject => ReturnCause::Reject,
            Self::Recover => ReturnCause::Recover,
            Self::ChannelClosed => ReturnCause::ChannelClosed,
            Self::ConnectionLost => ReturnCause::ConnectionLost,
            Self::Timeout => ReturnCause::Timeout,
            Self::Broker => ReturnCause::Broker,
            Self::Excused(cause) => return cause.excused_if(true),
        })
    }
}

impl WireError {
    pub(in crate::replication) fn of(error: QueueError) -> Self {
        match error {
            QueueError::ExclusiveUse => Self::ExclusiveUse,
            QueueError::SingleActiveConsumerGet => Self::SingleActiveConsumerGet,
            QueueError::TooManyConsumers => Self::TooManyConsumers,
            QueueError::ConsumerLimit(limit) => Self::ConsumerLimit(limit),
            QueueError::ConsumersUnknown => Self::ConsumersUnknown,
            QueueError::ConsumerExists => Self::ConsumerExists,
            // The caller retries and soon finds that the queue is gone.
            QueueError::BeingDeleted => Self::Unavailable,
        }
    }

    pub(in crate::replication) fn queue_error(self) -> QueueError {
        match self {
            Self::ExclusiveUse => QueueError::ExclusiveUse,
            Self::SingleActiveConsumerGet => QueueError::SingleActiveConsumerGet,
            Self::TooManyConsumers => QueueError::TooManyConsumers,
            Self::ConsumerLimit(limit) => QueueError::ConsumerLimit(limit),
            Self::ConsumersUnknown => QueueError::ConsumersUnknown,
            Self::ConsumerExists | Self::Unavailable | Self::Interrupted | Self::OutcomeUnknown => {
                QueueError::ConsumerExists
            }
        }
    }
}

impl WireMessage {
    pub(in crate::replication) fn of(view: &MessageView<'_>) -> Self {
        Self {
            exchange: view.exchange.to_owned(),
            routing_key: WireKey::of(view.routing_key),
            properties: Bytes::copy_from_slice(view.properties),
            body: Bytes::copy_from_slice(view.body),
        }
    }

    pub(in crate::replication) fn view(&self) -> MessageView<'_> {
        MessageView {
            exchange: &self.exchange,
            routing_key: self.routing_key.key(),
            properties: &self.properties,
            body: &self.body,
            owner: &self.body,
        }
    }

    pub(in crate::replication) fn to_blob(&self) -> LoadedBlob {
        let mut blob = Vec::new();
        batch::put_blob(
            &mut blob,
            &NewMessage {
                exchange: &self.exchange,
                routing_key: self.routing_key.key(),
                properties: &self.properties,
                body: &self.body,
                dead_lettered: false,
                keys_replaced: false,
                has_bcc: false,
            },
        );
        LoadedBlob::read(blob.into())
    }
}
