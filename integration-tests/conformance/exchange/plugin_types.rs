//! The exchange types beyond AMQP's own four.

use integration_tests::connection::TIMEOUT;
use integration_tests::fixture::is_external;
use integration_tests::request::{exchange_bind, exchange_declare, queue_bind};
use integration_tests::{
    Channel, Close, ExchangeSpec, Method, Properties, Publication, QueueSpec, Table, TestContext,
    Value, conformance, print_note,
};

use super::{exchange, queue, send};

// rabbitmq: x-modulus-hash sends each key to one bound queue, always the same.
#[test]
fn a_modulus_hash_exchange_sends_each_key_to_one_queue() {
    conformance(|ctx| {
        let (channel, exchange) = exchange(ctx, "x-modulus-hash");
        let queues = ["one", "two", "three"].map(|stem| queue(ctx, &channel, stem));
        queues
            .iter()
            .for_each(|queue| channel.bind(queue, &exchange, ""));
        for _ in 0..2 {
            (0..60).for_each(|n| send(&channel, &exchange, &format!("key-{n}")));
        }
        let taken = queues.map(|queue| channel.take_all(&queue));
        assert_eq!(taken.iter().map(Vec::len).sum::<usize>(), 120);
        for texts in &taken {
            let (first, second) = texts.split_at(texts.len() / 2);
            assert_eq!(
                first, second,
                "each key must reach the same queue both times"
            );
        }
        let used = taken.iter().filter(|texts| !texts.is_empty()).count();
        assert!(used > 1, "expected the keys to be spread; got: {taken:?}");
    });
}

// rabbitmq: x-local-random sends to one of the bound classic queues.
#[test]
fn a_local_random_exchange_sends_each_message_to_one_queue() {
    conformance(|ctx| {
        let (channel, exchange) = exchange(ctx, "x-local-random");
        let queues = ["one", "two"].map(|stem| queue(ctx, &channel, stem));
        queues
            .iter()
            .for_each(|queue| channel.bind(queue, &exchange, ""));
        (0..64).for_each(|n| send(&channel, &exchange, &n.to_string()));
        let taken = queues.map(|queue| channel.take_all(&queue).len());
        assert_eq!(taken.iter().sum::<usize>(), 64);
        assert!(
            !taken.contains(&0),
            "expected both queues to get some; got: {taken:?}"
        );
    });
}

// rabbitmq: x-local-random takes no keys.
#[test]
fn a_local_random_exchange_refuses_a_binding_key() {
    conformance(|ctx| {
        let (channel, exchange) = exchange(ctx, "x-local-random");
        let queue = queue(ctx, &channel, "keyed");
        let close = channel.refused(&queue_bind(&queue, &exchange, "k", &Table::default()));
        let text = "PRECONDITION_FAILED - Non empty binding 'k' key not permitted";
        assert_eq!(close, Close::channel(406, text, "queue.bind"));
    });
}

// rabbitmq: x-local-random takes classic queues only.
#[test]
fn a_local_random_exchange_refuses_a_quorum_queue() {
    conformance(|ctx| {
        let (channel, exchange) = exchange(ctx, "x-local-random");
        let queue = ctx.queue("quorum");
        channel.declare(&QueueSpec::quorum(&queue));
        let close = channel.refused(&queue_bind(&queue, &exchange, "", &Table::default()));
        let text = "PRECONDITION_FAILED - Queue type rabbit_quorum_queue not valid for this \
                    exchange type";
        assert_eq!(close, Close::channel(406, text, "queue.bind"));
    });
}

