//! The ways in which a delivery ends: acknowledged, discarded or requeued.

use serde::{Deserialize, Serialize};

/// How a delivery ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Settlement {
    /// The client acknowledged the message.
    Ack,
    /// The node of a client that sends no acks has received the message from the queue's node.
    AutoAck,
    /// The client rejected the message without requeue. It is dead-lettered or dropped.
    Discard(DiscardCause),
    /// The message goes back to its queue.
    Requeue(Requeue),
}

impl Settlement {
    /// Returns a requeue that is not excused.
    pub const fn requeue(cause: ReturnCause) -> Self {
        Self::Requeue(cause.excused_if(false))
    }
}

/// The method that discarded a delivery. A reject counts as a failure, and a nack does not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum DiscardCause {
    /// `basic.nack`.
    Nack,
    /// `basic.reject`.
    Reject,
}

/// Why a delivery is requeued. Nodes exchange a variant by its position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ReturnCause {
    /// `basic.nack` with requeue.
    Nack,
    /// `basic.reject` with requeue.
    Reject,
    /// `basic.recover`.
    Recover,
    /// The consumer timeout expired.
    Timeout,
    /// Its channel was closed.
    ChannelClosed,
    /// Its connection was closed or lost.
    ConnectionLost,
    /// The node of its connection cannot be reached.
    NodeDown,
    /// The broker or an operator has ended the delivery. It never counts towards the delivery limit.
    Broker,
}

/// A requeue, with its true cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Requeue {
    /// What has ended the delivery.
    pub cause: ReturnCause,
    /// Whether the client had no chance to finish it: because of back-pressure, a drain, an orderly
    /// stop or the timeout of another delivery. It then never counts towards the delivery limit.
    pub is_excused: bool,
}

impl Requeue {
    /// Returns whether the client, and not the broker or an operator, is responsible for it.
    pub fn is_clients(self) -> bool {
        !self.is_excused && self.cause != ReturnCause::Broker
    }
}

impl From<ReturnCause> for Requeue {
    fn from(cause: ReturnCause) -> Self {
        cause.excused_if(false)
    }
}

impl ReturnCause {
    /// Returns a requeue with this cause. See [`Requeue::is_excused`].
    pub const fn excused_if(self, is_excused: bool) -> Requeue {
        Requeue {
            cause: self,
            is_excused,
        }
    }

    /// Returns whether it ends all deliveries of a channel at once, whichever of them was at fault.
    pub fn is_loss(self) -> bool {
        matches!(
            self,
            Self::ChannelClosed | Self::ConnectionLost | Self::NodeDown
        )
    }

    /// Returns whether RabbitMQ 4.3 counts this cause as a failed delivery.
    // rabbitmq: quorum, delivery counting
    pub fn is_failure(self) -> bool {
        match self {
            ReturnCause::Reject | ReturnCause::ChannelClosed | ReturnCause::ConnectionLost => true,
            ReturnCause::Nack
            | ReturnCause::Recover
            | ReturnCause::Timeout
            | ReturnCause::NodeDown
            | ReturnCause::Broker => false,
        }
    }
}
