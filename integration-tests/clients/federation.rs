//! Exchange and queue federation between two brokers.

use integration_tests::http::Http;
use integration_tests::{
    BrokerProcess, Channel, ConsumerSpec, Delivery, ExchangeSpec, Properties, Publication,
    QueueSpec, SettingsFile, expect_soon, own_broker,
};
use serde_json::{Value, json};

/// The queue that the link of `down` for the exchange `x` declares on its upstream.
const BUFFER: &str = "federation: x -> down";
const BUFFER_PATH: &str = "/api/queues/%2F/federation%3A%20x%20-%3E%20down";

/// A broker with its own cluster name.
struct Site(BrokerProcess);

impl Site {
    fn start(name: &str) -> Site {
        let site = Site(BrokerProcess::start());
        let name = json!({"name": name});
        site.http().put("/api/cluster-name", &name);
        site
    }

    fn http(&self) -> Http {
        self.0.http()
    }

    fn channel(&self) -> Channel {
        self.0.channel()
    }

    fn set_upstream(&self, other: &Site, mut keys: Value) {
        keys["uri"] = json!(format!("amqp://guest:guest@{}", other.0.address()));
        self.http().add_upstream("other", &keys);
    }

    fn set_policy(&self, pattern: &str, priority: u32) {
        let policy = json!({
            "pattern": pattern, "priority": priority, "definition": {"federation-upstream": "other"},
        });
        self.http().put("/api/policies/%2F/p", &policy);
    }

    fn list(&self, path: &str, field: &str) -> Vec<String> {
        let listed = self.http().send("GET", path, None).body;
        let items = listed.as_array().into_iter().flatten();
        let mut texts: Vec<String> = items
            .filter_map(|item| item[field].as_str().map(str::to_owned))
            .collect();
        texts.sort();
        texts
    }

    #[track_caller]
    fn expect_links(&self, statuses: &[&str]) {
        self.expect_listed("/api/federation-links", "status", statuses);
    }

    #[track_caller]
    fn expect_binding_keys(&self, keys: &[&str]) {
        self.expect_listed("/api/exchanges/%2F/x/bindings/source", "routing_key", keys);
    }

    #[track_caller]
    fn expect_listed(&self, path: &str, field: &str, wanted: &[&str]) {
        let wanted: Vec<String> = wanted.iter().map(|text| (*text).to_owned()).collect();
        expect_soon(path, &wanted, || self.list(path, field));
    }

    /// Declares the exchange `x` and the queue `q`, bound with this key.
    fn subscribe(&self, key: &str) -> Channel {
        let channel = self.channel();
        channel.declare_exchange(&ExchangeSpec::durable("x", "topic"));
        channel.declare(&QueueSpec::durable("q"));
        channel.bind("q", "x", key);
        channel.confirm_select();
        channel
    }
}

/// Returns one field of each entry of `x-received-from`.
fn received_from(delivery: &Delivery, field: &str) -> Vec<String> {
    let header = delivery.properties.get("x-received-from");
    let entries = header.into_iter().flat_map(|header| header.elements());
    entries
        .filter_map(|entry| Some(entry.as_table()?.get(field)?.as_text()?.to_owned()))
        .collect()
}

fn publish(channel: &Channel, key: &str, text: &str) {
    let properties = Properties {
        user_id: Some("guest".to_owned()),
        ..Properties::persistent()
    };
    assert!(channel.publish_confirmed(&Publication::new("x", key, text).with(properties)));
}

