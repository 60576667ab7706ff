//! This node's requests to one group that have no outcome yet, and which of them to send next.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::group::{Batch, NodeId};
use crate::machine::RequestId;

/// How long a node that has refused a request is not asked again in the same term.
const REFUSED_PAUSE: Duration = Duration::from_millis(50);

pub(super) struct OpenRequest<C> {
    pub(super) batch: Batch<C>,
    pub(super) submitted_at: Instant,
}

pub(super) struct OpenRequests<C> {
    /// The id of the newest request.
    last: RequestId,
    /// By sequence number. Bounded by the proposer (see `Staging`).
    pub(super) all: BTreeMap<u64, OpenRequest<C>>,
    /// The leader and the term to which the requests before `first_unsent` were sent.
    pub(super) receiver: Option<(NodeId, u64)>,
    pub(super) first_unsent: u64,
    refused_at: Option<Instant>,
    /// When a request last got its outcome, or all were last due to be sent.
    progress_at: Instant,
}

impl<C> OpenRequests<C> {
    /// Sequence numbers start at the random epoch, so an outcome for an earlier process matches none.
    pub(super) fn new(node: NodeId) -> Self {
        let epoch = rand::random::<u64>() >> 1;
        Self {
            last: RequestId {
                node,
                epoch,
                sequence: epoch,
            },
            all: BTreeMap::new(),
            receiver: None,
            first_unsent: 0,
            refused_at: None,
            progress_at: Instant::now(),
        }
    }

    pub(super) fn add(&mut self, identified: impl FnOnce(RequestId) -> Batch<C>) {
        self.last.sequence += 1;
        let (batch, submitted_at) = (identified(self.last), Instant::now());
        self.all.insert(
            self.last.sequence,
            OpenRequest {
                batch,
                submitted_at,
            },
        );
    }

    pub(super) fn take(&mut self, sequence: u64) -> Option<OpenRequest<C>> {
        let request = self.all.remove(&sequence)?;
        self.progress_at = Instant::now();
        Some(request)
    }

    pub(super) fn has_unsent(&self) -> bool {
        self.all.range(self.first_unsent..).next().is_some()
    }

    /// Returns the node that owes an outcome, if any.
    pub(super) fn awaited(&self) -> Option<NodeId> {
        self.all.range(..self.first_unsent).next()?;
        self.receiver.map(|(node, _)| node)
    }

    /// Makes all requests due for this leader and term.
    pub(super) fn rewind(&mut self, receiver: Option<(NodeId, u64)>) {
        (self.receiver, self.first_unsent) = (receiver, 0);
        (self.refused_at, self.progress_at) = (None, Instant::now());
    }

    /// Makes the requests from this one on due again, because the node has not appended it.
    pub(super) fn on_refused(&mut self, by: NodeId, sequence: u64) {
        if self.awaited() == Some(by)
            && sequence < self.first_unsent
            && self.all.contains_key(&sequence)
        {
            (self.first_unsent, self.refused_at) = (sequence, Some(Instant::now()));
        }
    }

    pub(super) fn is_paused(&mut self) -> bool {
        self.refused_at.take_if(|at| at.elapsed() >= REFUSED_PAUSE);
        self.refused_at.is_some()
    }

    /// Returns how long the oldest request has waited without any progress.
    pub(super) fn stalled_for(&self) -> Option<Duration> {
        let (_, oldest) = self.all.first_key_value()?;
        Some(oldest.submitted_at.max(self.progress_at).elapsed())
    }
}
