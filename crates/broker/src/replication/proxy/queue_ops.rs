//! Forwards queue operations other than publishing and consuming to the queue's leader: a repeated
//! declaration, a purge, a conditional delete, `basic.get`, and extending the timeout of a delivery
//! or giving a reason for its settlement.
//!
//! It also handles the leader's notification that deliveries have timed out.

use std::sync::Arc;
use std::time::Duration;

use broker_core::Refusal;
use broker_core::metadata::QueueId;
use broker_core::queue::{EntryId, HolderId};
use tokio::time::{Instant, sleep};

use crate::base::limits::REMOTE_CALL_MS_MAX;
use crate::client::channel_state::Holder;
use crate::client::signals::Signal;
use crate::format::message_ref::LoadedBlob;
use crate::log::{Commitment, ENDS_LOOK};
use crate::queue::Queue;
use crate::replication::Replication;
use crate::replication::protocol::{Answer, Call, Wire};
use crate::replication::rpc::{CallError, Place, leaderless};

/// The numbers of ready messages and of consumers.
type Counts = (u64, u64);

/// Runs a call that returns counts on a queue that this node leads. Returns `None` if the queue is
/// about to be deleted.
pub(in crate::replication) fn count(queue: &Queue, call: &Call) -> Option<Counts> {
    match call {
        Call::EndIf { unused, empty } => Some(queue.end_if(*unused, *empty)),
        Call::Declared if !queue.touch() => None,
        _ => Some(queue.declared_counts()),
    }
}

impl Replication {
    /// Runs `local_counts` on the queue's leader, because a follower's counts may be stale.
    async fn counts(&self, queue: &Queue, call: Call) -> Result<Option<Counts>, Refusal> {
        match self.ask_place(queue, call.clone()).await {
            Ok(None) => Ok(count(queue, &call)),
            Ok(Some((_, Answer::Counts { ready, consumers }))) => Ok(Some((ready, consumers))),
            Ok(Some(_)) | Err(CallError::Fault(_)) => Ok(None),
            Err(CallError::Refused(refusal)) => Err(refusal),
        }
    }

    /// Tells the queue's leader that a client has declared it. Returns its counts, or `None` if it
    /// is about to be deleted.
    pub(crate) async fn note_declared(&self, queue: &Queue) -> Result<Option<Counts>, Refusal> {
        self.counts(queue, Call::Declared).await
    }

    /// Returns the counts that decide whether a queue may be deleted, or `None` if it is gone. If
    /// there are conditions and they hold, the leader accepts no more consumers.
    pub(crate) async fn prepare_deletion(
        &self,
        queue: &Queue,
        unused: bool,
        empty: bool,
    ) -> Result<Option<Counts>, Refusal> {
        if unused || empty {
            return self.counts(queue, Call::EndIf { unused, empty }).await;
        }
        let counts = match self.place(queue) {
            // A queue can be deleted even if its node is down.
            Place::At(node) if self.is_gone(node) => None,
            Place::Nowhere => None,
            Place::Here | Place::At(_) => {
                self.counts(queue, Call::Counts).await.unwrap_or_default()
            }
        };
        Ok(Some(counts.unwrap_or_default()))
    }

    /// Tells the queue's leader that a conditional deletion was refused.
    pub(crate) fn cancel_deletion(&self, queue: &Queue) {
        self.say_to_leader(queue, &Wire::Stay { queue: queue.id.0 });
    }

    /// Asks the queue's leader to restart the acknowledgement timeout of a delivery.
    pub(crate) fn extend_away(&self, queue: &Queue, holder: HolderId, entry: EntryId) {
        let (holder, entry) = (holder.0, entry.0);
        // If the message is lost, the timeout restarts under the next leader anyway.
        self.say_to_leader(
            queue,
            &Wire::Extend {
                queue: queue.id.0,
                holder,
                entry,
            },
        );
    }

