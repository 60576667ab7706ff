//! Links that wait for their destination keep the messages of a source with a small delivery limit.

use integration_tests::request::basic_reject;
use integration_tests::{
    BrokerProcess, Channel, ConsumerSpec, ExchangeSpec, QueueSpec, expect_soon, own_broker,
};
use serde_json::json;

/// Returns a URI with which the broker counts a link's requeues, as RabbitMQ does.
pub(crate) fn uri(broker: &BrokerProcess) -> String {
    format!(
        "amqp://guest:guest@{}?count_requeues=true",
        broker.address()
    )
}

/// Returns numbered texts of one size.
pub(crate) fn texts(count: usize, bytes: usize) -> Vec<String> {
    let padding = ".".repeat(bytes);
    (0..count).map(|at| format!("{at:03}{padding}")).collect()
}

/// Declares the queue `out`, which refuses every message until its policy is removed.
pub(crate) fn declare_full_queue(broker: &BrokerProcess) {
    broker.channel().declare(&QueueSpec::durable("out"));
    let full = json!({"max-length": 0, "overflow": "reject-publish"});
    broker.http().add_policy("out", &full);
}

pub(crate) fn define_shovel(broker: &BrokerProcess, source_uri: &str) {
    broker
        .http()
        .add_shovel("s", &json!({"src-uri": source_uri, "reconnect-delay": 0.1}));
}

/// Defines a shovel whose source times out its deliveries after two seconds, as RabbitMQ would with a
/// timeout of the queue.
pub(crate) fn define_shovel_with_timeout(broker: &BrokerProcess, source_uri: &str) {
    let keys = json!({
        "src-uri": source_uri, "reconnect-delay": 0.1,
        "src-consumer-args": {"x-consumer-timeout": 2_000},
    });
    broker.http().add_shovel("s", &keys);
}

fn expect_refusals(broker: &BrokerProcess) {
    expect_soon("a shovel that is refused", &true, || {
        let reason = broker.http().shovel_status()["reason"].to_string();
        reason.contains("refuses messages")
    });
}

/// Restarts the shovel, and waits until its next attempt has been refused too.
pub(crate) fn restart_shovel(broker: &BrokerProcess, events: &Channel) {
    events.purge("events");
    broker.http().delete("/api/shovels/vhost/%2F/s/restart");
    events.get_soon("events");
    let before = refused_publishes(broker);
    expect_soon("another refusal", &true, || {
        refused_publishes(broker) > before
    });
}

pub(crate) fn refused_publishes(broker: &BrokerProcess) -> u64 {
    broker.metric("sluicemq_link_refused_total")
}

pub(crate) fn shovel_events(broker: &BrokerProcess) -> Channel {
    let events = broker.channel();
    events.declare(&QueueSpec::durable("events"));
    events.bind("events", "amq.rabbitmq.event", "shovel.#");
    events
}

/// Lets `out` accept messages, and expects each of these exactly once.
pub(crate) fn expect_arrival(broker: &BrokerProcess, wanted: &[String]) {
    broker.http().remove_policy("out");
    let reader = broker.channel();
    reader.consume(&ConsumerSpec::of("out").no_ack());
    let mut moved = reader.expect_texts(wanted.len());
    moved.sort();
    let numbers: Vec<&str> = moved.iter().map(|text| &text[..3]).collect();
    assert!(moved == wanted, "{numbers:?}");
}

/// Returns a quorum queue in which a lost connection counts against every delivery.
pub(crate) fn counting_like_rabbitmq(name: &str) -> QueueSpec {
    QueueSpec::quorum(name).argument("x-isolate-poison-messages", false)
}

#[test]
fn restarts_of_a_waiting_shovel_do_not_count_at_a_local_source() {
    own_broker(|| {
        let broker = BrokerProcess::start();
        let (source, events) = (broker.channel(), shovel_events(&broker));
        source.declare(&QueueSpec::quorum("in").argument("x-delivery-limit", 1));
        source.put_all("in", texts(5, 0));
        declare_full_queue(&broker);
        define_shovel(&broker, "amqp://");
        expect_refusals(&broker);
        for _ in 0..4 {
            restart_shovel(&broker, &events);
        }
        expect_arrival(&broker, &texts(5, 0));
    });
}

#[test]
fn a_shovel_that_is_restarted_while_it_waits_leaves_the_messages_at_a_remote_source() {
    own_broker(|| {
        let (far, near) = (BrokerProcess::start(), BrokerProcess::start());
        let (source, events) = (far.channel(), shovel_events(&near));
        source.declare(&QueueSpec::quorum("in").argument("x-delivery-limit", 2));
        source.put_all("in", texts(20, 0));
        declare_full_queue(&near);
        define_shovel(&near, &uri(&far));
        expect_refusals(&near);
        for _ in 0..6 {
            restart_shovel(&near, &events);
        }
        source.expect_ready("in", 20);
        source.expect_consumers("in", 0);
        near.http().expect_problem("link-down");
        expect_arrival(&near, &texts(20, 0));
    });
}

