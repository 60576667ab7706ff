//! Behaviour specific to SluiceMQ: its defaults, and the list of intended differences.

use std::fs;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, OnceLock};
use std::time::{Duration, Instant};

use integration_tests::differences::differences;
use integration_tests::request::{basic_nack, basic_recover};
use integration_tests::{
    BrokerProcess, Channel, Connection, ConsumerSpec, QueueSpec, Value, expect_soon, own_broker,
};

/// A broker with default settings, shared by the tests of this file.
fn broker() -> MutexGuard<'static, BrokerProcess> {
    static BROKER: OnceLock<Mutex<BrokerProcess>> = OnceLock::new();
    let broker = BROKER.get_or_init(|| Mutex::new(BrokerProcess::start()));
    broker
        .lock()
        .unwrap_or_else(std::sync::PoisonError::into_inner)
}

/// A quorum queue with one argument and one message.
fn quorum(channel: &Channel, name: &str, argument: &str, value: i32) {
    channel.declare(&QueueSpec::quorum(name).argument(argument, value));
    channel.put_all(name, ["a"]);
}

#[test]
fn every_listed_difference_names_a_test_of_this_suite() {
    let suite = Path::new(env!("CARGO_MANIFEST_DIR")).join("conformance");
    for difference in differences() {
        let (module, test) = difference
            .test
            .rsplit_once("::")
            .expect("A path inside the suite.");
        let path = module.replace("::", "/");
        let files = [
            suite.join(format!("{path}.rs")),
            suite.join(path).join("mod.rs"),
        ];
        let texts: String = files.iter().flat_map(fs::read_to_string).collect();
        assert!(
            texts.contains(&format!("fn {test}(")),
            "{} does not exist",
            difference.test
        );
        assert!(
            !difference.reason.is_empty(),
            "{} has no reason",
            difference.test
        );
    }
}

#[test]
fn a_nack_counts_only_if_the_user_has_set_a_limit_or_asked_for_it() {
    own_broker(|| {
        let unset = QueueSpec::quorum("q");
        let with = |key: &str, value: Value| QueueSpec::quorum("q").argument(key, value);
        let returns = "quorum.delivery_limit_counts=returns";
        for (settings, queue, count) in [
            (&[][..], &unset, None),
            (&[], &with("x-delivery-limit", Value::I32(-1)), None),
            (&[], &with("x-delivery-limit", Value::I32(20)), Some(1)),
            (
                &[],
                &with("x-delivery-limit-counts", "returns".into()),
                Some(1),
            ),
            (&["quorum.delivery_limit=5"], &unset, Some(1)),
            (&[returns], &unset, Some(1)),
            (
                &[returns],
                &with("x-delivery-limit", Value::I32(-1)),
                Some(1),
            ),
        ] {
            let broker = BrokerProcess::start_with(settings);
            let channel = broker.channel();
            channel.declare(queue);
            channel.put("q", "job");
            channel.requeue(&channel.get_soon("q"));
            let again = channel.get_soon("q");
            let seen = again.properties.get("x-delivery-count");
            assert_eq!(
                seen.and_then(Value::as_integer),
                count,
                "{settings:?} {queue:?}"
            );
        }
    });
}

// Our own default: every requeue counts towards a delivery limit that is set.
#[test]
fn by_default_every_requeue_counts_towards_a_set_delivery_limit() {
    own_broker(|| {
        let channel = broker().channel();
        quorum(&channel, "returns", "x-delivery-limit", 2);
        for n in 0..3 {
            let delivery = channel.get_soon("returns");
            let count = delivery
                .properties
                .get("x-delivery-count")
                .and_then(Value::as_integer);
            assert_eq!(count.unwrap_or_default(), n);
            if n == 1 {
                channel.call(&basic_recover(true));
            } else {
                channel.send(&basic_nack(delivery.tag, false, true));
            }
        }
        channel.expect_ready("returns", 0);
        assert_eq!(channel.get("returns"), None);
    });
}

/// Declares a work queue with a delivery limit of 0, and a queue whose messages expire back into it.
fn retry_loop(channel: &Channel, work: &str, wait: &str) {
    let dead_letters_to = |spec: QueueSpec, target: &str| {
        spec.argument("x-dead-letter-exchange", "")
            .argument("x-dead-letter-routing-key", target)
    };
    let limited = QueueSpec::quorum(work).argument("x-delivery-limit", 0);
    channel.declare(&dead_letters_to(limited, wait));
    let expiring = QueueSpec::durable(wait).argument("x-message-ttl", 1);
    channel.declare(&dead_letters_to(expiring, work));
}

