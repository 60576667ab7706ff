//! What the disk limits count, and whom they hold.

use amqp::Value;
use broker::BrokerOptions;
use broker_core::flow::DiskLimit;
use test_kit::wait::until;

use super::{declare, flow_of};
use crate::client::{Client, id_of, open_with, quorum, start_with_client};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn usage_follows_the_live_messages_in_the_journal_and_in_segments() {
    let (_dir, broker, mut client) = start_with_client().await;
    client.declare("q", true, &[]).await;
    client.channel.confirm_select().unwrap();
    for _ in 0..10 {
        client.publish("", "q", &"p".repeat(1_000));
        client.publish_transient("", "q", &"t".repeat(5_000));
    }
    client.channel.end_turn();
    client.confirmed(20).await;
    let used = || {
        let usage = broker.usage();
        (usage.store.used_bytes, usage.temp.used_bytes)
    };
    let (store, temp) = used();
    assert!((10_000..12_000).contains(&store) && temp == 0, "{store}");

    broker.page_out(id_of(&broker, "q"), 0);
    until("all is on disk", || {
        flow_of(&broker, "q").paged_messages == 20
    })
    .await;
    let (store, temp) = used();
    assert!((10_000..12_000).contains(&store), "{store}");
    assert!((50_000..52_000).contains(&temp), "{temp}");
    let vhosts = broker.usage().vhosts;
    assert_eq!(vhosts["/"].disk.used_bytes, store + temp);

    assert_eq!(client.drain("q").await.len(), 20);
    assert_eq!(used(), (0, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn small_queues_are_held_too_once_they_have_added_a_tenth_of_the_limit() {
    let (_dir, broker, mut client) = start_with_client().await;
    client.declare("big", true, &quorum()).await;
    let to_disk = [("x-overflow", Value::from("flow-to-disk"))];
    client.declare("small", true, &to_disk).await;
    client.declare("transient", false, &[]).await;
    client.channel.confirm_select().unwrap();
    client.publish("", "big", &"x".repeat(100_000));
    client.channel.end_turn();
    client.confirmed(1).await;
    broker.set_disk_limits(Some(100_000), None);
    until("the limit is reached", || broker.usage().store.is_reached).await;
    let limit_of = |queue: &str| flow_of(&broker, queue).disk_limit;
    assert_eq!(limit_of("big"), Some(DiskLimit::Store));
    assert_eq!(limit_of("small"), None);

    client.publish("", "small", &"x".repeat(11_000));
    client.publish("", "transient", "x");
    client.channel.end_turn();
    client.confirmed(3).await;
    until("all durable queues are held", || {
        limit_of("small").is_some()
    })
    .await;
    assert_eq!(limit_of("transient"), None);

    assert_eq!(client.drain("big").await.len(), 1);
    until("no queue is held", || {
        limit_of("big").or(limit_of("small")).is_none()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_publisher_that_is_held_at_the_temporary_limit_is_blocked_and_not_refused() {
    let dir = tempfile::tempdir().unwrap();
    let mut options = BrokerOptions::new(dir.path());
    options.flow.temp_limit_bytes = Some(1);
    options.flow.bounds.memory_bytes = 100;
    let broker = open_with(options).await;
    let mut publisher = Client::connect(&broker);
    declare(&mut publisher, "q", "durable", 1, 0).await;
    publisher.channel.confirm_select().unwrap();
    for _ in 0..5 {
        publisher.publish("", "q", &"x".repeat(200));
    }
    publisher.channel.end_turn();
    publisher.confirmed(2).await;
    assert_eq!(flow_of(&broker, "q").parked_messages, 3);

    let mut consumer = Client::connect(&broker);
    consumer.consume("q", "c", true).await;
    publisher.confirmed(5).await;
}