#[test]
fn a_waiting_shovel_pauses_itself_before_restarts_of_its_node_use_up_the_limit() {
    own_broker(|| {
        let (far, mut near) = (BrokerProcess::start(), BrokerProcess::start());
        let source = far.channel();
        source.declare(&counting_like_rabbitmq("in"));
        source.put_all("in", texts(1, 0));
        for _ in 0..15 {
            source.send(&basic_reject(source.get_soon("in").tag, true));
        }
        declare_full_queue(&near);
        define_shovel(&near, &uri(&far));
        for _ in 0..7 {
            expect_soon("a paused shovel with a reason", &true, || {
                let problems = near.http().get("/api/problems").to_string();
                problems.contains("is paused") && problems.contains("delivery limit of the source")
            });
            near.kill9();
            near.restart();
        }
        source.expect_ready("in", 1);
        near.http().remove_policy("out");
        near.http()
            .ok("PUT", "/api/shovels/vhost/%2F/s/resume", None);
        assert_eq!(near.channel().get_soon("out").text(), "000");
    });
}

#[test]
fn consumer_timeouts_of_a_remote_source_end_before_its_limit() {
    own_broker(|| {
        let (far, near) = (BrokerProcess::start(), BrokerProcess::start());
        let source = far.channel();
        source.declare(&QueueSpec::quorum("in").argument("x-delivery-limit", 2));
        source.put_all("in", texts(20, 0));
        declare_full_queue(&near);
        define_shovel_with_timeout(&near, &uri(&far));
        expect_soon("a shovel that takes nothing", &true, || {
            let status = near.http().shovel_status();
            status["state"] == "starting" && status["reason"].to_string().contains("refuses")
        });
        source.expect_ready("in", 20);
        expect_arrival(&near, &texts(20, 0));
    });
}

#[test]
fn a_waiting_shovel_reads_more_than_it_can_hold_and_then_takes_fewer_at_a_time() {
    own_broker(|| {
        for queue in [
            QueueSpec::quorum("in").argument("x-delivery-limit", 1),
            QueueSpec::durable("in").auto_delete(),
        ] {
            let (far, near) = (BrokerProcess::start(), BrokerProcess::start());
            let (source, large) = (far.channel(), texts(80, 500_000));
            source.declare(&queue);
            source.put_all("in", &large);
            declare_full_queue(&near);
            define_shovel(&near, &uri(&far));
            let prefetch = || {
                let consumers = far.http().get("/api/consumers");
                consumers[0]["prefetch_count"].as_u64()
            };
            expect_soon("the placeholder's prefetch count", &Some(1), prefetch);
            expect_arrival(&near, &large);
            expect_soon("a prefetch count of 4 MiB", &Some(8), prefetch);
        }
    });
}

#[test]
fn the_default_delivery_limit_does_not_apply_to_a_buffer() {
    own_broker(|| {
        let broker = BrokerProcess::start();
        let channel = broker.channel();
        channel.declare(&QueueSpec::quorum("buffer").argument("x-internal-purpose", "federation"));
        channel.put("buffer", "kept");
        for _ in 0..25 {
            let link = broker.channel();
            assert_eq!(link.get_soon("buffer").text(), "kept");
        }
    });
}

#[test]
fn a_quorum_buffer_replaces_one_that_has_a_delivery_limit() {
    own_broker(|| {
        let (up, down) = (BrokerProcess::start(), BrokerProcess::start());
        let (api, buffer) = (down.http(), "federation: x -> down");
        api.put("/api/cluster-name", &json!({"name": "down"}));
        let remote = up.channel();
        remote.declare(&QueueSpec::quorum(buffer));
        remote.put(buffer, "old");
        remote.expect_ready(buffer, 1);
        let local = down.channel();
        local.declare_exchange(&ExchangeSpec::durable("x", "fanout"));
        local.declare(&QueueSpec::durable("out"));
        local.bind("out", "x", "");
        api.add_upstream("up", &json!({"uri": uri(&up), "queue-type": "quorum"}));
        let policy = json!({"pattern": "^x$", "definition": {"federation-upstream": "up"}});
        api.put("/api/policies/%2F/p", &policy);
        expect_soon("the buffer's limit", &json!(i32::MAX), || {
            let path = "/api/queues/%2F/federation%3A%20x%20-%3E%20down";
            up.http().send("GET", path, None).body["arguments"]["x-delivery-limit"].clone()
        });
        assert_eq!(local.get_soon("out").text(), "old");
    });
}
