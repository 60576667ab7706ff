//! The delivery attempts of one message, which its dead letter reports in headers.

use std::sync::Arc;

use smallvec::SmallVec;

use crate::names::ConsumerTag;
use crate::settlement::{DiscardCause, ReturnCause};
use crate::time::Timestamp;

/// Attempts of a message that are remembered, the last ones.
pub const ATTEMPTS_KEPT_MAX: usize = 8;

/// Bytes of an application's reason.
pub const REASON_BYTES_MAX: usize = 1024;

/// How one delivery of a message ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum AttemptEnd {
    /// It came back.
    Returned(ReturnCause),
    /// It was not wanted.
    Discarded(DiscardCause),
}

impl AttemptEnd {
    /// The word in dead letters.
    pub fn name(self) -> &'static str {
        match self {
            AttemptEnd::Returned(ReturnCause::Nack) => "nack",
            AttemptEnd::Returned(ReturnCause::Reject) => "reject",
            AttemptEnd::Returned(ReturnCause::Recover) => "recover",
            AttemptEnd::Returned(ReturnCause::Timeout) => "timeout",
            AttemptEnd::Returned(ReturnCause::ChannelClosed) => "channel-closed",
            AttemptEnd::Returned(ReturnCause::ConnectionLost) => "connection-lost",
            AttemptEnd::Returned(ReturnCause::NodeDown) => "node-down",
            AttemptEnd::Discarded(DiscardCause::Nack) => "nack-discard",
            AttemptEnd::Discarded(DiscardCause::Reject) => "reject-discard",
        }
    }
}

/// One delivery of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attempt {
    /// When it was handed out.
    pub since: Timestamp,
    /// When it ended.
    pub until: Timestamp,
    /// How.
    pub end: AttemptEnd,
}

/// What a message went through, as its dead letter tells it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Past {
    /// The last attempts, oldest first; at most `ATTEMPTS_KEPT_MAX`.
    pub attempts: SmallVec<[Attempt; 2]>,
    /// The consumer of the last one; none when it was fetched.
    pub consumer: Option<ConsumerTag>,
    /// What the application said of it; at most `REASON_BYTES_MAX`.
    pub reason: Option<Arc<str>>,
}

impl Past {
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
        let mut past = Past::default();
        for at in 0..20 {
            let attempt = Attempt {
                since: Timestamp(at),
                until: Timestamp(at + 1),
                end: AttemptEnd::Returned(ReturnCause::Nack),
            };
            past.add(attempt, None);
        }
        assert_eq!(past.attempts.len(), ATTEMPTS_KEPT_MAX);
        assert_eq!(past.attempts[0].since, Timestamp(12));
    }
}
