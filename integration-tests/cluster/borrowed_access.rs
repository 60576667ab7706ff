//! No node lets a setting, a name or a web page use access that its user does not have.

use integration_tests::http::Http;
use integration_tests::request::{queue_bind, queue_declare};
use integration_tests::{Channel, Connection, Login, QueueSpec, Table, expect_soon};
use serde_json::json;

use crate::local_cluster::TestCluster;

const DLX: &str = "x-dead-letter-exchange";
const KEY: &str = "x-dead-letter-routing-key";

/// Adds a user whose password is `pw`, and waits until all nodes know its topic permission.
fn add_user(cluster: &TestCluster, in_path: &str) {
    let api = cluster.http(1);
    let user = json!({"password": "pw", "tags": "management"});
    api.put(&format!("/api/users/{in_path}"), &user);
    let rights =
        json!({"configure": "^own", "write": "^own|^amq.topic$", "read": "^own|^amq.topic$"});
    api.put(&format!("/api/permissions/%2F/{in_path}"), &rights);
    let keys =
        json!({"exchange": "amq.topic", "write": "^invoice\\.", "read": "^user\\.{username}$"});
    let path = format!("/api/topic-permissions/%2F/{in_path}");
    api.put(&path, &keys);
    for node in 2..=3 {
        expect_soon("the permission", &200, || cluster.http(node).status(&path));
    }
}

fn channel_of(cluster: &TestCluster, node: u64, user: &str) -> Channel {
    Connection::open_as(cluster.node(node).address(), &Login::of(user, "pw")).channel(1)
}

#[test]
fn a_declared_dead_letter_key_obeys_topic_permissions() {
    let cluster = TestCluster::start();
    add_user(&cluster, "ann");
    let queue = |name: &str, key: &str| {
        let spec = QueueSpec::durable(name).argument(DLX, "amq.topic");
        spec.argument(KEY, key)
    };
    cluster
        .channel(1)
        .declare(&queue("own.old", "payout.approve"));
    for node in 1..=3 {
        let channel = channel_of(&cluster, node, "ann");
        channel.declare(&queue(&format!("own.{node}"), "invoice.dead"));
        channel.declare(&QueueSpec::durable("own.keyless").argument(DLX, "amq.topic"));
        // Only the creation needs the permission.
        channel.declare(&queue("own.old", "payout.approve"));
        let close = channel.refused(&queue_declare(&queue("own.new", "payout.approve")));
        assert_eq!(close.code, 403);
        assert!(
            close.text.contains("topic 'payout.approve'"),
            "{}",
            close.text
        );

        let body = json!({"durable": true, "arguments": {DLX: "amq.topic", KEY: "payout.approve"}});
        let request = cluster.http(node).request("PUT", "/api/queues/%2F/own.new");
        request
            .as_user("ann", "pw")
            .json(&body)
            .send()
            .expect_status(401);
    }
    assert_eq!(cluster.http(1).status("/api/queues/%2F/own.new"), 404);
}

#[test]
fn the_name_of_a_user_is_no_wildcard() {
    let cluster = TestCluster::start();
    cluster.channel(1).declare(&QueueSpec::durable("own"));
    for (user, in_path, may_bind) in [
        ("ann", "ann", true),
        ("a#", "a%23", true),
        ("#", "%23", false),
        ("ann.*", "ann.*", false),
    ] {
        add_user(&cluster, in_path);
        let key = format!("user.{user}");
        for node in 1..=3 {
            let channel = channel_of(&cluster, node, user);
            if may_bind {
                channel.bind("own", "amq.topic", &key);
            } else {
                let bind = queue_bind("own", "amq.topic", &key, &Table::default());
                assert_eq!(channel.refused(&bind).code, 403, "{user}");
            }
        }
    }
}

#[test]
fn only_an_origin_that_is_listed_by_name_gets_the_login_of_a_browser() {
    const LISTED: &str = "https://listed.example";
    const OTHER: &str = "https://other.example";
    let setting = format!("management.cors_allow_origins=*,{LISTED}");
    let cluster = TestCluster::of_nodes(3, &[&setting]);
    add_user(&cluster, "ann");
    let from = |api: &Http, origin: &str, verb: &str, path: &str| {
        let request = api.request(verb, path).as_user("ann", "pw");
        request.header("origin", origin)
    };
    for node in 1..=3 {
        let api = cluster.http(node);
        for (origin, allowed, credentials) in [
            (LISTED, Some(LISTED), Some("true")),
            (OTHER, Some("*"), None),
            ("null", None, None),
        ] {
            for verb in ["GET", "OPTIONS"] {
                let answer = from(&api, origin, verb, "/api/whoami").send();
                assert_eq!(answer.header("access-control-allow-origin"), allowed);
                assert_eq!(
                    answer.header("access-control-allow-credentials"),
                    credentials
                );
            }
        }
        // A form sends the stored login without a preflight.
        let body = json!({"routing_key": "invoice.new", "properties": {}, "payload": "",
                          "payload_encoding": "string"});
        for (origin, kind, status) in [
            (OTHER, "text/plain", 403),
            (OTHER, "Application/X-WWW-Form-Urlencoded", 403),
            ("null", "application/json", 403),
            (OTHER, "application/json", 200),
            (LISTED, "text/plain", 200),
        ] {
            let request = from(&api, origin, "POST", "/api/exchanges/%2F/amq.topic/publish");
            let request = request
                .header("content-type", kind)
                .octets(body.to_string());
            assert_eq!(request.send().status, status, "{origin} {kind}");
        }
    }
}
