//! Queues over HTTP: declaring, deleting, properties and statistics.

use integration_tests::{
    ConsumerSpec, Properties, Publication, QueueSpec, Value, Vhost, conformance_in_vhost,
    expect_soon,
};
use serde_json::{Value as Json, json};

use super::{all, expect_bad, expect_missing, expect_unauthorised, fields};

const STATIC_FIELDS: [&str; 6] = [
    "name",
    "vhost",
    "type",
    "durable",
    "auto_delete",
    "exclusive",
];

fn declare(vhost: &Vhost<'_>, name: &str, kind: &str) {
    let arguments = json!({"x-queue-type": kind});
    let answer = vhost.put(
        "queues",
        name,
        &json!({"durable": true, "arguments": arguments}),
    );
    assert_eq!(answer.status, 201, "{answer:?}");
}

#[test]
fn a_new_queue_reports_its_properties_at_once() {
    conformance_in_vhost(|vhost| {
        let channel = vhost.channel();
        for kind in ["classic", "quorum"] {
            channel.declare(&QueueSpec::durable(kind).argument("x-queue-type", kind));
            let queue = vhost.get("queues", kind);
            let wanted = json!({"name": kind, "vhost": vhost.name, "type": kind, "durable": true,
                "auto_delete": false, "exclusive": false});
            assert_eq!(fields(&queue, &STATIC_FIELDS), wanted);
            assert_eq!(queue["arguments"], json!({"x-queue-type": kind}));
            assert!(queue["node"].is_string(), "{queue}");
        }
    });
}

#[test]
fn a_classic_queue_reports_persistent_messages_and_the_head_timestamp() {
    conformance_in_vhost(|vhost| {
        declare(vhost, "kept", "classic");
        let channel = vhost.channel();
        channel.confirm_select();
        let timed = Properties {
            timestamp: Some(1_700_000_000),
            ..Properties::persistent()
        };
        for properties in [timed, Properties::default(), Properties::persistent()] {
            channel.publish(&Publication::to_queue("kept", "four").with(properties));
        }
        channel.outcomes();
        let wanted = json!({"messages": 3, "messages_persistent": 2,
            "message_bytes_persistent": 8, "head_message_timestamp": 1_700_000_000});
        vhost.expect_fields("queues", "kept", &wanted);
    });
}

#[test]
fn a_queue_counts_ready_and_unacked_messages_and_consumers_as_integers() {
    conformance_in_vhost(|vhost| {
        for kind in ["classic", "quorum"] {
            declare(vhost, kind, kind);
            let channel = vhost.channel();
            channel.put_all(kind, ["one", "two", "three"]);
            channel.prefetch(2);
            channel.consume(&ConsumerSpec::of(kind));
            channel.expect_deliveries(2);
            let wanted = json!({"messages": 3, "messages_ready": 1, "messages_unacknowledged": 2,
                "consumers": 1});
            vhost.expect_fields("queues", kind, &wanted);
        }
    });
}

#[test]
fn a_classic_queue_counts_the_bytes_of_its_bodies() {
    conformance_in_vhost(|vhost| {
        declare(vhost, "q", "classic");
        let channel = vhost.channel();
        channel.put_all("q", ["12345", "678"]);
        assert_eq!(channel.get_soon("q").text(), "12345");
        let wanted = json!({"message_bytes": 8, "message_bytes_ready": 3,
            "message_bytes_unacknowledged": 5});
        vhost.expect_fields("queues", "q", &wanted);
    });
}

#[test]
fn without_a_policy_the_effective_definition_is_an_empty_object() {
    conformance_in_vhost(|vhost| {
        declare(vhost, "q", "classic");
        let wanted =
            json!({"policy": null, "operator_policy": null, "effective_policy_definition": {}});
        vhost.expect_fields("queues", "q", &wanted);
    });
}

