//! Fuzz harness for the messages between brokers: decoding, validation and conversion. It does not
//! run their handlers, which need a cluster.

use broker_core::VhostName;
use broker_core::refusal::Tenant;
use bytes::Bytes;

use super::gossip::queue_stats::WireQueueStats;
use super::gossip::tenant_usage::TenantUsage;
use super::protocol::{
    self, AttachRequest, Call, CallResponse, Wire, WireCause, WireConsumer, WireMessage,
    WireSettlement,
};
use super::protocol_key::WireKey;
use crate::engine::backup_source::{BackupReply, BackupStep};
use crate::format::fuzz;
use crate::format::routing_key::RoutingKey;

/// Runs one input. Returns whether it is a valid message.
///
/// # Panics
/// A message that was accepted changes when it is encoded again or stored.
pub fn run(input: &[u8]) -> bool {
    let Some(decoded) = protocol::decode(input) else {
        return false;
    };
    let encoded = protocol::encode(&decoded).expect("a decoded message can be encoded");
    let again = protocol::decode(&encoded).expect("an encoded message can be decoded");
    assert_eq!(protocol::encode(&again), Some(encoded));
    match &decoded {
        Wire::Publish { batch, .. } => return fuzz::read_batch(batch),
        Wire::Deliver { message, .. }
        | Wire::DirectReply { message }
        | Wire::DirectReplyTo { message, .. }
        | Wire::Response {
            response: CallResponse::Fetched { message, .. },
            ..
        } => {
            let loaded = message.to_blob();
            let blob = loaded.blob().expect("a valid message can be stored");
            assert_eq!(blob.routing_key.bytes(), message.routing_key.key().bytes());
            assert_eq!(blob.body, &message.body[..]);
        }
        _ => {}
    }
    true
}

/// Returns valid inputs: examples of the messages that contain more than numbers.
pub fn seeds() -> Vec<Vec<u8>> {
    let message = || WireMessage {
        exchange: "orders".to_owned(),
        routing_key: WireKey::of(RoutingKey::new(b"eu.new")),
        properties: Bytes::from_static(&[0x10, 0, 2]),
        body: Bytes::from_static(b"body"),
    };
    let consumer = WireConsumer {
        id: 1,
        prefetch: 10,
        priority: -1,
        exclusive: false,
        no_ack: false,
        timeout_ms: Some(1_000),
        cancel_notify: true,
        paused: 0,
    };
    let attach = AttachRequest {
        channel_id: 2,
        channel_number: 1,
        consumer,
        unacked: vec![3, 4],
    };
    let ask = |call| Wire::Call {
        number: 1,
        queue: 2,
        call,
    };
    let reply = |response| Wire::Response {
        number: 1,
        response,
    };
    let messages = [
        ask(Call::AttachNew(attach.clone(), "tag".to_owned())),
        ask(Call::AttachWithTag(attach, "tag".to_owned())),
        ask(Call::Query(Bytes::from_static(b"{}"))),
        ask(Call::Backup {
            id: 1,
            step: BackupStep::Read,
        }),
        reply(CallResponse::Backup(Ok(BackupReply::Chunk(
            Bytes::from_static(b"tar"),
        )))),
        reply(CallResponse::Fetched {
            entry: 3,
            redelivered: true,
            ready_left: 4,
            message: message(),
        }),
        Wire::Deliver {
            consumer: 1,
            entry: 3,
            redelivered: false,
            message: message(),
        },
        Wire::DirectReply { message: message() },
        Wire::DirectReplyTo {
            name: "amq.rabbitmq.reply-to.a".to_owned(),
            message: message(),
        },
        Wire::Settle {
            queue: 2,
            channel_id: 1,
            entries: vec![3, 4],
            how: WireSettlement::Requeue(WireCause::Nack),
        },
        Wire::Publish {
            number: 1,
            batch: fuzz::valid_batch().into(),
        },
        Wire::PublishResult {
            number: 1,
            rejected: vec![0, 2],
        },
        Wire::TenantUsage(vec![(
            Tenant::Vhost(VhostName::new("/")),
            TenantUsage::default(),
        )]),
        Wire::QueueStats(vec![(2, WireQueueStats::default())]),
        Wire::ExtendedQueueStats(vec![(2, WireQueueStats::default(), [3, 2, 1, 300])]),
        Wire::TimeAtPrefetch(vec![(2, 1_500, true)]),
        Wire::ChannelClient {
            channel_id: 2,
            channel_number: 1,
            client_name: "billing".to_owned(),
        },
        Wire::WithoutLease {
            index: 9,
            nodes: vec![2, 3],
        },
    ];
    messages.iter().filter_map(protocol::encode).collect()
}
