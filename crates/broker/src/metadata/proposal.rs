//! A node asks its cluster for a change, until it applies that itself; and so that the change comes about once.
//!
//! A batch that was given up may be committed all the same, but never behind a later one of its node. So a *probe* that
//! changes nothing is sent behind it: when that is applied and the change is not, it never will be. Must not know what a
//! change does.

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

/// How soon a probe that nobody took is sent again.
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(100);

/// Changes nothing, in any release.
const PROBE: MetadataChange = MetadataChange::RemoveQueue {
    queue: QueueId(u64::MAX),
    why: QueueGone::Expired,
};

/// What is heard of a change.
pub(crate) enum Fate {
    Applied(Answered),
    /// It may still be applied.
    GivenUp,
    /// It may be in a state that came from another member.
    Skipped,
}

pub(crate) struct Asking {
    /// This node's number.
    pub(super) node: u64,
    /// By ticket; two at most for each change that somebody waits for.
    open: Mutex<HashMap<u64, UnboundedSender<Fate>>>,
    runtime: Option<Handle>,
}

/// One time that something was staged.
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
    /// Done twice, it could take the messages of another queue of the same name.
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

    /// Asks for a change, which comes with its written form. Answers within [`METADATA_MS_MAX`].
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
            // Whoever asked may have hung up.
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
    /// `None` when it cannot be found out what became of the change.
    async fn pursue(&mut self, has_majority: bool) -> Option<Answered> {
        if !has_majority {
            // What is staged waits for a leader, however long after its refusal one comes.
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

    /// Returns when all that this node has staged before is applied here, or never will be.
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
