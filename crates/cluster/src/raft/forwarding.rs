//! The way of a batch to whoever leads: proposed here, sent to another node, or held until somebody leads.
//!
//! Batches keep their order. All that is unanswered was sent to one leader in one term; what follows waits
//! until nothing can come back any more.

use std::ops::RangeBounds;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::pending::{Pending, Source};
use super::shared::Shared;
use super::types::Command;
use crate::group::{Batch, NodeId};
use crate::links::{Frame, Kind, Skill};
use crate::machine::{Abandoned, SnapshotMachine};

/// A batch that waits for a leader.
pub(super) struct Held<C> {
    number: u64,
    pub(super) batch: Batch<C>,
}

/// A batch that another node was asked to propose.
pub(super) struct Forwarded<C> {
    pub(super) payload: Bytes,
    pub(super) contexts: Vec<C>,
    to: NodeId,
    term: u64,
    pub(super) since: Instant,
}

impl<C> From<Forwarded<C>> for Source<C> {
    fn from(
        Forwarded {
            payload, contexts, ..
        }: Forwarded<C>,
    ) -> Self {
        Self::Here { payload, contexts }
    }
}

impl<C> From<Batch<C>> for Source<C> {
    fn from(
        Batch {
            payload, contexts, ..
        }: Batch<C>,
    ) -> Self {
        Self::Here { payload, contexts }
    }
}

/// What the consensus does in the order in which it was asked.
pub(super) enum Step {
    Propose(Command),
    /// Says that everything before is in the log.
    Tell(oneshot::Sender<()>),
}

impl<M: SnapshotMachine> Shared<M> {
    /// Takes a batch from somebody on this node.
    pub(super) fn take(&self, batch: Batch<M::Context>) {
        self.in_flight.fetch_add(1, Ordering::AcqRel);
        let mut held = self.held.lock();
        let number = self.links.number();
        let routed = match held.is_empty() {
            true => self.route(number, batch),
            false => Err(batch),
        };
        if let Err(batch) = routed {
            held.push_back(Held { number, batch });
        }
    }

    /// Brings a batch on its way, or back when nobody can take it at the moment.
    fn route(&self, number: u64, batch: Batch<M::Context>) -> Result<(), Batch<M::Context>> {
        let Some((leader, term)) = self.leadership() else {
            return Err(batch);
        };
        if leader != self.links.node() {
            return self.forward((leader, term), number, batch);
        }
        if self.is_transferring() || !self.forwarded.lock().is_empty() {
            return Err(batch);
        }
        let source = Source::Here {
            payload: batch.payload.clone(),
            contexts: batch.contexts,
        };
        let pending = Pending::new(self.this.clone(), source);
        self.hand_to_raft(Step::Propose(Command {
            payload: batch.payload,
            proposal: Some(Arc::new(pending)),
        }));
        Ok(())
    }

    fn forward(
        &self,
        (to, term): (NodeId, u64),
        number: u64,
        batch: Batch<M::Context>,
    ) -> Result<(), Batch<M::Context>> {
        let mut forwarded = self.forwarded.lock();
        let unanswered = forwarded.last_key_value();
        if unanswered
            .is_some_and(|(last, sent)| (sent.to, sent.term) != (to, term) || *last > number)
        {
            return Err(batch);
        }
        let (kind, head) = match self.links.has(to, Skill::Terms) {
            true => (Kind::ProposeInTerm, &term.to_le_bytes()[..]),
            false => (Kind::Propose, &[][..]),
        };
        let frame = Frame::write_parts(kind, self.stream, number, [head, &batch.payload]);
        // Under the lock, so that the outcome finds the batch.
        if !self.links.send_frame(to, frame) {
            return Err(batch);
        }
        let Batch {
            payload, contexts, ..
        } = batch;
        let sent = Forwarded {
            payload,
            contexts,
            to,
            term,
            since: Instant::now(),
        };
        forwarded.insert(number, sent);
        Ok(())
    }

    /// Sends on what was held, as far as somebody takes it.
    pub(super) fn release_held(&self) {
        let mut held = self.held.lock();
        while let Some(Held { number, batch }) = held.pop_front() {
            if let Err(batch) = self.route(number, batch) {
                held.push_front(Held { number, batch });
                return;
            }
        }
    }

    /// A node that leads no more did not take the batch: it goes to the next leader, in its place.
    pub(super) fn hold_again(&self, number: u64) {
        // First: while the batch is in neither place, later ones would pass it.
        let mut held = self.held.lock();
        let Some(batch) = self.forwarded.lock().remove(&number) else {
            return;
        };
        let Forwarded {
            payload,
            contexts,
            term,
            ..
        } = batch;
        let batch = Batch {
            payload,
            contexts,
            logged: true,
        };
        let place = held.partition_point(|own| own.number < number);
        held.insert(place, Held { number, batch });
        drop(held);
        // Until it is known who leads now, the same node would be asked again.
        if self.leadership().is_some_and(|(_, now)| now != term) {
            self.release_held();
        }
    }

    /// Takes out forwarded batches that their leader has taken, or may have. It may not have led yet when it was first
    /// asked: those before them that it did not take would come too late, and are refused.
    pub(super) fn end_forwarded(
        &self,
        numbers: impl RangeBounds<u64>,
        which: impl Fn(&Forwarded<M::Context>) -> bool,
    ) -> Vec<Forwarded<M::Context>> {
        // First: while the later ones are forwarded, those before them are not sent again.
        let mut held = self.held.lock();
        let ended: Vec<_> = self
            .forwarded
            .lock()
            .extract_if(numbers, |_, batch| which(batch))
            .collect();
        let last = ended.last().map_or(0, |(number, _)| *number);
        let end = held.partition_point(|own| own.number < last);
        let overtaken: Vec<_> = held.drain(..end).collect();
        drop(held);
        if !overtaken.is_empty() {
            tracing::warn!(stream = %self.stream, batches = overtaken.len(), "dropped pending batches to preserve order: the leader accepted later ones");
        }
        for Held { batch, .. } in overtaken {
            self.refuse(batch.into(), Abandoned::LeadershipLost);
        }
        ended.into_iter().map(|(_, batch)| batch).collect()
    }

    /// Nobody will say what became of batches at this node (or at any): they may be committed or not.
    pub(super) fn give_up_forwarded(&self, at: Option<NodeId>) {
        self.give_up(|batch| at.is_none_or(|node| node == batch.to));
    }

    /// Waits no longer for leaders of before that are silent.
    pub(super) fn give_up_replaced(&self) {
        let silent = self.former.lock().take_silent(Instant::now());
        for node in silent {
            self.give_up_forwarded(Some(node));
        }
    }

    pub(super) fn give_up(&self, which: impl Fn(&Forwarded<M::Context>) -> bool) {
        let lost = self.end_forwarded(.., which);
        if !lost.is_empty() {
            tracing::warn!(stream = %self.stream, batches = lost.len(), "dropped pending batches: the leader did not respond");
        }
        for batch in lost {
            self.refuse(batch.into(), Abandoned::LeadershipLost);
        }
    }
}
