//! Past samples of queues, exchanges, clients, vhosts, the cluster and the node.

use std::time::Duration;

use serde_json::{Value, json};

use crate::support::{Http, NODE, TestServer};

const HOUR: &str = "lengths_age=3600&lengths_incr=5&msg_rates_age=3600&msg_rates_incr=5\
                    &data_rates_age=3600&node_stats_age=3600&node_stats_incr=5";

async fn with_history(client: &Http, path: &str) -> Value {
    let answer = client.get(&format!("/api/{path}?{HOUR}")).await;
    answer.expect_status(200).json()
}

/// Returns the samples of a `…_details` object, newest first.
#[track_caller]
fn samples(details: &Value) -> Vec<u64> {
    assert!(details["avg"].is_f64(), "{details}");
    let samples = details["samples"].as_array().expect("samples").iter();
    samples
        .map(|sample| sample["sample"].as_u64().expect("a number"))
        .collect()
}

/// Polls an object until it meets the condition. Samples are taken every five seconds.
async fn wait_for(client: &Http, path: &str, is_met: impl Fn(&Value) -> bool) -> Value {
    for _ in 0..1_200 {
        let shown = with_history(client, path).await;
        if is_met(&shown) {
            return shown;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("no such samples: {}", with_history(client, path).await);
}

async fn declare_and_publish(admin: &Http, messages: usize) {
    let declarations = [
        ("exchanges/%2F/x", json!({"type": "fanout"})),
        ("queues/%2F/q", json!({"durable": true})),
    ];
    for (path, body) in declarations {
        admin.create(&format!("/api/{path}"), body).await;
    }
    admin
        .expect_post(201, "/api/bindings/%2F/e/x/q/q", json!({}))
        .await;
    for _ in 0..messages {
        let body = json!({"properties": {}, "routing_key": "", "payload": "four",
                          "payload_encoding": "string"});
        admin
            .expect_post(200, "/api/exchanges/%2F/x/publish", body)
            .await;
    }
}

#[tokio::test]
async fn every_object_has_a_history_which_ends_when_it_is_deleted() {
    let server = TestServer::start().await;
    let admin = server.admin();
    let node = format!("nodes/{NODE}");
    wait_for(&admin, &node, |node| {
        samples(&node["fd_used_details"])[0] > 0
    })
    .await;
    let _session = server.connect(40_000);
    declare_and_publish(&admin, 3).await;
    let capacity = json!({"pattern": "^q$", "definition": {"capacity-messages": 2}});
    admin.create("/api/policies/%2F/small", capacity).await;

    let queue = wait_for(&admin, "queues/%2F/q", |queue| {
        samples(&queue["blocked_ms_details"])[0] > 0
    })
    .await;
    let depth = samples(&queue["messages_details"]);
    assert_eq!((depth[0], depth.last()), (3, Some(&0)), "{queue}");
    assert_eq!(samples(&queue["message_bytes_details"])[0], 12);
    assert_eq!(samples(&queue["blocked_ms_details"]).len(), depth.len());
    assert_eq!(queue["flow"]["capacity_messages"], 2);
    assert_eq!(queue["flow"]["flow_resume_messages"], 1);
    let newest = [
        ("queues/%2F/q", "/message_stats/publish_details"),
        ("exchanges/%2F/x", "/message_stats/publish_in_details"),
        ("vhosts/%2F", "/message_stats/publish_details"),
        ("vhosts/%2F", "/messages_ready_details"),
        ("overview", "/message_stats/publish_details"),
        ("overview", "/queue_totals/messages_details"),
    ];
    for (path, field) in newest {
        let shown = with_history(&admin, path).await;
        let details = shown.pointer(field).expect("the field");
        assert_eq!(samples(details)[0], 3, "{path} {field}");
    }
    let connections = admin.list(&format!("/api/connections?{HOUR}")).await;
    assert_eq!(samples(&connections[0]["recv_oct_details"])[0], 0);
    let memory = admin.get(&format!("/api/{node}/memory")).await.json();
    assert!(memory["memory"]["mgmt_db"].as_u64() > Some(0), "{memory}");

    // A user sees only the history of its own vhosts.
    let outsider = server.add_user("outsider", "management").await;
    let moves = [
        ("PUT", "/api/vhosts/other", ""),
        ("PUT", "/api/queues/other/empty", r#"{"durable": true}"#),
        (
            "PUT",
            "/api/permissions/other/outsider",
            r#"{"configure": "", "write": "", "read": ""}"#,
        ),
        ("DELETE", "/api/permissions/%2F/outsider", ""),
    ];
    for (method, path, body) in moves {
        assert!(admin.send(method, path, body).await.status < 300, "{path}");
    }
    let overview = with_history(&outsider, "overview").await;
    let depth = samples(&overview["queue_totals"]["messages_details"]);
    assert!(depth.iter().all(|depth| *depth == 0), "{overview}");

    for path in ["queues/%2F/q", "exchanges/%2F/x", "policies/%2F/small"] {
        admin.remove(&format!("/api/{path}")).await;
    }
    declare_and_publish(&admin, 1).await;
    let queue = with_history(&admin, "queues/%2F/q").await;
    let exchange = with_history(&admin, "exchanges/%2F/x").await;
    assert_eq!(queue["blocked_ms"], 0);
    for details in [
        &queue["messages_details"],
        &exchange["message_stats"]["publish_in_details"],
    ] {
        assert!(samples(details).iter().all(|it| *it <= 1), "{details}");
    }
}

#[tokio::test]
async fn invalid_and_oversized_ranges_are_refused() {
    let server = TestServer::start().await;
    let admin = server.admin();
    let paths = [
        "overview",
        "nodes",
        "vhosts",
        "queues",
        "exchanges/%2F/amq.topic",
        "connections",
        "channels",
    ];
    let queries = [
        "lengths_age=0&lengths_incr=5",
        "msg_rates_age=60&msg_rates_incr=0",
        "data_rates_age=-1",
        "node_stats_age=soon",
        "lengths_incr=5",
    ];
    for path in paths {
        for query in queries {
            let answer = admin.get(&format!("/api/{path}?{query}")).await;
            let error = answer.expect_status(400).json()["error"].take();
            assert_eq!(error, "invalid_range_parameters", "{path}?{query}");
        }
    }
    let queues =
        (0..280).map(|number| json!({"vhost": "/", "name": format!("q{number}"), "durable": true}));
    let definitions = json!({"queues": queues.collect::<Vec<_>>()});
    admin
        .expect_post(204, "/api/definitions", definitions)
        .await;
    for (query, status) in [
        ("", 400),
        ("&page=1&sort=messages", 200),
        ("&page=1&sort=memory", 400),
    ] {
        let answer = admin.get(&format!("/api/queues?{HOUR}{query}")).await;
        answer.expect_status(status);
    }
}

/// With so many queues, most sampling passes and checks visit only those that have changed.
#[tokio::test]
async fn rates_sums_and_problems_follow_one_queue_among_thousands() {
    let server = TestServer::start().await;
    let admin = server.admin();
    let idle = (0..2_100).map(|number| {
        json!({"vhost": "/", "name": format!("idle{number}"), "durable": true,
               "auto_delete": false, "arguments": {}})
    });
    let definitions = json!({"queues": Vec::from_iter(idle)});
    admin.post("/api/definitions", definitions).await;
    admin.publish("idle7", "stays").await;
    let has_total = |messages| {
        move |vhost: &Value| samples(&vhost["messages_details"]).first() == Some(&messages)
    };
    wait_for(&admin, "vhosts/%2F", has_total(1)).await;

    declare_and_publish(&admin, 3).await;
    let capacity = json!({"pattern": "^q$", "definition": {"capacity-messages": 2}});
    admin.create("/api/policies/%2F/small", capacity).await;
    wait_for(&admin, "vhosts/%2F", has_total(4)).await;
    wait_for(&admin, "queues/%2F/q", |queue| {
        let is_at_rest = queue["message_stats"]["publish_details"]["rate"] == 0.0;
        is_at_rest && samples(&queue["messages_details"])[0] == 3
    })
    .await;
    let problems = admin.get_json("/api/problems").await.to_string();
    assert!(problems.contains("publishers-blocked"), "{problems}");

    admin.remove("/api/queues/%2F/q/contents").await;
    wait_for(&admin, "vhosts/%2F", has_total(1)).await;
    let problems = admin.get_json("/api/problems").await.to_string();
    assert!(!problems.contains("publishers-blocked"), "{problems}");
    admin.remove("/api/queues/%2F/idle7").await;
    wait_for(&admin, "vhosts/%2F", has_total(0)).await;
}
