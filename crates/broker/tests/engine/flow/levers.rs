//! Which lever is pulled for which client: flow, an unread socket, a notice.

use broker::{Broker, BrokerOptions, Signal};
use broker_core::flow::{ClientOverride, FlowPolicy, SignalMode, UserOverride};
use broker_core::{UserName, VhostName};
use test_kit::wait::until;

use super::{declare, flow_of, publish};
use crate::client::{Client, open_with, start, start_with_client};

fn small_park(dir: &std::path::Path) -> BrokerOptions {
    let mut options = BrokerOptions::new(dir);
    options.flow.bounds.memory_bytes = 200;
    options
}

fn blocked(reason: &str) -> Signal {
    Signal::Blocked(reason.into())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn channel_flow_pauses_and_resumes_a_client_that_supports_it() {
    let (_dir, broker) = start().await;
    let mut client = Client::connect_as(&broker, "RabbitMQ", "Java");
    declare(&mut client, "q", "durable", 1, 0).await;
    publish(&mut client, "q", 0, 2);
    let flow = |active| Signal::Flow { channel: 1, active };
    assert_eq!(client.session.next_signal().await, flow(false));
    assert!(broker.held_channels()[0].hold().unwrap().flow_sent);
    client.drain("q").await;
    assert_eq!(client.session.next_signal().await, flow(true));
    assert_eq!(broker.flow_counts().flow_frames, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_that_only_publishes_is_not_read_while_too_much_is_parked() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open_with(small_park(dir.path())).await;
    let mut client = Client::connect(&broker);
    declare(&mut client, "q", "durable", 1, 0).await;
    publish(&mut client, "q", 0, 5);
    assert!(!client.session.is_blocked(), "little is parked");
    publish(&mut client, "q", 5, 30);
    assert!(client.session.is_blocked());
    assert_eq!(client.session.next_signal().await, blocked("Queue q"));
    let mut other = Client::connect(&broker);
    let mut got = 0;
    while got < 35 {
        got += other.drain("q").await.len();
    }
    client.session.wait_until_unblocked().await;
    assert_eq!(client.session.next_signal().await, Signal::Unblocked);
    assert!(!client.session.is_blocked());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_that_consumes_is_always_read() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open_with(small_park(dir.path())).await;
    let mut client = Client::connect(&broker);
    declare(&mut client, "q", "durable", 1, 0).await;
    declare(&mut client, "other", "durable", 9, 0).await;
    publish(&mut client, "q", 0, 40);
    assert!(client.session.is_blocked());
    // It begins to consume: it is read from then on.
    client.consume("other", "c", false).await;
    client.session.wait_until_unblocked().await;
    assert!(!client.session.is_blocked());
    publish(&mut client, "q", 40, 10);
    assert!(!client.session.is_blocked());
    assert!(
        broker.parked_bytes().1 > 0,
        "what memory has no room for waits on disk"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consuming_lapin_client_never_gets_connection_blocked() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open_with(small_park(dir.path())).await;
    let mut client = Client::connect_as(&broker, "lapin", "rust");
    declare(&mut client, "q", "durable", 1, 0).await;
    client.consume("q", "c", false).await;
    publish(&mut client, "q", 0, 40);
    let view = broker.held_channels()[0].clone();
    assert!(!view.connection().is_blocked());
    assert!(broker.flow_counts().read_stops > 0);
    assert_eq!(broker.flow_counts().flow_frames, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_alarm_stops_publishers_and_its_end_lets_everything_in() {
    for kind in super::KINDS {
        let (_dir, broker, mut publisher) = start_with_client().await;
        let mut consumer = Client::connect(&broker);
        publisher.declare("q", kind != "transient", &[]).await;
        consumer.consume("q", "c", true).await;
        publisher.channel.confirm_select().unwrap();
        broker.set_memory_limit(Some(0));
        assert!(broker.alarms().memory && !broker.alarms().disk);
        assert!(!publisher.session.is_blocked(), "it has not published yet");
        publish(&mut publisher, "q", 0, 3);
        publish(&mut consumer, "q", 3, 3);
        assert_eq!(
            publisher.session.next_signal().await,
            blocked("low on memory")
        );
        assert_eq!(
            consumer.session.next_signal().await,
            blocked("low on memory")
        );
        assert!(publisher.session.is_blocked());
        assert!(!consumer.session.is_blocked(), "its acks must be heard");
        assert_eq!(flow_of(&broker, "q").parked_messages, 6, "{kind}");
        broker.set_disk_free_limit(u64::MAX);
        assert!(broker.alarms().disk);
        broker.set_memory_limit(None);
        assert!(publisher.session.is_blocked(), "one alarm still lasts");
        broker.set_disk_free_limit(0);
        assert_eq!(publisher.session.next_signal().await, Signal::Unblocked);
        publisher.session.wait_until_unblocked().await;
        publisher.confirmed(3).await;
        let got = super::bodies(&consumer.take_sent(6).await);
        assert_eq!(got.len(), 6, "{kind}: {got:?}");
        until("all are let go", || broker.held_channels().is_empty()).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_alarm_stops_a_publisher_whose_messages_have_no_route() {
    let (_dir, broker, mut publisher) = start_with_client().await;
    broker.set_memory_limit(Some(0));
    publish(&mut publisher, "nowhere", 0, 1);
    assert_eq!(
        publisher.session.next_signal().await,
        blocked("low on memory")
    );
    assert!(publisher.session.is_blocked());
    broker.set_memory_limit(None);
    assert_eq!(publisher.session.next_signal().await, Signal::Unblocked);
    publisher.session.wait_until_unblocked().await;
}

/// The built-in table does not know this library; the operator does.
fn knowing_ours() -> FlowPolicy {
    FlowPolicy {
        libraries: vec![ClientOverride {
            product: "ours".to_owned(),
            obeys_flow: Some(true),
            ..ClientOverride::default()
        }],
        ..FlowPolicy::default()
    }
}

/// Clients that are held by an overfull queue, each with one channel.
struct Held(Vec<Client>);

impl Held {
    /// Whether one more client of that library, held at its first publish, is asked to pause.
    async fn asks_one_more(&mut self, broker: &Broker) -> bool {
        let frames = broker.flow_counts().flow_frames;
        let mut client = Client::connect_as(broker, "ours", "any");
        publish(&mut client, "q", 0, 1);
        self.0.push(client);
        until("the channel is held", || {
            broker.held_channels().len() == self.0.len()
        })
        .await;
        broker.flow_counts().flow_frames > frames
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flow_overrides_apply_to_later_connections() {
    let dir = tempfile::tempdir().unwrap();
    let mut options = BrokerOptions::new(dir.path());
    options.flow_policy = knowing_ours();
    let broker = open_with(options).await;
    let mut filler = Client::connect(&broker);
    declare(&mut filler, "q", "durable", 1, 0).await;
    publish(&mut filler, "q", 0, 2);
    until("the queue is overfull", || {
        broker.held_channels().len() == 1
    })
    .await;
    let mut held = Held(vec![filler]);
    assert!(held.asks_one_more(&broker).await, "the table: it obeys");

    let mut levers = knowing_ours();
    levers.vhosts.insert(VhostName::new("/"), SignalMode::Never);
    broker.set_flow_policy(levers.clone());
    assert!(!held.asks_one_more(&broker).await, "the vhost's word");

    let user = |channel_flow| UserOverride {
        channel_flow: Some(channel_flow),
        ..UserOverride::default()
    };
    let guest = UserName::new("guest");
    levers.users.insert(guest.clone(), user(SignalMode::Auto));
    broker.set_flow_policy(levers.clone());
    assert!(held.asks_one_more(&broker).await, "the user's word");

    levers.users.insert(guest, user(SignalMode::Never));
    broker.set_flow_policy(levers);
    assert!(!held.asks_one_more(&broker).await, "the user's new word");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_connection_is_resumed_despite_later_flow_overrides() {
    let dir = tempfile::tempdir().unwrap();
    let mut options = BrokerOptions::new(dir.path());
    options.flow_policy = knowing_ours();
    let broker = open_with(options).await;
    let mut client = Client::connect_as(&broker, "ours", "any");
    declare(&mut client, "q", "durable", 1, 0).await;
    publish(&mut client, "q", 0, 2);
    let flow = |active| Signal::Flow { channel: 1, active };
    assert_eq!(client.session.next_signal().await, flow(false));
    broker.set_flow_policy(FlowPolicy {
        channel_flow: SignalMode::Never,
        ..FlowPolicy::default()
    });
    client.drain("q").await;
    assert_eq!(client.session.next_signal().await, flow(true));
}
