//! `max-consumers`, and pausing a queue. RabbitMQ has neither.

use integration_tests::request::{basic_consume, queue_declare};
use integration_tests::vhost::PASSWORD;
use integration_tests::{Close, ConsumerSpec, QueueSpec, Value, conformance_in_vhost, own_broker};
use serde_json::json;

const KINDS: [&str; 2] = ["classic", "quorum"];

/// A durable queue that is named after its type.
fn queue_of(kind: &str) -> QueueSpec {
    QueueSpec::durable(kind).argument("x-queue-type", kind)
}

#[test]
fn a_consumer_beyond_the_limit_is_refused_until_another_leaves() {
    own_broker(|| {
        conformance_in_vhost(|vhost| {
            for queue in KINDS {
                let (channel, spec) = (vhost.channel(), ConsumerSpec::of(queue));
                let expect_refusal = |limit: u32| {
                    let text = format!(
                        "ACCESS_REFUSED - max-consumers limit ({limit}) of queue '{queue}' in vhost \
                         '{}' is reached; cancel a consumer or raise the limit",
                        vhost.name
                    );
                    let close = vhost.channel().refused(&basic_consume(&spec));
                    assert_eq!(close, Close::channel(403, text, "basic.consume"));
                };
                channel.declare(&queue_of(queue).argument("x-max-consumers", 2));
                let tags = [channel.consume(&spec), channel.consume(&spec)];
                expect_refusal(2);
                vhost.policy(queue, queue, 0, &json!({"max-consumers": 1}));
                channel.expect_consumers(queue, 2);
                channel.cancel(&tags[0]);
                expect_refusal(1);
                channel.cancel(&tags[1]);
                channel.consume(&spec);
            }
        });
    });
}

#[test]
fn a_consumer_limit_that_is_not_a_positive_integer_is_refused() {
    own_broker(|| {
        conformance_in_vhost(|vhost| {
            for value in [Value::from(0), Value::from(-1), Value::from("2")] {
                let spec = QueueSpec::durable("q").argument("x-max-consumers", value);
                let close = vhost.channel().refused(&queue_declare(&spec));
                assert_eq!(close.code, 406);
                assert!(close.text.contains("'x-max-consumers'"), "{close:?}");
            }
            assert_eq!(vhost.request("GET", "queues", "q").send().status, 404);
            for value in [json!(0), json!(-1), json!(1.5), json!("2")] {
                let policy = json!({"pattern": "q", "definition": {"max-consumers": value}});
                assert_eq!(vhost.put("policies", "p", &policy).status, 400, "{value}");
            }
        });
    });
}

#[test]
fn a_paused_queue_delivers_nothing_until_it_is_resumed_or_deleted() {
    own_broker(|| {
        conformance_in_vhost(|vhost| {
            for queue in KINDS {
                let put = |verb: &str| {
                    let request = vhost.request("PUT", "queues", &format!("{queue}/{verb}"));
                    request.send().status
                };
                assert_eq!(put("pause"), 404);
                let channel = vhost.channel();
                channel.declare(&queue_of(queue));
                channel.consume(&ConsumerSpec::of(queue).no_ack());
                assert_eq!([put("pause"), put("pause")], [204; 2]);
                channel.put_all(queue, ["a", "b"]);
                // Settings that are computed again must keep the pause.
                vhost.policy(queue, queue, 0, &json!({"max-length": 9}));
                channel.expect_ready(queue, 2);
                assert!(channel.get(queue).is_none());
                vhost.expect_fields("queues", queue, &json!({"state": "paused"}));
                let why = vhost.get("queues", &format!("{queue}/why"));
                assert_eq!(why["verdict"], "paused");

                assert_eq!([put("resume"), put("resume")], [204; 2]);
                assert_eq!(channel.expect_texts(2), ["a", "b"]);
                vhost.expect_fields("queues", queue, &json!({"state": "running"}));

                assert_eq!(put("pause"), 204);
                channel.delete(queue);
                let channel = vhost.channel();
                channel.declare(&queue_of(queue));
                channel.put(queue, "c");
                assert_eq!(channel.get_soon(queue).text(), "c");
            }
        });
    });
}

#[test]
fn pausing_and_resuming_need_the_configure_permission() {
    own_broker(|| {
        conformance_in_vhost(|vhost| {
            vhost.channel().declare(&QueueSpec::durable("q"));
            let reader = vhost.user_with("management", ["^$", ".*", ".*"]);
            let owner = vhost.user_with("management", ["^q$", "^$", "^$"]);
            for (user, path, status, state) in [
                (&reader, "q/pause", 401, "running"),
                (&owner, "q/pause", 204, "paused"),
                (&reader, "q/resume", 401, "paused"),
                (&owner, "q/resume", 204, "running"),
            ] {
                let request = vhost.request("PUT", "queues", path).as_user(user, PASSWORD);
                assert_eq!(request.send().status, status, "{path}");
                assert_eq!(vhost.get("queues", "q")["state"], state, "{path}");
            }
        });
    });
}