// Our own default: exceeding the delivery limit does not make a dead-letter cycle.
#[test]
fn by_default_a_retry_loop_through_the_delivery_limit_keeps_its_message() {
    own_broker(|| {
        let channel = broker().channel();
        retry_loop(&channel, "loop.work", "loop.wait");
        channel.put_all("loop.work", ["a"]);
        for _ in 0..3 {
            channel.requeue(&channel.get_soon("loop.work"));
        }
        let delivery = channel.get_soon("loop.work");
        let header = |name| delivery.properties.get(name).and_then(Value::as_text);
        assert_eq!(header("x-first-death-reason"), Some("delivery_limit"));
        assert_eq!(header("x-last-death-queue"), Some("loop.wait"));
    });
}

#[test]
fn rabbitmqs_rule_drops_the_message_of_a_retry_loop() {
    own_broker(|| {
        let broker = BrokerProcess::start_with(&["quorum.delivery_limit_cycles=drop"]);
        let channel = broker.channel();
        retry_loop(&channel, "work", "wait");
        channel.put_all("work", ["a"]);
        channel.requeue(&channel.get_soon("work"));
        let is_logged = || broker.stderr_tail().contains("dead-letter cycle detected");
        expect_soon("the cycle is logged", &true, is_logged);
        assert_eq!((channel.ready("work"), channel.ready("wait")), (0, 0));
    });
}

// Our own default: a consumer that does not ack in time loses its channel.
#[test]
fn by_default_a_late_ack_closes_the_channel_with_406() {
    own_broker(|| {
        let address = broker().address();
        let watcher = Connection::open(address).channel(1);
        quorum(&watcher, "late", "x-consumer-timeout", 500);
        let slow = Connection::open(address).channel(1);
        slow.consume(&ConsumerSpec::of("late"));
        slow.expect_delivery();
        let close = slow.expect_close();
        assert_eq!((close.code, close.fault), (406, (0, 0)), "{close:?}");
        assert!(watcher.get_soon("late").redelivered);
    });
}

// The broker reports its own product name unless `node.product` is set.
#[test]
fn the_product_is_sluicemq_and_the_version_is_rabbitmq_4_4() {
    own_broker(|| {
        let properties = broker().connect().server_properties();
        let text = |key| properties.get(key).and_then(Value::as_text);
        assert_eq!(text("product"), Some("SluiceMQ"));
        assert_eq!(text("version"), Some("4.4.0"));
        assert!(text("sluicemq_version").is_some(), "{properties:?}");
    });
}

// RabbitMQ has this from 4.4 on.
#[test]
fn a_client_chooses_the_prefix_of_a_generated_name() {
    own_broker(|| {
        let channel = broker().channel();
        let with = |prefix: &str| {
            QueueSpec::transient("")
                .exclusive()
                .argument("x-name-prefix", prefix)
        };
        let name = channel.declare(&with("shop")).name;
        assert_eq!(name.strip_prefix("shop-").map(str::len), Some(22), "{name}");
        channel.put(&name, "a");
        assert_eq!(channel.get_soon(&name).text(), "a");
        let name = channel.declare(&with("sh\r\nop")).name;
        assert!(name.starts_with("shop-"), "{name}");
    });
}

// `node.product` is for clients that insist on a name.
#[test]
fn the_product_name_can_be_set() {
    own_broker(|| {
        let broker = BrokerProcess::start_with(&["node.product=RabbitMQ"]);
        let properties = broker.connect().server_properties();
        assert_eq!(
            properties.get("product").and_then(Value::as_text),
            Some("RabbitMQ")
        );
    });
}

/// In RabbitMQ's classic queues this holds nearly always.
#[test]
fn a_rejected_message_is_dead_lettered_before_the_next_reply() {
    // How long the broker lets a reply wait for a dead letter, as when the disk stalls.
    const WAIT_MAX: Duration = Duration::from_millis(100);
    let broker = broker();
    let channel = broker.channel();
    channel.declare(&QueueSpec::durable("own.dead"));
    let source = QueueSpec::durable("own.rejecting").argument("x-dead-letter-exchange", "");
    channel.declare(&source.argument("x-dead-letter-routing-key", "own.dead"));
    for count in 1..=20 {
        channel.put("own.rejecting", "a");
        let delivery = channel.get_soon("own.rejecting");
        let began = Instant::now();
        channel.discard(&delivery);
        let ready = channel.ready("own.dead");
        assert!(ready == count || began.elapsed() >= WAIT_MAX, "{count}");
        channel.expect_ready("own.dead", count);
    }
}

// A key has one byte for its length, in AMQP and in a stored message.
#[test]
fn a_dead_letter_routing_key_beyond_255_bytes_is_truncated() {
    own_broker(|| {
        let channel = broker().channel();
        channel.declare(&QueueSpec::durable("own.cut"));
        channel.bind("own.cut", "amq.fanout", "");
        let source =
            QueueSpec::durable("own.long").argument("x-dead-letter-exchange", "amq.fanout");
        channel.declare(&source.argument("x-dead-letter-routing-key", "k".repeat(300)));
        channel.put_all("own.long", ["a"]);
        channel.discard(&channel.get_soon("own.long"));
        assert_eq!(channel.take_key("own.cut"), [b'k'; 255]);
    });
}
