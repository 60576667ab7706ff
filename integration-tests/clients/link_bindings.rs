//! Links keep their bindings on the source.

use std::time::Duration;

use integration_tests::request::exchange_delete;
use integration_tests::{
    BrokerProcess, ExchangeSpec, QueueSpec, expect_after, expect_soon, own_broker,
};
use serde_json::{Value, json};

/// The interval at which links bind again.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// Starts the broker `down`, whose exchange `x` has one binding and is federated from `up`.
fn start_downstream(up: &BrokerProcess) -> BrokerProcess {
    let down = BrokerProcess::start_with(&["node.cluster_name=down"]);
    let (api, channel) = (down.http(), down.channel());
    channel.declare_exchange(&ExchangeSpec::durable("x", "topic"));
    channel.declare(&QueueSpec::durable("q"));
    channel.bind("q", "x", "k");
    let uri = up.uri();
    api.add_upstream("up", &json!({"uri": uri, "reconnect-delay": 0.1}));
    let policy = json!({"pattern": "^x$", "definition": {"federation-upstream": "up"}});
    api.put("/api/policies/%2F/p", &policy);
    down
}

fn count(broker: &BrokerProcess, path: &str) -> usize {
    let listed = broker.http().send("GET", path, None).body;
    listed.as_array().map_or(0, Vec::len)
}

fn binding_count(broker: &BrokerProcess) -> usize {
    count(broker, "/api/exchanges/%2F/x/bindings/source")
}

fn link(broker: &BrokerProcess) -> Value {
    broker.http().get("/api/federation-links")[0].clone()
}

#[test]
fn a_link_changes_nothing_while_a_former_one_can_still_send_requests() {
    own_broker(|| {
        let up = BrokerProcess::start();
        let former = up.connect();
        let channel = former.channel(1);
        channel.declare(&QueueSpec::transient("federation: x -> down L").exclusive());
        let down = start_downstream(&up);
        expect_soon("the link's error", &true, || {
            let error = link(&down)["error"].to_string();
            error.contains("another connection is setting up")
        });
        assert_eq!(binding_count(&up), 0);

        former.close();
        expect_soon("the link", &json!("running"), || {
            link(&down)["status"].clone()
        });
        assert_eq!(binding_count(&up), 1);
        expect_soon("only the buffer", &1, || count(&up, "/api/queues"));
    });
}

#[test]
fn links_bind_again_to_an_exchange_that_was_declared_again() {
    own_broker(|| {
        let up = BrokerProcess::start();
        let channel = up.channel();
        channel.declare_exchange(&ExchangeSpec::durable("x", "topic"));
        let down = start_downstream(&up);
        let keys = json!({
            "src-uri": up.uri(), "src-exchange": "x", "src-exchange-key": "k", "dest-queue": "q",
            "src-queue": null,
        });
        down.http().add_shovel("s", &keys);
        expect_soon("the bindings", &2, || binding_count(&up));

        channel.call(&exchange_delete("x"));
        channel.declare_exchange(&ExchangeSpec::durable("x", "direct"));
        expect_after(CHECK_INTERVAL, "the new bindings", &2, || {
            binding_count(&up)
        });
    });
}
