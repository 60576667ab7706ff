//! An operation on the messages of a queue, in the form in which it is sent to the queue's leader.

use management_api::MoveRequest;
use serde::{Deserialize, Serialize};

use super::delegation::Ticket;
use crate::access::Caller;
use crate::list::ListQuery;
use crate::path_params::Path;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum QueueOperationKind {
    Peek,
    Unacked,
    Move(Box<MoveRequest>),
    Deaths,
}

/// The parameters of a peek that only nodes with extended queries know.
const EXTENDED_PARAMETERS: [&str; 5] = [
    "after",
    "state",
    "application_reason",
    "older_than_ms",
    "newer_than_ms",
];

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct QueueOperation {
    pub(crate) caller: Caller,
    /// Set if the caller's permissions are known only to the node that sent the operation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ticket: Option<Ticket>,
    pub(crate) vhost: String,
    pub(crate) queue: String,
    pub(crate) work: QueueOperationKind,
}

impl QueueOperation {
    pub(crate) fn new(
        caller: Caller,
        Path((vhost, queue)): Path<(String, String)>,
        work: QueueOperationKind,
    ) -> Self {
        Self {
            caller,
            ticket: None,
            vhost,
            queue,
            work,
        }
    }

    /// Returns whether only a node that supports extended queries can run the operation.
    pub(crate) fn is_extended(&self, query: &ListQuery) -> bool {
        match &self.work {
            QueueOperationKind::Peek | QueueOperationKind::Unacked => EXTENDED_PARAMETERS
                .iter()
                .any(|name| query.get(name).is_some()),
            QueueOperationKind::Move(request) => {
                request.until.is_some()
                    || request.entries.is_some()
                    || request.filter.application_reason.is_some()
            }
            QueueOperationKind::Deaths => true,
        }
    }
}
