//! The load generator's `app` scenario on one channel: a topic exchange, 20 quorum queues, confirms
//! and one ack per message. Every message has its own routing key, properties and size.

use amqp::{PropertiesBuilder, Table};
use broker::{BindQueue, Publish};
use broker_core::QueueName;

use super::{Kind, Node, TURN, consume, message, run_rounds};

pub(super) const ROUNDS: u64 = 50;
const QUEUES: u64 = 20;
const EXCHANGE: &str = "amq.topic";
const PREFETCH: u16 = 100;
const BODY_BYTES_MIN: u64 = 200;
const BODY_BYTES_MAX: u64 = 4_000;

struct Message {
    routing_key: String,
    properties: Vec<u8>,
    body_bytes: usize,
}

impl Message {
    fn numbered(number: u64) -> Self {
        // An odd factor maps distinct numbers to distinct ids.
        let id = number.wrapping_mul(0x9E37_79B9_7F4A_7C15);
        let trace = format!("00-{id:032x}-{id:016x}-01");
        let properties = PropertiesBuilder::new()
            .delivery_mode(2)
            .message_id(format!("{id:032x}"))
            .timestamp(1_700_000_000 + number)
            .header("traceparent", trace.as_str())
            .expect("no earlier headers");
        Self {
            routing_key: format!("app.events.{}.{id:016x}", number % QUEUES),
            properties: properties.build(),
            body_bytes: (BODY_BYTES_MIN + id % (BODY_BYTES_MAX - BODY_BYTES_MIN + 1)) as usize,
        }
    }
}

pub(super) fn run(rounds: u64) {
    let mut node = start();
    // Both counted runs prepare enough messages for the longer one, so that the preparation drops
    // out of their difference.
    let messages = Vec::from_iter((0..(2 * ROUNDS + 1) * TURN).map(Message::numbered));
    let mut turns = messages.chunks(TURN as usize);
    let body = vec![7; BODY_BYTES_MAX as usize];
    run_rounds(rounds, || {
        publish(&mut node, turns.next().expect("enough messages"), &body);
        node.ack_each();
    });
}

fn start() -> Node {
    let mut node = Node::start();
    node.channel.qos(0, PREFETCH).expect("a plain limit");
    for number in 0..QUEUES {
        let name = format!("app-{number}");
        node.declare(&name, Kind::Quorum, Vec::new());
        let bound = node.channel.bind_queue(BindQueue {
            queue: QueueName::new(name.as_str()),
            exchange: EXCHANGE.into(),
            binding_key: format!("app.events.{number}.*"),
            arguments: Table::default(),
        });
        node.runtime.block_on(bound).expect("a new binding");
        node.runtime
            .block_on(consume(&mut node.channel, &name, false));
    }
    node.channel.confirm_select().expect("a plain channel");
    node
}

/// Publishes one turn, and waits for its deliveries and its last confirm.
fn publish(node: &mut Node, turn: &[Message], body: &[u8]) {
    let _guard = node.runtime.enter();
    for next in turn {
        let publish = Publish {
            routing_key: next.routing_key.as_bytes(),
            properties: &next.properties,
            body: &body[..next.body_bytes],
            ..message(EXCHANGE)
        };
        node.channel.publish(publish).expect("nothing to refuse");
    }
    node.channel.end_turn();
    node.published += TURN;
    node.wait(true);
}
