//! Checks the values in a message from another node, so that its handlers can compute with them and
//! store them without checks of their own. A correct node stays far within these limits.

use amqp::SHORT_STRING_BYTES_MAX;
use cluster::ADDRESS_BYTES_MAX;

use super::{Call, CallResponse, KEYS_PER_CALL_MAX, QUEUES_PER_CALL_MAX, Wire};
use crate::base::limits::RETRY_AFTER_MS_MAX;
use crate::client::connection_state::CLIENT_NAME_BYTES_MAX;
use crate::format::ids::ENTRY_ID_MAX;
use crate::format::message_view::MessageView;
use crate::replication::NODES_MAX;

/// The most messages or bytes that a peer may report for one queue.
const QUEUE_COUNT_MAX: u64 = 1 << 52;
/// The most connections, channels or consumers that a peer may report for one tenant.
const TENANT_COUNT_MAX: u64 = 1 << 32;
/// The highest ticket of a pending connection. The receiver counts on from it.
const TICKET_MAX: u64 = 1 << 62;
/// The longest duration, and the latest time, in milliseconds.
const TIME_MS_MAX: u64 = 1 << 52;

/// Returns whether all values of the message are within their limits.
pub(super) fn is_valid(message: &Wire) -> bool {
    match message {
        Wire::Call { call, .. } | Wire::TimedCall { call, .. } => is_valid_call(call),
        Wire::DeliveryAges { ages_ms, .. } => ages_ms
            .iter()
            .all(|(entry, ms)| *entry <= ENTRY_ID_MAX && *ms <= TIME_MS_MAX),
        Wire::TimedPublish { now_ms, .. } => *now_ms <= TIME_MS_MAX,
        Wire::Deliver { entry, message, .. }
        | Wire::Response {
            response: CallResponse::Fetched { entry, message, .. },
            ..
        } => is_valid_delivery(*entry, &message.view()),
        Wire::Settle { entries, .. }
        | Wire::ReplaySettlements { entries, .. }
        | Wire::ReplayRequeues { entries, .. }
        | Wire::Unacked { entries, .. }
        | Wire::Withdrawn { entries, .. } => are_valid_entry_ids(entries),
        Wire::ExtendTimeout { entry, .. } | Wire::SetReason { entry, .. } => *entry <= ENTRY_ID_MAX,
        Wire::SetRetryDelay {
            entry, delay_ms, ..
        } => *entry <= ENTRY_ID_MAX && *delay_ms <= RETRY_AFTER_MS_MAX,
        Wire::QueueDepth {
            messages, bytes, ..
        } => *messages.max(bytes) <= QUEUE_COUNT_MAX,
        Wire::ExtendedQueueStats(queues) => queues.iter().all(|(_, stats, resident)| {
            resident.iter().copied().fold(stats.largest(), u64::max) <= QUEUE_COUNT_MAX
        }),
        Wire::StreamReports(reports) => reports
            .iter()
            .all(|report| report.largest() <= QUEUE_COUNT_MAX),
        Wire::Evidence { counts, .. } => counts.iter().all(|(_, own)| own.is_valid()),
        Wire::TimeAtPrefetch(queues) => queues.iter().all(|(_, ms, _)| *ms <= QUEUE_COUNT_MAX),
        Wire::ChannelClient { client_name, .. } => client_name.len() <= CLIENT_NAME_BYTES_MAX,
        Wire::TenantUsage(tenants) => tenants.iter().all(|(_, open)| {
            open.connections.max(open.channels).max(open.consumers) <= TENANT_COUNT_MAX
        }),
        Wire::Response {
            response: CallResponse::Connections(counts),
            ..
        } => {
            let mut all = counts.open.iter().chain(&counts.pending);
            all.all(|count| *count <= TENANT_COUNT_MAX)
        }
        Wire::Response {
            response: CallResponse::CurrentCounts(rows),
            ..
        } => {
            let mut all = rows.iter().flatten().flatten();
            all.all(|count| *count <= QUEUE_COUNT_MAX)
        }
        Wire::NodeList(list) => list.addresses.iter().all(|(node, address)| {
            (1..=NODES_MAX).contains(&node.0) && address.len() <= ADDRESS_BYTES_MAX
        }),
        Wire::WithoutLease { nodes, .. } => nodes.iter().all(|node| node.0 <= NODES_MAX),
        _ => true,
    }
}

