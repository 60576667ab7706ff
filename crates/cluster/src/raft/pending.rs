//! The forms that a batch takes until its entry is applied or refused, and its outcome.

use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::types::Command;
use crate::group::{Batch, NodeId};
use crate::links::OUTCOME_NOT_LEADER;
use crate::machine::RequestId;

/// Who awaits the outcome of a proposal.
pub(super) enum Proposer<C> {
    /// A proposer on this node.
    Local { payload: Bytes, contexts: Vec<C> },
    /// Another node, which identifies the batch by this number.
    Remote { node: NodeId, number: u64 },
    /// The sender of a request, which may be this node.
    Request(RequestId),
}

/// A batch that waits for a leader.
pub(super) struct HeldBatch<C> {
    pub(super) number: u64,
    pub(super) batch: Batch<C>,
}

/// A batch that was sent to the leader and awaits its outcome.
pub(super) struct ForwardedBatch<C> {
    pub(super) payload: Bytes,
    pub(super) contexts: Vec<C>,
    pub(super) to: NodeId,
    pub(super) term: u64,
    /// When it was sent, or when an earlier batch last got its outcome.
    pub(super) since: Instant,
}

impl<C> From<ForwardedBatch<C>> for Proposer<C> {
    fn from(
        ForwardedBatch {
            payload, contexts, ..
        }: ForwardedBatch<C>,
    ) -> Self {
        Self::Local { payload, contexts }
    }
}

impl<C> From<Batch<C>> for Proposer<C> {
    fn from(
        Batch {
            payload, contexts, ..
        }: Batch<C>,
    ) -> Self {
        Self::Local { payload, contexts }
    }
}

/// A request to the task that submits proposals to openraft in order.
pub(super) enum ProposerRequest {
    /// A command, and the only term in which it may be appended.
    Propose(u64, Command),
    /// Signals when all earlier proposals are in the log.
    Barrier(oneshot::Sender<()>),
}

/// The leader's reply to a forwarded batch.
///
/// ```text
/// outcome = 0                  refused
///         | 1 · answer         committed
///         | 2                  not appended: the receiver does not lead in that term
///         | 3                  a request was committed under another leader
/// ```
pub(super) enum ProposalOutcome {
    Refused,
    Committed(Bytes),
    NotLeader,
    CommittedEarlier,
}

impl ProposalOutcome {
    pub(super) fn committed(result: Option<Bytes>) -> Self {
        result.map_or(Self::CommittedEarlier, Self::Committed)
    }

    pub(super) fn write(&self) -> Vec<u8> {
        match self {
            Self::Refused => vec![0],
            Self::Committed(result) => {
                let mut out = Vec::with_capacity(1 + result.len());
                out.push(1);
                out.extend_from_slice(result);
                out
            }
            Self::NotLeader => vec![OUTCOME_NOT_LEADER],
            Self::CommittedEarlier => vec![3],
        }
    }

    pub(super) fn read(body: &Bytes) -> Self {
        match body.first() {
            Some(1) => Self::Committed(body.slice(1..)),
            Some(&OUTCOME_NOT_LEADER) => Self::NotLeader,
            Some(3) => Self::CommittedEarlier,
            _ => Self::Refused,
        }
    }
}
