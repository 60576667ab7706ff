//! What `move` and `redrive` do to a message, and what they say about one that stays.

use serde_json::{Value, json};

use crate::support::{Http, TestServer};

async fn publish(user: &Http, exchange: &str, key: &str, properties: Value) {
    let message = json!({
        "properties": properties, "routing_key": key, "payload": "m", "payload_encoding": "string",
    });
    let path = format!("/api/exchanges/%2F/{exchange}/publish");
    assert_eq!(user.post_json(&path, message).await["routed"], true);
}

async fn peek(admin: &Http, queue: &str) -> Vec<Value> {
    let rows = admin
        .get_json(&format!("/api/queues/%2F/{queue}/peek"))
        .await;
    rows.as_array().expect("an array").clone()
}

async fn move_to(admin: &Http, queue: &str, to: Value) -> Value {
    let path = format!("/api/queues/%2F/{queue}/move");
    admin.post_json(&path, json!({"to": to})).await
}

fn expect_refusal(report: &Value, text: &str) {
    assert_eq!(report["refused"], 1, "{report}");
    let reason = report["reasons"][0].as_str().expect("a reason");
    assert!(reason.contains(text), "{reason}");
}

#[tokio::test]
async fn a_message_enters_one_queue_with_its_route_and_its_user_id() {
    let server = TestServer::start().await;
    let (admin, ann) = (server.admin(), server.add_user("ann", "management").await);
    for queue in ["dead", "billing", "other"] {
        admin.declare_plain(queue).await;
    }
    let arguments = json!({"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"});
    admin.declare("mail", arguments).await;
    let binding = json!({"routing_key": "tenant"});
    admin
        .expect_post(201, "/api/bindings/%2F/e/amq.direct/q/mail", binding)
        .await;
    let properties = json!({"user_id": "ann", "headers": {"CC": ["billing"]}});
    publish(&ann, "amq.direct", "tenant", properties).await;
    let reject = json!({"count": 1, "ackmode": "reject_requeue_false", "encoding": "auto"});
    admin.post_json("/api/queues/%2F/mail/get", reject).await;
    admin.list("/api/queues/%2F/dead/peek").await;

    let report = admin
        .post_json("/api/queues/%2F/dead/redrive", json!({}))
        .await;
    assert_eq!(report["moved"], 1, "{report}");
    let report = move_to(&admin, "mail", json!({"queue": "other"})).await;
    assert_eq!(report["moved"], 1, "{report}");
    let rows = peek(&admin, "other").await;
    let message = &rows[0]["message"];
    assert_eq!(message["exchange"], "amq.direct");
    assert_eq!(message["routing_key"], "tenant");
    assert_eq!(message["properties"]["user_id"], "ann");
    assert_eq!(message["properties"]["headers"]["CC"], json!(["billing"]));
    assert!(peek(&admin, "billing").await.is_empty());
}

#[tokio::test]
async fn a_redrive_names_a_missing_permission_and_restores_no_route_that_a_publisher_claims() {
    let server = TestServer::start().await;
    let (admin, ann) = (server.admin(), server.add_user("ann", "management").await);
    admin.declare_plain("dead").await;
    admin.declare_plain("q").await;
    let death = json!({"queue": "q", "exchange": "amq.topic", "routing-keys": ["k"]});
    for _ in 0..2 {
        let properties = json!({"headers": {"x-death": [death]}});
        publish(&ann, "amq.default", "dead", properties).await;
    }
    let path = "/api/queues/%2F/dead/redrive";
    ann.post_json(path, json!({"limit": 1})).await;
    assert_eq!(peek(&admin, "q").await[0]["message"]["routing_key"], "q");

    let read_only = json!({"configure": "", "write": "", "read": ".*"});
    admin.update("/api/permissions/%2F/ann", read_only).await;
    expect_refusal(
        &ann.post_json(path, json!({})).await,
        "refused for user 'ann'",
    );
}