/// Declares an exchange of a type that RabbitMQ provides as a plugin. Against a RabbitMQ without
/// that plugin, prints SKIPPED and returns `None`.
fn plugin(ctx: &TestContext, kind: &str, describe: Describe) -> Option<(Channel, String)> {
    let channel = ctx.channel();
    let exchange = ctx.exchange(kind);
    channel.send(&exchange_declare(&describe(ExchangeSpec::durable(
        &exchange, kind,
    ))));
    let declared =
        channel
            .connection()
            .wait_within(channel.number(), &["exchange.declare-ok"], TIMEOUT);
    match declared {
        Ok(_) => Some((channel, exchange)),
        Err(instead) if is_external() => {
            print_note(&format!(
                "SKIPPED: no exchange type {kind} there ({instead})"
            ));
            None
        }
        Err(instead) => panic!("expected exchange.declare-ok; got {instead}"),
    }
}

/// Adds arguments to an exchange declaration.
type Describe = fn(ExchangeSpec) -> ExchangeSpec;

// rabbitmq: x-consistent-hash, the same key to the same queue
#[test]
fn a_consistent_hash_exchange_sends_each_key_to_one_queue() {
    conformance(|ctx| {
        let Some((channel, exchange)) = plugin(ctx, "x-consistent-hash", |spec| spec) else {
            return;
        };
        let queues = ["one", "two"].map(|stem| queue(ctx, &channel, stem));
        queues
            .iter()
            .for_each(|queue| channel.bind(queue, &exchange, "1"));
        for _ in 0..2 {
            (0..60).for_each(|n| send(&channel, &exchange, &format!("key-{n}")));
        }
        let taken = queues.map(|queue| channel.take_all(&queue));
        assert_eq!(taken.iter().map(Vec::len).sum::<usize>(), 120);
        for texts in &taken {
            assert!(
                !texts.is_empty(),
                "expected the keys to be spread; got {taken:?}"
            );
            let (first, second) = texts.split_at(texts.len() / 2);
            assert_eq!(
                first, second,
                "each key must reach the same queue both times"
            );
        }
    });
}

// rabbitmq: the binding key of x-consistent-hash is a weight.
#[test]
fn a_consistent_hash_exchange_spreads_by_weight() {
    conformance(|ctx| {
        let Some((channel, exchange)) = plugin(ctx, "x-consistent-hash", |spec| spec) else {
            return;
        };
        let (light, heavy) = (queue(ctx, &channel, "light"), queue(ctx, &channel, "heavy"));
        channel.bind(&light, &exchange, "1");
        channel.bind(&heavy, &exchange, "9");
        channel.confirm_select();
        for n in 0..400 {
            channel.publish(&Publication::new(&exchange, &format!("key-{n}"), "body"));
        }
        channel.outcomes();
        let (light, heavy) = (channel.ready(&light), channel.ready(&heavy));
        assert_eq!(light + heavy, 400);
        assert!(
            heavy > 3 * light,
            "expected about 40 and 360; got {light} and {heavy}"
        );
    });
}

// rabbitmq: weights are positive integers.
#[test]
fn a_consistent_hash_exchange_refuses_invalid_weights() {
    conformance(|ctx| {
        for (key, why) in [
            ("abc", "The binding key must be an integer: <<\"abc\">>"),
            ("0", "The binding key must be greater than 0"),
        ] {
            let Some((channel, exchange)) = plugin(ctx, "x-consistent-hash", |spec| spec) else {
                return;
            };
            let queue = queue(ctx, &channel, "weight");
            let close = channel.refused(&queue_bind(&queue, &exchange, key, &Table::default()));
            let text = format!("PRECONDITION_FAILED - {why}");
            assert_eq!(close, Close::channel(406, text, "queue.bind"));
        }
    });
}

// rabbitmq: argument hash-header
#[test]
fn a_consistent_hash_exchange_may_hash_a_header() {
    conformance(|ctx| {
        let hash_by_header = |spec: ExchangeSpec| spec.argument("hash-header", "by");
        let Some((channel, exchange)) = plugin(ctx, "x-consistent-hash", hash_by_header) else {
            return;
        };
        let queues = ["one", "two"].map(|stem| queue(ctx, &channel, stem));
        queues
            .iter()
            .for_each(|queue| channel.bind(queue, &exchange, "1"));
        for n in 0..50 {
            let properties = Properties::default().header("by", "always the same");
            let publication = Publication::new(&exchange, &format!("key-{n}"), "body");
            assert!(channel.publish_confirmed(&publication.with(properties)));
        }
        let mut ready = queues.map(|queue| channel.ready(&queue));
        ready.sort_unstable();
        assert_eq!(ready, [0, 50]);
    });
}

