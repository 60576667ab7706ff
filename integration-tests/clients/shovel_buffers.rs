//! A shovel from an exchange keeps what arrives while it cannot forward.

use std::ops::Range;

use integration_tests::http::shovel_parameter;
use integration_tests::{
    BrokerProcess, ExchangeSpec, Publication, QueueSpec, expect_soon, own_broker,
};
use serde_json::{Value, json};

const SHOVEL: &str = "/api/shovels/vhost/%2F/s";

fn start() -> BrokerProcess {
    let broker = BrokerProcess::start();
    let channel = broker.channel();
    channel.declare_exchange(&ExchangeSpec::durable("x", "direct"));
    channel.declare(&QueueSpec::durable("out"));
    broker
}

/// Returns the keys of a shovel from `x` to `out`, with changes.
fn keys(changes: &Value) -> Value {
    let mut keys = json!({
        "src-queue": null, "src-exchange": "x", "src-exchange-key": "k", "reconnect-delay": 0.1,
    });
    for (key, value) in changes.as_object().expect("a JSON array") {
        keys[key] = value.clone();
    }
    keys
}

fn define(broker: &BrokerProcess, changes: &Value) {
    broker.http().add_shovel("s", &keys(changes));
}

fn expect_state(broker: &BrokerProcess, state: &str) {
    expect_soon("the shovel's state", &json!(state), || {
        broker.http().shovel_status()["state"].clone()
    });
}

fn pause(broker: &BrokerProcess) {
    broker.http().put(&format!("{SHOVEL}/pause"), &json!({}));
    expect_soon("the shovel's consumers", &json!([]), || {
        broker.http().get("/api/consumers")
    });
}

fn resume(broker: &BrokerProcess) {
    broker.http().put(&format!("{SHOVEL}/resume"), &json!({}));
}

fn column(broker: &BrokerProcess, path: &str, field: &str) -> Vec<String> {
    let listed = broker.http().get(path);
    let rows = listed.as_array().expect("The queue has this field.").iter();
    rows.map(|row| {
        row[field]
            .as_str()
            .expect("The queue has this field.")
            .to_owned()
    })
    .collect()
}

fn expect_keys(broker: &BrokerProcess, wanted: &[&str]) {
    let wanted = Vec::from_iter(wanted.iter().map(|key| (*key).to_owned()));
    expect_soon("the bindings", &wanted, || {
        column(
            broker,
            "/api/exchanges/%2F/x/bindings/source",
            "routing_key",
        )
    });
}

/// Returns the names of the queues and exchanges that shovels have declared.
fn buffer_parts(broker: &BrokerProcess) -> Vec<String> {
    let mut names = column(broker, "/api/queues", "name");
    names.extend(column(broker, "/api/exchanges", "name"));
    names.retain(|name| name.starts_with("sluicemq.shovel."));
    names
}

fn expect_no_buffer(broker: &BrokerProcess) {
    expect_soon("the buffer", &Vec::<String>::new(), || buffer_parts(broker));
    expect_keys(broker, &[]);
}

fn publish(broker: &BrokerProcess, key: &str, numbers: Range<u32>) {
    let channel = broker.channel();
    for number in numbers {
        assert!(channel.publish_confirmed(&Publication::new("x", key, number.to_string())));
    }
}

fn expect_moved(broker: &BrokerProcess, queue: &str, count: u32) {
    let channel = broker.channel();
    channel.expect_ready(queue, count.into());
    let wanted = Vec::from_iter((0..count).map(|number| number.to_string()));
    assert_eq!(channel.take_all(queue), wanted);
}

#[test]
fn it_collects_before_its_destination_has_ever_worked_and_across_a_crash() {
    own_broker(|| {
        let mut broker = start();
        define(
            &broker,
            &json!({"dest-queue": "missing", "dest-predeclared": true}),
        );
        expect_keys(&broker, &["k"]);
        publish(&broker, "k", 0..20);
        broker.kill9();
        broker.restart();
        publish(&broker, "k", 20..40);

        define(&broker, &json!({}));
        expect_moved(&broker, "out", 40);
        broker.http().delete(SHOVEL);
        expect_no_buffer(&broker);
    });
}

#[test]
fn a_pause_and_an_edit_lose_nothing_and_a_paused_shovel_deletes_its_remote_buffer() {
    own_broker(|| {
        let (far, near) = (start(), start());
        define(&near, &json!({"src-uri": far.uri()}));
        expect_state(&near, "running");
        pause(&near);
        expect_soon("the source's consumers", &json!([]), || {
            far.http().get("/api/consumers")
        });
        publish(&far, "k", 0..10);

        let edited = json!({
            "src-uri": far.uri(), "src-exchange-key": "l", "src-queue-args": {"x-capacity": 100_000},
        });
        define(&near, &edited);
        resume(&near);
        expect_moved(&near, "out", 10);
        expect_keys(&far, &["l"]);

        pause(&near);
        near.http().delete(SHOVEL);
        expect_no_buffer(&far);
    });
}

#[test]
fn a_shovel_that_reads_from_elsewhere_deletes_its_former_buffer() {
    own_broker(|| {
        let broker = start();
        define(&broker, &json!({}));
        expect_state(&broker, "running");
        assert!(!buffer_parts(&broker).is_empty());
        broker.http().add_shovel("s", &json!({}));
        expect_no_buffer(&broker);
    });
}

#[test]
fn a_deleted_vhost_takes_the_buffers_of_its_shovels_along() {
    own_broker(|| {
        let broker = start();
        let api = broker.http();
        api.put("/api/vhosts/team", &json!({}));
        let parameter = shovel_parameter(&keys(&json!({})));
        api.put("/api/parameters/shovel/team/s", &parameter);
        expect_keys(&broker, &["k"]);
        api.delete("/api/vhosts/team");
        expect_no_buffer(&broker);
    });
}

#[test]
fn a_user_who_may_not_declare_a_buffer_reads_through_an_exclusive_queue() {
    own_broker(|| {
        let (far, near) = (start(), start());
        let generated = "^amq\\.gen";
        far.http()
            .add_user("ann", "secret", generated, generated, "^(amq\\.gen.*|x)$");
        let uri = format!("amqp://ann:secret@{}", far.address());
        define(&near, &json!({"src-uri": uri}));
        expect_state(&near, "running");
        publish(&far, "k", 0..5);
        expect_moved(&near, "out", 5);
        assert_eq!(buffer_parts(&far), Vec::<String>::new());
    });
}
