//! Nothing is held for ever: what waits too long, or finds no room to wait, is refused.

use std::assert_matches;
use std::time::Duration;

use broker::{BrokerOptions, Signal};
use broker_core::Refusal;
use test_kit::wait::until;

use super::{declare, flow_of, numbers, publish};
use crate::client::{Client, Sent, id_of, open_with};

pub(super) fn impatient(dir: &std::path::Path) -> BrokerOptions {
    let mut options = BrokerOptions::new(dir);
    options.flow.hold_timeout_ms = 100;
    options.flow.bounds.grace_ms = 0;
    options
}

fn cramped(dir: &std::path::Path) -> BrokerOptions {
    let mut options = BrokerOptions::new(dir);
    options.flow.bounds.memory_bytes = 100;
    options.flow.bounds.spill_bytes = 200;
    options.flow.bounds.grace_ms = 0;
    options
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_hold_timeout_nacks_publishes_until_the_queue_has_capacity() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open_with(impatient(dir.path())).await;
    let mut client = Client::connect(&broker);
    declare(&mut client, "q", "durable", 1, 0).await;
    client.channel.confirm_select().unwrap();
    publish(&mut client, "q", 0, 2);
    client.confirmed(2).await;
    publish(&mut client, "q", 2, 2);
    let nack = |tag, multiple| Sent::Nack { tag, multiple };
    assert_eq!(client.take_sent(1).await, [nack(4, true)]);
    assert_eq!(broker.flow_counts().timed_out, 2);
    client.publish("", "q", "4");
    client.channel.end_turn();
    assert_eq!(
        client.take_sent(2).await,
        [Sent::ReturnFull { queue: "q".into() }, nack(5, false)]
    );
    assert_eq!(client.drain("q").await, numbers(0..2));
    until("the channel is let go", || {
        broker.held_channels().is_empty()
    })
    .await;
    publish(&mut client, "q", 5, 1);
    let ack = Sent::Ack {
        tag: 6,
        multiple: false,
    };
    assert_eq!(client.take_sent(1).await, [ack]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plain_publisher_that_waits_too_long_loses_its_channel_and_nothing_else() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open_with(impatient(dir.path())).await;
    let mut client = Client::connect(&broker);
    declare(&mut client, "q", "durable", 1, 0).await;
    publish(&mut client, "q", 0, 4);
    let Signal::CloseChannel { number, refusal } = client.session.next_signal().await else {
        panic!("expected the channel to be closed");
    };
    assert_eq!(number, 1);
    assert!(matches!(refusal, Refusal::HeldTooLong { .. }), "{refusal}");
    assert_eq!(
        (refusal.code().number(), refusal.scope()),
        (406, broker_core::refusal::CloseScope::Channel)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_obedient_client_is_woken_and_its_next_message_gets_a_whole_timeout() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open_with(impatient(dir.path())).await;
    let mut client = Client::connect_as(&broker, "RabbitMQ", "Java");
    declare(&mut client, "q", "durable", 1, 0).await;
    client.channel.confirm_select().unwrap();
    publish(&mut client, "q", 0, 2);
    for active in [false, true] {
        let flow = Signal::Flow { channel: 1, active };
        assert_eq!(client.session.next_signal().await, flow);
    }
    client.confirmed(2).await;
    client.publish("", "q", "2");
    client.channel.end_turn();
    assert_matches!(client.take_sent(1).await[..], [Sent::Nack { tag: 3, .. }]);
    let counts = broker.flow_counts();
    assert_eq!((counts.timed_out, counts.not_parked), (1, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_publish_that_cannot_be_parked_is_nacked() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open_with(cramped(dir.path())).await;
    let mut client = Client::connect(&broker);
    declare(&mut client, "q", "durable", 1, 0).await;
    // A connection that consumes is always read. Its queue is another, so that this one stays full.
    client.declare("other", true, &[]).await;
    client.consume("other", "c", false).await;
    client.channel.confirm_select().unwrap();
    let body = "x".repeat(80);
    for _ in 0..6 {
        client.publish("", "q", &body);
    }
    client.channel.end_turn();
    let left = client.take_sent(4).await;
    let nacks = left.iter().filter(|left| matches!(left, Sent::Nack { .. }));
    assert_eq!(nacks.count(), 1, "{left:?}");
    // One waits in memory, two on disk.
    assert_eq!(flow_of(&broker, "q").parked_messages, 3);
    assert!(broker.parked_bytes().1 > 0);
    assert!(broker.flow_counts().not_parked >= 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_parked_on_disk_are_enqueued_intact() {
    let dir = tempfile::tempdir().unwrap();
    let mut options = cramped(dir.path());
    options.flow.bounds.spill_bytes = 1 << 20;
    let broker = open_with(options).await;
    let mut client = Client::connect(&broker);
    declare(&mut client, "q", "durable", 1, 0).await;
    client.channel.confirm_select().unwrap();
    publish(&mut client, "q", 0, 100);
    assert!(broker.parked_bytes().1 > 0);
    let mut got = client.drain("q").await;
    while got.len() < 100 {
        got.extend(client.drain("q").await);
    }
    assert_eq!(got, numbers(0..100));
    client.confirmed(100).await;
    assert_eq!(broker.parked_bytes(), (0, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_alarm_blocks_for_as_long_as_it_lasts() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open_with(impatient(dir.path())).await;
    let mut clock = Client::connect(&broker);
    declare(&mut clock, "full", "durable", 1, 0).await;
    clock.declare("q", true, &[]).await;
    clock.channel.confirm_select().unwrap();
    publish(&mut clock, "full", 0, 2);
    clock.confirmed(2).await;
    broker.set_disk_free_limit(u64::MAX);
    assert!(broker.alarms().disk);
    let mut clients: Vec<Client> = (0..4).map(|_| Client::connect(&broker)).collect();
    for (place, client) in clients.iter_mut().enumerate() {
        let (confirms, consumes) = (place % 2 == 1, place >= 2);
        if confirms {
            client.channel.confirm_select().unwrap();
        }
        if consumes {
            client.declare(&format!("mine {place}"), true, &[]).await;
            client.consume(&format!("mine {place}"), "c", false).await;
        }
        publish(client, "q", place, 1);
    }
    // Not even a message for a full queue times out, because the alarm may stop its workers.
    publish(&mut clock, "full", 2, 1);
    let timed_out = tokio::time::timeout(Duration::from_millis(600), clock.take_sent(1));
    assert!(timed_out.await.is_err());
    assert_eq!(flow_of(&broker, "q").parked_messages, 4);
    broker.set_disk_free_limit(0);
    until("all of them are in", || {
        let counts = broker.queue_counts(id_of(&broker, "q")).unwrap();
        counts.messages() == 4
    })
    .await;
    assert_matches!(clock.take_sent(1).await[0], Sent::Nack { tag: 3, .. });
    assert_eq!(broker.flow_counts().timed_out, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cycle_of_two_full_queues_ends_by_itself() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open_with(impatient(dir.path())).await;
    let mut services = [Client::connect(&broker), Client::connect(&broker)];
    for queue in ["a", "b"] {
        declare(&mut services[0], queue, "durable", 2, 1).await;
        let mut feeder = Client::connect(&broker);
        feeder.channel.confirm_select().unwrap();
        publish(&mut feeder, queue, 0, 3);
        feeder.confirmed(3).await;
    }
    // Each moves a message from its queue to the other's, and acks when that is confirmed.
    for (service, [from, to]) in services.iter_mut().zip([["a", "b"], ["b", "a"]]) {
        service.channel.confirm_select().unwrap();
        let (body, _) = {
            let got = service.channel.get(from.into(), false).await.unwrap();
            (got.unwrap().delivery_tag, ())
        };
        assert_eq!(body, 1);
        publish(service, to, 9, 1);
    }
    for service in &mut services {
        let nack = Sent::Nack {
            tag: 1,
            multiple: false,
        };
        assert_eq!(service.take_sent(1).await, [nack]);
        // The delivery is dropped; its queue has room.
        service.channel.nack(1, false, false).unwrap();
        service.channel.end_turn();
    }
    for queue in ["a", "b"] {
        until("the queues are below their capacities", || {
            broker
                .queue_counts(id_of(&broker, queue))
                .unwrap()
                .messages()
                == 2
        })
        .await;
    }
}