#[tokio::test]
async fn a_scheduled_message_keeps_its_time_whether_its_move_is_refused_or_succeeds() {
    let server = TestServer::start().await;
    let admin = server.admin();
    let no_space = json!({"x-max-length": 0, "x-overflow": "reject-publish"});
    admin.declare("full", no_space).await;
    admin.declare_plain("classic").await;
    admin
        .declare("quorum", json!({"x-queue-type": "quorum"}))
        .await;
    let headers = json!({"x-opt-delivery-time": 9_000_000_000_000_u64, "CC": ["nobody"]});
    publish(
        &admin,
        "amq.default",
        "classic",
        json!({"headers": headers}),
    )
    .await;
    let due = peek(&admin, "classic").await[0]["delayed_until"].clone();
    assert!(!due.is_null());

    for (from, to) in [("classic", "quorum"), ("quorum", "classic")] {
        for (refusing, reason) in [
            (json!({"queue": "full"}), "queue 'full' did not accept"),
            (json!({"exchange": "amq.direct"}), "to no queue"),
        ] {
            expect_refusal(&move_to(&admin, from, refusing).await, reason);
            assert_eq!(peek(&admin, from).await[0]["delayed_until"], due);
        }
        let report = move_to(&admin, from, json!({"queue": to})).await;
        assert_eq!(report["moved"], 1, "{report}");
        assert!(peek(&admin, from).await.is_empty());
        assert_eq!(peek(&admin, to).await[0]["delayed_until"], due);
    }
}

#[tokio::test]
async fn a_message_gets_the_queues_address_if_only_that_routes_its_dead_letter_or_on_request() {
    let server = TestServer::start().await;
    let admin = server.admin();
    admin.declare_plain("from").await;
    admin.declare_plain("dead").await;
    for (queue, bound_keys, address, wanted) in [
        ("none", &[][..], Value::Null, "from"),
        ("chosen", &[], json!("queue"), "chosen"),
        ("work", &["work"], Value::Null, "work"),
        ("kept", &["kept"], json!("own"), "from"),
        ("both", &["both", "from"], Value::Null, "from"),
    ] {
        admin
            .declare(queue, json!({"x-dead-letter-exchange": "amq.direct"}))
            .await;
        for key in bound_keys {
            let binding = json!({"routing_key": key});
            admin
                .post("/api/bindings/%2F/e/amq.direct/q/dead", binding)
                .await;
        }
        publish(&admin, "amq.default", "from", json!({})).await;
        let body = json!({"to": {"queue": queue}, "address": address});
        assert_eq!(
            admin.post_json("/api/queues/%2F/from/move", body).await["moved"],
            1
        );
        assert_eq!(
            peek(&admin, queue).await[0]["message"]["routing_key"],
            wanted,
            "{queue}"
        );
    }
    for body in [
        json!({"to": {"queue": "work"}, "address": "other"}),
        json!({"to": {"exchange": "amq.direct"}, "address": "own"}),
        json!({"address": "queue"}),
    ] {
        let refusal = admin
            .post("/api/queues/%2F/from/redrive", body)
            .await
            .json();
        assert!(
            refusal["reason"].to_string().contains("'address'"),
            "{refusal}"
        );
    }
}

#[tokio::test]
async fn a_redrive_publishes_to_an_exchange_only_what_a_delayed_exchange_has_not_released() {
    let server = TestServer::start().await;
    let admin = server.admin();
    let delayed = json!({"type": "x-delayed-message", "arguments": {"x-delayed-type": "fanout"}});
    admin.create("/api/exchanges/%2F/later", delayed).await;
    admin.declare_plain("dead").await;
    let binding = "/api/bindings/%2F/e/amq.topic/e/later";
    admin
        .expect_post(201, binding, json!({"routing_key": "#"}))
        .await;
    for (queue, exchange, delay, moved) in [
        ("later", "amq.topic", 60_000, 1),
        ("later", "amq.topic", -60_000, 0),
        ("later", "later", 60_000, 1),
        // A deleted queue that had the exchange's name.
        ("later", "later", -60_000, 0),
        ("later", "amq.fanout", 60_000, 0),
        ("dead", "amq.fanout", 0, 0),
    ] {
        let death = json!({"queue": queue, "exchange": exchange, "routing-keys": ["k"]});
        let properties = json!({"headers": {"x-death": [death], "x-delay": delay}});
        publish(&admin, "amq.default", "dead", properties).await;
        let path = "/api/queues/%2F/dead/redrive";
        let report = admin.post_json(path, json!({})).await;
        assert_eq!(report["moved"], moved, "{report}");
        if moved == 0 {
            expect_refusal(&report, "use move");
        }
        admin.remove("/api/queues/%2F/dead/contents").await;
    }
}

