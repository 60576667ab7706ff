//! The Raft and stream metrics that RabbitMQ's Grafana dashboards and alerts read.

use std::time::{Duration, Instant};

use broker::Consume;
use broker_core::{ConsumerTag, QueueName};
use serde_json::json;

use crate::support::TestServer;

/// Declares the queue `q` with this type, and publishes `count` messages to it.
async fn fill(server: &TestServer, kind: &str, count: usize) {
    let admin = server.admin();
    let queue = json!({"durable": true, "arguments": {"x-queue-type": kind}});
    assert!(admin.put("/api/queues/%2F/q", queue).await.status < 300);
    for _ in 0..count {
        admin.publish("q", "x").await;
    }
}

/// Returns the labels and the value of a family's only sample.
async fn sample(server: &TestServer, path: &str, family: &str) -> (String, f64) {
    let text = server.scraper().get(path).await.expect_status(200).text;
    let samples: Vec<&str> = text
        .lines()
        .filter_map(|line| line.strip_prefix(family))
        .filter(|rest| rest.starts_with(['{', ' ']))
        .collect();
    assert_eq!(samples.len(), 1, "{family} in {text}");
    let (labels, value) = samples[0].rsplit_once(' ').expect("a value");
    (labels.to_owned(), value.parse().expect("a number"))
}

#[tokio::test]
async fn the_quorum_queue_dashboard_finds_its_families_with_labels_that_match() {
    let server = TestServer::start().await;
    fill(&server, "quorum", 1).await;
    for (path, label) in [("/metrics", "group="), ("/metrics/per-object", "queue=")] {
        // The panels subtract one family from another, which needs equal labels.
        let (labels, _) = sample(&server, path, "rabbitmq_raft_last_written_index").await;
        assert!(labels.contains(label), "{labels}");
        for name in [
            "commit_index",
            "snapshot_index",
            "term",
            "commit_latency_seconds",
        ] {
            let family = format!("rabbitmq_raft_{name}");
            assert_eq!(sample(&server, path, &family).await.0, labels, "{family}");
        }
        // Every panel is joined with the node's identity.
        let (identity, _) = sample(&server, path, "rabbitmq_identity_info").await;
        for label in ["rabbitmq_cluster=", "rabbitmq_node=", "rabbitmq_endpoint="] {
            assert!(identity.contains(label), "{identity}");
        }
    }
    let committed = "rabbitmq_raft_commit_index";
    let (_, before) = sample(&server, "/metrics", committed).await;
    fill(&server, "quorum", 3).await;
    let (_, after) = sample(&server, "/metrics", committed).await;
    assert!(after > before, "{before} and {after}");
}

#[tokio::test]
async fn a_stream_reports_its_segments_and_the_lag_of_its_consumers() {
    const LAG: &str = "rabbitmq_stream_consumer_max_offset_lag";
    let server = TestServer::start().await;
    fill(&server, "stream", 5).await;
    for path in ["/metrics", "/metrics/per-object"] {
        let ours = sample(&server, path, "sluicemq_stream_segments").await;
        assert_eq!(
            sample(&server, path, "rabbitmq_stream_segments").await,
            ours
        );
    }
    assert_eq!(sample(&server, "/metrics", LAG).await.1, 0.0);

    let session = server.connect(40_001);
    let mut channel = session.open_channel(1).expect("a channel");
    channel.qos(0, 2).expect("a prefetch");
    let consume = Consume {
        queue: QueueName::new("q"),
        consumer_tag: ConsumerTag::new("reader"),
        no_ack: false,
        exclusive: false,
        arguments: [("x-stream-offset", amqp::Value::from("first"))]
            .into_iter()
            .collect(),
    };
    let tag = channel.consume(consume).await.expect("a consumer");
    channel.start_consumer(&tag);
    let deadline = Instant::now() + Duration::from_secs(30);
    while sample(&server, "/metrics", LAG).await.1 != 3.0 {
        assert!(
            Instant::now() < deadline,
            "the consumer has not read two of five messages"
        );
    }
    let path = "/metrics/detailed?family=stream_consumer_metrics";
    let family = "rabbitmq_detailed_stream_consumer_max_offset_lag";
    let labels = r#"{vhost="/",queue="q"}"#.to_owned();
    assert_eq!(sample(&server, path, family).await, (labels, 3.0));
}
