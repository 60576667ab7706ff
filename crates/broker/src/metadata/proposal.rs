//! Proposes a metadata change to the cluster and retries it until this node has applied it, without
//! applying it twice.
//!
//! Each attempt is logged with this node's id and a random *ticket*, by which the node recognizes
//! it when the entry is applied. An attempt whose batch was abandoned may still be committed, but
//! never after a later batch from the same node. So the proposal then stages a *probe*, a change
//! that has no effect. If the probe is applied and the attempt has not been, the attempt never will
//! be, and it is safe to retry.
//!
//! A batch is not sent once one of its proposals has ended. Its other changes are then retried.
//!
//! The exception is a snapshot that is installed in the meantime, which may contain the change
//! without this node having applied it. The change is then retried only if a repeat is harmless.
//! Otherwise the caller is told that the outcome is unknown.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use broker_core::Refusal;
use broker_core::metadata::{EpochChange, MetadataChange, QueueDeleteReason, QueueId};
use cluster::Staging;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{sleep, timeout};

use super::{ChangeOrigin, ProposalResult, ProposalWaiter, ResultSender, stage_with_ticket};
use crate::base::limits::METADATA_MS_MAX;

/// The delay before a probe that was not applied is staged again.
const PROBE_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The time limit for ending an epoch. A proposer that needs longer may be the one that
/// is cut off, and its finding must not take effect when it is back.
const END_OF_EPOCH_TIME_MAX: Duration = Duration::from_secs(1);

/// The number of origins that are kept. Those of attempts that were never applied accumulate.
const ORIGINS_MAX: usize = 65_536;

/// A change that has no effect in any release.
pub(crate) const PROBE: MetadataChange = MetadataChange::RemoveQueue {
    queue: QueueId(u64::MAX),
    why: QueueDeleteReason::Expired,
};

/// Returns whether a change can neither remove nor overwrite what a later one has set. That holds for
/// declarations, for changes that name an id or a sequence number, and for the steps by which the nodes
/// reach a state of the cluster that they check again.
fn may_repeat(change: &MetadataChange) -> bool {
    use MetadataChange as C;
    matches!(
        change,
        C::DeclareExchange { .. }
            | C::CreateEventExchange { .. }
            | C::DeclareQueue(_)
            | C::ImportQueue { .. }
            | C::CreateDefaultDeadLetterQueue(_)
            | C::Bind { .. }
            | C::ApplyFiles(_)
            | C::EndPolicy { .. }
            | C::EndPause { .. }
            | C::RemoveQueue { .. }
            | C::RemoveUnusedQueue { .. }
            | C::EndConnection { .. }
            | C::DropTransient { .. }
            | C::ChangeEpochs { .. }
            | C::SealQueues { .. }
            | C::JoinNode { .. }
            | C::AssignClusterId { .. }
            | C::NameCluster { .. }
            | C::AssignHome { .. }
            | C::RecordEnlargement { .. }
            | C::LocateNode { .. }
            | C::ChangeGroups { .. }
            | C::RecoverGroups { .. }
            | C::Resize { .. }
            | C::SetDefaults { .. }
            | C::UpgradeRules
            | C::EnableFeature { .. }
    )
}

/// What this node has learned about an attempt.
pub(crate) enum AttemptEvent {
    Applied(ProposalResult),
    /// The attempt's batch was abandoned. It may still be applied.
    Abandoned,
    /// A snapshot from another member was installed. It may contain the change.
    SnapshotInstalled,
}

pub(crate) struct MetadataProposer {
    /// This node's id.
    pub(super) node: u64,
    /// The pending attempts by ticket. Each waiting proposal has at most two: the change and a
    /// probe.
    attempts: Mutex<HashMap<u64, UnboundedSender<AttemptEvent>>>,
    /// The origins of the attempts that have not been applied, by ticket. They outlive their
    /// proposals, because a change can be applied after its caller has stopped waiting.
    origins: Mutex<BTreeMap<u64, ChangeOrigin>>,
    runtime: Option<Handle>,
}

/// One staging of a change or a probe.
struct ProposalAttempt {
    proposer: Arc<MetadataProposer>,
    ticket: u64,
    events: UnboundedReceiver<AttemptEvent>,
}

impl Drop for ProposalAttempt {
    fn drop(&mut self) {
        self.proposer.attempts.lock().remove(&self.ticket);
    }
}

struct Proposal {
    proposer: Arc<MetadataProposer>,
    staging: Arc<Staging<ProposalWaiter>>,
    change: Vec<u8>,
    origin: ChangeOrigin,
    may_repeat: bool,
    was_sent: bool,
}

impl MetadataProposer {
    pub(super) fn new(node: u64) -> Self {
        Self {
            node,
            attempts: Mutex::default(),
            origins: Mutex::default(),
            runtime: Handle::try_current().ok(),
        }
    }