#[test]
fn buffered_messages_outlive_a_stop_and_edits_and_the_buffer_goes_with_the_policy() {
    own_broker(|| {
        let (up, mut down) = (Site::start("up"), Site::start("down"));
        let local = down.subscribe("eu.*");
        down.set_upstream(&up, json!({}));
        down.set_policy("^x$", 0);
        down.expect_links(&["running"]);
        up.expect_binding_keys(&["eu.*"]);
        let publisher = up.channel();
        publisher.confirm_select();
        publish(&publisher, "us.1", "not bound");
        publish(&publisher, "eu.1", "first");
        local.expect_ready("q", 1);
        let first = local.take("q").expect("It is ready.");
        assert_eq!(
            (first.text(), &*first.routing_key),
            ("first".into(), "eu.1")
        );
        assert_eq!(first.properties.user_id, None);
        assert_eq!(received_from(&first, "cluster-name"), ["up"]);
        let uri = up.0.uri();
        assert_eq!(received_from(&first, "uri"), [uri]);
        local.bind("q", "x", "us.*");
        local.unbind("q", "x", "eu.*");
        up.expect_binding_keys(&["us.*"]);

        // The full queue refuses every message, so they stay in the buffer.
        let full = json!({"max-length": 0, "overflow": "reject-publish"});
        down.http().add_policy("q", &full);
        publish(&publisher, "us.2", "before the stop");
        down.0.terminate();
        publisher.expect_consumers(BUFFER, 0);
        publish(&publisher, "us.3", "during the stop");
        down.0.restart();
        down.set_policy("^x$", 1);
        down.set_upstream(&up, json!({"message-ttl": 600_000, "trust-user-id": true}));
        down.http().remove_policy("q");
        expect_soon("the buffer's TTL", &json!(600_000), || {
            up.http().send("GET", BUFFER_PATH, None).body["arguments"]["x-message-ttl"].clone()
        });
        down.expect_links(&["running"]);
        publish(&publisher, "us.4", "last");
        let local = down.channel();
        local.consume(&ConsumerSpec::of("q").no_ack());
        let mut missing = vec!["before the stop", "during the stop", "last"];
        while !missing.is_empty() {
            let delivery = local.expect_delivery();
            missing.retain(|text| *text != delivery.text());
            if delivery.text() == "last" {
                assert_eq!(delivery.properties.user_id.as_deref(), Some("guest"));
            }
        }

        down.http().remove_policy("p");
        down.expect_links(&[]);
        up.expect_listed("/api/queues", "name", &[]);
        up.expect_binding_keys(&[]);
    });
}

#[test]
fn messages_and_bindings_do_not_circle_between_exchanges_that_federate_each_other() {
    own_broker(|| {
        let (a, b) = (Site::start("a"), Site::start("b"));
        let (at_a, at_b) = (a.subscribe("#"), b.subscribe("#"));
        for (site, other) in [(&a, &b), (&b, &a)] {
            site.set_upstream(other, json!({"max-hops": 5}));
            site.set_policy("^x$", 0);
        }
        for site in [&a, &b] {
            site.expect_links(&["running"]);
            site.expect_binding_keys(&["#", "#"]);
        }
        publish(&at_a, "k", "from a");
        at_b.expect_ready("q", 1);
        // A copy that returned to `a` would arrive there before this message.
        publish(&at_b, "k", "from b");
        at_a.expect_ready("q", 2);
        at_b.expect_ready("q", 2);
        for channel in [&at_a, &at_b] {
            assert_eq!(channel.take_all("q"), ["from a", "from b"]);
        }
    });
}

#[test]
fn a_queue_takes_from_a_configured_upstream_only_for_a_waiting_consumer() {
    own_broker(|| {
        let up = Site::start("up");
        let files = SettingsFile::new("federation: {path: upstreams.yaml}\n");
        let uri = format!("amqp://guest:wrong@{}", up.0.address());
        let upstreams =
            format!("upstreams: [{{name: other, uri: '{uri}', password-file: secret}}]");
        files.write_beside("upstreams.yaml", &upstreams);
        files.write_beside("secret", "guest\n");
        let down = Site(files.start_broker(&[]));
        let (remote, local) = (up.channel(), down.channel());
        local.declare(&QueueSpec::quorum("q"));
        down.set_policy("^q$", 0);
        down.expect_links(&["running"]);
        up.expect_listed("/api/queues", "type", &["quorum"]);
        remote.put_all("q", ["a", "b", "c"]);
        remote.expect_ready("q", 3);
        assert!(local.get("q").is_none());
        remote.expect_consumers("q", 0);

        let tag = local.consume(&ConsumerSpec::of("q").no_ack());
        let first = local.expect_delivery();
        assert_eq!(first.text(), "a");
        assert_eq!(received_from(&first, "queue"), ["q"]);
        assert_eq!(local.expect_texts(2), ["b", "c"]);
        local.cancel(&tag);
        remote.expect_consumers("q", 0);

        let link = &down.http().get("/api/federation-links/%2F")[0];
        assert_eq!(link["consumer_tag"], "federation-link-other");
        assert!(!link.to_string().contains("wrong"), "{link}");
        let text = |field: &str| link[field].as_str().unwrap_or_default();
        for (id, status) in [("00000000", 404), (text("id"), 204)] {
            let path = format!(
                "/api/federation-links/vhost/%2F/{id}/{}/restart",
                text("node")
            );
            assert_eq!(down.http().send("DELETE", &path, None).status, status);
        }
        remote.put("q", "after the restart");
        local.consume(&ConsumerSpec::of("q").no_ack());
        assert_eq!(local.expect_texts(1), ["after the restart"]);

        drop(up);
        down.expect_listed("/api/federation-links/state/down", "queue", &["q"]);
    });
}