#[test]
fn a_queue_reports_each_consumer() {
    conformance_in_vhost(|vhost| {
        declare(vhost, "q", "classic");
        let channel = vhost.connect().channel(3);
        channel.prefetch(9);
        channel.consume(&ConsumerSpec::of("q").tag("mine").argument("x-priority", 5));
        expect_soon("consumers of the queue", &vec![json!("mine")], || {
            all(
                &vhost.get("queues", "q")["consumer_details"],
                "consumer_tag",
            )
        });
        let consumer = &vhost.get("queues", "q")["consumer_details"][0];
        let wanted = json!({"ack_required": true, "exclusive": false, "prefetch_count": 9,
            "active": true, "arguments": {"x-priority": 5},
            "queue": {"name": "q", "vhost": vhost.name}});
        let names = [
            "ack_required",
            "exclusive",
            "prefetch_count",
            "active",
            "arguments",
            "queue",
        ];
        assert_eq!(fields(consumer, &names), wanted);
        assert_eq!(consumer["channel_details"]["number"], 3);
    });
}

#[test]
fn a_queue_counts_what_was_published_and_delivered() {
    conformance_in_vhost(|vhost| {
        declare(vhost, "q", "classic");
        let channel = vhost.channel();
        channel.put_all("q", ["a", "b", "c"]);
        let got = channel.get_soon("q");
        channel.ack(&got);
        channel.take("q");
        channel.consume(&ConsumerSpec::of("q"));
        channel.expect_delivery();
        let wanted = json!({"publish": 3, "get": 1, "get_no_ack": 1, "deliver": 1, "ack": 1,
            "deliver_get": 3});
        let counted = [
            "publish",
            "get",
            "get_no_ack",
            "deliver",
            "ack",
            "deliver_get",
        ];
        expect_soon("message_stats", &wanted, || {
            fields(&vhost.get("queues", "q")["message_stats"], &counted)
        });
    });
}

#[test]
fn an_exclusive_queue_names_its_owner() {
    conformance_in_vhost(|vhost| {
        let channel = vhost.channel();
        channel.declare(&QueueSpec::transient("q").exclusive());
        expect_soon("the owner's connection is reported", &true, || {
            vhost.get("queues", "q")["owner_pid_details"]["name"].is_string()
        });
        assert_eq!(vhost.get("queues", "q")["exclusive"], true);
    });
}

#[test]
fn a_put_creates_and_a_repeated_put_changes_nothing() {
    conformance_in_vhost(|vhost| {
        let body = json!({"durable": true, "arguments": {"x-max-length": 5}});
        assert_eq!(vhost.put("queues", "q", &body).status, 201);
        assert_eq!(vhost.put("queues", "q", &body).status, 204);
        let declared = vhost.channel();
        declared.declare(&QueueSpec::durable("q").argument("x-max-length", 5));
    });
}

#[test]
fn a_put_that_differs_from_the_queue_is_refused_with_amqps_text() {
    conformance_in_vhost(|vhost| {
        declare(vhost, "q", "classic");
        let answer = vhost.put("queues", "q", &json!({"durable": false}));
        let reason = format!(
            "inequivalent arg 'durable' for queue 'q' in vhost '{}': received 'false' but \
             current is 'true'",
            vhost.name
        );
        expect_bad(&answer, &reason);
    });
}

#[test]
fn an_empty_put_creates_a_transient_classic_queue() {
    conformance_in_vhost(|vhost| {
        assert_eq!(vhost.request("PUT", "queues", "q").send().status, 201);
        let queue = vhost.get("queues", "q");
        assert_eq!(
            (&queue["durable"], &queue["type"]),
            (&json!(false), &json!("classic"))
        );
    });
}

#[test]
fn the_content_type_of_a_put_does_not_matter() {
    conformance_in_vhost(|vhost| {
        let request = vhost
            .request("PUT", "queues", "q")
            .json(&json!({"durable": true}));
        assert_eq!(
            request.header("Content-Type", "text/plain").send().status,
            201
        );
        assert_eq!(vhost.get("queues", "q")["durable"], true);
    });
}