    /// Sends an application's reason for a delivery to the queue's leader. Returns whether it was
    /// sent.
    pub(crate) fn note_reason_away(
        &self,
        queue: &Queue,
        holder: HolderId,
        entry: EntryId,
        reason: &str,
    ) -> bool {
        let (holder, entry, reason) = (holder.0, entry.0, reason.to_owned());
        self.say_to_leader(
            queue,
            &Wire::Reason {
                queue: queue.id.0,
                holder,
                entry,
                reason,
            },
        )
    }

    fn say_to_leader(&self, queue: &Queue, errand: &Wire) -> bool {
        matches!(self.place(queue), Place::At(node) if self.runs_errands(node) && self.say(node, errand))
    }

    /// Closes a channel that did not acknowledge a delivery from a remote queue in time.
    pub(in crate::replication) fn close_late(&self, holder: HolderId, timeout_ms: u64) {
        if let Some(holder) = self.find_holder(holder) {
            let number = holder.number;
            let refusal = Refusal::DeliveryTimedOut {
                channel: number,
                timeout_ms,
            };
            holder
                .session
                .signals
                .send(Signal::CloseChannel { number, refusal });
        }
    }

    /// Removes timed-out deliveries from a channel that stays open. The leader has requeued them.
    pub(in crate::replication) fn withdrawn(
        &self,
        queue: QueueId,
        holder: HolderId,
        entries: &[EntryId],
    ) {
        if let Some(holder) = self.find_holder(holder) {
            holder.withdraw(queue, entries);
            self.room_in_hand(&holder);
        }
    }

    fn find_holder(&self, holder: HolderId) -> Option<Arc<Holder>> {
        self.sessions.iter().find_map(|session| {
            session
                .channels
                .lock()
                .iter()
                .find(|channel| channel.id == holder)
                .cloned()
        })
    }

    /// Purges a queue, whichever node leads it.
    pub(crate) async fn purge(&self, queue: &Arc<Queue>) -> Result<u64, Refusal> {
        loop {
            match self.ask_place(queue, Call::Purge).await {
                Ok(Some((_, Answer::Purged { messages }))) => return Ok(messages),
                Ok(Some(_)) | Err(CallError::Fault(_)) => return Ok(0),
                Err(CallError::Refused(refusal)) => return Err(refusal),
                Ok(None) => {}
            }
            let messages = self.purge_here(queue);
            // If this node has stepped down, the purge may be incomplete, and the next leader
            // finishes it.
            if !self.is_away(queue) {
                return self.commit_ends(queue).await.map(|()| messages);
            }
        }
    }

    /// Waits until all removals from the queue so far are committed.
    async fn commit_ends(&self, queue: &Queue) -> Result<(), Refusal> {
        let end = Instant::now() + Duration::from_millis(REMOTE_CALL_MS_MAX);
        if let Some(group) = queue.lane.group()
            && let Some(lot) = self.groups.open_ends(group)
        {
            while self.groups.commitment(group, lot) != Commitment::Committed {
                if Instant::now() >= end {
                    return Err(leaderless(queue));
                }
                sleep(ENDS_LOOK).await;
            }
        }
        Ok(())
    }

    /// Runs `basic.get` on the queue's leader. Returns `None` if this node leads the queue, and
    /// `Some(None)` if the queue is empty.
    pub(crate) async fn get_away(
        &self,
        queue: &Queue,
        holder: &Arc<Holder>,
        no_ack: bool,
    ) -> Result<Option<Option<RemoteGot>>, CallError> {
        let holder = holder.id.0;
        let answer = self.ask_place(queue, Call::Get { holder, no_ack }).await?;
        Ok(match answer.map(|(_, answer)| answer) {
            None => None,
            Some(Answer::Got {
                entry,
                redelivered,
                ready_left,
                message,
            }) => Some(Some(RemoteGot {
                entry: EntryId(entry),
                redelivered,
                ready_left,
                message: message.loaded(),
            })),
            Some(_) => Some(None),
        })
    }
}

/// A message that `basic.get` fetched from a queue on another node.
pub(crate) struct RemoteGot {
    pub(crate) entry: EntryId,
    pub(crate) redelivered: bool,
    pub(crate) ready_left: u64,
    pub(crate) message: LoadedBlob,
}
