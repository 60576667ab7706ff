//! Forwards queue operations other than publishing and consuming to the queue's leader: a repeated
//! declaration, a conditional delete, `basic.get`, and extending the timeout of a delivery
//! or giving a reason for its settlement.
//!
//! It also handles the leader's notification that deliveries have timed out.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use broker_core::Refusal;
use broker_core::metadata::QueueId;
use broker_core::queue::{ChannelId, EntryId};
use broker_core::work_queue::KeyHash;
use cluster::NodeId;
use tokio::time::{Instant, sleep};

use super::QueueCalls;
use crate::base::consent::LossConsent;
use crate::base::limits::REMOTE_CALL_MS_MAX;
use crate::client::channel_state::ChannelState;
use crate::engine::Engine;
use crate::format::message_ref::LoadedBlob;
use crate::log::{COMMIT_POLL_INTERVAL, CommitStatus};
use crate::queue::Queue;
use crate::queue::context::QueueContext;
use crate::replication::protocol::{Call, CallResponse, KEYS_PER_CALL_MAX, Wire};
use crate::replication::rpc::{CallError, Leader, no_leader_refusal};

/// How long the start, a pause or the end of a consumer waits for its queue's leader.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(500);

/// The numbers of ready messages and of consumers.
type Counts = (u64, u64);

/// Closes a channel that did not acknowledge a delivery from a remote queue in time.
pub(in crate::replication) fn close_timed_out_channel(
    context: &QueueContext,
    channel: ChannelId,
    timeout_ms: u64,
) {
    if let Some(channel) = find_channel(context, channel) {
        channel.request_close_for_timeout(timeout_ms);
    }
}

/// Removes timed-out deliveries from a channel that stays open. The leader has requeued them.
pub(in crate::replication) fn on_deliveries_withdrawn(
    engine: &Engine,
    queue: QueueId,
    channel: ChannelId,
    entries: &[EntryId],
) {
    if let Some(channel) = find_channel(&engine.context, channel) {
        channel.withdraw(queue, entries);
        engine
            .context
            .redeliveries
            .forget(queue, channel.id, entries);
        engine.wake_channel_quotas(&channel);
    }
}

fn find_channel(context: &QueueContext, channel_state: ChannelId) -> Option<Arc<ChannelState>> {
    context.connections.iter().find_map(|session| {
        session
            .channels
            .lock()
            .iter()
            .find(|channel| channel.id == channel_state)
            .cloned()
    })
}

fn unprepared_deletion(queue: &Queue) -> Refusal {
    let Queue { name, vhost, .. } = queue;
    let what = format!(
        "queue '{name}' in vhost '{vhost}' was not deleted: no leader has reported that its \
         dead letters are published; check its nodes and their disks, and try again. To give them up, \
         run `sluicectl delete queue --accept-loss`"
    );
    Refusal::NoMajority { what: what.into() }
}

/// Waits until all removals from the queue so far are committed.
pub(crate) async fn commit_removals(context: &QueueContext, queue: &Queue) -> Result<(), Refusal> {
    let end = Instant::now() + Duration::from_millis(REMOTE_CALL_MS_MAX);
    if let Some(group) = queue.driver.group()
        && let Some(removal_batch) = context.groups.flush_removals(group)
    {
        while context.groups.commit_status(group, removal_batch) != CommitStatus::Committed {
            if Instant::now() >= end {
                return Err(no_leader_refusal(queue));
            }
            sleep(COMMIT_POLL_INTERVAL).await;
        }
    }
    Ok(())
}

impl QueueCalls {
    /// Runs a call that returns counts on a queue that this node leads. Returns `None` if the queue is
    /// about to be deleted.
    pub(in crate::replication) fn local_counts(
        &self,

        queue: &Queue,
        call: &Call,
    ) -> Option<Counts> {
        match call {
            Call::PrepareDelete { unused, empty } if *unused || *empty => {
                Some(self.deletions.begin_deletion_if(queue, *unused, *empty))
            }
            Call::Redeclare if !queue.touch() => None,
            _ => Some(queue.declare_ok_counts()),
        }
    }

    /// Runs `local_counts` on the queue's leader, because a follower's counts may be stale.
    async fn leader_counts(&self, queue: &Queue, call: Call) -> Result<Option<Counts>, Refusal> {
        match self.leader_calls.call_leader(queue, call.clone()).await {
            Ok(None) => Ok(self.local_counts(queue, &call)),
            Ok(Some((_, CallResponse::Counts { ready, consumers }))) => {
                Ok(Some((ready, consumers)))
            }
            Ok(Some(_)) | Err(CallError::Queue(_)) => Ok(None),
            Err(CallError::Refused(refusal)) => Err(refusal),
        }
    }

