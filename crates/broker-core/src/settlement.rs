//! The ways in which a delivery ends: acknowledged, discarded or requeued.

/// How a delivery ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Settlement {
    /// Done with it.
    Ack,
    /// Not wanted: dead-letter or drop it.
    Discard(DiscardCause),
    /// Put it back.
    Requeue(ReturnCause),
}

/// Which method discarded a delivery: a reject counts as a failure, a nack does not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum DiscardCause {
    /// `basic.nack`.
    Nack,
    /// `basic.reject`.
    Reject,
}

/// Why a delivery comes back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ReturnCause {
    /// `basic.nack` with requeue.
    Nack,
    /// `basic.reject` with requeue.
    Reject,
    /// `basic.recover`.
    Recover,
    /// It was not settled in time.
    Timeout,
    /// Its channel was closed.
    ChannelClosed,
    /// Its connection was closed or lost.
    ConnectionLost,
    /// The node of its connection cannot be reached.
    NodeDown,
}

impl ReturnCause {
    /// Whether RabbitMQ 4.3 calls it a failure of the message.
    // rabbitmq: quorum, delivery counting
    pub fn is_failure(self) -> bool {
        match self {
            ReturnCause::Reject | ReturnCause::ChannelClosed | ReturnCause::ConnectionLost => true,
            ReturnCause::Nack
            | ReturnCause::Recover
            | ReturnCause::Timeout
            | ReturnCause::NodeDown => false,
        }
    }
}