// rabbitmq: x-random
#[test]
fn a_random_exchange_sends_each_message_to_one_queue() {
    conformance(|ctx| {
        let Some((channel, exchange)) = plugin(ctx, "x-random", |spec| spec) else {
            return;
        };
        let queues = ["one", "two"].map(|stem| queue(ctx, &channel, stem));
        queues
            .iter()
            .for_each(|queue| channel.bind(queue, &exchange, "any"));
        (0..64).for_each(|n| send(&channel, &exchange, &n.to_string()));
        let taken = queues.map(|queue| channel.take_all(&queue).len());
        assert_eq!(taken.iter().sum::<usize>(), 64);
        assert!(
            !taken.contains(&0),
            "expected both queues to get some; got {taken:?}"
        );
    });
}

// rabbitmq: x-recent-history
#[test]
fn a_recent_history_exchange_replays_to_a_new_queue() {
    conformance(|ctx| {
        let with_length = |spec: ExchangeSpec| spec.argument("x-recent-history-length", 2);
        let Some((channel, exchange)) = plugin(ctx, "x-recent-history", with_length) else {
            return;
        };
        ["a", "b", "c"]
            .iter()
            .for_each(|text| send(&channel, &exchange, text));
        let no_store = Properties::default().header("x-recent-history-no-store", true);
        let publication = Publication::new(&exchange, "d", "d").with(no_store);
        assert!(channel.publish_confirmed(&publication));
        let queue = queue(ctx, &channel, "late");
        channel.bind(&queue, &exchange, "");
        channel.expect_ready(&queue, 2);
        let mut texts = channel.take_all(&queue);
        texts.sort_unstable();
        assert_eq!(texts, ["b", "c"]);
    });
}

/// A delayed exchange that routes by key, and a queue bound to it with key `k`.
fn delayed(ctx: &TestContext) -> Option<(Channel, String, String)> {
    let by_key = |spec: ExchangeSpec| spec.argument("x-delayed-type", "direct");
    let (channel, exchange) = plugin(ctx, "x-delayed-message", by_key)?;
    let queue = queue(ctx, &channel, "delayed");
    channel.bind(&queue, &exchange, "k");
    Some((channel, exchange, queue))
}

fn delayed_by(exchange: &str, text: &str, delay: impl Into<Value>) -> Publication {
    let header = Properties::persistent().header("x-delay", delay);
    Publication::new(exchange, "k", text).with(header)
}

// rabbitmq: x-delayed-message holds a message for as long as its header says.
#[test]
fn a_delayed_exchange_routes_each_message_when_its_delay_is_over() {
    conformance(|ctx| {
        let Some((channel, exchange, queue)) = delayed(ctx) else {
            return;
        };
        for (text, delay_ms) in [("late", 600), ("soon", 200), ("at once", 0)] {
            assert!(channel.publish_confirmed(&delayed_by(&exchange, text, delay_ms)));
        }
        assert_eq!(channel.get_soon(&queue).text(), "at once");
        for text in ["soon", "late"] {
            assert_eq!(channel.get_soon(&queue).text(), text);
        }
    });
}

// rabbitmq: the header is delivered negated, so that a second delayed exchange does not delay again.
#[test]
fn a_delivered_message_shows_its_delay_negated() {
    conformance(|ctx| {
        let Some((channel, exchange, queue)) = delayed(ctx) else {
            return;
        };
        channel.publish(&delayed_by(&exchange, "a", 50));
        let delivery = channel.get_soon(&queue);
        let delay = delivery.properties.get("x-delay");
        assert_eq!(delay.and_then(Value::as_integer), Some(-50));
    });
}

