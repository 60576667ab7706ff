//! Dispatches messages from other nodes, and link events, to their handlers.

mod calls;

use std::sync::Arc;

use broker_core::Millis;
use broker_core::metadata::GroupId;
use broker_core::queue::{ConsumerId, EntryId, Pause};
use bytes::Bytes;
use cluster::{NodeId, PeerStatus, Service, SessionEnd};
use smallvec::SmallVec;

use super::Replication;
use super::leader_client::LocalLeader;
use super::protocol::delivery::Delivery;
use super::protocol::{self, Call, CallResponse, Wire, WireError};
use super::remote_publish::held_batches::ReceivedBatch;
use super::rpc::{Leader, Lifetime};
use crate::base::clock;
use crate::client::outbox;
use crate::format::ids::group_of;
use crate::queue::Queue;
use crate::replication::failover::resync::{apply_replayed_requeues, apply_replayed_settlements};
use crate::replication::proxy::remote_channel::resume_remote_channel_consumer;
use crate::replication::queue_calls::queue_ops::{
    close_timed_out_channel, on_deliveries_withdrawn,
};

impl Service for Replication {
    fn message(&self, from: NodeId, message: Bytes) {
        let mut rest = &message[..];
        let mut deliveries = SmallVec::<Delivery<'_>, 8>::new();
        while let Some((delivery, after)) = Delivery::read(&message, rest) {
            deliveries.push(delivery);
            rest = after;
        }
        if !deliveries.is_empty() {
            self.local.context().activity.record();
            self.leader_client.on_remote_deliveries(from, &deliveries);
            if rest.is_empty() {
                return;
            }
        }
        match protocol::decode(rest) {
            Some(message) => self.dispatch_message(from, message),
            None => tracing::error!(
                node = from.0,
                "failed to decode a cluster message from another node"
            ),
        }
    }

    fn run_turn(&self, work: &mut dyn FnMut()) {
        outbox::turn(work);
        self.leader_client.flush_receipts();
    }

    fn peer_status(&self, node: NodeId) -> PeerStatus {
        self.membership.status_of_peer(node)
    }

    fn join(&self, node: NodeId, address: &str) {
        self.membership.on_join_request(node, address);
    }

    fn drained(&self) {
        self.proxy.on_links_drained();
    }

    fn up(&self, node: NodeId) {
        self.local.context().activity.record();
        self.membership.announce_address();
        self.local.send_unreliably(node, &Wire::Reattach);
        self.gossip.link_reset(&*self.local, node);
    }

    fn down(&self, node: NodeId) {
        self.local.context().activity.record();
        self.local.pending_calls.fail_calls_to(node, Lifetime::Link);
        self.gossip.peer_down(&self.local.engine, node);
    }

    fn session_began(&self, node: NodeId) {
        self.epochs.record_session_change(node, false);
        self.proxy.with_window(node, |window| window.reopen());
        self.failover.request_resyncs_from(node);
        self.leader_client.on_session_started(node);
        self.local.engine.target_retries.restart();
    }

    fn session_ended(&self, node: NodeId, cause: SessionEnd) {
        let has_restarted = cause == SessionEnd::Restart;
        if cause == SessionEnd::Remote && !self.local.epoch_of(node).has_ended {
            self.failover.reopen_resyncs_for(node);
        }
        self.epochs.record_session_change(node, has_restarted);
        self.leader_client.invalidate_attachments(node);
        self.leader_client.settlements.on_link_change(node);
        self.batch_sender
            .give_up_remote_batches(node, has_restarted);
        self.batch_receiver.held_batches.drop_from(node);
        self.proxy.on_session_ended(node);
        self.local.engine.backup.cancel_if_coordinated_by(node);
    }
}

impl LocalLeader for Replication {
    fn request_barrier(&self, group: GroupId, barrier_id: u64) {
        self.failover
            .on_barrier_request(self.local.me(), group, barrier_id);
    }

    fn finish_resync_response(&self, group: GroupId) {
        self.failover.on_resync_done(self.local.me(), group);
    }
}

