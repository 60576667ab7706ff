//! Fuzz harness for the messages between brokers: decoding, validation and conversion. It does not
//! run their handlers, which need a cluster.

use broker_core::VhostName;
use broker_core::refusal::Tenant;
use bytes::Bytes;

use super::gossip::queue_stats::Figures;
use super::gossip::tenant_usage::Open;
use super::protocol::{
    self, Answer, Attach, Call, Wire, WireCause, WireConsumer, WireMessage, WireSettlement,
};
use super::protocol_key::WireKey;
use crate::engine::backup_source::{Reply, Step};
use crate::format::fuzz;
use crate::format::routing_key::RoutingKey;

/// Runs one input. Returns whether it is a valid message.
///
/// # Panics
/// A message that was accepted changes when it is encoded again or stored.
pub fn run(input: &[u8]) -> bool {
    let Some(decoded) = protocol::read(input) else {
        return false;
    };
    let encoded = protocol::write(&decoded).expect("a decoded message can be encoded");
    let again = protocol::read(&encoded).expect("an encoded message can be decoded");
    assert_eq!(protocol::write(&again), Some(encoded));
    match &decoded {
        Wire::Publish { batch, .. } => return fuzz::read_batch(batch),
        Wire::Deliver { message, .. }
        | Wire::Reply { message }
        | Wire::ReplyTo { message, .. }
        | Wire::Answered {
            answer: Answer::Got { message, .. },
            ..
        } => {
            let loaded = message.loaded();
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
    let attach = Attach {
        holder: 2,
        channel: 1,
        consumer,
        held: vec![3, 4],
    };
    let ask = |call| Wire::Call {
        number: 1,
        queue: 2,
        call,
    };
    let reply = |answer| Wire::Answered { number: 1, answer };
    let messages = [
        ask(Call::AttachAs(attach, "tag".to_owned())),
        ask(Call::Tell(Bytes::from_static(b"{}"))),
        ask(Call::Backup {
            id: 1,
            step: Step::Read,
        }),
        reply(Answer::Backup(Ok(Reply::Chunk(Bytes::from_static(b"tar"))))),
        reply(Answer::Got {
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
        Wire::Reply { message: message() },
        Wire::ReplyTo {
            name: "amq.rabbitmq.reply-to.a".to_owned(),
            message: message(),
        },
        Wire::Settle {
            queue: 2,
            holder: 1,
            entries: vec![3, 4],
            how: WireSettlement::Requeue(WireCause::Nack),
        },
        Wire::Publish {
            number: 1,
            batch: fuzz::valid_batch().into(),
        },
        Wire::Published {
            number: 1,
            refused: vec![0, 2],
        },
        Wire::Open(vec![(Tenant::Vhost(VhostName::new("/")), Open::default())]),
        Wire::Figures(vec![(2, Figures::default())]),
        Wire::ExtendedFigures(vec![(2, Figures::default(), [3, 2, 1, 300])]),
        Wire::Excused {
            index: 9,
            nodes: vec![2, 3],
        },
    ];
    messages.iter().filter_map(protocol::write).collect()
}
