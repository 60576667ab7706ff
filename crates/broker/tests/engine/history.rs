//! The removal history of queues and exchanges, the main publishers, and the waiting times.

use amqp::{PropertiesBuilder, Value};
use broker::Broker;
use broker::admin::Removal;
use broker_core::policy_value::PolicyValue;
use broker_core::{QueueName, VhostName};
use test_kit::wait::until;

use crate::client::{Client, id_of, quorum, record, start_with_client};
use crate::quorum::set_policy;

const CLIENT: &str = "127.0.0.1:5672 -> 127.0.0.1:5672";

/// Publishes messages with the ids `m0`, `m1` and so on.
fn publish(client: &mut Client, key: &str, messages: usize) {
    for number in 0..messages {
        let properties = PropertiesBuilder::new()
            .message_id(format!("m{number}"))
            .build();
        client.publish_with("", key, "x", &properties);
    }
    client.channel.end_turn();
}

fn describe(removal: &Removal) -> String {
    let [id, client] =
        [&removal.message_id, &removal.client].map(|own| own.as_deref().unwrap_or("-"));
    format!(
        "{} {} {id} {client}",
        removal.messages,
        removal.cause.name()
    )
}

fn history(broker: &Broker) -> Vec<String> {
    let found = broker.queue_removals(id_of(broker, "q"));
    found.removals.iter().rev().map(describe).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rejection_names_its_client_and_an_ack_needs_the_policy_key() {
    let (_dir, broker, mut client) = start_with_client().await;
    client.declare("q", true, &quorum()).await;
    client.consume("q", "worker", false).await;
    publish(&mut client, "q", 3);
    client.take_sent(3).await;
    client.channel.ack(1, false).unwrap();
    client.channel.reject(2, false).unwrap();
    client.channel.end_turn();
    set_policy(&broker, &[("record-acks", PolicyValue::Bool(true))]).await;
    client.channel.ack(3, false).unwrap();
    client.channel.end_turn();
    assert_eq!(
        history(&broker),
        [
            format!("1 rejected m1 {CLIENT}"),
            format!("1 acked m2 {CLIENT}")
        ]
    );
    let view = broker.queue_view(&record(&broker, "q")).unwrap();
    assert_eq!(view.waits.messages.iter().sum::<u64>(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dropped_message_has_its_id_and_a_purge_is_one_entry() {
    let (_dir, broker, mut client) = start_with_client().await;
    client
        .declare("q", false, &[("x-max-length", Value::I32(999))])
        .await;
    publish(&mut client, "q", 1_000);
    client
        .channel
        .purge_queue(QueueName::new("q"))
        .await
        .unwrap();
    assert_eq!(history(&broker), ["1 maxlen m0 -", "999 purged - guest"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn publishes_and_unroutable_messages_are_known_after_their_client_has_gone() {
    let (_dir, broker, mut client) = start_with_client().await;
    client.declare("q", false, &[]).await;
    publish(&mut client, "typo", 100);
    publish(&mut client, "q", 5);
    client.session.close().await;
    let unroutable = || broker.exchange_removals(&VhostName::new("/"), "").removals;
    let publishers = || broker.main_publishers(id_of(&broker, "q")).publishers;
    // The node's ticker may be recording them just now.
    until("the publisher is known", || !publishers().is_empty()).await;
    assert_eq!(
        unroutable().iter().map(|own| own.messages).sum::<u64>(),
        100
    );
    let first = unroutable().pop().unwrap();
    assert_eq!(
        describe(&first),
        format!("1 unroutable_returned m0 {CLIENT}")
    );
    assert_eq!(first.routing_key.as_deref(), Some("typo"));
    let main = publishers().remove(0);
    assert_eq!(
        (&*main.user, &*main.client, main.messages),
        ("guest", "127.0.0.1", 5)
    );
}
