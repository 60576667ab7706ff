//! Virtual hosts: metadata, deletion protection and deletion.

use integration_tests::request::queue_declare;
use integration_tests::{Connection, QueueSpec, TestContext, conformance_in_vhost, expect_soon};
use serde_json::json;

use super::{expect_bad, expect_missing, fields};

const METADATA: [&str; 3] = ["description", "tags", "default_queue_type"];

#[test]
fn a_put_replaces_the_metadata() {
    conformance_in_vhost(|vhost| {
        let all = json!({"description": "d", "tags": "a,b", "default_queue_type": "quorum"});
        assert_eq!(vhost.put("vhosts", "", &all).status, 204);
        let wanted =
            json!({"description": "d", "tags": ["a", "b"], "default_queue_type": "quorum"});
        assert_eq!(fields(&vhost.get("vhosts", ""), &METADATA), wanted);
        vhost.put("vhosts", "", &json!({"description": "new", "tags": ["c"]}));
        let shown = vhost.get("vhosts", "");
        assert_eq!(
            (&shown["description"], &shown["tags"]),
            (&json!("new"), &json!(["c"]))
        );
    });
}

#[test]
fn a_new_vhost_has_the_seven_standard_exchanges() {
    conformance_in_vhost(|vhost| {
        let exchanges = vhost.get("exchanges", "");
        let mut names = super::all(&exchanges, "name");
        names.retain(|name| name != "");
        let wanted = [
            "direct",
            "fanout",
            "headers",
            "match",
            "rabbitmq.trace",
            "topic",
        ];
        assert_eq!(names, wanted.map(|name| json!(format!("amq.{name}"))));
    });
}

#[test]
fn an_unknown_default_queue_type_is_refused() {
    conformance_in_vhost(|vhost| {
        let answer = vhost.put("vhosts", "", &json!({"default_queue_type": "bogus"}));
        answer.expect_error(400, "bad_request");
        let answer = vhost.put("vhosts", "", &json!({"default_queue_type": ""}));
        expect_bad(&answer, "default_queue_type must not be an empty string");
    });
}

#[test]
fn queues_without_a_type_get_the_default_of_their_vhost() {
    conformance_in_vhost(|vhost| {
        vhost.put("vhosts", "", &json!({"default_queue_type": "quorum"}));
        vhost.channel().declare(&QueueSpec::durable("amqp"));
        vhost.put("queues", "http", &json!({"durable": true}));
        for queue in ["amqp", "http"] {
            assert_eq!(vhost.get("queues", queue)["type"], "quorum");
        }
        let owner = vhost.channel();
        owner.declare(&QueueSpec::transient("exclusive").exclusive());
        assert_eq!(vhost.get("queues", "exclusive")["type"], "classic");
    });
}

#[test]
fn a_declare_without_a_type_matches_a_queue_of_the_default_type() {
    conformance_in_vhost(|vhost| {
        vhost.put("vhosts", "", &json!({"default_queue_type": "quorum"}));
        let channel = vhost.channel();
        channel.declare(&QueueSpec::quorum("q"));
        channel.call(&queue_declare(&QueueSpec::durable("q")));
    });
}

#[test]
fn a_protected_vhost_is_not_deleted() {
    conformance_in_vhost(|vhost| {
        let protection = "deletion/protection";
        assert_eq!(
            vhost.request("POST", "vhosts", protection).send().status,
            204
        );
        let answer = vhost.delete("vhosts", "");
        let reason = format!(
            "Refusing to delete virtual host '{}' because it is protected from deletion",
            vhost.name
        );
        assert_eq!(
            answer.refusal(),
            (412, "precondition_failed", &json!(reason))
        );
        assert_eq!(vhost.delete("vhosts", protection).status, 204);
        assert_eq!(vhost.delete("vhosts", "").status, 204);
    });
}

#[test]
fn deleting_a_vhost_closes_its_connections_and_deletes_its_queues() {
    conformance_in_vhost(|vhost| {
        let connection = vhost.connect();
        connection.channel(1).declare(&QueueSpec::durable("q"));
        assert_eq!(vhost.delete("vhosts", "").status, 204);
        let close = connection.expect_close(0);
        // RabbitMQ says that it is deleted or that it is down, whichever it sees first.
        let text = format!("CONNECTION_FORCED - vhost '{}' is ", vhost.name);
        assert_eq!(close.code, 320);
        assert!(close.text.starts_with(&text), "{close:?}");
        expect_missing(&vhost.request("GET", "vhosts", "").send());
        assert_eq!(vhost.put("vhosts", "", &json!({})).status, 201);
        expect_missing(&vhost.request("GET", "queues", "q").send());
    });
}

/// Sends a connection.open that must be refused. Returns the reply code and text.
fn refused_open(ctx: &TestContext, vhost: &str) -> (u16, String) {
    let connection = Connection::dial(ctx.address());
    let tune = connection.log_in(&integration_tests::Login::default());
    connection.send(0, &tune.accept());
    connection.send(0, &integration_tests::connection::open(vhost));
    let close = connection.expect_close(0);
    (close.code, close.text)
}

#[test]
fn a_deleted_vhost_cannot_be_opened() {
    conformance_in_vhost(|vhost| {
        vhost.delete("vhosts", "");
        let text = format!("NOT_ALLOWED - vhost {} not found", vhost.name);
        assert_eq!(refused_open(vhost.ctx, &vhost.name), (530, text));
    });
}

#[test]
fn tracing_is_switched_by_a_put() {
    conformance_in_vhost(|vhost| {
        for tracing in [true, false] {
            vhost.put("vhosts", "", &json!({"tracing": tracing}));
            expect_soon("tracing", &json!(tracing), || {
                vhost.get("vhosts", "")["tracing"].clone()
            });
        }
    });
}

#[test]
fn a_missing_vhost_is_not_deleted() {
    conformance_in_vhost(|vhost| {
        expect_missing(&vhost.http.send("DELETE", "/api/vhosts/none.at.all", None));
        let answer = vhost.put("vhost-limits", "max-queues", &json!({"value": "many"}));
        let reason =
            "Validation failed\n\nmax-queues should be a number, actually was <<\"many\">>\n";
        expect_bad(&answer, reason);
    });
}