    /// Returns the deduplication keys that the queue's leader has for these messages. Returns `None`
    /// if the queue is gone.
    pub(crate) async fn deduplication_keys(
        &self,

        queue: &Queue,
        entries: &[u64],
    ) -> Result<Option<Vec<KeyHash>>, Refusal> {
        let mut keys = Vec::new();
        for part in entries.chunks(KEYS_PER_CALL_MAX) {
            let call = Call::DeduplicationKeys(part.to_vec());
            match self.leader_calls.call_leader(queue, call).await {
                Ok(None) => keys.extend(queue.deduplication_keys(part)),
                Ok(Some((_, CallResponse::DeduplicationKeys(found)))) => {
                    keys.extend(found.into_iter().map(KeyHash));
                }
                Ok(Some(_)) | Err(CallError::Queue(_)) => return Ok(None),
                Err(CallError::Refused(refusal)) => return Err(refusal),
            }
        }
        Ok(Some(keys))
    }

    /// Tells the queue's leader that a client has declared it. Returns its counts, or `None` if it
    /// is about to be deleted.
    pub(crate) async fn redeclare_at_leader(
        &self,

        queue: &Queue,
    ) -> Result<Option<Counts>, Refusal> {
        self.leader_counts(queue, Call::Redeclare).await
    }

    /// Returns the counts that decide whether a queue may be deleted, or `None` if it is gone. If
    /// there are conditions and they hold, the leader accepts no more consumers.
    pub(crate) async fn prepare_deletion(
        &self,

        queue: &Queue,
        (unused, empty): (bool, bool),
        consent: LossConsent,
    ) -> Result<Option<Counts>, Refusal> {
        if unused || empty {
            return self
                .leader_counts(queue, Call::PrepareDelete { unused, empty })
                .await;
        }
        // The leader publishes its dead letters first.
        let call = Call::PrepareDelete { unused, empty };
        let counts = match self.local.queue_leader(queue) {
            // A queue can be deleted even if its node is down.
            Leader::Remote(node) => match self.local.call(node, queue.id, call.clone()).await {
                Some(CallResponse::Counts { ready, consumers }) => Some((ready, consumers)),
                Some(_) => self
                    .leader_counts(queue, call.clone())
                    .await
                    .unwrap_or_default(),
                None => None,
            },
            Leader::Unknown => None,
            Leader::Local => Some(queue.declare_ok_counts()),
        };
        if counts.is_none() && consent == LossConsent::Withheld {
            // A leader that is not down may still be reading dead letters, and the next one would publish them.
            let awaits_election = self.can_dead_letter(queue) && self.can_elect_leader(queue);
            if awaits_election || self.is_leader_answering(queue).await {
                let counts = self.leader_counts(queue, call).await;
                if counts.is_ok() && queue.has_unpublished_dead_letters(self.local.context()) {
                    queue.wait_for_dead_letters(self.local.context()).await;
                }
                return counts.map_err(|_| unprepared_deletion(queue));
            }
            if self.may_have_dead_letters(queue) {
                return Err(unprepared_deletion(queue));
            }
        }
        Ok(Some(counts.unwrap_or_default()))
    }

    fn members_of(&self, queue: &Queue) -> Vec<NodeId> {
        let group = queue
            .driver
            .group()
            .filter(|_| queue.driver.is_replicated());
        let status = group.and_then(|group| self.local.context().groups.status(group));
        status.map(|status| status.members).unwrap_or_default()
    }

    /// Returns whether a majority of a replicated queue's members can be reached.
    fn can_elect_leader(&self, queue: &Queue) -> bool {
        let members = self.members_of(queue);
        let reachable = members
            .iter()
            .filter(|node| !self.local.is_unreachable(**node));
        reachable.count() * 2 > members.len()
    }

    /// Returns whether a replicated queue may have dead letters. Without a replica, this node cannot tell.
    fn may_have_dead_letters(&self, queue: &Queue) -> bool {
        if self.members_of(queue).contains(&self.local.me()) {
            return queue.counts().dead_lettering > 0;
        }
        queue.driver.is_replicated() && self.can_dead_letter(queue)
    }