    /// Proposes a change, given together with its encoded form. Sends the result to `sender` within
    /// [`METADATA_MS_MAX`].
    pub(super) fn propose(
        self: &Arc<Self>,
        staging: &Arc<Staging<ProposalWaiter>>,
        (change, written): (&MetadataChange, Vec<u8>),
        origin: ChangeOrigin,
        has_majority: bool,
        sender: ResultSender,
    ) {
        let Some(runtime) = &self.runtime else { return };
        let mut request = Proposal {
            proposer: self.clone(),
            staging: staging.clone(),
            change: written,
            origin,
            may_repeat: may_repeat(change),
            was_sent: false,
        };

        let time_limit = match change {
            MetadataChange::ChangeEpochs {
                step: EpochChange::End { .. },
            } => END_OF_EPOCH_TIME_MAX,
            _ => Duration::from_millis(METADATA_MS_MAX),
        };
        runtime.spawn(async move {
            let result = timeout(time_limit, request.run(has_majority))
                .await
                .ok()
                .flatten();
            // The end of an epoch is proposed again for as long as it is needed.
            if result.is_none() && request.was_sent && time_limit != END_OF_EPOCH_TIME_MAX {
                tracing::warn!(
                    "abandoned a pending metadata change: the metadata group did not confirm its \
                     commit, so it may or may not take effect"
                );
            }
            sender.send(result.unwrap_or_else(|| (0, Err(request.refusal()))));
        });
    }

    pub(crate) fn notify(&self, ticket: u64, event: AttemptEvent) {
        if let Some(open) = self.attempts.lock().get(&ticket) {
            let _ = open.send(event);
        }
    }

    pub(super) fn is_pending(&self, ticket: u64) -> bool {
        self.attempts.lock().contains_key(&ticket)
    }

    pub(super) fn take_origin(&self, ticket: u64) -> Option<ChangeOrigin> {
        self.origins.lock().remove(&ticket)
    }

    fn keep_origin(&self, ticket: u64, origin: &ChangeOrigin) {
        let mut origins = self.origins.lock();
        if origins.len() == ORIGINS_MAX {
            origins.pop_first();
        }
        origins.insert(ticket, origin.clone());
    }

    pub(super) fn on_snapshot_installed(&self) {
        for open in self.attempts.lock().values() {
            let _ = open.send(AttemptEvent::SnapshotInstalled);
        }
    }
}

impl Proposal {
    /// Stages the change until it is applied. Returns `None` if its outcome cannot be determined.
    async fn run(&mut self, has_majority: bool) -> Option<ProposalResult> {
        if !has_majority {
            // Probe first, so that a caller whose time runs out can be told that nothing was applied.
            self.probe().await?;
        }
        self.was_sent = true;
        loop {
            let mut attempt = self.stage(&self.change, Some(&self.origin));
            let first = attempt.events.recv().await?;
            if !matches!(first, AttemptEvent::Applied(_)) {
                self.probe().await?;
            }
            let mut is_unknown = false;
            for event in std::iter::successors(Some(first), |_| attempt.events.try_recv().ok()) {
                match event {
                    AttemptEvent::Applied(result) => return Some(result),
                    AttemptEvent::SnapshotInstalled => is_unknown = true,
                    AttemptEvent::Abandoned => {}
                }
            }
            if is_unknown && !self.may_repeat {
                return None;
            }
        }
    }

    /// Waits until everything that this node has staged earlier is either applied here or never
    /// will be.
    async fn probe(&self) -> Option<()> {
        let probe = serde_json::to_vec(&PROBE).ok()?;
        while !matches!(
            self.stage(&probe, None).events.recv().await?,
            AttemptEvent::Applied(_)
        ) {
            sleep(PROBE_RETRY_DELAY).await;
        }
        Some(())
    }

    fn stage(&self, change: &[u8], origin: Option<&ChangeOrigin>) -> ProposalAttempt {
        let (proposer, ticket) = (self.proposer.clone(), rand::random());
        let (event_sender, events) = unbounded_channel();
        proposer.attempts.lock().insert(ticket, event_sender);
        if let Some(origin) = origin {
            proposer.keep_origin(ticket, origin);
        }
        stage_with_ticket(&self.staging, proposer.node, ticket, change);
        ProposalAttempt {
            proposer,
            ticket,
            events,
        }
    }

    fn refusal(&self) -> Refusal {
        let what = if !self.was_sent {
            "a majority of the cluster's nodes cannot be reached: the change was not applied; \
            retry when a majority is running"
        } else {
            "this node lost contact with the majority of its cluster during the operation: \
             the change may or may not have been applied"
        };
        Refusal::NoMajority { what: what.into() }
    }
}
