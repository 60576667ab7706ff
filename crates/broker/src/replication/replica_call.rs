//! The calls in which the members of a group ask each other which messages they have. Snapshots and
//! comparisons use them. Everything here blocks, except `on_replica_call`.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use broker_core::metadata::{GroupId, QueueId};
use bytes::Bytes;
use cluster::{NodeId, ReplicaGroup};
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;

use super::Replication;
use super::comparison::{digest, presence};
use super::protocol::{Call, CallResponse, Wire, WireError};
use super::rpc::wait_for;
use super::snapshot::{own_copies, send};

/// How long a request waits for this node to be able to serve it.
const WAIT_MAX: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A queue and an entry id. Lists of them are sorted.
pub(super) type MessageKey = (QueueId, u64);

/// A request about a group. One with an `index` is served once the log is applied up to there.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum ReplicaCall {
    /// To the receiver of a snapshot: asks for its `OwnCopies` of these messages.
    Offer(Vec<MessageKey>),
    /// To the leader: asks for its `LogEnd`.
    LogEnd,
    /// Compares the digest of the messages from `start` to before `end` that were published up to
    /// `index`. The response is `Done` if it is equal, and otherwise the `Page`.
    Digest {
        index: u64,
        start: MessageKey,
        end: MessageKey,
        digest: u64,
    },
    /// Asks for the `Presence` of these messages.
    Presence { index: u64, keys: Vec<MessageKey> },
    /// Asks for these `Messages`.
    Messages {
        index: u64,
        queue: QueueId,
        ids: Vec<u64>,
    },
    /// Asks for a comparison, because the caller has found a difference.
    Compare,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum ReplicaResponse {
    Done,
    OwnCopies(Vec<own_copies::OwnCopy>),
    /// No later entry was committed when the request arrived.
    LogEnd(u64),
    Page(digest::Page),
    Presence(Vec<presence::Presence>),
    /// A snapshot chunk with those of the requested messages up to the id `last` that are live.
    Messages {
        chunk: Bytes,
        last: u64,
    },
}

impl Replication {
    /// Calls a node, which may be this one. Returns `None` if it does not serve the call.
    pub(super) fn call_replica(
        &self,
        node: NodeId,
        group: GroupId,
        call: ReplicaCall,
    ) -> Option<ReplicaResponse> {
        if node == self.me() {
            return self.serve_replica_call(group, call);
        }
        let this = self.weak_self.upgrade().filter(|_| !self.is_stopping())?;
        let call = Call::Replica(group, call);
        match wait_for(async move { this.call(node, QueueId(0), call).await })? {
            CallResponse::Replica(response) => Some(response),
            _ => None,
        }
    }

    pub(super) fn on_replica_call(
        &self,
        from: NodeId,
        number: u64,
        group: GroupId,
        call: ReplicaCall,
    ) {
        let Some(this) = self.weak_self.upgrade() else {
            return;
        };
        spawn_blocking(move || {
            let response = match this.serve_replica_call(group, call) {
                Some(response) => CallResponse::Replica(response),
                None => CallResponse::Error(WireError::Unavailable),
            };
            this.send_to(from, &Wire::Response { number, response });
        });
    }

    fn serve_replica_call(&self, id: GroupId, call: ReplicaCall) -> Option<ReplicaResponse> {
        let (group, context) = (self.group(id)?, self.context());
        let reach =
            |index| self.wait_until(|| self.has_loaded() && group.status().applied_index >= index);
        let response = match call {
            ReplicaCall::Offer(keys) => {
                ReplicaResponse::OwnCopies(own_copies::find(self, group, &keys)?)
            }
            ReplicaCall::LogEnd => {
                let before = group.status();
                let leads = group.has_quorum_lease() && group.status().term == before.term;
                ReplicaResponse::LogEnd(leads.then_some(before.last_index)?)
            }
            ReplicaCall::Digest {
                index,
                start,
                end,
                digest,
            } => {
                reach(index)?;
                match digest::Page::read(context, id, index, start..end) {
                    page if page.end == end && page.digest() == digest => ReplicaResponse::Done,
                    page => ReplicaResponse::Page(page),
                }
            }
            ReplicaCall::Presence { index, keys } => {
                reach(index)?;
                ReplicaResponse::Presence(presence::find(context, id, &keys))
            }
            ReplicaCall::Messages { index, queue, ids } => {
                reach(index)?;
                let (chunk, last) = send::chunk_of(self, &*context.queue(queue)?, &ids).ok()?;
                ReplicaResponse::Messages { chunk, last }
            }
            ReplicaCall::Compare => {
                group.machine().comparison.request();
                ReplicaResponse::Done
            }
        };
        // A node that has failed may have skipped an entry.
        (!self.is_stopping()).then_some(response)
    }

    /// Returns whether the queues have been declared and loaded since the start.
    pub(super) fn has_loaded(&self) -> bool {
        !self.context().is_starting() && self.context().preload.is_finished()
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.is_shutting_down.load(Ordering::Acquire) || self.context().failure.has_failed()
    }

    /// Waits for a condition. Returns `None` after [`WAIT_MAX`], or if the node stops.
    pub(super) fn wait_until(&self, is_met: impl Fn() -> bool) -> Option<()> {
        let end = Instant::now() + WAIT_MAX;
        while !is_met() {
            if self.is_stopping() || Instant::now() >= end {
                return None;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Some(())
    }
}
