//! Exchanges over HTTP.

use integration_tests::{ExchangeSpec, Publication, conformance_in_vhost, expect_soon};
use serde_json::json;

use super::{all, expect_bad, expect_missing, expect_unauthorised, fields};

const STATIC_FIELDS: [&str; 6] = [
    "name",
    "type",
    "durable",
    "auto_delete",
    "internal",
    "arguments",
];

#[test]
fn an_empty_put_creates_a_transient_direct_exchange() {
    conformance_in_vhost(|vhost| {
        assert_eq!(vhost.put("exchanges", "e", &json!({})).status, 201);
        assert_eq!(vhost.put("exchanges", "e", &json!({})).status, 204);
        let wanted = json!({"name": "e", "type": "direct", "durable": false,
            "auto_delete": false, "internal": false, "arguments": {}});
        assert_eq!(fields(&vhost.get("exchanges", "e"), &STATIC_FIELDS), wanted);
    });
}

#[test]
fn a_put_is_equivalent_to_an_amqp_declare() {
    conformance_in_vhost(|vhost| {
        let body = json!({"type": "fanout", "durable": true, "internal": true,
            "arguments": {"alternate-exchange": "other"}});
        assert_eq!(vhost.put("exchanges", "e", &body).status, 201);
        let declared = ExchangeSpec::durable("e", "fanout")
            .internal()
            .argument("alternate-exchange", "other");
        vhost.channel().declare_exchange(&declared);
    });
}

#[test]
fn another_type_is_refused_with_amqps_text() {
    conformance_in_vhost(|vhost| {
        vhost.put("exchanges", "e", &json!({}));
        let reason = format!(
            "inequivalent arg 'type' for exchange 'e' in vhost '{}': received 'topic' but current \
             is 'direct'",
            vhost.name
        );
        expect_bad(
            &vhost.put("exchanges", "e", &json!({"type": "topic"})),
            &reason,
        );
    });
}

#[test]
fn an_unknown_type_is_refused() {
    conformance_in_vhost(|vhost| {
        let answer = vhost.put("exchanges", "e", &json!({"type": "bogus"}));
        expect_bad(&answer, "unknown exchange type 'bogus'");
        expect_missing(&vhost.request("GET", "exchanges", "e").send());
    });
}

#[test]
fn amq_exchanges_cannot_be_created_or_deleted() {
    conformance_in_vhost(|vhost| {
        for answer in [
            vhost.put("exchanges", "amq.mine", &json!({"type": "fanout"})),
            vhost.delete("exchanges", "amq.direct"),
        ] {
            expect_unauthorised(&answer, "Access refused.");
        }
        assert_eq!(all(&vhost.get("exchanges", ""), "name").len(), 7);
    });
}

#[test]
fn the_default_exchange_is_amq_default_in_paths() {
    conformance_in_vhost(|vhost| {
        vhost.put("queues", "q", &json!({"durable": true}));
        let exchange = vhost.get("exchanges", "amq.default");
        assert_eq!(
            (&exchange["name"], &exchange["type"]),
            (&json!(""), &json!("direct"))
        );
        let bindings = vhost.get("exchanges", "amq.default/bindings/source");
        assert_eq!(all(&bindings, "routing_key"), ["q"]);
    });
}

#[test]
fn if_unused_refuses_to_delete_a_bound_exchange() {
    conformance_in_vhost(|vhost| {
        vhost.put("exchanges", "e", &json!({"type": "topic"}));
        vhost.put("queues", "q", &json!({}));
        vhost.post("bindings", "e/e/q/q", &json!({"routing_key": "#"}));
        let answer = vhost.delete("exchanges", "e?if-unused=true");
        expect_bad(
            &answer,
            &format!("exchange 'e' in vhost '{}' in use", vhost.name),
        );
        assert_eq!(vhost.delete("exchanges", "e").status, 204);
        expect_missing(&vhost.delete("exchanges", "e"));
        assert_eq!(
            vhost
                .get("bindings", "e/amq.default/q/q")
                .as_array()
                .map(Vec::len),
            Some(1)
        );
    });
}

#[test]
fn an_exchange_counts_what_goes_in_and_out() {
    conformance_in_vhost(|vhost| {
        let channel = vhost.channel();
        channel.declare_exchange(&ExchangeSpec::durable("e", "fanout"));
        for queue in ["one", "two"] {
            vhost.put("queues", queue, &json!({"durable": true}));
            channel.bind(queue, "e", "");
        }
        assert!(channel.publish_confirmed(&Publication::new("e", "", "body")));
        expect_soon(
            "message_stats",
            &json!({"publish_in": 1, "publish_out": 2}),
            || {
                let stats = &vhost.get("exchanges", "e")["message_stats"];
                fields(stats, &["publish_in", "publish_out"])
            },
        );
    });
}