/// Declares `q`, and `dead` with one dead letter of `q` for each priority, type and original key.
async fn with_dead_letters(admin: &Http, messages: &[(u8, &str, &str)]) {
    admin.declare_plain("dead").await;
    admin.declare_plain("q").await;
    for (priority, kind, key) in messages {
        let death = json!({"queue": "q", "exchange": "amq.topic", "routing-keys": [key]});
        let properties =
            json!({"priority": priority, "type": kind, "headers": {"x-death": [death]}});
        publish(admin, "amq.default", "dead", properties).await;
    }
}

#[tokio::test]
async fn every_route_with_a_filter_selects_by_priority_type_and_original_key() {
    let server = TestServer::start().await;
    let admin = server.admin();
    let messages = [
        (0, "news", "a"),
        (5, "bill", "a"),
        (5, "news", "b"),
        (9, "news", "a"),
    ];
    with_dead_letters(&admin, &messages).await;
    for (query, filter, count) in [
        ("priority=0", json!({"priority": 0}), 1),
        ("priority=5", json!({"priority": 5}), 2),
        ("type=news", json!({"type": "news"}), 3),
        (
            "type=news&routing_key=a",
            json!({"type": "news", "routing_key": "a"}),
            2,
        ),
        ("routing_key=dead", json!({"routing_key": "dead"}), 0),
    ] {
        let rows = admin
            .get_json(&format!("/api/queues/%2F/dead/peek?{query}"))
            .await;
        assert_eq!(rows.as_array().map(Vec::len), Some(count), "{query}");
        for route in ["redrive", "move", "discard"] {
            let mut body = json!({"filter": filter, "dry_run": true});
            if route == "move" {
                body["to"] = json!({"queue": "q"});
            }
            let report = admin
                .post_json(&format!("/api/queues/%2F/dead/{route}"), body)
                .await;
            let counts = json!([report["matched"], report["examined"]]);
            assert_eq!(counts, json!([count, 4]), "{route} {query}");
        }
    }
    for body in [
        json!({"filter": {"priority": 256}}),
        json!({"filter": {"type": "t".repeat(256)}}),
        json!({"filter": {"routing_key": "k".repeat(256)}}),
        json!({"cursor": "nonsense"}),
    ] {
        admin
            .expect_post(400, "/api/queues/%2F/dead/redrive", body)
            .await;
    }
    assert_eq!(peek(&admin, "dead").await.len(), 4);
}

#[tokio::test]
async fn a_redrive_that_continues_without_its_cursor_leaves_nothing_behind() {
    let server = TestServer::start().await;
    let admin = server.admin();
    with_dead_letters(&admin, &[(1, "t", "a"), (5, "t", "b"), (9, "t", "c")]).await;
    let path = "/api/queues/%2F/dead/redrive";
    let first = admin.post_json(path, json!({"limit": 1})).await;
    assert!(first["last_entry"].is_u64(), "{first}");
    let rest = admin
        .post_json(path, json!({"after": first["last_entry"]}))
        .await;
    assert_eq!(rest["more"], false, "{rest}");
    let rows = peek(&admin, "q").await;
    let keys = Value::from_iter(rows.iter().map(|row| row["message"]["routing_key"].clone()));
    assert_eq!(keys, json!(["c", "a", "b"]));
}
