//! Links whose destination is an exchange with a full queue, or without a subscriber.

use integration_tests::http::Http;
use integration_tests::{
    BrokerProcess, Channel, ExchangeSpec, Publication, QueueSpec, expect_soon, own_broker,
};
use serde_json::{Value, json};

const DROPPED: &str = "sluicemq_link_dropped_total";
const REFUSED: &str = "sluicemq_link_refused_total";

/// A broker with a shovel from the exchange `from` to the exchange `to`.
struct Fixture {
    api: Http,
    channel: Channel,
    broker: BrokerProcess,
}

impl Fixture {
    fn start(mut keys: Value) -> Fixture {
        let broker = BrokerProcess::start();
        let api = broker.http();
        let channel = broker.channel();
        for exchange in ["from", "to"] {
            channel.declare_exchange(&ExchangeSpec::durable(exchange, "topic"));
        }
        for (key, value) in [
            ("src-uri", "amqp://"),
            ("src-exchange", "from"),
            ("src-exchange-key", "#"),
            ("dest-uri", "amqp://"),
            ("dest-exchange", "to"),
        ] {
            keys[key] = json!(value);
        }
        let parameter = json!({"value": keys});
        api.put("/api/parameters/shovel/%2F/s", &parameter);
        expect_soon("the shovel's state", &json!("running"), || {
            api.shovel_status()["state"].clone()
        });
        Fixture {
            broker,
            api,
            channel,
        }
    }

    fn subscribe(&self, queue: &str, key: &str) {
        self.channel.declare(&QueueSpec::durable(queue));
        self.channel.bind(queue, "to", key);
    }

    fn subscribe_full(&self, queue: &str, key: &str) {
        self.subscribe(queue, key);
        let full = json!({"max-length": 0, "overflow": "reject-publish"});
        self.api.add_policy(queue, &full);
    }

    fn publish(&self, key: &str, count: u32) {
        for number in 0..count {
            let publication = Publication::new("from", key, number.to_string());
            assert!(self.channel.publish_confirmed(&publication));
        }
    }
}

#[test]
fn a_shovel_from_an_exchange_drops_and_counts_what_nobody_subscribes_to() {
    own_broker(|| {
        let fixture = Fixture::start(json!({"src-prefetch-count": 5}));
        fixture.subscribe("orders", "order");
        fixture.publish("log", 12);
        fixture.publish("order", 2);
        fixture.channel.expect_ready("orders", 2);
        expect_soon(DROPPED, &12, || fixture.broker.metric(DROPPED));
        assert_eq!(fixture.broker.metric(REFUSED), 0);
    });
}

#[test]
fn with_dest_mandatory_a_message_waits_for_a_subscriber() {
    own_broker(|| {
        let fixture = Fixture::start(json!({"dest-mandatory": true}));
        fixture.publish("log", 2);
        fixture.api.expect_problem("cannot route");
        fixture.subscribe("logs", "log");
        fixture.channel.expect_ready("logs", 2);
        assert_eq!(fixture.broker.metric(DROPPED), 0);
    });
}

#[test]
fn a_full_queue_neither_stops_nor_floods_the_others() {
    own_broker(|| {
        let fixture = Fixture::start(json!({}));
        fixture.subscribe_full("shared", "a");
        fixture.subscribe("free", "a");
        fixture.subscribe_full("alone", "b");
        fixture.subscribe("other", "c");
        for key in ["a", "b", "c"] {
            fixture.publish(key, 3);
        }
        fixture.api.expect_problem("refuses messages");
        fixture.channel.expect_ready("other", 3);

        // A queue that recovers does not wait for one that stays full.
        fixture.api.remove_policy("alone");
        fixture.channel.expect_ready("alone", 3);
        fixture.api.remove_policy("shared");
        fixture.channel.expect_ready("shared", 3);
        assert_eq!(fixture.channel.take_all("free"), ["0", "1", "2"]);
    });
}

#[test]
fn a_message_is_complete_when_the_queue_that_refused_it_is_unbound() {
    own_broker(|| {
        let fixture = Fixture::start(json!({"dest-mandatory": true}));
        fixture.subscribe_full("full", "a");
        fixture.subscribe("free", "a");
        fixture.publish("a", 3);
        expect_soon(REFUSED, &true, || fixture.broker.metric(REFUSED) > 3);
        fixture.channel.unbind("full", "to", "a");
        expect_soon("the forwarded messages", &3, || {
            fixture.broker.metric("sluicemq_link_forwarded_total")
        });
        assert_eq!(fixture.channel.take_all("free"), ["0", "1", "2"]);
    });
}
