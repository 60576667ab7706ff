//! An operation on the messages of a queue, in the form in which it is sent to the queue's leader.

use broker_core::consequences::Consent;
use broker_core::moves::Tally;
use management_api::{MoveBatch, MovedAddress};
use serde::{Deserialize, Serialize};

use super::delegation::Ticket;
use crate::access::Caller;
use crate::http::path_params::Path;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum QueueOperationKind {
    Peek,
    Unacked,
    Move(Box<MoveBatch>),
    Deaths,
    Groups,
    Discard(Box<MoveBatch>),
    /// The operation names a delayed exchange instead of a queue.
    DiscardDelayed(Box<MoveBatch>),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct QueueOperation {
    pub(crate) caller: Caller,
    /// Set if the caller's permissions are known only to the node that sent the operation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ticket: Option<Ticket>,
    pub(crate) vhost: String,
    pub(crate) queue: String,
    pub(crate) work: QueueOperationKind,
    /// The address that a move was asked to use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) address: Option<MovedAddress>,
    /// The losses that a move may cause.
    pub(crate) consent: Consent,
    /// The result of the earlier batches of a move.
    pub(crate) tally: Tally,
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
            address: None,
            consent: Consent::Withheld,
            tally: Tally::default(),
        }
    }
}