    fn can_dead_letter(&self, queue: &Queue) -> bool {
        let settings = self.local.engine.settings_of(queue);
        settings.dead_letter_exchange.is_some() || queue.counts().dead_lettering > 0
    }

    /// Returns whether another node leads the queue, and answers a call that waits for nothing.
    async fn is_leader_answering(&self, queue: &Queue) -> bool {
        match self.local.queue_leader(queue) {
            Leader::Remote(node) if self.local.links.is_connected(node) => {
                let response = self.local.call(node, queue.id, Call::Counts).await;
                matches!(response, Some(CallResponse::Counts { .. }))
            }
            _ => false,
        }
    }

    /// Waits for a round trip to each other node that leads one of these queues, unless it is silent.
    pub(crate) async fn await_leaders(&self, queues: &[Arc<Queue>]) {
        let mut leaders = BTreeMap::new();
        for queue in queues.iter().filter(|queue| !queue.is_stream()) {
            if let Leader::Remote(leader) = self.local.queue_leader(queue) {
                leaders.insert(leader, queue.id);
            }
        }
        for (leader, queue) in leaders {
            if self.local.links.is_connected(leader) {
                self.local
                    .call_with_timeout(leader, queue, Call::Counts, ROUND_TRIP_MAX)
                    .await;
            }
        }
    }

    /// Tells the queue's leader that a conditional deletion was refused.
    pub(crate) fn cancel_deletion(&self, queue: &Queue) {
        if !self.send_to_leader(queue, &Wire::CancelDelete { queue: queue.id }) {
            self.deletions.end_deletion(queue);
        }
    }

    /// Asks the queue's leader to restart the acknowledgement timeout of a delivery.
    pub(crate) fn extend_timeout_remote(&self, queue: &Queue, channel: ChannelId, entry: EntryId) {
        let entry = entry.0;
        // If the leader is replaced, the next one learns of it with the delivery's age.
        self.send_to_leader(
            queue,
            &Wire::ExtendTimeout {
                queue: queue.id,
                channel_id: channel,
                entry,
            },
        );
    }

    /// Sends an application's reason for a delivery to the queue's leader. Returns whether it was
    /// sent.
    pub(crate) fn set_reason_remote(
        &self,

        queue: &Queue,
        channel: ChannelId,
        entry: EntryId,
        reason: &str,
    ) -> bool {
        let (entry, reason) = (entry.0, reason.to_owned());
        self.send_to_leader(
            queue,
            &Wire::SetReason {
                queue: queue.id,
                channel_id: channel,
                entry,
                reason,
            },
        )
    }

    pub(super) fn send_to_leader(&self, queue: &Queue, operation: &Wire) -> bool {
        matches!(self.local.queue_leader(queue), Leader::Remote(node) if self.local.send_to(node, operation))
    }

    /// Runs `basic.get` on the queue's leader. Returns `None` if this node leads the queue, and
    /// `Some(None)` if the queue is empty.
    pub(crate) async fn get_remote(
        &self,

        queue: &Queue,
        channel: &Arc<ChannelState>,
        no_ack: bool,
    ) -> Result<Option<Option<RemoteFetched>>, CallError> {
        let response = self
            .leader_calls
            .call_leader(
                queue,
                Call::Get {
                    channel_id: channel.id,
                    no_ack,
                },
            )
            .await?;
        if let Some((
            leader,
            CallResponse::Fetched {
                entry,
                redelivered,
                message,
                ..
            },
        )) = &response
        {
            let entry = EntryId(*entry);
            if !no_ack {
                self.leader_client.send_channel_client(*leader, channel);
                if *redelivered {
                    let redeliveries = &self.local.context().redeliveries;
                    redeliveries.record_remote(queue, channel.id, entry, &message.properties);
                }
            } else {
                self.leader_client.send_receipt(queue, channel.id, &[entry]);
            }
        }
        Ok(match response.map(|(_, response)| response) {
            None => None,
            Some(CallResponse::Fetched {
                entry,
                redelivered,
                ready_left,
                message,
            }) => Some(Some(RemoteFetched {
                entry: EntryId(entry),
                redelivered,
                ready_left,
                message: message.to_blob(),
            })),
            Some(_) => Some(None),
        })
    }
}

/// A message that `basic.get` fetched from a queue on another node.
pub(crate) struct RemoteFetched {
    pub(crate) entry: EntryId,
    pub(crate) redelivered: bool,
    pub(crate) ready_left: u64,
    pub(crate) message: LoadedBlob,
}
