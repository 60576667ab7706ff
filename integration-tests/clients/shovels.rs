//! Shovels within one broker and between two.

use std::collections::BTreeSet;

use integration_tests::http::shovel_parameter;
use integration_tests::ports::free_addresses;
use integration_tests::{
    BrokerProcess, ConsumerSpec, ExchangeSpec, QueueSpec, SettingsFile, expect_soon, own_broker,
};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use serde_json::{Value, json};

const PARAMETER: &str = "/api/parameters/shovel/%2F/s";
const PASSWORD: &str = "s3cret";

/// Returns the parameter of a local shovel from `in` to `out` that reconnects quickly, with changes.
fn parameter(changes: &Value) -> Value {
    let mut parameter = shovel_parameter(changes);
    parameter["value"]["reconnect-delay"] = json!(0.1);
    parameter
}

#[track_caller]
fn define(broker: &BrokerProcess, changes: &Value) {
    broker.http().put(PARAMETER, &parameter(changes));
}

/// Waits until a field of the shovel's status contains a text.
#[track_caller]
fn expect_status(broker: &BrokerProcess, field: &str, text: &str) {
    expect_soon(field, &Ok(()), || {
        let status = broker.http().shovel_status();
        if status[field].to_string().contains(text) {
            Ok(())
        } else {
            Err(status)
        }
    });
}

fn numbers(range: std::ops::Range<u32>) -> Vec<String> {
    range.map(|number| number.to_string()).collect()
}

#[test]
fn every_ack_mode_moves_messages_in_order_and_a_count_is_exact() {
    own_broker(|| {
        let (near, far) = (BrokerProcess::start(), BrokerProcess::start());
        let (source, destination) = (near.channel(), far.channel());
        source.declare(&QueueSpec::durable("in"));
        destination.declare(&QueueSpec::durable("out"));
        let uri = far.uri();
        source.put_all("in", numbers(0..50));
        let counted = json!({"dest-uri": uri, "src-delete-after": 30, "src-prefetch-count": 7});
        define(&near, &counted);
        expect_soon("the parameter", &404, || near.http().status(PARAMETER));
        assert_eq!(destination.take_all("out"), numbers(0..30));
        assert_eq!(source.take_all("in"), numbers(30..50));

        destination.consume(&ConsumerSpec::of("out").no_ack());
        for mode in ["on-confirm", "on-publish", "no-ack"] {
            source.put_all("in", numbers(0..200));
            let keys = json!({"dest-uri": uri, "ack-mode": mode, "dest-add-forward-headers": true});
            define(&near, &keys);
            let moved = destination.expect_deliveries(200);
            let texts: Vec<String> = moved.iter().map(|delivery| delivery.text()).collect();
            assert_eq!(texts, numbers(0..200), "{mode}");
            assert!(moved[0].properties.get("x-shovelled").is_some());
            expect_status(&near, "forwarded", "200");
            near.http().delete(PARAMETER);
            source.expect_consumers("in", 0);
            assert_eq!(source.ready("in"), 0, "{mode}");
        }
    });
}

#[test]
fn unroutable_and_refused_messages_are_kept_and_explained() {
    own_broker(|| {
        let broker = BrokerProcess::start();
        let (api, channel) = (broker.http(), broker.channel());
        channel.declare_exchange(&ExchangeSpec::durable("x", "fanout"));
        channel.declare(&QueueSpec::durable("in"));
        channel.declare(&QueueSpec::durable("out"));
        channel.put_all("in", numbers(0..3));
        let uri = broker.uri();
        let keys = json!({"dest-uri": uri, "dest-queue": null, "dest-exchange": "x"});
        define(&broker, &keys);
        expect_status(&broker, "reason", "cannot route");
        let why = api.get("/api/queues/%2F/in/why");
        assert!(why["text"].to_string().contains("shovel 's'"), "{why}");
        api.expect_problem("link-down");

        api.ok("PUT", "/api/shovels/vhost/%2F/s/pause", None);
        channel.expect_ready("in", 3);
        let full = json!({"max-length": 1, "overflow": "reject-publish"});
        api.add_policy("out", &full);
        channel.bind("out", "x", "");
        api.ok("PUT", "/api/shovels/vhost/%2F/s/resume", None);
        expect_status(&broker, "reason", "refuses messages");
        api.remove_policy("out");
        channel.expect_ready("out", 3);
        let mut moved = channel.take_all("out");
        moved.sort();
        assert_eq!(moved, numbers(0..3));
    });
}

