//! Streams over HTTP: their fields, browsing, and the actions that they refuse.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::support::{Http, TestServer};

const STREAM: &str = "/api/queues/%2F/s";

/// Declares the stream `s`, and publishes the bodies 0 to 4.
async fn fill(admin: &Http) {
    let body = json!({"durable": true, "arguments": {"x-queue-type": "stream"}});
    admin.create(STREAM, body).await;
    for number in 0..5 {
        admin.publish("s", &number.to_string()).await;
    }
}

async fn peek(admin: &Http, query: &str) -> Vec<Value> {
    let answer = admin.get(&format!("{STREAM}/peek?{query}")).await;
    let messages = answer.expect_status(200).json();
    messages.as_array().expect("a list").clone()
}

#[tokio::test]
async fn a_stream_is_browsed_from_an_offset_or_a_time() {
    let server = TestServer::start().await;
    let admin = server.admin();
    fill(&admin).await;
    for (query, offsets) in [
        ("count=2", json!([0, 1])),
        ("offset=3", json!([3, 4])),
        ("offset=last&count=2", json!([3, 4])),
        ("offset=1h&count=1", json!([0])),
        ("after=3", json!([4])),
        ("offset=9", json!([])),
        ("time=2001-01-01T00:00:00Z&count=1", json!([0])),
        ("time=2999-01-01T00:00:00Z", json!([])),
    ] {
        let found = peek(&admin, query).await;
        let entries: Value = found.iter().map(|one| one["entry"].clone()).collect();
        assert_eq!(entries, offsets, "{query}");
    }
    assert_eq!(peek(&admin, "offset=2").await[0]["message"]["payload"], "2");
    for query in ["offset=-1", "time=noon", "offset=1&time=5", "header=a%3Db"] {
        let refused = admin.get(&format!("{STREAM}/peek?{query}")).await;
        refused.expect_status(400);
    }
}

#[tokio::test]
async fn a_stream_shows_its_offsets_and_refuses_what_would_remove_messages() {
    let server = TestServer::start().await;
    let admin = server.admin();
    fill(&admin).await;
    let get = json!({"count": 1, "ackmode": "ack_requeue_true", "encoding": "auto"});
    let refused = admin.post(&format!("{STREAM}/get"), get).await;
    let reason = "540 basic.get not supported by stream queues queue 's' in vhost '/'";
    refused.expect_refusal(400, "bad_request", reason);
    let refused = admin.delete(&format!("{STREAM}/contents")).await;
    let reason = "queue.purge not supported by stream queues queue 's' in vhost '/'";
    refused.expect_refusal(400, "bad_request", reason);
    admin
        .expect_put(400, &format!("{STREAM}/pause"), json!({}))
        .await;
    admin
        .expect_post(400, &format!("{STREAM}/redrive"), json!({}))
        .await;

    let shown = admin.get(STREAM).await.json();
    let fields = ["type", "state", "messages", "first_offset", "next_offset"];
    assert_eq!(
        json!(fields.map(|field| &shown[field])),
        json!(["stream", "running", 5, 0, 5])
    );
    assert_eq!(shown["members"], json!([shown["leader"]]));
    let why = admin.get(&format!("{STREAM}/why")).await.json();
    assert_eq!(why["verdict"], "stream");
    for list in ["connections", "publishers/%2F", "consumers"] {
        let listed = admin.get(&format!("/api/stream/{list}")).await;
        assert_eq!(listed.expect_status(200).json(), json!([]));
    }
}

#[tokio::test]
async fn the_diagnosis_of_a_stream_names_the_limit_that_blocks_its_publishers() {
    let server = TestServer::start().await;
    let admin = server.admin();
    fill(&admin).await;
    server.broker.set_disk_limits(Some(1), None);
    let next = "see what uses the space with `sluicectl disk`; if it is this stream, set a policy \
                with a max-length-bytes below 90 % of storage.store_limit or a shorter max-age, or \
                raise the limit";
    let deadline = Instant::now() + Duration::from_secs(30);
    loop {
        let why = admin.get(&format!("{STREAM}/why")).await.json();
        let text = why["text"].as_str().expect("a text");
        if text.starts_with("storage.store_limit is reached") {
            assert_eq!(why["next"], next);
            break;
        }
        assert!(Instant::now() < deadline, "{why}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn a_new_max_age_of_zero_is_refused_in_a_policy_and_in_an_import() {
    let server = TestServer::start().await;
    let admin = server.admin();
    let policy =
        json!({"vhost": "/", "name": "p", "pattern": "s", "definition": {"max-age": "0s"}});
    admin
        .expect_put(400, "/api/policies/%2F/p", policy.clone())
        .await;
    admin
        .expect_post(400, "/api/definitions", json!({"policies": [policy]}))
        .await;
    admin.expect_get(404, "/api/policies/%2F/p").await;
}

#[tokio::test]
async fn a_stream_is_deleted_only_if_the_conditions_hold() {
    let server = TestServer::start().await;
    let admin = server.admin();
    fill(&admin).await;
    let (if_empty, if_unused) = (
        format!("{STREAM}?if-empty=true"),
        format!("{STREAM}?if-unused=true"),
    );
    admin.expect_delete(400, &if_empty).await;
    assert_eq!(peek(&admin, "count=9").await.len(), 5);
    admin.remove(&if_unused).await;
    let body = json!({"durable": true, "arguments": {"x-queue-type": "stream"}});
    admin.create(STREAM, body).await;
    admin.remove(&if_empty).await;
}
