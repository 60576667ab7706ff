//! One filter selects the same messages for a peek, a move and a discard.

use serde_json::{Value, json};

use crate::support::{Http, TestServer};

const QUEUE: &str = "/api/queues/%2F/q";

async fn publish(admin: &Http, headers: Value) {
    let message = json!({
        "properties": {"headers": headers}, "routing_key": "q", "payload": "m",
        "payload_encoding": "string",
    });
    let path = "/api/exchanges/%2F/amq.default/publish";
    admin.expect_post(200, path, message).await;
}

/// Checks how many messages each route selects by one condition.
async fn expect_selected(admin: &Http, name: &str, value: &str, expected: usize) {
    let path = format!("{QUEUE}/peek?{name}={value}");
    let listed = admin.get_json(&path).await;
    assert_eq!(listed.as_array().map(Vec::len), Some(expected), "{path}");
    let mut request = json!({"filter": {name: value}, "dry_run": true});
    let discard = format!("{QUEUE}/discard");
    let report = admin.post_json(&discard, request.clone()).await;
    assert_eq!(report["matched"], expected, "discard {request}");
    request["to"] = json!({"queue": "other"});
    let report = admin
        .post_json(&format!("{QUEUE}/move"), request.clone())
        .await;
    assert_eq!(report["matched"], expected, "move {request}");
}

#[tokio::test]
async fn a_state_and_an_exact_reason_select_the_same_messages_everywhere() {
    let server = TestServer::start().await;
    let admin = server.admin();
    admin.declare_plain("q").await;
    admin.declare_plain("other").await;
    publish(&admin, json!({})).await;
    for reason in ["late", "late", "later"] {
        publish(&admin, json!({"x-death-application-reason": reason})).await;
    }
    expect_selected(&admin, "application_reason", "late", 3).await;
    expect_selected(&admin, "exact_application_reason", "late", 2).await;
    expect_selected(&admin, "exact_application_reason", "", 1).await;
    expect_selected(&admin, "state", "ready", 4).await;
    expect_selected(&admin, "state", "delayed", 0).await;
    let unknown = json!({"filter": {"state": "waiting"}});
    admin
        .expect_post(400, &format!("{QUEUE}/discard"), unknown)
        .await;
}
