//! Deletions of a queue under a condition: `if-empty`, `if-unused`, auto-delete and expiry.
//!
//! The queue's leader checks the condition, and from then on accepts nothing that would break it. The
//! deletion is a change of the metadata, which may be applied much later or never. So it names a *round*
//! (`Metadata::deletion_round`), and the leader reopens the queue only after it has ended that round.
//!
//! A queue counts as unused only on a node that has a lease, and whose peers have had time to attach
//! their consumers again. Until then the decision is postponed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use broker_core::metadata::{EpochChange, MetadataChange, QueueDeleteReason, QueueId};
use parking_lot::Mutex;
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::time::Instant;

use super::epochs::Epochs;
use super::lease::Lease;
use super::local_node::LocalNode;
use crate::metadata::ProposalResult;
use crate::queue::Queue;

/// A deletion that has not been applied within this time is made void. It allows for two elections.
const PENDING_TIME_MAX: Duration = Duration::from_secs(5);

#[derive(Default)]
struct DeletionState {
    pending: BTreeMap<QueueId, PendingDeletion>,
    /// The queues that will be checked again once this node knows all consumers.
    postponed: BTreeMap<QueueId, QueueDeleteReason>,
    /// The round that has seals, and when it is ended here. The node that set them may have failed.
    sealed: Option<(u64, Instant)>,
    /// The proposal of the next round.
    round_end: Option<oneshot::Receiver<ProposalResult>>,
}

struct PendingDeletion {
    void_at: Instant,
    /// `None` if a client has asked for the deletion.
    why: Option<QueueDeleteReason>,
    /// Whether `round_end` was proposed after the check, and so ends the round of the deletion.
    precedes_round_end: bool,
}

impl DeletionState {
    fn add_pending(&mut self, queue: QueueId, why: Option<QueueDeleteReason>) {
        let earlier = self.pending.get(&queue).and_then(|pending| pending.why);
        let pending = PendingDeletion {
            void_at: Instant::now() + PENDING_TIME_MAX,
            why: why.or(earlier),
            precedes_round_end: false,
        };
        self.pending.insert(queue, pending);
    }
}

/// The deletions that this node has decided on as a leader.
pub(crate) struct Deletions {
    local: Arc<LocalNode>,
    lease: Arc<Lease>,
    epochs: Arc<Epochs>,
    /// Both tables are bounded by the queues. The lock is taken before that of a queue.
    state: Mutex<DeletionState>,
}

impl Deletions {
    pub(in crate::replication) fn new(
        local: &Arc<LocalNode>,
        lease: &Arc<Lease>,
        epochs: &Arc<Epochs>,
    ) -> Arc<Self> {
        Arc::new(Self {
            local: local.clone(),
            lease: lease.clone(),
            epochs: epochs.clone(),
            state: Default::default(),
        })
    }

    /// Checks the conditions of a client's deletion, on the queue's leader. Returns the ready messages
    /// and the consumers.
    pub(super) fn begin_deletion_if(&self, queue: &Queue, unused: bool, empty: bool) -> (u64, u64) {
        let mut state = self.state.lock();
        let counts = queue.begin_deletion_if(unused, empty);
        if queue.hold_deletion() {
            state.add_pending(queue.id, None);
        }
        counts
    }

    /// Reopens a queue that this node leads, because its deletion has failed.
    pub(super) fn end_deletion(&self, queue: &Queue) {
        match self.state.lock().pending.get_mut(&queue.id) {
            Some(pending) => pending.void_at = Instant::now(),
            None => queue.cancel_deletion(),
        }
    }

    /// Returns the change that deletes a queue which has found itself unused, unless that is postponed.
    pub(super) fn unused_queue_removal(
        &self,
        queue: &Queue,
        why: QueueDeleteReason,
    ) -> Option<MetadataChange> {
        let is_certain = if why == QueueDeleteReason::Expired {
            self.epochs.knows_all_consumers()
        } else {
            self.lease.is_up_to_date()
        };
        let round = self.local.engine.metadata.read().deletion_round();
        let mut state = self.state.lock();
        if is_certain && queue.hold_deletion() {
            state.add_pending(queue.id, Some(why));
            let queue = queue.id;
            return Some(MetadataChange::RemoveUnusedQueue { queue, why, round });
        }
        drop(state);
        self.postpone_deletion(queue, why);
        None
    }

