//! Publishing and getting messages over HTTP, as operators do when they troubleshoot.

use integration_tests::http::Answer;
use integration_tests::{
    Properties, Publication, QueueSpec, TRANSIENT, Value, Vhost, conformance_in_vhost,
};
use serde_json::{Value as Json, json};

use super::{all, expect_bad};

/// A virtual host with a classic queue `q`.
fn with_queue(body: impl Fn(&Vhost<'_>)) -> impl Fn(&Vhost<'_>) {
    move |vhost| {
        vhost.channel().declare(&QueueSpec::durable("q"));
        body(vhost);
    }
}

fn publish(vhost: &Vhost<'_>, key: &str, payload: &str, properties: &Json) -> Answer {
    let body = json!({"properties": properties, "routing_key": key, "payload": payload,
        "payload_encoding": "string"});
    vhost.post("exchanges", "amq.default/publish", &body)
}

#[track_caller]
fn get(vhost: &Vhost<'_>, count: i32, mode: &str) -> Json {
    let body = json!({"count": count, "ackmode": mode, "encoding": "auto"});
    let answer = vhost.post("queues", "q/get", &body);
    assert_eq!(answer.status, 200, "{answer:?}");
    answer.body
}

#[test]
fn a_publish_reports_whether_it_was_routed() {
    conformance_in_vhost(with_queue(|vhost| {
        for (key, routed) in [("q", true), ("none", false)] {
            let answer = publish(vhost, key, "body", &json!({}));
            assert_eq!(
                (answer.status, answer.body),
                (200, json!({"routed": routed}))
            );
        }
        assert_eq!(vhost.channel().take_all("q"), ["body"]);
    }));
}

#[test]
fn a_payload_may_be_base64() {
    conformance_in_vhost(with_queue(|vhost| {
        let body = json!({"properties": {}, "routing_key": "q", "payload": "//4=",
            "payload_encoding": "base64"});
        assert_eq!(
            vhost.post("exchanges", "amq.default/publish", &body).status,
            200
        );
        let taken = vhost.channel().take("q").expect("The message.");
        assert_eq!(taken.body, [0xFF, 0xFE]);
    }));
}

#[test]
fn all_properties_survive_a_round_trip() {
    conformance_in_vhost(with_queue(|vhost| {
        let properties = json!({"content_type": "text/plain", "content_encoding": "e",
            "headers": {"n": 5, "s": "x", "b": true, "f": 1.5, "l": [1, "a"], "t": {"k": 1}},
            "delivery_mode": 2, "priority": 3, "correlation_id": "c", "reply_to": "r",
            "expiration": "600000", "message_id": "m", "timestamp": 123, "type": "t",
            "user_id": "guest", "app_id": "a", "cluster_id": "z"});
        assert_eq!(publish(vhost, "q", "body", &properties).status, 200);
        assert_eq!(
            get(vhost, 1, "ack_requeue_true")[0]["properties"],
            properties
        );
        let taken = vhost.channel().take("q").expect("The message.");
        assert_eq!(
            taken.properties.get("n").and_then(Value::as_integer),
            Some(5)
        );
        assert_eq!(taken.properties.get("s"), Some(&Value::from("x")));
    }));
}

#[test]
fn a_publish_with_a_missing_field_is_refused() {
    conformance_in_vhost(with_queue(|vhost| {
        let body = json!({"properties": {}, "routing_key": "q", "payload": ""});
        let answer = vhost.post("exchanges", "amq.default/publish", &body);
        expect_bad(&answer, "[{key_missing,payload_encoding}]");
    }));
}

#[test]
fn properties_of_the_wrong_type_are_refused() {
    conformance_in_vhost(with_queue(|vhost| {
        for (name, value, reason) in [
            ("expiration", json!(5), "not_string"),
            ("correlation_id", json!(5), "not_string"),
            ("delivery_mode", json!("2"), "not_int"),
            ("priority", json!("2"), "not_int"),
            ("timestamp", json!("2"), "not_int"),
        ] {
            let answer = publish(vhost, "q", "", &json!({ name: value }));
            let reason = json!([reason, name]);
            assert_eq!(answer.refusal(), (400, "bad_request", &reason));
        }
        assert_eq!(vhost.channel().ready("q"), 0);
    }));
}

#[test]
fn nothing_is_sent_when_amqp_would_refuse_it() {
    conformance_in_vhost(with_queue(|vhost| {
        for properties in [
            json!({"headers": {"n": null}}),
            json!({"expiration": "soon"}),
            json!({"user_id": "somebody"}),
        ] {
            let answer = publish(vhost, "q", "", &properties);
            answer.expect_error(400, "bad_request");
        }
        assert_eq!(vhost.channel().ready("q"), 0);
    }));
}

#[test]
fn an_amqp_error_is_reported_with_its_code() {
    conformance_in_vhost(with_queue(|vhost| {
        let answer = publish(vhost, "q", "", &json!({"expiration": "soon"}));
        let reason = "406 PRECONDITION_FAILED - invalid expiration 'soon': no_integer";
        expect_bad(&answer, reason);
    }));
}

#[test]
fn a_payload_that_is_not_a_json_string_is_refused() {
    conformance_in_vhost(with_queue(|vhost| {
        let body = json!({"properties": {}, "routing_key": "q", "payload": 5,
            "payload_encoding": "string"});
        let answer = vhost.post("exchanges", "amq.default/publish", &body);
        expect_bad(&answer, "payload_not_string");
        assert_eq!(vhost.channel().ready("q"), 0);
    }));
}

#[test]
fn a_missing_exchange_or_queue_is_404_for_publish_and_get() {
    conformance_in_vhost(|vhost| {
        let body = json!({"properties": {}, "routing_key": "q", "payload": "",
            "payload_encoding": "string"});
        let answer = vhost.post("exchanges", "none/publish", &body);
        answer.expect_refusal(404, "not_found", "exchange_not_found");
        let body = json!({"count": 1, "ackmode": "ack_requeue_true", "encoding": "auto"});
        let answer = vhost.post("queues", "none/get", &body);
        answer.expect_refusal(404, "not_found", "queue_not_found");
    });
}

// rabbitmq: scripts ask for all messages with -1.
#[test]
fn a_negative_count_gets_all_messages() {
    conformance_in_vhost(with_queue(|vhost| {
        vhost.channel().put_all("q", ["a", "b", "c"]);
        let got = get(vhost, -1, "ack_requeue_false");
        assert_eq!(got.as_array().map(Vec::len), Some(3), "{got}");
    }));
}

#[test]
fn getting_with_requeue_leaves_messages_in_their_order() {
    conformance_in_vhost(with_queue(|vhost| {
        let channel = vhost.channel();
        channel.put_all("q", ["1", "2", "3"]);
        let seen = get(vhost, 5, "ack_requeue_true");
        assert_eq!(all(&seen, "payload"), ["1", "2", "3"]);
        assert_eq!(all(&seen, "redelivered"), [false; 3]);
        channel.expect_ready("q", 3);
        assert_eq!(channel.take_all("q"), ["1", "2", "3"]);
    }));
}

#[test]
fn getting_with_requeue_leaves_messages_of_quorum_queues_in_their_order() {
    conformance_in_vhost(|vhost| {
        let channel = vhost.channel();
        channel.declare(&QueueSpec::quorum("q"));
        channel.put_all("q", ["1", "2", "3"]);
        for mode in ["ack_requeue_true", "reject_requeue_true"] {
            get(vhost, 5, mode);
            channel.expect_ready("q", 3);
        }
        assert_eq!(channel.take_all("q"), ["1", "2", "3"]);
    });
}

#[test]
fn getting_without_requeue_removes_messages() {
    conformance_in_vhost(with_queue(|vhost| {
        let channel = vhost.channel();
        channel.put_all("q", ["1", "2", "3"]);
        let taken = get(vhost, 2, "ack_requeue_false");
        assert_eq!(taken[0]["message_count"], 2);
        assert_eq!(all(&taken, "payload"), ["1", "2"]);
        assert_eq!(
            get(vhost, 9, "reject_requeue_false")
                .as_array()
                .map(Vec::len),
            Some(1)
        );
        assert_eq!(get(vhost, 1, "ack_requeue_true"), json!([]));
    }));
}

#[test]
fn a_rejected_message_goes_to_the_dead_letter_exchange() {
    conformance_in_vhost(|vhost| {
        let channel = vhost.channel();
        channel.declare(&QueueSpec::durable("dead"));
        let spec = QueueSpec::durable("q")
            .argument("x-dead-letter-exchange", "")
            .argument("x-dead-letter-routing-key", "dead");
        channel.declare(&spec);
        channel.put_all("q", ["bad"]);
        get(vhost, 1, "reject_requeue_false");
        assert_eq!(channel.get_soon("dead").text(), "bad");
    });
}

#[test]
fn a_quorum_queue_counts_a_reject_and_not_a_nack() {
    conformance_in_vhost(|vhost| {
        let channel = vhost.channel();
        channel.declare(&QueueSpec::quorum("q"));
        channel.put_all("q", ["body"]);
        for mode in ["ack_requeue_true", "reject_requeue_true"] {
            get(vhost, 1, mode);
            channel.expect_ready("q", 1);
        }
        let got = channel.get_soon("q");
        let count = |header: &str| got.properties.get(header).and_then(Value::as_integer);
        assert_eq!(
            (count("x-acquired-count"), count("x-delivery-count")),
            (Some(2), Some(1))
        );
    });
}

#[test]
fn get_returns_binary_payloads_as_base64_and_can_truncate() {
    conformance_in_vhost(with_queue(|vhost| {
        let channel = vhost.channel();
        channel.publish(&Publication::to_queue("q", [0xFF, 0xFE]));
        channel.expect_ready("q", 1);
        let seen = &get(vhost, 1, "ack_requeue_false")[0];
        assert_eq!(
            (&seen["payload"], &seen["payload_bytes"]),
            (&json!("//4="), &json!(2))
        );
        assert_eq!(seen["payload_encoding"], "base64");
        channel.put_all("q", ["a long text"]);
        let body = json!({"count": 1, "ackmode": "ack_requeue_true", "encoding": "auto",
            "truncate": 6});
        let seen = &vhost.post("queues", "q/get", &body).body[0];
        assert_eq!(
            (&seen["payload"], &seen["payload_bytes"]),
            (&json!("a long"), &json!(11))
        );
    }));
}

#[test]
fn headers_of_unusual_types_are_reported() {
    conformance_in_vhost(with_queue(|vhost| {
        let properties = Properties {
            delivery_mode: Some(TRANSIENT),
            ..Properties::default()
        };
        let properties = properties
            .header("octets", Value::Bytes(vec![0xFF]))
            .header("time", Value::Timestamp(5))
            .header("real", Value::F32(1.5))
            .header("wide", Value::I64(1 << 60));
        let channel = vhost.channel();
        channel.publish(&Publication::to_queue("q", "").with(properties));
        channel.expect_ready("q", 1);
        let seen = get(vhost, 1, "ack_requeue_true");
        let wanted = json!({"octets": "Not UTF-8, base64 is: /w==", "time": 5, "real": 1.5,
            "wide": 1_i64 << 60});
        assert_eq!(seen[0]["properties"]["headers"], wanted);
    }));
}

#[test]
fn an_unknown_ack_mode_is_refused_with_the_known_ones() {
    conformance_in_vhost(with_queue(|vhost| {
        let body = json!({"count": 1, "ackmode": "zz", "encoding": "auto"});
        let reason = "Invalid ackmode value: zz. Valid values are: ack_requeue_true, \
                      ack_requeue_false, reject_requeue_true, reject_requeue_false";
        expect_bad(&vhost.post("queues", "q/get", &body), reason);
    }));
}

#[test]
fn an_unknown_encoding_is_refused_with_the_known_ones() {
    conformance_in_vhost(with_queue(|vhost| {
        let body = json!({"count": 1, "ackmode": "ack_requeue_true", "encoding": "zz"});
        let reason = "Unsupported encoding. Please use auto or base64.";
        expect_bad(&vhost.post("queues", "q/get", &body), reason);
    }));
}
