//! Counts of delayed messages, of messages in memory and of open transactions; authors of exchanges.

use broker_core::QueueName;
use serde_json::{Value, json};

use crate::support::{Http, NODE, TestServer};

async fn publish(http: &Http, exchange: &str, properties: Value) {
    let message = json!({
        "properties": properties, "routing_key": "q",
        "payload": "0123456789", "payload_encoding": "string",
    });
    let path = format!("/api/exchanges/%2F/{exchange}/publish");
    http.expect_post(200, &path, message).await;
}

async fn queue_with_three_messages(http: &Http) {
    http.declare_plain("q").await;
    for _ in 0..3 {
        publish(http, "amq.default", json!({})).await;
    }
}

async fn expect_samples(server: &TestServer, path: &str, samples: &[&str]) {
    let text = server.scraper().get(path).await.expect_status(200).text;
    for sample in samples {
        assert!(
            text.lines().any(|line| line == *sample),
            "no {sample} in {text}"
        );
    }
}

#[tokio::test]
async fn a_delayed_exchange_counts_the_messages_that_it_holds() {
    let server = TestServer::start().await;
    let admin = server.admin();
    for (name, durable) in [("durable", true), ("transient", false)] {
        let path = format!("/api/exchanges/%2F/{name}");
        let exchange = json!({
            "type": "x-delayed-message", "durable": durable,
            "arguments": {"x-delayed-type": "direct"},
        });
        admin.create(&path, exchange).await;
        assert_eq!(admin.get(&path).await.json()["messages_delayed"], 0);
        for _ in 0..2 {
            publish(&admin, name, json!({"headers": {"x-delay": 600_000}})).await;
        }
        assert_eq!(admin.get(&path).await.json()["messages_delayed"], 2);
        let waiting = admin.get(&format!("{path}/delayed?offset=1")).await.json();
        assert_eq!(waiting.as_array().map(Vec::len), Some(1), "{waiting}");
        assert_eq!(waiting[0]["message"]["payload"], "0123456789");
        assert!(waiting[0]["delayed_until"].is_u64(), "{waiting}");
    }
    let direct = admin.get("/api/exchanges/%2F/amq.direct/delayed").await;
    direct.expect_status(400);
    let writer = server.add_user("writer", "management").await;
    let no_read = json!({"configure": ".*", "write": ".*", "read": "^$"});
    admin.update("/api/permissions/%2F/writer", no_read).await;
    let refused = writer.get("/api/exchanges/%2F/durable/delayed").await;
    refused.expect_status(401);
    for exchange in admin
        .list("/api/exchanges")
        .await
        .as_array()
        .expect("a list")
    {
        let expected = (exchange["type"] == "x-delayed-message").then(|| json!(2));
        assert_eq!(exchange.get("messages_delayed"), expected.as_ref());
    }
    let overview = admin.get("/api/overview").await.json();
    let types = overview["exchange_types"].as_array().expect("a list");
    assert!(types.iter().any(|kind| kind["name"] == "x-delayed-message"));
    expect_samples(
        &server,
        "/metrics",
        &["sluicemq_exchange_messages_delayed 4"],
    )
    .await;
    let one = r#"sluicemq_exchange_messages_delayed{vhost="/",exchange="durable"} 2"#;
    expect_samples(&server, "/metrics/per-object", &[one]).await;
}

#[tokio::test]
async fn the_memory_tree_leads_to_the_vhost_and_the_queue() {
    let server = TestServer::start().await;
    let admin = server.admin();
    queue_with_three_messages(&admin).await;
    let path = format!("/api/nodes/{NODE}/memory/tree");
    let shown = admin.get_json(&path).await;
    let mut part = &shown["tree"];
    for name in ["messages", "producers", "queues", "/"] {
        part = &part["children"][0];
        assert_eq!(part["name"], name, "{shown}");
    }
    assert_eq!(shown["largest_queues"][0]["name"], "q");
    assert!(shown["largest_queues"][0]["bytes"].as_u64() >= Some(30));
    let user = server.add_user("plain", "management").await;
    let disk = format!("/api/nodes/{NODE}/disk");
    for path in [path.as_str(), disk.as_str(), "/api/cluster/groups"] {
        admin.expect_get(200, path).await;
        user.expect_get(401, path).await;
    }
    let unknown = admin.get("/api/nodes/nobody/memory/tree").await;
    unknown.expect_status(404);
}

#[tokio::test]
async fn ready_and_unacknowledged_messages_count_as_in_memory() {
    let server = TestServer::start().await;
    let admin = server.admin();
    queue_with_three_messages(&admin).await;
    let session = server.connect(40_001);
    let mut channel = session.open_channel(1).expect("a channel");
    let got = channel.get(QueueName::new("q"), false).await;
    got.expect("a queue").expect("a message");
    let queue = admin.get("/api/queues/%2F/q").await.json();
    for (field, count) in [
        ("messages_ram", 3),
        ("messages_ready_ram", 2),
        ("messages_unacknowledged_ram", 1),
        ("message_bytes_ram", 30),
    ] {
        assert_eq!(queue[field], count, "{field}");
    }
    let samples = [
        "rabbitmq_queue_messages_ram 3",
        "rabbitmq_queue_messages_ready_ram 2",
        "rabbitmq_queue_messages_unacked_ram 1",
        "rabbitmq_queue_messages_ram_bytes 30",
    ];
    expect_samples(&server, "/metrics", &samples).await;
}

#[tokio::test]
async fn acks_are_uncommitted_until_their_transaction_ends() {
    let server = TestServer::start().await;
    let admin = server.admin();
    queue_with_three_messages(&admin).await;
    let session = server.connect(40_001);
    let mut channel = session.open_channel(1).expect("a channel");
    channel.tx_select().expect("a transaction");
    for _ in 0..2 {
        let got = channel.get(QueueName::new("q"), false).await;
        got.expect("a queue").expect("a message");
    }
    for commits in [false, true] {
        channel.ack(2, true).expect("two deliveries");
        let listed = admin.list("/api/channels").await;
        assert_eq!(listed[0]["acks_uncommitted"], 2);
        assert_eq!(listed[0]["messages_uncommitted"], 0);
        expect_samples(
            &server,
            "/metrics",
            &["rabbitmq_channel_acks_uncommitted 2"],
        )
        .await;
        if commits {
            assert!(channel.tx_commit().await.expect("a commit"))
        } else {
            channel.tx_rollback().expect("a rollback")
        }
        assert_eq!(admin.list("/api/channels").await[0]["acks_uncommitted"], 0);
    }
}

#[tokio::test]
async fn an_exchange_names_the_user_who_declared_it_first() {
    let server = TestServer::start().await;
    let (admin, ann) = (server.admin(), server.add_user("ann", "management").await);
    for (http, status) in [(&ann, 201), (&admin, 204)] {
        let declared = http.put("/api/exchanges/%2F/x", json!({"type": "topic"}));
        declared.await.expect_status(status);
    }
    for (name, author) in [("x", "ann"), ("amq.topic", "rmq-internal")] {
        let exchange = admin.get(&format!("/api/exchanges/%2F/{name}")).await;
        assert_eq!(exchange.json()["user_who_performed_action"], author);
    }
}
