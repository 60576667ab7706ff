//! Bindings over HTTP, and the `properties_key` that identifies each.

use integration_tests::http::Answer;
use integration_tests::{Properties, Publication, Value, Vhost, conformance_in_vhost};
use serde_json::{Value as Json, json};

use super::{all, expect_missing, expect_unauthorised};

/// A queue `q`, an exchange of this type named after it, and a binding between them.
fn bind(vhost: &Vhost<'_>, kind: &str, binding: &Json) -> Answer {
    vhost.put("queues", "q", &json!({"durable": true}));
    vhost.put("exchanges", kind, &json!({"type": kind, "durable": true}));
    vhost.post("bindings", &format!("e/{kind}/q/q"), binding)
}

/// The only binding between exchange `kind` and the queue.
#[track_caller]
fn only_binding(vhost: &Vhost<'_>, kind: &str) -> Json {
    let bindings = vhost.get("bindings", &format!("e/{kind}/q/q"));
    assert_eq!(bindings.as_array().map(Vec::len), Some(1), "{bindings}");
    bindings[0].clone()
}

/// Percent-encodes `text` as one path segment.
fn escaped(text: &str) -> String {
    let bytes = text.bytes();
    bytes
        .map(|byte| match byte {
            b'-' | b'.' | b'_' | b'~' => char::from(byte).to_string(),
            _ if byte.is_ascii_alphanumeric() => char::from(byte).to_string(),
            _ => format!("%{byte:02X}"),
        })
        .collect()
}

#[test]
fn the_location_of_a_new_binding_has_its_properties_key() {
    conformance_in_vhost(|vhost| {
        for (key, properties_key, location) in [
            ("a.b", "a.b", "q/a.b"),
            ("", "~", "q/~"),
            ("a.b/c d", "a.b%2Fc+d", "q/a.b%252Fc%2Bd"),
            ("~", "%7E", "q/%257E"),
        ] {
            let answer = bind(vhost, "topic", &json!({"routing_key": key}));
            assert_eq!(
                (answer.status, answer.header("location")),
                (201, Some(location))
            );
            assert_eq!(
                only_binding(vhost, "topic")["properties_key"],
                properties_key
            );
            let path = format!("e/topic/q/q/{}", escaped(properties_key));
            assert_eq!(vhost.get("bindings", &path)["routing_key"], key);
            assert_eq!(vhost.delete("bindings", &path).status, 204);
            expect_missing(&vhost.delete("bindings", &path));
        }
    });
}

// rabbitmq: a listed `properties_key` works in a path without further encoding.
#[test]
fn a_binding_is_found_by_its_listed_key_without_encoding() {
    conformance_in_vhost(|vhost| {
        for key in ["a.*", "#", "a:b", "a b/*"] {
            bind(vhost, "topic", &json!({"routing_key": key}));
            // As Ansible's modules do.
            let listed = only_binding(vhost, "topic")["properties_key"].clone();
            let path = format!("e/topic/q/q/{}", listed.as_str().expect("a name"));
            assert_eq!(vhost.get("bindings", &path)["routing_key"], key);
            assert_eq!(vhost.delete("bindings", &path).status, 204, "{key}");
            expect_missing(&vhost.delete("bindings", &path));
        }
    });
}

// rabbitmq: a plus in a path stands for a space, as it does in listings.
#[test]
fn a_plus_in_a_binding_path_means_a_space() {
    conformance_in_vhost(|vhost| {
        for key in ["a+*", "a *"] {
            bind(vhost, "topic", &json!({"routing_key": key}));
        }
        let path = "e/topic/q/q/a+%2A";
        assert_eq!(vhost.get("bindings", path)["routing_key"], "a *");
        assert_eq!(vhost.delete("bindings", path).status, 204);
        assert_eq!(only_binding(vhost, "topic")["routing_key"], "a+*");
        expect_missing(&vhost.delete("bindings", path));
    });
}

