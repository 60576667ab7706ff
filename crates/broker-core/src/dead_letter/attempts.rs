//! The delivery attempts of one message, which its dead letter reports in headers.

use std::sync::Arc;

use smallvec::SmallVec;

use crate::names::ConsumerTag;
use crate::settlement::{DiscardCause, ReturnCause};
use crate::time::Timestamp;

/// Maximum number of delivery attempts recorded per message. The most recent ones are kept.
pub const ATTEMPTS_KEPT_MAX: usize = 8;

/// Maximum length of an application's reason, in bytes.
pub const REASON_BYTES_MAX: usize = 1024;

/// How one delivery of a message ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum AttemptOutcome {
    /// The message was requeued.
    Returned(ReturnCause),
    /// The client rejected the message without requeue.
    Discarded(DiscardCause),
}

impl AttemptOutcome {
    /// Returns the name used in the `x-death-attempts` header.
    pub fn name(self) -> &'static str {
        match self {
            AttemptOutcome::Returned(ReturnCause::Nack) => "nack",
            AttemptOutcome::Returned(ReturnCause::Reject) => "reject",
            AttemptOutcome::Returned(ReturnCause::Recover) => "recover",
            AttemptOutcome::Returned(ReturnCause::Timeout) => "timeout",
            AttemptOutcome::Returned(ReturnCause::ChannelClosed) => "channel-closed",
            AttemptOutcome::Returned(ReturnCause::ConnectionLost) => "connection-lost",
            AttemptOutcome::Returned(ReturnCause::NodeDown) => "node-down",
            AttemptOutcome::Returned(ReturnCause::Broker) => "broker",
            AttemptOutcome::Discarded(DiscardCause::Nack) => "nack-discard",
            AttemptOutcome::Discarded(DiscardCause::Reject) => "reject-discard",
        }
    }
}

/// One delivery of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attempt {
    /// When the message was delivered.
    pub since: Timestamp,
    /// When the delivery ended.
    pub until: Timestamp,
    /// How the delivery ended.
    pub outcome: AttemptOutcome,
    /// If it ended with its channel, and the queue isolates poison messages: how many messages failed
    /// together. Otherwise 0.
    pub suspects: u32,
}

/// The recent deliveries of a message, which its dead letter reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeliveryHistory {
    /// The most recent attempts, oldest first. There are at most `ATTEMPTS_KEPT_MAX`.
    pub attempts: SmallVec<Attempt, 2>,
    /// The consumer of the last attempt. `None` if that was a `basic.get`.
    pub consumer: Option<ConsumerTag>,
    /// The connection of the last attempt, if that attempt made the message a dead letter.
    pub client: Option<Arc<str>>,
    /// The reason that the application gave, at most `REASON_BYTES_MAX` bytes long.
    pub reason: Option<Arc<str>>,
}

impl DeliveryHistory {
    pub(crate) fn add(&mut self, attempt: Attempt, consumer: Option<ConsumerTag>) {
        if self.attempts.len() == ATTEMPTS_KEPT_MAX {
            self.attempts.remove(0);
        }
        self.attempts.push(attempt);
        self.consumer = consumer;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_attempts_are_kept() {
        let mut history = DeliveryHistory::default();
        for at in 0..20 {
            let attempt = Attempt {
                since: Timestamp(at),
                until: Timestamp(at + 1),
                outcome: AttemptOutcome::Returned(ReturnCause::Nack),
                suspects: 0,
            };
            history.add(attempt, None);
        }
        assert_eq!(history.attempts.len(), ATTEMPTS_KEPT_MAX);
        assert_eq!(history.attempts[0].since, Timestamp(12));
    }
}
