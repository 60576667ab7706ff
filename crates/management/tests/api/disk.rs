//! What takes room on the disk, over HTTP.

use serde_json::json;

use crate::support::TestServer;

const BODY_BYTES: u64 = 5_000;

#[tokio::test]
async fn the_disk_report_shows_the_usage_of_a_queue() {
    let server = TestServer::start().await;
    let admin = server.admin();
    for queue in ["full", "empty"] {
        let body = json!({"durable": true});
        let path = format!("/api/queues/%2F/{queue}");
        admin.create(&path, body).await;
    }
    let message = json!({
        "properties": {"delivery_mode": 2}, "routing_key": "full", "payload_encoding": "string",
        "payload": "x".repeat(BODY_BYTES as usize),
    });
    admin
        .expect_post(200, "/api/exchanges/%2F/amq.default/publish", message)
        .await;
    let of_queue = admin.get("/api/queues/%2F/full/disk").await.json();
    assert_eq!(
        (&of_queue["vhost"], &of_queue["queue"]),
        (&json!("/"), &json!("full"))
    );
    let taken = of_queue["journal_bytes"].as_u64().expect("a number");
    assert!((BODY_BYTES..2 * BODY_BYTES).contains(&taken), "{of_queue}");
    assert_eq!(of_queue["delayed_exchange"], false);
    assert_eq!(of_queue["pinned_by"], json!([]), "it is in no segment");

    let disk = admin.get("/api/disk").await.json();
    let listed = disk["queues"].as_array().expect("a list");
    assert_eq!(listed.len(), 1, "the empty queue takes no room: {disk}");
    for key in ["queue", "journal_bytes", "pinned_by"] {
        assert_eq!(listed[0][key], of_queue[key], "{key}");
    }
    assert!(disk["journal_bytes"].as_u64() > Some(BODY_BYTES), "{disk}");

    admin.expect_get(404, "/api/queues/%2F/nosuch/disk").await;
    let watcher = server.add_user("watcher", "monitoring").await;
    watcher.expect_get(200, "/api/disk").await;
    let app = server.add_user("app", "management").await;
    app.expect_get(401, "/api/disk").await;
}

#[tokio::test]
async fn a_delayed_exchange_is_marked_in_the_disk_report() {
    let server = TestServer::start().await;
    let admin = server.admin();
    let exchange = json!({
        "type": "x-delayed-message", "durable": true, "arguments": {"x-delayed-type": "direct"},
    });
    admin.create("/api/exchanges/%2F/later", exchange).await;
    let message = json!({
        "properties": {"delivery_mode": 2, "headers": {"x-delay": 600_000}},
        "routing_key": "q", "payload_encoding": "string", "payload": "x",
    });
    admin
        .expect_post(200, "/api/exchanges/%2F/later/publish", message)
        .await;
    let disk = admin.get("/api/disk").await.json();
    assert_eq!(disk["queues"][0]["queue"], "later", "{disk}");
    assert_eq!(disk["queues"][0]["delayed_exchange"], true);
}

#[tokio::test]
async fn a_queue_has_a_worst_case_from_its_timeout_and_delivery_limit() {
    let server = TestServer::start().await;
    let admin = server.admin();
    let arguments = json!({
        "x-queue-type": "quorum", "x-consumer-timeout": 600_000, "x-delivery-limit": 5,
    });
    let queue = json!({"durable": true, "arguments": arguments});
    admin.create("/api/queues/%2F/q", queue).await;
    admin.publish("q", &"x".repeat(BODY_BYTES as usize)).await;
    let disk = admin.get("/api/queues/%2F/q/disk").await.json();
    let figure = |key: &str| disk["forecast"][key].as_u64().expect("a number");
    assert_eq!(figure("worst_case_s"), 6 * 600);
    assert!(figure("incoming_bytes_per_s") > 0, "{disk}");
    // The stall is at least twelve times as long as the period in which the message arrived.
    assert!(figure("worst_case_bytes") > 12 * BODY_BYTES, "{disk}");
}
