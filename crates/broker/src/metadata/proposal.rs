//! Proposes a metadata change to the cluster and retries it until this node has applied it, without
//! applying it twice.
//!
//! Each attempt is logged with this node's id and a random *ticket*, by which the node recognizes
//! it when the entry is applied. An attempt whose batch was abandoned may still be committed, but
//! never after a later batch from the same node. So the proposal then stages a *probe*, a change
//! that has no effect. If the probe is applied and the attempt has not been, the attempt never will
//! be, and it is safe to retry.
//!
//! The exception is a snapshot that is installed in the meantime, which may contain the change
//! without this node having applied it. The change is then retried anyway, unless it deletes a
//! queue or a virtual host. In that case the caller is told that the outcome is unknown.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use broker_core::Refusal;
use broker_core::metadata::{MetadataChange, QueueGone, QueueId};
use cluster::Staging;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{sleep, timeout};

use super::{Answer, Answered, Waiting, stage_asked};
use crate::base::limits::METADATA_MS_MAX;

/// The delay before a probe that was not applied is staged again.
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(100);

/// A change that has no effect in any release.
const PROBE: MetadataChange = MetadataChange::RemoveQueue {
    queue: QueueId(u64::MAX),
    why: QueueGone::Expired,
};

/// What this node has learned about an attempt.
pub(crate) enum Fate {
    Applied(Answered),
    /// The attempt's batch was abandoned. It may still be applied.
    GivenUp,
    /// A snapshot from another member was installed. It may contain the change.
    Skipped,
}

pub(crate) struct Asking {
    /// This node's id.
    pub(super) node: u64,
    /// The pending attempts by ticket. Each waiting proposal has at most two: the change and a
    /// probe.
    open: Mutex<HashMap<u64, UnboundedSender<Fate>>>,
    runtime: Option<Handle>,
}

/// One staging of a change or a probe.
struct Attempt {
    asking: Arc<Asking>,
    ticket: u64,
    fates: UnboundedReceiver<Fate>,
}

impl Drop for Attempt {
    fn drop(&mut self) {
        self.asking.open.lock().remove(&self.ticket);
    }
}

struct Request {
    asking: Arc<Asking>,
    staging: Arc<Staging<Waiting>>,
    change: Vec<u8>,
    /// Whether repeating the change could delete the messages of a new queue with the same name.
    destroys: bool,
    was_sent: bool,
}

impl Asking {
    pub(super) fn new(node: u64) -> Self {
        Self {
            node,
            open: Mutex::default(),
            runtime: Handle::try_current().ok(),
        }
    }

    /// Proposes a change, given together with its encoded form. Sends the result to `answer` within
    /// [`METADATA_MS_MAX`].
    pub(super) fn ask(
        self: &Arc<Self>,
        staging: &Arc<Staging<Waiting>>,
        (change, written): (&MetadataChange, Vec<u8>),
        has_majority: bool,
        answer: Answer,
    ) {
        let Some(runtime) = &self.runtime else { return };
        let mut request = Request {
            asking: self.clone(),
            staging: staging.clone(),
            change: written,
            destroys: matches!(
                change,
                MetadataChange::DeleteQueue(_) | MetadataChange::DeleteVhost { .. }
            ),
            was_sent: false,
        };

        runtime.spawn(async move {
            let patience = Duration::from_millis(METADATA_MS_MAX);
            let answered = timeout(patience, request.pursue(has_majority))
                .await
                .ok()
                .flatten();
            // The caller may have stopped waiting.
            let _ = answer.send(answered.unwrap_or_else(|| (0, Err(request.refusal()))));
        });
    }

    pub(crate) fn tell(&self, ticket: u64, fate: Fate) {
        if let Some(open) = self.open.lock().get(&ticket) {
            let _ = open.send(fate);
        }
    }

    pub(super) fn skipped(&self) {
        for open in self.open.lock().values() {
            let _ = open.send(Fate::Skipped);
        }
    }
}

impl Request {
    /// Stages the change until it is applied. Returns `None` if its outcome cannot be determined.
    async fn pursue(&mut self, has_majority: bool) -> Option<Answered> {
        if !has_majority {
            // Probe first. A staged change waits for a leader, so it could be applied long after
            // the caller was told that it failed.
            self.probe().await?;
        }
        self.was_sent = true;
        loop {
            let mut attempt = self.stage(&self.change);
            let first = attempt.fates.recv().await?;
            if !matches!(first, Fate::Applied(_)) {
                self.probe().await?;
            }
            let mut is_unknown = false;
            for fate in std::iter::successors(Some(first), |_| attempt.fates.try_recv().ok()) {
                match fate {
                    Fate::Applied(answered) => return Some(answered),
                    Fate::Skipped => is_unknown = true,
                    Fate::GivenUp => {}
                }
            }
            if is_unknown && self.destroys {
                return None;
            }
        }
    }

    /// Waits until everything that this node has staged earlier is either applied here or never
    /// will be.
    async fn probe(&self) -> Option<()> {
        let probe = serde_json::to_vec(&PROBE).ok()?;
        while !matches!(self.stage(&probe).fates.recv().await?, Fate::Applied(_)) {
            sleep(ASK_AGAIN_AFTER).await;
        }
        Some(())
    }

    fn stage(&self, change: &[u8]) -> Attempt {
        let (asking, ticket) = (self.asking.clone(), rand::random());
        let (teller, fates) = unbounded_channel();
        asking.open.lock().insert(ticket, teller);
        stage_asked(&self.staging, asking.node, ticket, change);
        Attempt {
            asking,
            ticket,
            fates,
        }
    }

    fn refusal(&self) -> Refusal {
        let what = match self.was_sent {
            false => {
                "a majority of the cluster's nodes cannot be reached: the change was not applied; \
                retry when a majority is running"
            }
            true => {
                "this node lost contact with the majority of its cluster during the operation: \
                 the change may or may not have been applied"
            }
        };
        Refusal::NoMajority { what: what.into() }
    }
}