// rabbitmq: x-delay is an integer of any width; zero or less means no delay.
#[test]
fn a_delay_may_be_any_integer_type_and_a_negative_one_is_ignored() {
    conformance(|ctx| {
        let Some((channel, exchange, queue)) = delayed(ctx) else {
            return;
        };
        let delays = [
            Value::I8(100),
            Value::I16(100),
            Value::I32(100),
            Value::I64(100),
        ];
        for delay in delays {
            let publication = delayed_by(&exchange, "a", delay.clone());
            assert!(channel.publish_confirmed(&publication));
            assert_eq!(channel.ready(&queue), 0, "{delay:?}");
            assert_eq!(channel.get_soon(&queue).text(), "a");
        }
        assert!(channel.publish_confirmed(&delayed_by(&exchange, "past", -100)));
        channel.expect_ready(&queue, 1);
        assert_eq!(channel.get_soon(&queue).text(), "past");
        let none = Publication::new(&exchange, "k", "none");
        assert!(channel.publish_confirmed(&none));
        assert_eq!(channel.get_soon(&queue).text(), "none");
    });
}

// rabbitmq: x-delayed-type must name an exchange type.
#[test]
fn a_delayed_exchange_requires_x_delayed_type() {
    conformance(|ctx| {
        if delayed(ctx).is_none() {
            return;
        }
        let spec = ExchangeSpec::durable(&ctx.exchange("untyped"), "x-delayed-message");
        let close = ctx.channel().refused(&exchange_declare(&spec));
        let text = "PRECONDITION_FAILED - Invalid argument, 'x-delayed-type' must be an existing \
                    exchange type";
        assert_eq!(close, Close::channel(406, text, "exchange.declare"));
    });
}

// rabbitmq: x-recent-history does not store a message that was rolled back.
#[test]
fn a_recent_history_exchange_keeps_only_committed_messages() {
    conformance(|ctx| {
        let Some((watcher, exchange)) = plugin(ctx, "x-recent-history", |spec| spec) else {
            return;
        };
        let channel = ctx.channel();
        channel.call(&Method::new("tx.select", vec![]));
        channel.publish(&Publication::new(&exchange, "k", "dropped"));
        channel.call(&Method::new("tx.rollback", vec![]));
        channel.publish(&Publication::new(&exchange, "k", "kept"));
        channel.sync();
        let early = queue(ctx, &watcher, "early");
        watcher.bind(&early, &exchange, "");
        assert_eq!(watcher.ready(&early), 0);
        channel.call(&Method::new("tx.commit", vec![]));
        let late = queue(ctx, &watcher, "late");
        watcher.bind(&late, &exchange, "");
        watcher.expect_ready(&late, 1);
        assert_eq!(watcher.take_all(&late), ["kept"]);
    });
}

// rabbitmq: x-recent-history replays to an exchange, which routes by its own rules.
#[test]
fn a_recent_history_exchange_replays_through_an_exchange_binding() {
    conformance(|ctx| {
        let with_length = |spec: ExchangeSpec| spec.argument("x-recent-history-length", 3);
        let Some((channel, source)) = plugin(ctx, "x-recent-history", with_length) else {
            return;
        };
        let early = queue(ctx, &channel, "early");
        channel.bind(&early, &source, "");
        for key in ["eu.1", "eu.2", "us.3", "eu.4"] {
            send(&channel, &source, key);
        }
        let (_, destination) = exchange(ctx, "topic");
        let late = queue(ctx, &channel, "late");
        channel.bind(&late, &destination, "eu.*");
        channel.call(&exchange_bind(&destination, &source, ""));
        channel.expect_ready(&late, 2);
        let mut texts = channel.take_all(&late);
        texts.sort_unstable();
        assert_eq!(texts, ["eu.2", "eu.4"]);
        assert_eq!(channel.ready(&early), 4);
    });
}
