//! A commit waits for a full queue as a whole, and then takes effect completely or not at all.

use std::assert_matches;

use amqp::Value;
use broker::Broker;
use broker_core::Refusal;
use test_kit::wait::until;

use super::ends::impatient;
use super::{KINDS, declare, flow_of, numbers, publish};
use crate::client::{Client, Sent, id_of, open_with, resume, start};

fn length(broker: &Broker, queue: &str) -> u64 {
    let counts = broker.queue_counts(id_of(broker, queue)).unwrap();
    counts.messages()
}

/// Declares a queue with a capacity of one message and publishes `count` messages to it.
async fn fill(broker: &Broker, queue: &str, kind: &str, count: usize) -> Client {
    let mut client = Client::connect(broker);
    declare(&mut client, queue, kind, 1, 0).await;
    publish(&mut client, queue, 0, count);
    until("the queue is filled", || {
        length(broker, queue) == count as u64
    })
    .await;
    client
}

fn transactional(broker: &Broker) -> Client {
    let mut client = Client::connect(broker);
    client.channel.tx_select().unwrap();
    client
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_that_times_out_publishes_and_acknowledges_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open_with(impatient(dir.path())).await;
    for kind in KINDS {
        let (source, free) = (format!("source {kind}"), format!("free {kind}"));
        fill(&broker, &source, kind, 1).await;
        fill(&broker, &free, kind, 0).await;
        // One more message would be accepted, but not two.
        let mut observer = fill(&broker, kind, kind, 1).await;
        let mut client = transactional(&broker);
        let got = client.channel.get(source.as_str().into(), false).await;
        let tag = got.unwrap().unwrap().delivery_tag;
        client.channel.ack(tag, false).unwrap();
        publish(&mut client, &free, 0, 1);
        publish(&mut client, kind, 1, 2);
        assert!(!client.channel.tx_commit().await.unwrap(), "{kind}");
        let refusal = Refusal::CommitTimedOut {
            queue: kind.into(),
            vhost: "/".into(),
            limit: "its capacity".into(),
        };
        assert_eq!(resume(&mut client).await, Err(refusal));
        client.channel.close().await;
        assert_eq!(observer.drain(kind).await, ["0"], "{kind}");
        assert_eq!(length(&broker, &free), 0, "{kind}");
        assert_eq!(observer.drain(&source).await, ["0"], "{kind}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_beyond_the_whole_capacity_times_out_if_nobody_reads_the_queue() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open_with(impatient(dir.path())).await;
    let mut other = fill(&broker, "small", "durable", 0).await;
    other.declare("free", true, &[]).await;
    // A client that polled before the commit is not a reader.
    assert_eq!(other.get("small").await, None);
    let mut client = transactional(&broker);
    publish(&mut client, "free", 0, 1);
    publish(&mut client, "small", 0, 3);
    assert!(!client.channel.tx_commit().await.unwrap());
    let refused = resume(&mut client).await;
    assert_matches!(refused, Err(Refusal::CommitTimedOut { .. }));
    assert_eq!((length(&broker, "small"), length(&broker, "free")), (0, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_beyond_the_whole_capacity_is_admitted_when_a_client_polls() {
    let (_dir, broker) = start().await;
    let mut other = fill(&broker, "small", "quorum", 0).await;
    let mut client = transactional(&broker);
    publish(&mut client, "small", 0, 3);
    assert!(!client.channel.tx_commit().await.unwrap());
    assert_eq!(other.get("small").await, None);
    resume(&mut client).await.unwrap();
    assert_eq!(other.drain("small").await, numbers(0..3));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commits_wait_for_each_full_queue_and_keep_their_order() {
    let (_dir, broker) = start().await;
    fill(&broker, "a", "durable", 2).await;
    let mut other = fill(&broker, "b", "quorum", 2).await;
    other.declare("free", true, &[]).await;
    let mut client = transactional(&broker);
    publish(&mut client, "a", 2, 4);
    publish(&mut client, "b", 2, 1);
    publish(&mut client, "free", 0, 1);
    assert!(!client.channel.tx_commit().await.unwrap());
    publish(&mut client, "free", 9, 1);
    client.channel.tx_rollback().unwrap();
    publish(&mut client, "free", 1, 1);
    assert!(!client.channel.tx_commit().await.unwrap());
    assert_eq!(flow_of(&broker, "a").parked_messages, 4);

    assert_eq!(other.drain("a").await, numbers(0..2));
    resume(&mut client).await.unwrap();
    assert_eq!(flow_of(&broker, "b").parked_messages, 1);
    assert_eq!((length(&broker, "a"), length(&broker, "free")), (0, 0));

    assert_eq!(other.drain("b").await, numbers(0..2));
    resume(&mut client).await.unwrap();
    assert_eq!(client.take_sent(2).await, [Sent::CommitOk, Sent::CommitOk]);
    // More than the capacity, because the transaction could never fit.
    assert_eq!(other.drain("a").await, numbers(2..6));
    assert_eq!(other.drain("b").await, ["2"]);
    assert_eq!(other.drain("free").await, numbers(0..2));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiting_commit_ends_with_its_channel_and_outlives_its_queue() {
    let (_dir, broker) = start().await;
    let mut other = fill(&broker, "full", "durable", 2).await;
    other.declare("free", true, &[]).await;
    let [mut closing, mut staying] = [transactional(&broker), transactional(&broker)];
    for (number, client) in [&mut closing, &mut staying].into_iter().enumerate() {
        publish(client, "full", 2, 1);
        publish(client, "free", number, 1);
        assert!(!client.channel.tx_commit().await.unwrap());
    }
    closing.channel.close().await;
    assert_eq!(flow_of(&broker, "full").parked_messages, 1);
    let why = broker_core::metadata::QueueDeleteReason::Expired;
    let full = id_of(&broker, "full");
    broker.remove_queue(full, why).await.unwrap();
    resume(&mut staying).await.unwrap();
    let returned = Sent::Return { body: "2".into() };
    assert_eq!(staying.take_sent(2).await, [returned, Sent::CommitOk]);
    assert_eq!(other.drain("free").await, ["1"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_does_not_wait_for_the_capacity_that_its_own_acks_free() {
    let (_dir, broker) = start().await;
    let mut other = fill(&broker, "q", "durable", 2).await;
    let mut client = transactional(&broker);
    let got = client.channel.get("q".into(), false).await;
    let tag = got.unwrap().unwrap().delivery_tag;
    client.channel.ack(tag, false).unwrap();
    publish(&mut client, "q", 2, 1);
    assert!(client.channel.tx_commit().await.unwrap());
    assert_eq!(other.drain("q").await, numbers(1..3));
}

/// Commits the ack of the message in `source`, with far more publishes than fit into the memory of
/// their queue. That refuses what exceeds `max_length`.
async fn commit_beyond_memory(broker: &Broker, max_length: i32) -> (Client, Result<(), Refusal>) {
    let mut client = transactional(broker);
    let limits = [
        ("x-memory-limit", Value::from(100_000)),
        ("x-max-length", Value::from(max_length)),
        ("x-overflow", Value::from("reject-publish")),
    ];
    client.declare("target", true, &limits).await;
    let got = client.channel.get("source".into(), false).await;
    let tag = got.unwrap().unwrap().delivery_tag;
    client.channel.ack(tag, false).unwrap();
    for _ in 0..50 {
        client.publish("", "target", &"x".repeat(60_000));
    }
    let result = match client.channel.tx_commit().await {
        Ok(false) => resume(&mut client).await,
        answered => answered.map(drop),
    };
    (client, result)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_acks_of_a_commit_wait_for_its_messages_that_wait_for_memory() {
    let (_dir, broker) = start().await;
    fill(&broker, "source", "quorum", 1).await;
    let (client, result) = commit_beyond_memory(&broker, 50).await;
    assert_eq!(result, Ok(()));
    assert_eq!(client.take_sent(1).await, [Sent::CommitOk]);
    assert_eq!(
        ["source", "target"].map(|queue| length(&broker, queue)),
        [0, 50]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_that_is_refused_after_waiting_for_memory_cancels_the_acks() {
    let (_dir, broker) = start().await;
    let mut observer = fill(&broker, "source", "quorum", 1).await;
    let (client, result) = commit_beyond_memory(&broker, 49).await;
    assert_eq!(result, Err(Refusal::PartialTransaction));
    client.channel.close().await;
    assert_eq!(observer.drain("source").await, ["0"]);
}
