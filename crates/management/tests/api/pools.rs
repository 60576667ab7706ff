//! What the API shows about consumers and about clients that misuse their connections.

use broker::{Channel, Consume, Session};
use broker_core::{ConsumerTag, QueueName};
use serde_json::{Value, json};

use crate::support::TestServer;

/// Returns a broker whose queue `q` has this many messages.
async fn with_messages(count: usize) -> TestServer {
    let server = TestServer::start().await;
    let admin = server.admin();
    admin.declare_plain("q").await;
    for _ in 0..count {
        admin.publish("q", "x").await;
    }
    server
}

/// Opens a channel with a consumer of `q` whose prefetch is 1.
async fn consume(session: &Session, number: u16) -> Channel {
    let mut channel = session.open_channel(number).expect("a channel");
    channel.qos(0, 1).expect("a prefetch");
    let consume = Consume {
        queue: QueueName::new("q"),
        consumer_tag: ConsumerTag::new("worker"),
        no_ack: false,
        exclusive: false,
        arguments: amqp::Table::default(),
    };
    let tag = channel.consume(consume).await.expect("a consumer");
    channel.start_consumer(&tag);
    channel
}

/// Returns the kind, queue, client and consumer of each incident.
async fn incidents(server: &TestServer) -> Value {
    let listed = server.admin().get("/api/incidents").await.json();
    let rows = listed.as_array().expect("a list").iter();
    rows.map(|row| {
        json!([
            row["kind"],
            row["queue"],
            row["client"],
            row["consumer_tag"]
        ])
    })
    .collect()
}

async fn metric(server: &TestServer, path: &str, series: &str) -> f64 {
    let text = server.scraper().get(path).await.text;
    let mut samples = text.lines().filter_map(|line| line.rsplit_once(' '));
    let (_, value) = samples.find(|(name, _)| *name == series).expect(series);
    value.parse().expect("a number")
}

#[tokio::test]
async fn a_consumer_at_its_prefetch_is_blocked_only_while_messages_wait() {
    for (messages, status) in [(0, "up"), (1, "up"), (2, "blocked")] {
        let server = with_messages(messages).await;
        let session = server.connect(40_001);
        let _channel = consume(&session, 1).await;
        let consumer = server.admin().get("/api/consumers").await.json()[0].take();
        assert_eq!(consumer["activity_status"], status, "{messages}");
        assert_eq!(consumer["active"], true);
    }
}

#[tokio::test]
async fn a_consumer_shows_its_load_and_its_queue_the_time_at_prefetch() {
    let server = with_messages(2).await;
    let (admin, session) = (server.admin(), server.connect(40_001));
    let mut channel = consume(&session, 1).await;
    let consumer = admin.get("/api/consumers").await.json()[0].take();
    assert_eq!(consumer["client_name"], "test-app");
    assert_eq!(consumer["messages_unacknowledged"], 1);
    assert!(consumer["oldest_unacked_ms"].is_u64(), "{consumer}");
    assert!(consumer["ack_latency_ms"].is_null(), "{consumer}");
    loop {
        let queue = admin.get("/api/queues/%2F/q").await.json();
        assert_eq!(queue["at_prefetch"], true);
        if queue["at_prefetch_ms"].as_u64().expect("a time") > 0 {
            break;
        }
    }
    let limited = metric(&server, "/metrics", "sluicemq_queue_at_prefetch").await;
    assert_eq!(limited, 1.0);

    // The consumer is at its prefetch again, but no message is ready.
    channel.ack(1, false).expect("a delivery");
    channel.end_turn();
    let queue = admin.get("/api/queues/%2F/q").await.json();
    assert_eq!(queue["at_prefetch"], false);
    let latency = &queue["consumer_details"][0]["ack_latency_ms"];
    assert!(latency.as_u64().expect("a latency") > 0);
    let why = admin.get("/api/queues/%2F/q/why").await.json();
    assert_eq!(why["figures"]["at_prefetch_ms"], queue["at_prefetch_ms"]);
    assert_eq!(why["consumers"][0]["ack_latency_ms"], *latency);
    assert_eq!(why["consumers"][0]["client_name"], "test-app");

    let seconds = queue["at_prefetch_ms"].as_f64().expect("a time") / 1000.0;
    let name = "sluicemq_queue_at_prefetch_seconds_total";
    let series = format!(r#"{name}{{vhost="/",queue="q"}}"#);
    assert_eq!(
        metric(&server, "/metrics/per-object", &series).await,
        seconds
    );
    admin.remove("/api/queues/%2F/q").await;
    assert_eq!(metric(&server, "/metrics", name).await, seconds);
}

#[tokio::test]
async fn a_client_that_polls_in_a_loop_is_reported_once_unless_the_queue_is_paused() {
    let server = with_messages(0).await;
    let (admin, session) = (server.admin(), server.connect(40_001));
    let mut channel = session.open_channel(1).expect("a channel");
    let reported = json!([["empty-polling", "q", "test-app", null]]);
    for (path, wanted) in [
        ("/api/queues/%2F/q/pause", json!([])),
        ("/api/queues/%2F/q/resume", reported),
    ] {
        admin.update(path, json!({})).await;
        for _ in 0..3_000 {
            let got = channel.get(QueueName::new("q"), false).await;
            assert!(got.expect("a queue").is_none());
        }
        assert_eq!(incidents(&server).await, wanted, "{path}");
    }
}

#[tokio::test]
async fn a_client_that_connects_for_each_job_is_reported_once() {
    let server = TestServer::start().await;
    for port in 40_001..40_100 {
        server.connect(port).close().await;
    }
    let wanted = json!([["connection-churn", "", "test-app", null]]);
    assert_eq!(incidents(&server).await, wanted);
}

#[tokio::test]
async fn a_consumer_that_keeps_closing_with_unacked_messages_is_reported_but_a_stop_is_not() {
    let server = with_messages(3).await;
    let session = server.connect(40_001);
    let mut pool = Vec::new();
    for number in 1..=3 {
        pool.push(consume(&session, number).await);
    }
    for channel in pool {
        channel.close().await;
    }
    consume(&session, 1).await.close().await;
    assert_eq!(incidents(&server).await, json!([]));
    for _ in 0..2 {
        consume(&session, 1).await.close().await;
    }
    let wanted = json!([["closed-with-unacked", "q", "test-app", "worker"]]);
    assert_eq!(incidents(&server).await, wanted);
}

#[tokio::test]
async fn closes_by_the_broker_and_channels_with_consumers_are_not_held_against_a_client() {
    let server = with_messages(1).await;
    for port in 40_001..40_030 {
        let session = server.connect(port);
        let channel = consume(&session, 1).await;
        server
            .broker
            .close_connections(broker_core::Refusal::Shutdown);
        channel.close().await;
        session.close().await;
    }
    let session = server.connect(40_100);
    let mut channels = Vec::new();
    for number in 1..=1_001 {
        channels.push(consume(&session, number).await);
    }
    assert_eq!(incidents(&server).await, json!([]));
}