#[test]
fn a_reserved_name_is_refused() {
    conformance_in_vhost(|vhost| {
        let answer = vhost.put("queues", "amq.mine", &json!({"durable": true}));
        expect_unauthorised(&answer, "Access refused.");
    });
}

#[test]
fn a_name_of_more_than_255_bytes_is_refused() {
    conformance_in_vhost(|vhost| {
        let answer = vhost.put("queues", &"q".repeat(256), &json!({"durable": true}));
        answer.expect_error(400, "bad_request");
        assert_eq!(
            vhost.put("queues", &"q".repeat(255), &json!({})).status,
            201
        );
    });
}

#[test]
fn an_argument_that_amqp_refuses_is_refused() {
    conformance_in_vhost(|vhost| {
        let arguments = json!({"x-max-length": "5"});
        let answer = vhost.put(
            "queues",
            "q",
            &json!({"durable": true, "arguments": arguments}),
        );
        answer.expect_error(400, "bad_request");
        expect_missing(&vhost.request("GET", "queues", "q").send());
    });
}

#[test]
fn if_empty_refuses_to_delete_a_queue_with_messages() {
    conformance_in_vhost(|vhost| {
        declare(vhost, "q", "classic");
        let channel = vhost.channel();
        channel.put_all("q", ["a"]);
        let answer = vhost.delete("queues", "q?if-empty=true");
        expect_bad(
            &answer,
            &format!("queue 'q' in vhost '{}' not empty", vhost.name),
        );
        assert_eq!(vhost.delete("queues", "q/contents").status, 204);
        assert_eq!(vhost.delete("queues", "q?if-empty=true").status, 204);
        expect_missing(&vhost.delete("queues", "q"));
    });
}

#[test]
fn if_unused_refuses_to_delete_a_queue_with_consumers() {
    conformance_in_vhost(|vhost| {
        declare(vhost, "q", "classic");
        let channel = vhost.channel();
        let tag = channel.consume(&ConsumerSpec::of("q"));
        let answer = vhost.delete("queues", "q?if-unused=true");
        expect_bad(
            &answer,
            &format!("queue 'q' in vhost '{}' in use", vhost.name),
        );
        assert_eq!(vhost.delete("queues", "q").status, 204);
        assert_eq!(channel.expect_cancel(), tag);
    });
}

#[test]
fn an_exclusive_queue_is_locked_over_http_too() {
    conformance_in_vhost(|vhost| {
        let owner = vhost.channel();
        owner.declare(&QueueSpec::transient("q").exclusive());
        for answer in [
            vhost.delete("queues", "q"),
            vhost.delete("queues", "q/contents"),
            vhost.put("queues", "q", &json!({})),
            vhost.post("bindings", "e/amq.direct/q/q", &json!({"routing_key": "k"})),
        ] {
            answer.expect_error(400, "bad_request");
        }
        assert!(owner.publish_confirmed(&Publication::to_queue("q", "still there")));
        assert_eq!(owner.take_all("q"), ["still there"]);
    });
}

#[test]
fn arguments_of_unusual_types_are_reported() {
    conformance_in_vhost(|vhost| {
        let channel = vhost.channel();
        let spec = QueueSpec::durable("q")
            .argument("x-text", "ž")
            .argument("x-bool", true)
            .argument("x-octets", Value::Text(vec![0xFF]));
        channel.declare(&spec);
        let wanted = json!({"x-text": "ž", "x-bool": true, "x-queue-type": "classic",
            "x-octets": "Not UTF-8, base64 is: /w=="});
        assert_eq!(vhost.get("queues", "q")["arguments"], wanted);
    });
}