/// Returns false for the messages that idle nodes also exchange.
///
/// Those include queries. One that changes something counts through its effects, as the same HTTP
/// request to this node would.
fn is_activity(message: &Wire) -> bool {
    match message {
        Wire::Call { call, .. } | Wire::TimedCall { call, .. } => !matches!(call, Call::Query(_)),
        Wire::Response { response, .. } => !matches!(response, CallResponse::Query(_)),
        Wire::LeaseRequest { .. }
        | Wire::LeaseGrant { .. }
        | Wire::LatencyProbe { .. }
        | Wire::LatencyReport { .. }
        | Wire::Clocks { .. }
        | Wire::QueueDepth { .. }
        | Wire::StreamReports(_) => false,
        _ => true,
    }
}

impl Replication {
    pub(super) fn dispatch_message(&self, from: NodeId, message: Wire) {
        if is_activity(&message) {
            self.local.context().activity.record();
        }
        match message {
            Wire::Call {
                number,
                queue,
                call,
            } => self.on_call(from, number, queue, call),
            Wire::TimedCall {
                deadline_ms,
                number,
                queue,
                call,
            } => {
                if self.local.links.peer_clock_ms(from) > Some(deadline_ms) {
                    let response = CallResponse::Error(WireError::Unavailable);
                    self.local
                        .send_to(from, &Wire::Response { number, response });
                } else {
                    self.on_call(from, number, queue, call);
                }
            }
            Wire::Response { number, response } => {
                if let Some(requeue) = self.local.pending_calls.complete(number, response) {
                    self.local.send_to(from, &requeue);
                }
            }
            Wire::Cancel { queue, .. }
            | Wire::Settle { queue, .. }
            | Wire::Detach { queue, .. }
            | Wire::Pause { queue, .. }
            | Wire::Resume { queue, .. }
            | Wire::SetPrefetch { queue, .. }
            | Wire::ExtendTimeout { queue, .. }
            | Wire::SetReason { queue, .. }
            | Wire::SetRetryDelay { queue, .. }
            | Wire::CancelDelete { queue }
            | Wire::Blocked { queue, .. }
            | Wire::WasActive { queue, .. }
            | Wire::Unacked { queue, .. } => {
                if let Some(queue) = self.local.led_queue(queue) {
                    self.dispatch_to_led_queue(from, &queue, message);
                }
            }
            Wire::Deliver {
                consumer,
                entry,
                redelivered,
                message,
            } => {
                let message = message.view();
                let delivery = Delivery {
                    consumer,
                    entry,
                    redelivered,
                    message,
                };
                self.leader_client.on_remote_deliveries(from, &[delivery]);
            }
            Wire::DeliveredBytes(total) => self.proxy.on_delivered_bytes(from, total),
            Wire::DeliveryLimit(limit) => self
                .proxy
                .with_window(from, |window| window.raise_limit(limit)),
            Wire::CreditRequest(credit) => self.proxy.on_credit_request(from, credit),
            Wire::CreditGrant(credit) => self.proxy.on_credit_grant(from, credit),
            Wire::CreditUsed { consumer } => self.proxy.on_credit_used(from, consumer),
            Wire::Cancelled { consumer } => self
                .leader_client
                .attachments()
                .on_cancelled_by(from, ConsumerId(consumer)),
            Wire::ActiveConsumer { queue, consumer } => {
                self.leader_client
                    .on_active_consumer(from, queue, ConsumerId(consumer))
            }
            Wire::TimedOut {
                channel_id: channel,
                timeout_ms,
            } => close_timed_out_channel(self.local.context(), channel, timeout_ms),
            Wire::Withdrawn {
                queue,
                channel_id: channel,
                entries,
            } => {
                // The successor of a replaced leader has been told that the channel holds them.
                let leader = self
                    .local
                    .context()
                    .queue(queue)
                    .map(|queue| self.local.queue_leader(&queue));
                if leader == Some(Leader::Remote(from)) {
                    on_deliveries_withdrawn(
                        &self.local.engine,
                        queue,
                        channel,
                        &entry_ids(entries),
                    );
                }
            }
            Wire::Granted {
                queue,
                grants,
                leader,
            } => {
                if let Some(queue) = self.local.context().queue(queue) {
                    self.queue_calls.on_grants(&queue, &grants, leader);
                }
            }
            Wire::Reattach => self.gossip.link_reset(&*self.local, from),
            Wire::ReattachQueue { queue } => self
                .leader_client
                .attachments()
                .invalidate_queue(queue, from),
            Wire::DeliveryAges {
                queue,
                channel_id,
                ages_ms,
            } => self
                .leader_client
                .on_delivery_ages(queue, channel_id, ages_ms),
            Wire::ReattachGroup { stream } => {
                let stream = storage::LogStreamId(stream);
                self.leader_client
                    .attachments()
                    .invalidate_group(stream, from);
                if let Some(group) = group_of(stream) {
                    self.leader_client.settlements.on_step_down(group, from);
                }
            }
            Wire::TimedPublish {
                now_ms,
                number,
                batch: payload,
            } => {
                let clock_offset_ms = clock::now().0.wrapping_sub(now_ms).cast_signed();
                self.batch_receiver.on_remote_publish(
                    from,
                    ReceivedBatch {
                        number,
                        payload,
                        clock_offset_ms,
                    },
                )
            }
            Wire::PublishResult {
                number,
                rejected: refused,
            } => self.batch_sender.on_publish_result(number, &refused),
            Wire::ResyncRequest { group } => self.leader_client.on_resync_request(from, group),
            Wire::ResyncDone { group } => self.failover.on_resync_done(from, group),
            Wire::ReplaySettlements {
                queue,
                entries,
                how,
            } => {
                apply_replayed_settlements(
                    &self.local.engine,
                    Some(from),
                    queue,
                    &entry_ids(entries),
                    how.settlement(),
                );
            }
            Wire::ReplayRequeues {
                queue,
                entries,
                acquired_counts,
                cause,
            } => {
                let entries = entry_ids(entries);
                apply_replayed_requeues(
                    &self.local.engine,
                    queue,
                    &entries,
                    &acquired_counts,
                    cause.cause(),
                );
            }
            Wire::BarrierRequest {
                group,
                barrier: mark,
            } => self.failover.on_barrier_request(from, group, mark),
            Wire::BarrierCommitted {
                group,
                barrier: mark,
            } => self.leader_client.on_barrier_committed(group, mark),
            Wire::ChannelBlocked { queue, channel_id } => {
                if let Some(queue) = self.local.context().queue(queue) {
                    queue.mark_blocked(channel_id);
                }
            }
            Wire::ChannelClient {
                channel_id,
                channel_number,
                client_name,
            } => self
                .proxy
                .on_channel_client(channel_id, channel_number, client_name),
            Wire::MetadataApplied { index } => self.lease.pass_barrier([from], index),
            Wire::WithoutLease { index, nodes } => self.lease.pass_barrier(nodes, index),
            Wire::LeaseRequest { requested_ms } => self.lease.on_lease_request(from, requested_ms),
            Wire::LeaseGrant {
                requested_ms,
                last_index,
            } => self.lease.on_lease_grant(from, requested_ms, last_index),
            Wire::Alarms { .. }
            | Wire::DiskHolds(_)
            | Wire::Maintenance { .. }
            | Wire::RunsLinks(_)
            | Wire::PagingRate(_)
            | Wire::NodeList(_)
            | Wire::SharedSettings(_)
            | Wire::Groups(_)
            | Wire::TenantUsage(_)
            | Wire::ExtendedQueueStats(_)
            | Wire::TimeAtPrefetch(_)
            | Wire::QueueBalances(_)
            | Wire::Evidence { .. }
            | Wire::QueueDepth { .. }
            | Wire::StreamReports(_)
            | Wire::Clocks { .. }
            | Wire::LatencyProbe { .. }
            | Wire::LatencyReport { .. } => self.gossip.receive(&*self.local, from, message),
            Wire::Rebalance => self.membership.rebalance_now(),
        }
    }