    /// Keeps a queue that has found itself unused open, until this node knows all consumers.
    pub(super) fn postpone_deletion(&self, queue: &Queue, why: QueueDeleteReason) {
        let mut state = self.state.lock();
        if !state.pending.contains_key(&queue.id) {
            queue.cancel_deletion();
        }
        state.postponed.insert(queue.id, why);
    }

    /// Makes void what an earlier leader of these queues has decided about their expiry.
    pub(super) fn void_earlier_expiries(&self, queues: &[Arc<Queue>]) {
        if queues.iter().any(|queue| queue.can_expire()) {
            drop(self.propose_next_round());
        }
    }

    fn propose_next_round(&self) -> oneshot::Receiver<ProposalResult> {
        let step = EpochChange::NextDeletionRound;
        self.local
            .engine
            .propose(&MetadataChange::ChangeEpochs { step })
    }

    /// Reopens the queues whose deletions are void, and checks the postponed ones. Called on each tick.
    pub(super) fn tick_deletions(&self) {
        self.void_overdue_deletions();
        if self.state.lock().postponed.is_empty() || !self.epochs.knows_all_consumers() {
            return;
        }
        let postponed = std::mem::take(&mut self.state.lock().postponed);
        self.local.context().over_all_queues(|| {
            for (id, why) in postponed {
                if let Some(queue) = self.local.context().queue(id) {
                    self.local.engine.with_queue(&queue, |deferred| {
                        queue.check_unused_again(self.local.context(), why, deferred)
                    });
                }
            }
        });
    }

    /// Deletes the exclusive queues that have outlived their connections. The deletion at the close
    /// fails without a majority, and a declaration that is retried can be committed after it.
    pub(super) fn end_closed_connections(&self) {
        if !self.lease.is_up_to_date() {
            return;
        }
        let metadata = self.local.engine.metadata.read();
        let mut owners = Vec::from_iter(metadata.exclusive_owners(self.local.engine.node_id()));
        drop(metadata);
        owners.retain(|owner| !self.local.context().connections.contains_key(owner));
        for connection in owners {
            drop(
                self.local
                    .engine
                    .propose(&MetadataChange::EndConnection { connection }),
            );
        }
    }

    fn void_overdue_deletions(&self) {
        let sealed_round = self
            .local
            .context()
            .seals
            .has_any()
            .then(|| self.local.engine.metadata.read().deletion_round());
        let mut guard = self.state.lock();
        let (state, context) = (&mut *guard, self.local.context());
        state.pending.retain(|queue, _| context.has_queue(*queue));
        match state.round_end.as_mut().map(oneshot::Receiver::try_recv) {
            Some(Err(TryRecvError::Empty)) => return,
            Some(Ok((_, Ok(_)))) => {
                for (id, void) in state
                    .pending
                    .extract_if(.., |_, pending| pending.precedes_round_end)
                {
                    context.queue(id).inspect(|queue| queue.cancel_deletion());
                    state.postponed.extend(void.why.map(|why| (id, why)));
                }
            }
            Some(_) | None => {}
        }
        state.round_end = None;
        let now = Instant::now();
        let known = state
            .sealed
            .filter(|(round, _)| Some(*round) == sealed_round);
        state.sealed = known.or(sealed_round.map(|round| (round, now + PENDING_TIME_MAX)));
        if state.pending.values().any(|pending| pending.void_at <= now)
            || state.sealed.is_some_and(|(_, end)| end <= now)
        {
            for pending in state.pending.values_mut() {
                pending.precedes_round_end = true;
            }
            drop(guard);
            let proposal = self.propose_next_round();
            self.state.lock().round_end = Some(proposal);
        }
    }
}
