//! This node's requests to one group that have no outcome yet, and which of them to send next.
//!
//! A node that has refused a request, or whose link has broken, may not lead any more. It is *probed*
//! with one request at a time, until that has an outcome. Otherwise each refusal would put all open
//! requests on its link again, and their copies would delay the failover.

use std::collections::BTreeMap;
use std::ops::Range;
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
    /// The node that is probed, and the last request that it may be sent.
    probe: Option<(NodeId, u64)>,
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
            probe: None,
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
        self.probe.take_if(|(_, probe)| *probe == sequence);
        Some(request)
    }

    /// Returns the sequence numbers of the requests that may be sent now.
    pub(super) fn due(&self) -> Range<u64> {
        let end = self.probe.map_or(u64::MAX, |(_, probe)| probe + 1);
        self.first_unsent..end.max(self.first_unsent)
    }

    pub(super) fn has_unsent(&self) -> bool {
        self.all.range(self.first_unsent..).next().is_some()
    }

    /// Returns the node that owes an outcome, if any.
    pub(super) fn awaited(&self) -> Option<NodeId> {
        self.all.range(..self.first_unsent).next()?;
        self.receiver.map(|(node, _)| node)
    }

    /// Starts again at the first request, for this leader and term. If that is the same node as
    /// before, it is probed, because its refusals of earlier copies may still arrive.
    pub(super) fn rewind(&mut self, receiver: Option<(NodeId, u64)>) {
        let previous = self.receiver.or(self.probe).map(|(node, _)| node);
        let first = self.all.keys().next().copied();
        self.probe = previous
            .filter(|previous| receiver.is_none_or(|(node, _)| node == *previous))
            .map(|node| (node, first.unwrap_or(self.last.sequence + 1)));
        (self.receiver, self.first_unsent) = (receiver, 0);
        (self.refused_at, self.progress_at) = (None, Instant::now());
    }

    /// Starts again at this request, because the node has not appended it.
    pub(super) fn on_refused(&mut self, by: NodeId, sequence: u64) {
        if self.awaited() == Some(by)
            && sequence < self.first_unsent
            && self.all.contains_key(&sequence)
        {
            (self.first_unsent, self.refused_at) = (sequence, Some(Instant::now()));
            self.probe = Some((by, sequence));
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

#[cfg(test)]
mod tests {
    use super::*;

    const LEADER: NodeId = NodeId(2);

    /// Returns three requests that have been sent to the leader, and their sequence numbers.
    fn sent_requests() -> (OpenRequests<()>, Vec<u64>) {
        let mut open = OpenRequests::new(NodeId(1));
        for _ in 0..3 {
            open.add(|_| Batch {
                payload: Default::default(),
                contexts: Vec::new(),
                logged: true,
            });
        }
        open.rewind(Some((LEADER, 1)));
        let numbers = send_due(&mut open);
        assert_eq!(numbers.len(), 3);
        (open, numbers)
    }

    fn send_due(open: &mut OpenRequests<()>) -> Vec<u64> {
        let due = Vec::from_iter(open.all.range(open.due()).map(|(number, _)| *number));
        open.first_unsent = due.last().map_or(open.first_unsent, |last| last + 1);
        due
    }

    #[test]
    fn refusals_repeat_only_the_first_request_until_it_has_an_outcome() {
        let (mut open, numbers) = sent_requests();
        let mut repeated = Vec::new();
        for number in &numbers {
            open.on_refused(LEADER, *number);
            repeated.extend(send_due(&mut open));
        }
        assert_eq!(repeated, numbers[..1]);
        open.take(numbers[0]);
        assert_eq!(send_due(&mut open), numbers[1..]);
    }

    #[test]
    fn after_a_broken_link_the_same_node_is_probed_and_another_gets_all_requests() {
        let (mut open, numbers) = sent_requests();
        open.rewind(None);
        for term in [1, 2] {
            open.rewind(Some((LEADER, term)));
            assert_eq!(send_due(&mut open), numbers[..1]);
        }
        open.rewind(Some((NodeId(3), 3)));
        assert_eq!(send_due(&mut open), numbers);
    }
}
