//! Tests of when a declaration waits for the connection's earlier publishes.

use std::assert_matches;

use amqp::protocol::{AMQPClass, confirm, exchange, queue};
use amqp::{Table, Value, encode_method, encode_method_with_table};

use super::client::{Received, declare_passive};
use super::*;

/// The most attempts to get an answer before the disk has synced the preceding publish.
const ROUNDS_MAX: u32 = 10_000;

/// Declares the exchange `x` and the quorum queue `q`. Only the queue's declaration gets a reply.
fn put_declarations(bytes: &mut Vec<u8>) {
    let declare = exchange::AMQPMethod::Declare(exchange::Declare {
        exchange: "x".into(),
        kind: "direct".into(),
        durable: true,
        nowait: true,
        ..exchange::Declare::default()
    });
    encode_method(bytes, 1, &AMQPClass::Exchange(declare));
    let declare = AMQPClass::Queue(queue::AMQPMethod::Declare(queue::Declare {
        queue: "q".into(),
        durable: true,
        ..queue::Declare::default()
    }));
    let mut arguments = Table::new();
    arguments.push("x-queue-type", Value::from("quorum"));
    encode_method_with_table(bytes, 1, &declare, &arguments);
}

/// Binds `q` and `amq.fanout` to `x`, without replies.
fn put_bindings(bytes: &mut Vec<u8>) {
    let to_queue = queue::AMQPMethod::Bind(queue::Bind {
        queue: "q".into(),
        exchange: "x".into(),
        nowait: true,
        ..queue::Bind::default()
    });
    encode_method(bytes, 1, &AMQPClass::Queue(to_queue));
    let to_exchange = exchange::AMQPMethod::Bind(exchange::Bind {
        destination: "amq.fanout".into(),
        source: "x".into(),
        nowait: true,
        ..exchange::Bind::default()
    });
    encode_method(bytes, 1, &AMQPClass::Exchange(to_exchange));
}

async fn declared_count(client: &mut Client) -> u32 {
    match client.method(1).await {
        AMQPClass::Queue(queue::AMQPMethod::DeclareOk(declared)) => declared.message_count,
        other => panic!("queue.declare-ok is due, not {other:?}"),
    }
}

async fn open_with_topology(fixture: &TestBroker) -> Client {
    let mut client = fixture.open_channel().await;
    let mut bytes = Vec::new();
    put_declarations(&mut bytes);
    put_bindings(&mut bytes);
    client.send(&bytes).await;
    assert_eq!(declared_count(&mut client).await, 0);
    client
}

#[tokio::test]
async fn redeclarations_do_not_wait_for_earlier_publishes() {
    let fixture = TestBroker::new().await;
    let mut client = open_with_topology(&fixture).await;
    let mut round = client.publish_bytes(1, "q", false, b"body");
    put_bindings(&mut round);
    put_declarations(&mut round);
    encode_method(&mut round, 1, &declare_passive("q"));
    for published in 1..=ROUNDS_MAX {
        client.send(&round).await;
        let committed = declared_count(&mut client).await;
        assert_eq!(declared_count(&mut client).await, published);
        if committed < published {
            return;
        }
    }
    panic!("every publish was committed before the next declaration was answered");
}

#[tokio::test]
async fn confirms_precede_the_refusal_of_a_declaration() {
    let fixture = TestBroker::new().await;
    let mut client = open_with_topology(&fixture).await;
    let select = confirm::AMQPMethod::Select(confirm::Select { nowait: true });
    client.send_method(1, AMQPClass::Confirm(select)).await;
    let mut bytes = client.publish_bytes(1, "q", false, b"body");
    // The broker refuses the default exchange before it would wait itself.
    let refused = exchange::AMQPMethod::Declare(exchange::Declare::default());
    encode_method(&mut bytes, 1, &AMQPClass::Exchange(refused));
    client.send(&bytes).await;
    assert_matches!(
        client.receive().await,
        Received::Ack {
            delivery_tag: 1,
            ..
        }
    );
    assert_eq!(client.closed().await.code, 403);
}
