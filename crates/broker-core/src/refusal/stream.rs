//! The refusals that only streams cause.

use serde::{Deserialize, Serialize};

use super::Refusal;
use crate::names::{QueueName, VhostName};

/// Why a request is refused for a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StreamError {
    /// A consumer has no prefetch count.
    NoPrefetch,
    /// A consumer does not acknowledge.
    NoAck,
    /// `basic.get`.
    Get,
    /// `queue.purge`.
    Purge,
    /// The declared segment size is above the maximum.
    SegmentSize,
    /// The declared filter size is out of range.
    FilterSize,
    /// A consumer names a new offset, but the stream has this many, which is the maximum.
    TooManyOffsetNames(usize),
    /// An operator's action that needs messages to be removed, changed or held back.
    Action,
}

impl StreamError {
    /// Returns the text of the refusal, which is RabbitMQ's where that has one.
    pub(super) fn text(self, queue: &QueueName, vhost: &VhostName) -> String {
        let queue = format!("queue '{queue}' in vhost '{vhost}'");
        match self {
            Self::NoPrefetch => format!("consumer prefetch count is not set for stream {queue}"),
            Self::NoAck => format!("automatic acknowledgement not supported by stream {queue}"),
            Self::Get => format!("basic.get not supported by stream queues {queue}"),
            Self::Purge => format!("queue.purge not supported by stream queues {queue}"),
            Self::SegmentSize => "Exceeded max value for x-stream-max-segment-size-bytes".into(),
            Self::FilterSize => "Invalid value for x-stream-filter-size-bytes".into(),
            Self::TooManyOffsetNames(limit) => format!(
                "stream {queue} has the maximum of {limit} named offsets; delete those that are no \
                 longer used"
            ),
            Self::Action => format!(
                "operation not supported by stream {queue}: its messages can only be read, and \
                 only retention removes them"
            ),
        }
    }
}

impl Refusal {
    /// Creates the refusal of a request for this stream.
    pub fn stream(why: StreamError, queue: &QueueName, vhost: &VhostName) -> Self {
        Self::Stream {
            queue: queue.clone(),
            vhost: vhost.clone(),
            why,
        }
    }
}