#[test]
fn a_shovel_waits_for_a_missing_exchange_before_it_consumes_again() {
    own_broker(|| {
        let broker = BrokerProcess::start();
        let channel = broker.channel();
        channel.declare(&QueueSpec::durable("in"));
        channel.declare(&QueueSpec::durable("out"));
        channel.put_all("in", ["kept"]);
        define(&broker, &json!({"dest-queue": null, "dest-exchange": "x"}));
        expect_status(&broker, "reason", "failed to set up topology: 404");
        channel.declare_exchange(&ExchangeSpec::durable("x", "fanout"));
        channel.bind("out", "x", "");
        broker.http().delete("/api/shovels/vhost/%2F/s/restart");
        assert_eq!(channel.get_soon("out").text(), "kept");
    });
}

#[test]
fn a_destination_that_keeps_failing_does_not_use_up_the_delivery_limit() {
    own_broker(|| {
        let broker = BrokerProcess::start();
        let (api, channel) = (broker.http(), broker.channel());
        api.add_user("mover", PASSWORD, ".*", "^$", ".*");
        channel.declare(&QueueSpec::quorum("in").argument("x-delivery-limit", 1));
        channel.declare(&QueueSpec::durable("out"));
        channel.put_all("in", numbers(0..5));
        let uri = format!("amqp://mover:{PASSWORD}@{}", broker.address());
        define(&broker, &json!({"dest-uri": uri}));
        expect_soon("three failures", &true, || {
            broker.metric("sluicemq_link_failures_total") >= 3
        });
        expect_status(&broker, "state", "terminated");
        expect_status(&broker, "reason", "ACCESS_REFUSED");

        let everything = json!({"configure": ".*", "write": ".*", "read": ".*"});
        api.put("/api/permissions/%2F/mover", &everything);
        expect_status(&broker, "forwarded", "5");
        assert_eq!(channel.take_all("out"), numbers(0..5));
    });
}

#[test]
fn the_event_exchange_reports_the_states_of_a_shovel() {
    own_broker(|| {
        let broker = BrokerProcess::start();
        let listener = broker.channel();
        listener.declare(&QueueSpec::durable("events"));
        listener.bind("events", "amq.rabbitmq.event", "shovel.#");
        listener.consume(&ConsumerSpec::of("events").no_ack());
        let expect = |key: &str, status: Option<&str>| {
            let event = listener.expect_delivery();
            let header = |name: &str| event.properties.get(name).and_then(|value| value.as_text());
            assert_eq!(event.routing_key, key);
            assert_eq!((header("name"), header("status")), (Some("s"), status));
        };
        define(&broker, &json!({}));
        expect("shovel.worker.status", Some("starting"));
        expect("shovel.worker.status", Some("running"));
        broker.http().delete(PARAMETER);
        expect("shovel.worker.removed", None);
    });
}

#[test]
fn local_ends_obey_the_author_and_a_pause_outlives_a_restart() {
    own_broker(|| {
        let mut broker = BrokerProcess::start();
        let api = broker.http();
        api.add_user("maker", PASSWORD, ".*", ".*", "^$");
        let user = json!({"password": PASSWORD, "tags": "policymaker"});
        api.put("/api/users/maker", &user);
        api.put("/api/vhosts/other", &json!({}));
        let put = |changes: Value| {
            let request = api.request("PUT", PARAMETER).as_user("maker", PASSWORD);
            request.json(&parameter(&changes)).send()
        };
        let refused = put(json!({"dest-uri": "amqp:///other"}));
        assert!(refused.text.contains("may not connect"), "{refused:?}");
        assert_eq!(put(json!({})).status, 201);
        expect_status(&broker, "reason", "ACCESS_REFUSED");

        let invalid = json!({
            "queues": [{"vhost": "/", "name": "imported", "durable": true}],
            "parameters": [{"vhost": "/", "component": "shovel", "name": "t", "value": {}}],
        });
        let imported = api.send("POST", "/api/definitions", Some(&invalid));
        assert_eq!(imported.status, 400);
        assert_eq!(api.status("/api/queues/%2F/imported"), 404);

        api.ok("PUT", "/api/shovels/vhost/%2F/s/pause", None);
        broker.terminate();
        broker.restart();
        assert_eq!(broker.http().shovel_status()["paused"], true);
        broker
            .http()
            .ok("PUT", "/api/shovels/vhost/%2F/s/resume", None);
        expect_status(&broker, "reason", "ACCESS_REFUSED");
        let everything = json!({"configure": ".*", "write": ".*", "read": ".*"});
        broker.http().put("/api/permissions/%2F/maker", &everything);
        expect_status(&broker, "state", "running");
    });
}