    /// Handles a message about a queue that this node leads.
    fn dispatch_to_led_queue(&self, from: NodeId, queue: &Arc<Queue>, message: Wire) {
        match message {
            Wire::Cancel { consumer, .. } => {
                self.local.engine.with_queue(queue, |deferred| {
                    self.local
                        .engine
                        .remove_consumer(queue, ConsumerId(consumer), deferred)
                });
            }
            Wire::Settle {
                channel_id: channel_state,
                entries,
                how,
                ..
            } => {
                let entries = entry_ids(entries);
                self.local.engine.with_queue(queue, |deferred| {
                    queue.settle_local(
                        self.local.context(),
                        channel_state,
                        &entries,
                        how.settlement(),
                        deferred,
                    )
                });
            }
            Wire::Detach {
                channel_id: channel_state,
                cause,
                ..
            } => self.local.engine.with_queue(queue, |deferred| {
                self.local
                    .engine
                    .detach_from(queue, channel_state, cause.cause(), deferred)
            }),
            Wire::Pause { consumer, why, .. } => {
                queue.pause(ConsumerId(consumer), Pause::from_bits(why))
            }
            Wire::Resume { consumer, why, .. } => resume_remote_channel_consumer(
                &self.local.engine,
                queue,
                ConsumerId(consumer),
                Pause::from_bits(why),
            ),
            Wire::SetPrefetch {
                consumer, prefetch, ..
            } => {
                self.local.engine.with_queue(queue, |deferred| {
                    queue.set_prefetch(
                        self.local.context(),
                        ConsumerId(consumer),
                        prefetch,
                        deferred,
                    )
                });
            }
            Wire::ExtendTimeout {
                channel_id: channel_state,
                entry,
                ..
            } => {
                self.local.engine.with_queue(queue, |deferred| {
                    queue.extend_timeout(
                        self.local.context(),
                        channel_state,
                        EntryId(entry),
                        deferred,
                    )
                });
            }
            Wire::SetReason {
                channel_id: channel_state,
                entry,
                reason,
                ..
            } => {
                queue.set_application_reason(channel_state, EntryId(entry), &reason);
            }
            Wire::SetRetryDelay {
                channel_id,
                entry,
                delay_ms,
                ..
            } => {
                queue.set_retry_delay(channel_id, EntryId(entry), Millis(delay_ms));
            }
            Wire::WasActive { consumer, .. } => self
                .leader_client
                .on_was_active(queue, ConsumerId(consumer)),
            Wire::CancelDelete { .. } => self.deletions.end_deletion(queue),
            Wire::Blocked { reports, .. } => {
                self.queue_calls.on_blocked_channels(queue, from.0, reports)
            }
            Wire::Unacked {
                channel_id: channel_state,
                channel_number: channel,
                entries,
                ..
            } => self.failover.restore_remote_unacked(
                from,
                queue.id,
                (channel_state, channel),
                &entry_ids(entries),
            ),
            other => debug_assert!(false, "not a message for a leader: {other:?}"),
        }
    }
}

fn entry_ids(entries: Vec<u64>) -> Vec<EntryId> {
    entries.into_iter().map(EntryId).collect()
}

#[cfg(test)]
mod tests {
    use broker_core::metadata::QueueId;

    use super::*;

    #[test]
    fn calls_are_activity_unless_they_are_queries() {
        let (number, queue) = (1, QueueId(0));
        let plain = |call| Wire::Call {
            number,
            queue,
            call,
        };
        let timed = |call| Wire::TimedCall {
            deadline_ms: 0,
            number,
            queue,
            call,
        };
        let reply = |response| Wire::Response { number, response };
        assert!(!is_activity(&plain(Call::Query(Bytes::new()))));
        assert!(!is_activity(&timed(Call::Query(Bytes::new()))));
        assert!(!is_activity(&reply(CallResponse::Query(Bytes::new()))));
        assert!(is_activity(&plain(Call::Redeclare)));
        assert!(is_activity(&timed(Call::Redeclare)));
        assert!(is_activity(&reply(CallResponse::Error(
            WireError::Unavailable
        ))));
    }
}
