//! A standalone node that serves the queues of a batch on several threads.

use amqp::Value;
use broker::{BrokerOptions, ParallelApply};

use crate::client::{Client, Sent, open, open_with, quorum, stop};

const QUEUES: usize = 7;
const MESSAGES: u64 = 3_000;

fn options(dir: &std::path::Path) -> BrokerOptions {
    BrokerOptions {
        parallel_apply: ParallelApply::for_workers(8),
        ..BrokerOptions::new(dir)
    }
}

#[test]
fn a_small_machine_gets_no_further_threads() {
    assert_eq!(ParallelApply::for_workers(4), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_queue_keeps_its_order_also_across_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open_with(options(dir.path())).await;
    let mut client = Client::connect(&broker);
    let queues = Vec::from_iter((0..QUEUES).map(|number| format!("q{number}")));
    for queue in &queues {
        client.declare(queue, true, &quorum()).await;
        client.bind(queue, "amq.fanout", "").await;
    }
    let mut consumer = Client::connect(&broker);
    consumer.consume("q3", "c", true).await;
    client.channel.confirm_select().unwrap();
    let bodies = Vec::from_iter((0..MESSAGES).map(|number| number.to_string()));
    for turn in bodies.chunks(50) {
        turn.iter()
            .for_each(|body| client.publish("amq.fanout", "", body));
        client.channel.end_turn();
    }
    client.confirmed(MESSAGES).await;
    let delivered = consumer.take_sent(bodies.len()).await.into_iter();
    let delivered = delivered.map(|sent| match sent {
        Sent::Deliver { body, .. } => body,
        other => panic!("expected a delivery, got {other:?}"),
    });
    assert_eq!(Vec::from_iter(delivered), bodies);
    assert_eq!(client.drain("q0").await, bodies);
    consumer.session.close().await;
    drop(consumer);
    stop(broker, client).await;

    let broker = open(dir.path()).await;
    let mut client = Client::connect(&broker);
    assert_eq!(client.drain("q6").await, bodies);
    stop(broker, client).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refusal_by_one_queue_reaches_the_publisher() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open_with(options(dir.path())).await;
    let mut client = Client::connect(&broker);
    let refusing = [
        ("x-max-length", Value::from(0)),
        ("x-overflow", Value::from("reject-publish")),
    ];
    client.declare("open", true, &[]).await;
    client.declare("full", true, &refusing).await;
    client.channel.confirm_select().unwrap();
    for _ in 0..50 {
        client.publish("", "open", "stored");
        client.publish("", "full", "refused");
    }
    client.channel.end_turn();
    let answers = client.take_sent(100).await.into_iter();
    let nacked = answers.filter_map(|sent| match sent {
        Sent::Nack { tag, .. } => Some(tag),
        _ => None,
    });
    assert_eq!(Vec::from_iter(nacked), Vec::from_iter((2..=100).step_by(2)));
    stop(broker, client).await;
}