#[test]
fn a_configured_shovel_verifies_tls_reads_its_secret_and_follows_the_file() {
    own_broker(|| {
        let dir = tempfile::tempdir().expect("A temporary directory.");
        let file = |name: &str| dir.path().join(name).display().to_string();
        let key = || KeyPair::generate().expect("A key can be made.");
        let mut params = CertificateParams::new(Vec::new()).expect("No names are valid.");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let authority = CertifiedIssuer::self_signed(params, key()).expect("It signs itself.");
        let own_key = key();
        let own = CertificateParams::new(vec!["127.0.0.1".to_owned()])
            .and_then(|params| params.signed_by(&own_key, &authority))
            .expect("The authority signs.");
        for (name, text) in [
            ("ca.pem", authority.pem()),
            ("own.pem", own.pem()),
            ("own.key", own_key.serialize_pem()),
        ] {
            std::fs::write(file(name), text).expect("The directory takes files.");
        }
        let address = free_addresses(1)[0];
        let far = BrokerProcess::start_with(&[
            &format!("listeners.amqps={address}"),
            &format!("tls.certificate={}", file("own.pem")),
            &format!("tls.private_key={}", file("own.key")),
        ]);
        far.http().add_user("mover", PASSWORD, ".*", ".*", ".*");
        let source = far.channel();
        source.declare(&QueueSpec::durable("in"));
        source.put_all("in", ["over TLS"]);

        let settings = SettingsFile::new("log:\n  level: info\n");
        let declare = |query: &str| {
            let shovel = json!({
                "name": "s", "src-uri": format!("amqps://mover@{address}{query}"),
                "src-password-file": "password", "src-queue": "in",
                "dest-uri": "amqp://", "dest-queue": "out",
            });
            settings.write_beside("shovels.yaml", &format!("shovels:\n  - {shovel}\n"));
        };
        settings.write_beside("password", &format!("{PASSWORD}\n"));
        let near = settings.start_broker(&["log.level=info"]);
        // The file does not exist until the broker runs.
        declare("");
        expect_status(&near, "reason", "failed to connect to source: TLS");
        declare(&format!("?cacertfile={}", file("ca.pem")));
        expect_status(&near, "state", "running");
        assert_eq!(near.channel().get_soon("out").text(), "over TLS");

        let api = near.http();
        assert_eq!(near.http().shovel_status()["type"], "static");
        assert_eq!(api.send("DELETE", PARAMETER, None).status, 400);
        let exported = api.get("/api/definitions");
        assert_eq!(exported["parameters"], json!([]));
        assert!(!near.stderr_tail().contains(PASSWORD));
        settings.write_beside("shovels.yaml", "shovels: []\n");
        expect_soon("the shovel", &Value::Null, || near.http().shovel_status());
    });
}

#[test]
fn nothing_is_lost_when_each_side_is_killed() {
    own_broker(|| {
        let listener = format!("listeners.amqp={}", free_addresses(1)[0]);
        let (mut far, mut near) = (
            BrokerProcess::start_with(&[&listener]),
            BrokerProcess::start(),
        );
        far.http().add_user("mover", PASSWORD, ".*", ".*", ".*");
        far.channel().declare(&QueueSpec::durable("in"));
        let uri = format!("amqp://mover:{PASSWORD}@{}", far.address());
        define(&near, &json!({"src-uri": uri, "src-prefetch-count": 20}));
        expect_status(&near, "state", "running");

        far.channel().put_all("in", numbers(0..500));
        far.kill9();
        expect_status(&near, "reason", "source");
        assert!(!near.http().shovel_status().to_string().contains(PASSWORD));
        far.restart();
        near.http().delete("/api/shovels/vhost/%2F/s/restart");
        expect_status(&near, "state", "running");
        far.channel().put_all("in", numbers(500..1_000));
        near.kill9();
        assert!(!near.stderr_tail().contains(PASSWORD));
        near.restart();

        let consumer = near.channel();
        consumer.consume(&ConsumerSpec::of("out").no_ack());
        let mut missing: BTreeSet<String> = numbers(0..1_000).into_iter().collect();
        while !missing.is_empty() {
            missing.remove(&consumer.expect_delivery().text());
        }
    });
}
