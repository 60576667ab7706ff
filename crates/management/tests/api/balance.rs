//! What became of messages: the balance of a queue, unrequested drops, and the default dead-letter
//! queue.

use serde_json::{Value, json};

use crate::problems::expect_problems;
use crate::support::{Http, TestServer};

const DEFAULT_QUEUE: &str = broker_core::dead_letter::DEFAULT_DEAD_LETTER_QUEUE;

async fn take(admin: &Http, queue: &str, ackmode: &str) {
    let request = json!({"count": 1, "ackmode": ackmode, "encoding": "auto"});
    let path = format!("/api/queues/%2F/{queue}/get");
    let taken = admin.post_json(&path, request).await;
    assert_eq!(taken[0]["payload"], "x");
}

/// Rejects one message in a new queue `work`, whose dead-letter exchange does not exist.
/// A classic one is auto-delete, and so drops its dead letter.
async fn reject_without_target(admin: &Http, kind: &str) {
    let arguments = json!({"x-queue-type": kind, "x-dead-letter-exchange": "nowhere"});
    let queue = json!({"durable": true, "auto_delete": kind == "classic", "arguments": arguments});
    admin.create("/api/queues/%2F/work", queue).await;
    admin.publish("work", "x").await;
    take(admin, "work", "reject_requeue_false").await;
}

async fn expect_waiting_dead_letter(admin: &Http) -> Value {
    let waiting = json!([["warning", "dead-letters-waiting", DEFAULT_QUEUE]]);
    expect_problems(admin, "", waiting).await["items"][0].take()
}

#[tokio::test]
async fn the_balance_is_in_the_queue_its_diagnosis_and_the_metrics() {
    let server = TestServer::start().await;
    let admin = server.admin();
    let arguments = json!({"x-max-length": 2, "x-overflow": "drop-head"});
    admin.declare("q", arguments).await;
    let unused = admin.get("/api/queues/%2F/q").await.json();
    let nothing = json!({"entered": 0, "present": 0, "removed": {}});
    assert_eq!(unused["message_balance"], nothing);
    for _ in 0..3 {
        admin.publish("q", "x").await;
    }
    take(&admin, "q", "reject_requeue_false").await;

    let balance = json!({"entered": 3, "present": 1, "removed": {"maxlen": 1, "rejected": 1}});
    let listed = admin.get("/api/queues").await.json();
    assert_eq!(listed[0]["message_balance"], balance);
    let queue = admin.get("/api/queues/%2F/q").await.json();
    assert_eq!(queue["message_balance"], balance);
    let why = admin.get("/api/queues/%2F/q/why").await.json();
    assert_eq!(why["message_balance"], balance);
    assert_eq!(why["wait_times"]["messages"], 1);
    assert!(why["counted_since_ms"].is_u64(), "{why}");
    let meaning = json!({"text": "dropped at the length limit", "unrequested": false});
    assert_eq!(why["removal_reasons"]["maxlen"], meaning);
    let totals = "/api/queues?disable_stats=true&enable_queue_totals=true";
    let totals = admin.get(totals).await.json();
    assert!(totals[0].get("message_balance").is_none(), "{totals}");
    expect_problems(&admin, "", json!([])).await;

    let scraper = server.scraper();
    for path in [
        "/metrics/per-object",
        "/metrics/detailed?family=queue_balance_metrics",
    ] {
        let metrics = scraper.get(path).await.text;
        for sample in [
            r#"sluicemq_queue_messages_entered_total{vhost="/",queue="q"} 3"#,
            r#"sluicemq_queue_messages_removed_total{vhost="/",queue="q",reason="maxlen"} 1"#,
        ] {
            assert!(metrics.lines().any(|line| line == sample), "{sample}");
        }
    }
    admin.remove("/api/queues/%2F/q").await;
    let metrics = scraper.get("/metrics").await.text;
    for sample in [
        r#"sluicemq_messages_removed_total{reason="maxlen"} 1"#,
        r#"sluicemq_messages_removed_total{reason="acked"} 0"#,
        "sluicemq_queue_wait_seconds_count 1",
    ] {
        assert!(metrics.lines().any(|line| line == sample), "{sample}");
    }
}