#[test]
fn disable_stats_omits_the_statistics_of_a_queue() {
    conformance_in_vhost(|vhost| {
        declare(vhost, "q", "classic");
        for rest in ["q?disable_stats=true", "?disable_stats=true"] {
            let path = match rest.strip_prefix('?') {
                Some(query) => format!("{}?{query}", vhost.path("queues", "")),
                None => vhost.path("queues", rest),
            };
            let received = vhost.http.get(&path);
            let queue = received.get(0).unwrap_or(&received);
            assert_eq!(queue["name"], "q");
            for absent in ["messages", "consumers", "memory", "message_stats"] {
                assert_eq!(queue.get(absent), None, "{path}");
            }
        }
    });
}

#[test]
fn enable_queue_totals_adds_message_counts_to_a_list() {
    conformance_in_vhost(|vhost| {
        declare(vhost, "q", "classic");
        vhost.channel().put_all("q", ["a", "b"]);
        let path = format!(
            "{}?disable_stats=true&enable_queue_totals=true",
            vhost.path("queues", "")
        );
        expect_soon("totals", &json!([2, 2, 0]), || {
            let queue = &vhost.http.get(&path)[0];
            json!([
                queue["messages"],
                queue["messages_ready"],
                queue["messages_unacknowledged"]
            ])
        });
    });
}

#[test]
fn deleting_a_queue_over_http_dead_letters_nothing() {
    conformance_in_vhost(|vhost| {
        let channel = vhost.channel();
        channel.declare(&QueueSpec::durable("dead"));
        let source = QueueSpec::durable("q")
            .argument("x-dead-letter-exchange", "")
            .argument("x-dead-letter-routing-key", "dead");
        channel.declare(&source);
        let message = Publication::to_queue("q", "gone").with(Properties::persistent());
        assert!(channel.publish_confirmed(&message));
        assert_eq!(vhost.delete("queues", "q").status, 204);
        assert_eq!(channel.ready("dead"), 0);
    });
}

#[test]
fn a_classic_queue_has_no_members_to_report() {
    conformance_in_vhost(|vhost| {
        vhost.put("queues", "q", &json!({"durable": true}));
        let path = format!("/api/queues/quorum/{}/q/status", vhost.name);
        let answer = vhost.http.send("GET", &path, None);
        let reason = json!({"status": "failed", "reason": "classic_queue_not_supported"});
        assert_eq!((answer.status, answer.body), (503, reason));
    });
}

#[test]
fn the_only_node_has_every_quorum_queue_already() {
    conformance_in_vhost(|vhost| {
        vhost.channel().declare(&QueueSpec::quorum("q"));
        let path = format!("/api/queues/quorum/{}/q/replicas/add", vhost.name);
        let add = |node: &Json| vhost.http.send("POST", &path, Some(&json!({"node": node})));
        let node = vhost.get("queues", "q")["node"].clone();
        assert_eq!(add(&node).status, 204);
        expect_bad(
            &add(&json!("rabbit@nowhere")),
            "Node is not a cluster member",
        );
    });
}

// rabbitmq: a dead letter counts as delivered and not as published.
#[test]
fn dead_letters_are_not_counted_as_published() {
    conformance_in_vhost(|vhost| {
        let channel = vhost.connect().channel(1);
        channel.declare(&QueueSpec::durable("letters"));
        let source = QueueSpec::durable("source")
            .argument("x-dead-letter-exchange", "")
            .argument("x-dead-letter-routing-key", "letters");
        channel.declare(&source);
        channel.put("source", "a");
        let message = channel.get_soon("source");
        channel.discard(&message);
        let letter = channel.get_soon("letters");
        channel.ack(&letter);
        let counts = |queue: &str| {
            let stats = &vhost.get("queues", queue)["message_stats"];
            (
                stats["publish"].as_u64().unwrap_or(0),
                stats["ack"].as_u64(),
            )
        };
        expect_soon("counts of the target", &(0, Some(1)), || counts("letters"));
        expect_soon("counts of the source", &1, || counts("source").0);
    });
}