#[test]
fn arguments_keep_their_types() {
    conformance_in_vhost(|vhost| {
        let arguments = json!({"x-match": "all", "n": 5, "s": "5", "b": true});
        bind(
            vhost,
            "headers",
            &json!({"routing_key": "", "arguments": arguments}),
        );
        assert_eq!(only_binding(vhost, "headers")["arguments"], arguments);
        let channel = vhost.channel();
        let matching = Properties::persistent().header("s", "5").header("b", true);
        for number in [Value::I32(5), Value::from("5")] {
            let properties = matching.clone().header("n", number);
            let message = Publication::new("headers", "", "body").with(properties);
            assert!(channel.publish_confirmed(&message));
        }
        assert_eq!(
            channel.ready("q"),
            1,
            "the number matches, its text does not"
        );
    });
}

#[test]
fn a_binding_with_arguments_is_found_and_deleted_by_its_key() {
    conformance_in_vhost(|vhost| {
        for arguments in [json!({"n": 1}), json!({"n": 2})] {
            let body = json!({"routing_key": "k", "arguments": arguments});
            assert_eq!(bind(vhost, "headers", &body).status, 201);
        }
        let both = vhost.get("bindings", "e/headers/q/q");
        let keys = all(&both, "properties_key");
        assert_ne!(keys[0], keys[1]);
        let first = keys[0].as_str().expect("A key.");
        assert_eq!(
            vhost
                .delete("bindings", &format!("e/headers/q/q/{first}"))
                .status,
            204
        );
        assert_eq!(only_binding(vhost, "headers")["properties_key"], keys[1]);
    });
}

#[test]
fn a_repeated_post_makes_no_second_binding() {
    conformance_in_vhost(|vhost| {
        for _ in 0..2 {
            assert_eq!(
                bind(vhost, "topic", &json!({"routing_key": "k"})).status,
                201
            );
        }
        only_binding(vhost, "topic");
    });
}

#[test]
fn a_failed_bind_names_the_missing_resource() {
    conformance_in_vhost(|vhost| {
        bind(vhost, "topic", &json!({"routing_key": "k"}));
        for (rest, what) in [
            ("e/topic/q/none", "queue 'none'"),
            ("e/none/q/q", "exchange 'none'"),
            ("e/topic/e/none", "exchange 'none'"),
        ] {
            let answer = vhost.post("bindings", rest, &json!({"routing_key": "k"}));
            let reason = format!("no {what} in vhost '{}'", vhost.name);
            assert_eq!(answer.refusal(), (404, "not_found", &json!(reason)));
        }
    });
}

#[test]
fn every_queue_is_bound_to_the_default_exchange() {
    conformance_in_vhost(|vhost| {
        vhost.put("queues", "q", &json!({"durable": true}));
        let wanted = json!([{"source": "", "vhost": vhost.name, "destination": "q",
            "destination_type": "queue", "routing_key": "q", "arguments": {},
            "properties_key": "q"}]);
        assert_eq!(vhost.get("queues", "q/bindings"), wanted);
        assert_eq!(vhost.get("bindings", ""), wanted);
        let unbound = vhost.delete("bindings", "e/amq.default/q/q/q");
        expect_unauthorised(&unbound, "Access refused.");
    });
}

#[test]
fn exchanges_are_bound_to_exchanges() {
    conformance_in_vhost(|vhost| {
        bind(vhost, "fanout", &json!({}));
        vhost.put("exchanges", "source", &json!({"type": "topic"}));
        let answer = vhost.post(
            "bindings",
            "e/source/e/fanout",
            &json!({"routing_key": "#"}),
        );
        assert_eq!(answer.status, 201);
        assert!(
            vhost
                .channel()
                .publish_confirmed(&Publication::new("source", "any", "body"))
        );
        assert_eq!(vhost.channel().ready("q"), 1);
        let incoming = vhost.get("exchanges", "fanout/bindings/destination");
        assert_eq!(all(&incoming, "destination_type"), ["exchange"]);
    });
}

#[test]
fn a_binding_invalid_for_its_exchange_type_is_refused() {
    conformance_in_vhost(|vhost| {
        let answer = bind(vhost, "topic", &json!({"routing_key": "#.#.#"}));
        answer.expect_error(400, "bad_request");
        let body = json!({"routing_key": "", "arguments": {"x-match": "bogus"}});
        let answer = bind(vhost, "headers", &body);
        answer.expect_error(400, "bad_request");
    });
}
