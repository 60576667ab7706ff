//! Dispatches the calls of other nodes to their handlers.

use std::sync::Arc;

use broker_core::metadata::QueueId;
use cluster::NodeId;

use crate::queue::{AttachKind, Queue};
use crate::replication::membership::replicas::local_replica_status;
use crate::replication::protocol::{Call, CallResponse, Wire, WireError};
use crate::replication::{Replication, backup, repair, salvage};

impl Replication {
    pub(super) fn on_call(&self, from: NodeId, number: u64, queue: QueueId, call: Call) {
        match call {
            Call::Query(question) => self.peer_queries.on_query(from, number, question),
            Call::CountConnections(request) => self
                .connection_limits
                .on_count_connections(from, number, request),
            Call::Backup { id, step } => {
                backup::on_backup_step(&self.local, from, number, id, step)
            }
            Call::Stream(call) => self.queue_calls.on_stream_call(from, number, queue, call),
            Call::ReadCopies(ids) => repair::on_read_copies(&self.local, from, number, queue, ids),
            Call::Salvage(call) if let Some(this) = self.weak_self.upgrade() => {
                salvage::serve(this, &self.local.links, (from, number), queue, call);
            }
            Call::Replica(group, call) => {
                self.comparisons.on_replica_call(from, number, group, call)
            }
            Call::Purge | Call::LoggedPurge { .. }
                if let Some(queue) = self.local.led_queue(queue) =>
            {
                self.spawn_purge(from, number, queue, call)
            }
            Call::RetrySlice
                if let Some(queue) = self.local.led_queue(queue)
                    && let Some(this) = self.weak_self.upgrade() =>
            {
                tokio::spawn(async move {
                    let response = this.queue_calls.serve_retry_slice(&queue).await;
                    this.local
                        .send_to(from, &Wire::Response { number, response });
                });
            }
            Call::PrepareDelete { unused, empty }
                if let Some(queue) = self.local.led_queue(queue)
                    && queue.has_dead_letters_to_clear(self.local.context())
                    && let Some(this) = self.weak_self.upgrade() =>
            {
                tokio::spawn(async move {
                    queue.wait_for_dead_letters(this.local.context()).await;
                    let engine = &this.local.engine;
                    let is_ready = !queue.meets_deletion_conditions(unused, empty)
                        || engine.move_dead_letters_before_deletion(queue.id).await;
                    let response = if is_ready {
                        this.serve_call(from, queue.id, call)
                    } else {
                        CallResponse::Error(WireError::Unavailable)
                    };
                    this.local
                        .send_to(from, &Wire::Response { number, response });
                });
            }
            call => {
                let response = self.serve_call(from, queue, call);
                self.local
                    .send_to(from, &Wire::Response { number, response });
            }
        }
    }

    /// Runs a purge in its own task. The link also carries the heartbeats of all groups, so it must
    /// not wait for a long purge or for its commit.
    fn spawn_purge(&self, from: NodeId, number: u64, queue: Arc<Queue>, call: Call) {
        if let Some(this) = self.weak_self.upgrade() {
            tokio::spawn(async move {
                let response = this.queue_calls.serve_purge(queue, call).await;
                this.local
                    .send_to(from, &Wire::Response { number, response });
            });
        }
    }

    fn serve_call(&self, from: NodeId, queue: QueueId, call: Call) -> CallResponse {
        match call {
            Call::ReplicaStatus => return self.serve_replica_status(queue),
            Call::CommittedMembers { group } => {
                return self.membership.serve_committed_members(group);
            }
            Call::CurrentCounts(queues) => return self.queue_calls.serve_current_counts(&queues),
            Call::HasRequester(name) => {
                let consumers = self
                    .local
                    .engine
                    .direct_replies
                    .has_local_requester(&name)
                    .into();
                return CallResponse::Counts {
                    ready: 0,
                    consumers,
                };
            }
            _ => {}
        }
        let Some(queue) = self.local.led_queue(queue) else {
            return CallResponse::Error(WireError::Unavailable);
        };
        match call {
            Call::Counts | Call::Redeclare | Call::PrepareDelete { .. } => {
                match self.queue_calls.local_counts(&queue, &call) {
                    Some((ready, consumers)) => CallResponse::Counts { ready, consumers },
                    // The caller retries and soon finds that the queue is gone.
                    None => CallResponse::Error(WireError::Unavailable),
                }
            }
            // These are served above or, because they can be slow, in tasks that `on_call` starts.
            Call::ReplicaStatus
            | Call::CommittedMembers { .. }
            | Call::Query(_)
            | Call::CountConnections(_)
            | Call::Purge
            | Call::LoggedPurge { .. }
            | Call::RetrySlice
            | Call::HasRequester(_)
            | Call::CurrentCounts(_)
            | Call::Stream(_)
            | Call::ReadCopies(_)
            | Call::Salvage(_)
            | Call::Replica(..)
            | Call::Backup { .. } => CallResponse::Error(WireError::Unavailable),
            // The caller retries shortly.
            Call::Get { .. } | Call::DeduplicationKeys(_)
                if self.local.context().is_fenced(queue.driver)
                    || self.local.context().is_starting() =>
            {
                CallResponse::Error(WireError::Unavailable)
            }
            Call::Get {
                channel_id: channel,
                no_ack,
            } => self.proxy.serve_get(from, &queue, channel, no_ack),
            Call::DeduplicationKeys(entries) => {
                let keys = queue.deduplication_keys(&entries);
                CallResponse::DeduplicationKeys(keys.into_iter().map(|key| key.0).collect())
            }
            Call::AttachWithTag(attach, tag) => {
                self.failover.on_reattach(from, &queue);
                self.proxy
                    .serve_attach(from, &queue, &attach, tag, AttachKind::Existing)
            }
            Call::AttachNew(attach, tag) => {
                self.proxy
                    .serve_attach(from, &queue, &attach, tag, AttachKind::New)
            }
        }
    }

    fn serve_replica_status(&self, queue: QueueId) -> CallResponse {
        let queue = self.local.context().queue(queue);
        match queue.and_then(|queue| local_replica_status(&self.local, &queue)) {
            Some(copy) => CallResponse::ExtendedReplicaStatus {
                term: copy.term,
                last_index: copy.last_index,
                commit_index: copy.commit_index,
                applied_index: copy.applied_index,
                checkpoint_index: copy.checkpoint_index,
                messages: copy.messages,
                is_voter: copy.is_voter,
            },
            None => CallResponse::Error(WireError::Unavailable),
        }
    }
}
