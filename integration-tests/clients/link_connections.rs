//! Links that consume from the same broker share connections, and fail independently.

use integration_tests::{BrokerProcess, QueueSpec, expect_soon, own_broker};
use serde_json::json;

/// Defines a shovel between two queues with its own name.
fn define(broker: &BrokerProcess, name: &str, source: &str, destination: &str) {
    let keys = json!({
        "src-uri": source, "src-queue": name, "src-predeclared": true, "dest-uri": destination,
        "dest-queue": name, "reconnect-delay": 0.1,
    });
    broker.http().add_shovel(name, &keys);
}

/// Returns the names of the connections of shovels, which contain their ports.
fn connections(broker: &BrokerProcess) -> Vec<String> {
    let listed = broker.http().get("/api/connections");
    let all = listed.as_array().into_iter().flatten();
    let mut names: Vec<String> = all
        .filter(|own| own["client_properties"].to_string().contains("Shovel "))
        .map(|own| own["name"].to_string())
        .collect();
    names.sort();
    names
}

#[test]
fn links_share_connections_within_the_channel_limit_and_fail_alone() {
    own_broker(|| {
        let far = BrokerProcess::start_with(&["limits.channel_max=6"]);
        let near = BrokerProcess::start();
        let source = far.channel();
        let destination = near.channel();
        let uri = far.uri();
        let names = ["a", "b", "c", "d", "e"];
        for name in names {
            source.declare(&QueueSpec::durable(name));
            define(&near, name, &uri, "amqp://");
            source.expect_consumers(name, 1);
        }
        expect_soon("connections", &2, || connections(&far).len());
        let before = connections(&far);

        source.delete("b");
        expect_soon("the refusal of one link", &true, || {
            let listed = near.http().get("/api/shovels");
            listed.to_string().contains("NOT_FOUND")
        });
        source.declare(&QueueSpec::durable("b"));
        for name in names {
            source.put(name, name);
            assert_eq!(destination.get_soon(name).text(), name);
        }
        assert_eq!(connections(&far), before);

        for name in names {
            let path = format!("/api/parameters/shovel/%2F/{name}");
            near.http().delete(&path);
        }
        expect_soon("connections", &0, || connections(&far).len());
    });
}

#[test]
fn a_publishing_link_does_not_use_the_connection_of_consuming_links() {
    own_broker(|| {
        let (far, near) = (BrokerProcess::start(), BrokerProcess::start());
        let remote = far.channel();
        let local = near.channel();
        let uri = far.uri();
        for name in ["a", "b"] {
            remote.declare(&QueueSpec::durable(name));
            define(&near, name, &uri, "amqp://");
            remote.expect_consumers(name, 1);
        }
        local.declare(&QueueSpec::durable("back"));
        define(&near, "back", "amqp://", &uri);
        local.expect_consumers("back", 1);
        expect_soon("connections", &2, || connections(&far).len());
    });
}
