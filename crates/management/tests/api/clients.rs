//! Connections, channels and consumers.

use std::assert_matches;

use amqp::{Table, Value};
use broker::{Consume, Signal};
use broker_core::{ConsumerTag, QueueName, Refusal};
use serde_json::json;

use crate::support::TestServer;

const NAME: &str = "127.0.0.1%3A40001%20-%3E%20127.0.0.1%3A5672";

#[tokio::test]
async fn a_connection_is_listed_by_its_ends_and_closed_with_a_reason() {
    let server = TestServer::start().await;
    let session = server.connect(40_001);
    let admin = server.admin();
    let listed = admin.list("/api/connections/").await;
    let connection = &listed[0];
    assert_eq!(connection["name"], "127.0.0.1:40001 -> 127.0.0.1:5672");
    assert_eq!(
        connection["client_properties"]["connection_name"],
        "test-app"
    );
    assert_eq!(connection["user_provided_name"], "test-app");
    assert_eq!(
        (&connection["peer_port"], &connection["timeout"]),
        (&json!(40_001), &json!(60))
    );
    let one = admin.get_json(&format!("/api/connections/{NAME}")).await;
    assert_eq!(one["vhost"], "/");
    let with_reason = server.admin().with_header("x-reason: too old");
    with_reason
        .remove(&format!("/api/connections/{NAME}"))
        .await;
    let expected = Signal::CloseConnection {
        refusal: Refusal::ClosedByOperator {
            reason: "too old".into(),
        },
    };
    assert_eq!(session.next_signal().await, expected);
    session.close().await;
    admin
        .expect_get(404, &format!("/api/connections/{NAME}"))
        .await;
    admin
        .expect_delete(404, &format!("/api/connections/{NAME}"))
        .await;
}

#[tokio::test]
async fn a_list_has_every_client_that_was_open_before_the_request() {
    let server = TestServer::start().await;
    let admin = server.admin();
    admin.get_json("/api/whoami").await;
    let paths = [
        "/api/connections",
        "/api/channels",
        "/api/vhosts/%2F/connections",
        "/api/vhosts/%2F/channels",
    ];
    let mut open = Vec::new();
    for (port, path) in (40_001..).zip(paths) {
        let session = server.connect(port);
        let channel = session.open_channel(1).expect("a channel");
        open.push((channel, session));
        let listed = admin.get_json(path).await;
        assert_eq!(listed.as_array().map(Vec::len), Some(open.len()), "{path}");
    }
}

#[tokio::test]
async fn all_connections_of_a_user_are_closed_at_once() {
    let server = TestServer::start().await;
    let (one, other) = (server.connect(40_001), server.connect(40_002));
    let admin = server.admin();
    let listed = admin.get("/api/connections/username/guest").await.json();
    let names = [
        "127.0.0.1:40001 -> 127.0.0.1:5672",
        "127.0.0.1:40002 -> 127.0.0.1:5672",
    ];
    let expected: Vec<_> = names
        .iter()
        .map(|name| json!({"name": name, "vhost": "/", "user": "guest", "node": "rabbit@test"}))
        .collect();
    assert_eq!(listed, json!(expected));
    admin.remove("/api/connections/username/guest").await;
    for session in [&one, &other] {
        assert_matches!(session.next_signal().await, Signal::CloseConnection { .. });
    }
    admin.remove("/api/connections/username/nobody").await;
}

#[tokio::test]
async fn the_overview_stops_counting_a_closed_connection_and_its_channels_at_once() {
    let server = TestServer::start().await;
    let admin = server.admin();
    let counts = async || {
        let overview = admin.get_json("/api/overview").await;
        let totals = &overview["object_totals"];
        json!([totals["connections"], totals["channels"]])
    };
    let (leaves, stays) = (server.connect(40_001), server.connect(40_002));
    let _open = [&leaves, &stays].map(|session| session.open_channel(1).expect("a channel"));
    let second = stays.open_channel(2).expect("a channel");
    assert_eq!(counts().await, json!([2, 3]));
    second.close().await;
    assert_eq!(counts().await, json!([2, 2]));
    admin.remove(&format!("/api/connections/{NAME}")).await;
    assert_eq!(counts().await, json!([1, 1]));
    leaves.close().await;
    assert_eq!(counts().await, json!([1, 1]));
}

#[tokio::test]
async fn a_user_sees_only_his_own_connections() {
    let server = TestServer::start().await;
    let _session = server.connect(40_001);
    let other = server.add_user("m", "management").await;
    assert_eq!(other.get("/api/connections").await.json(), json!([]));
    other
        .expect_get(401, &format!("/api/connections/{NAME}"))
        .await;
    other
        .expect_delete(401, "/api/connections/username/guest")
        .await;
}

#[tokio::test]
async fn channels_and_consumers_show_their_state() {
    let server = TestServer::start().await;
    let admin = server.admin();
    admin.declare_plain("q").await;
    let session = server.connect(40_001);
    let mut channel = session.open_channel(3).expect("a channel");
    channel.confirm_select().expect("confirm mode");
    channel.qos(0, 7).expect("a prefetch");
    let arguments: Table = [("x-priority", Value::I32(4))].into_iter().collect();
    let consume = Consume {
        queue: QueueName::new("q"),
        consumer_tag: ConsumerTag::new("c"),
        no_ack: false,
        exclusive: false,
        arguments,
    };
    let tag = channel.consume(consume).await.expect("a consumer");
    channel.start_consumer(&tag);
    let publish = json!({
        "properties": {}, "routing_key": "q", "payload": "x", "payload_encoding": "string",
    });
    admin
        .expect_post(200, "/api/exchanges/%2F//publish", publish)
        .await;

    let listed = admin.list("/api/channels").await;
    let shown = &listed[0];
    assert_eq!(shown["name"], "127.0.0.1:40001 -> 127.0.0.1:5672 (3)");
    assert_eq!(
        (&shown["confirm"], &shown["prefetch_count"]),
        (&json!(true), &json!(7))
    );
    assert_eq!(shown["consumer_count"], 1);
    assert_eq!(shown["messages_unacknowledged"], 1);
    let one = admin
        .get(&format!("/api/channels/{NAME}%20%283%29"))
        .await
        .expect_status(200);
    assert_eq!(one.json()["consumer_details"][0]["consumer_tag"], "c");

    let consumers = admin.get("/api/consumers/%2F").await.json();
    assert_eq!(consumers[0]["arguments"], json!({"x-priority": 4}));
    assert_eq!(consumers[0]["queue"], json!({"name": "q", "vhost": "/"}));
    assert_eq!(consumers[0]["channel_details"]["number"], 3);
    let unacked = admin.get_json("/api/queues/%2F/q/unacked").await;
    assert_eq!(
        (&unacked[0]["state"], &unacked[0]["consumer_tag"]),
        (&json!("unacked"), &json!("c"))
    );
    assert!(unacked[0]["unacked_since"].is_u64(), "{unacked}");
    let queue = admin.get("/api/queues/%2F/q").await.json();
    assert_eq!(
        (&queue["messages_unacknowledged"], &queue["consumers"]),
        (&json!(1), &json!(1))
    );
    channel.close().await;
    session.close().await;
    let overview = admin.get("/api/overview").await.json();
    assert_eq!(overview["churn_rates"]["channel_closed"], 1);
    assert_eq!(overview["message_stats"]["deliver"], 1);
}