#[tokio::test]
async fn an_unrequested_drop_is_a_problem_that_outlasts_its_queue() {
    let server = TestServer::start().await;
    let admin = server.admin();
    reject_without_target(&admin, "classic").await;
    let dropped = json!([["critical", "messages-dropped", "work"]]);
    let list = expect_problems(&admin, "?queue=work", dropped.clone()).await;
    let problem = &list["items"][0];
    let summary = "queue 'work' in vhost '/' has dropped 1 message";
    assert_eq!(problem["summary"], summary);
    assert_eq!(problem["count"], 1);
    let cause = problem["cause"].as_str().expect("a cause");
    assert!(cause.contains("(dead_letter_unroutable)"), "{cause}");
    let next = "declare exchange 'nowhere' and bind a queue to it";
    assert_eq!(problem["next"], next);
    let queues = admin.get("/api/queues").await.json();
    assert_eq!(queues[0]["problems"], json!(["messages-dropped"]));
    let why = admin.get("/api/queues/%2F/work/why").await.json();
    let meaning = &why["removal_reasons"]["dead_letter_unroutable"];
    assert_eq!(meaning["unrequested"], true);
    let ready = server.scraper().get("/healthz/ready").await;
    ready.expect_status(200);
    let alarms = admin.get("/api/health/checks/alarms").await;
    alarms.expect_status(200);

    admin.remove("/api/queues/%2F/work").await;
    let user = server.add_user("ann", "management").await;
    expect_problems(&user, "", dropped).await;
    expect_problems(&user, "?queue=other", json!([])).await;
    admin.remove("/api/permissions/%2F/ann").await;
    expect_problems(&user, "", json!([])).await;
}

#[tokio::test]
async fn the_default_dead_letter_queue_is_a_problem_until_it_is_redriven() {
    assert_eq!(management_api::DEFAULT_DEAD_LETTER_QUEUE, DEFAULT_QUEUE);
    let server = TestServer::start().await;
    let admin = server.admin();
    reject_without_target(&admin, "quorum").await;
    let problem = expect_waiting_dead_letter(&admin).await;
    assert_eq!(problem["count"], 1);
    let command = "sluicectl redrive --dry-run 'sluicemq.dead-letters' --vhost '/'";
    assert_eq!(problem["command"], command);
    let path = format!("/api/queues/%2F/{DEFAULT_QUEUE}");
    let why = admin.get(&format!("{path}/why")).await.json();
    let next = why["next"].as_str().expect("a next step");
    assert!(next.contains(command), "{next}");

    let report = admin.post(&format!("{path}/redrive"), json!({})).await;
    assert_eq!(report.expect_status(200).json()["moved"], 1);
    expect_problems(&admin, "", json!([])).await;
    take(&admin, "work", "ack_requeue_false").await;
}

#[tokio::test]
async fn the_default_dead_letter_queue_is_exported_only_for_a_binding_and_stays_what_it_is() {
    let server = TestServer::start().await;
    let admin = server.admin();
    reject_without_target(&admin, "quorum").await;
    expect_waiting_dead_letter(&admin).await;
    for path in ["/api/definitions", "/api/definitions/%2F"] {
        let queues = admin.get(path).await.json()["queues"].take();
        assert_eq!(queues.as_array().map(Vec::len), Some(1), "{queues}");
        assert_eq!(queues[0]["name"], "work");
    }

    admin
        .update("/api/vhost-limits/%2F/max-queues", json!({"value": 1}))
        .await;
    let binding = format!("/api/bindings/%2F/e/amq.fanout/q/{DEFAULT_QUEUE}");
    admin.expect_post(201, &binding, json!({})).await;
    let exported = admin.get("/api/definitions/%2F").await.json();
    for queue in ["work", DEFAULT_QUEUE] {
        admin.remove(&format!("/api/queues/%2F/{queue}")).await;
    }
    admin
        .expect_post(204, "/api/definitions/%2F", exported)
        .await;
    let queue = admin.get(&format!("/api/queues/%2F/{DEFAULT_QUEUE}")).await;
    assert_eq!(queue.json()["delivery_limit"], "unlimited");
    let bindings = admin.get(&binding).await.json();
    assert_eq!(bindings.as_array().map(Vec::len), Some(1), "{bindings}");
}
