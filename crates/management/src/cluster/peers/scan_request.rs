//! One node's part of a search for a message, in the form in which it is sent to that node.

use broker_core::metadata::QueueId;
use serde::{Deserialize, Serialize};

/// The conditions of a search, all of which a message must meet.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SearchCriteria {
    pub(crate) message_id: Option<String>,
    pub(crate) correlation_id: Option<String>,
    /// Names, and values as the user wrote them.
    pub(crate) headers: Vec<(String, String)>,
}

impl SearchCriteria {
    pub(crate) fn is_empty(&self) -> bool {
        self.message_id.is_none() && self.correlation_id.is_none() && self.headers.is_empty()
    }

    pub(crate) fn accepts_ids(
        &self,
        message_id: Option<&[u8]>,
        correlation_id: Option<&[u8]>,
    ) -> bool {
        let accepts = |wanted: &Option<String>, id: Option<&[u8]>| {
            wanted
                .as_ref()
                .is_none_or(|wanted| id == Some(wanted.as_bytes()))
        };
        accepts(&self.message_id, message_id) && accepts(&self.correlation_id, correlation_id)
    }
}

/// How far one queue has been scanned.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ScanPosition {
    /// The next entry id, stream offset or ticket of a parked message.
    pub(crate) entry: u64,
    /// The number of messages read so far.
    pub(crate) examined: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ScanRequest {
    pub(crate) criteria: SearchCriteria,
    /// The most messages that the whole search reads of one queue.
    pub(crate) depth: u64,
    /// Where to start. A request that resumes a queue has no other queue.
    pub(crate) position: ScanPosition,
    /// Whether to read what the node has parked for the queues, instead of their own messages.
    pub(crate) is_parked: bool,
    pub(crate) queues: Vec<QueueId>,
}