fn is_valid_call(call: &Call) -> bool {
    match call {
        Call::AttachWithTag(attach, _) | Call::AttachNew(attach, _) => {
            are_valid_entry_ids(&attach.unacked)
        }
        Call::DeduplicationKeys(entries) => {
            entries.len() <= KEYS_PER_CALL_MAX && are_valid_entry_ids(entries)
        }
        Call::CurrentCounts(queues) => queues.len() <= QUEUES_PER_CALL_MAX,
        Call::CountConnections(request) => request.ticket <= TICKET_MAX,
        Call::LoggedPurge { unanswered_ms, .. } => *unanswered_ms <= Some(TIME_MS_MAX),
        _ => true,
    }
}

fn are_valid_entry_ids(entries: &[u64]) -> bool {
    entries.iter().all(|entry| *entry <= ENTRY_ID_MAX)
}

pub(super) fn is_valid_delivery(entry: u64, message: &MessageView<'_>) -> bool {
    entry <= ENTRY_ID_MAX && has_short_names(message)
}

fn has_short_names(message: &MessageView<'_>) -> bool {
    message.exchange.len().max(message.routing_key.stored.len()) <= SHORT_STRING_BYTES_MAX
}

#[cfg(test)]
mod tests {
    use broker_core::metadata::QueueId;
    use broker_core::queue::ChannelId;
    use broker_core::refusal::Tenant;
    use broker_core::{UserName, VhostName};
    use bytes::Bytes;
    use cluster::NodeId;

    use super::*;
    use crate::format::routing_key::RoutingKey;
    use crate::replication::connection_limits::{ConnectionCounts, CountRequest};
    use crate::replication::gossip::tenant_usage::TenantUsage;
    use crate::replication::protocol::key::WireKey;
    use crate::replication::protocol::{self, WireMessage, WireSettlement};

    #[test]
    fn a_message_is_read_only_if_its_values_are_within_their_limits() {
        type Case = (u64, fn(u64) -> Wire);
        let cases: [Case; 9] = [
            (TICKET_MAX, |ticket| Wire::Call {
                number: 1,
                queue: QueueId(0),
                call: Call::CountConnections(CountRequest {
                    user: UserName::new("u"),
                    vhost: VhostName::new("/"),
                    ticket,
                }),
            }),
            (TENANT_COUNT_MAX, |count| Wire::Response {
                number: 1,
                response: CallResponse::Connections(ConnectionCounts {
                    open: [1, 1],
                    pending: [1, count],
                }),
            }),
            (QUEUE_COUNT_MAX, |ms| {
                Wire::TimeAtPrefetch(vec![(QueueId(1), ms, true)])
            }),
            (255, |len| Wire::ChannelClient {
                channel_id: ChannelId(1),
                channel_number: 1,
                client_name: "a".repeat(len as usize),
            }),
            (ENTRY_ID_MAX, |entry| Wire::ReplaySettlements {
                queue: QueueId(1),
                entries: vec![1, entry],
                how: WireSettlement::Ack,
            }),
            (QUEUE_COUNT_MAX, |bytes| Wire::QueueDepth {
                queue: QueueId(1),
                messages: 1,
                bytes,
            }),
            (TENANT_COUNT_MAX, |channels| {
                let open = TenantUsage {
                    channels,
                    ..TenantUsage::default()
                };
                Wire::TenantUsage(vec![(Tenant::Vhost(VhostName::new("/")), open)])
            }),
            (NODES_MAX, |node| Wire::WithoutLease {
                index: 1,
                nodes: vec![NodeId(node)],
            }),
            (255, |len| Wire::Deliver {
                consumer: 1,
                entry: 1,
                redelivered: false,
                message: WireMessage {
                    exchange: String::new(),
                    routing_key: WireKey::of(RoutingKey::new(&vec![0xFF; len as usize])),
                    properties: Bytes::new(),
                    body: Bytes::new(),
                },
            }),
        ];
        for (limit, message) in cases {
            let is_read =
                |value| protocol::decode(&protocol::encode(&message(value)).unwrap()).is_some();
            assert!(
                is_read(limit) && !is_read(limit + 1),
                "{:?}",
                message(limit)
            );
        }
    }
}
