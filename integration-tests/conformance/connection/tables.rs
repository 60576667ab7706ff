//! Field tables and properties on their way through the broker.

use integration_tests::request::queue_declare;
use integration_tests::{
    Channel, Delivery, Properties, Publication, QueueSpec, Table, TestContext, Value, conformance,
    own_broker,
};

/// Publishes a message with `properties` to a new queue and returns its delivery.
fn relayed(ctx: &TestContext, properties: Properties) -> Delivery {
    let channel = ctx.channel();
    let queue = ctx.queue("relay");
    channel.declare(&QueueSpec::durable(&queue));
    relayed_by(&channel, &queue, properties)
}

fn relayed_by(channel: &Channel, queue: &str, properties: Properties) -> Delivery {
    let publication = Publication::to_queue(queue, "body").with(properties);
    assert!(channel.publish_confirmed(&publication));
    channel.get_soon(queue)
}

// amqp 4.2.5.5, rabbitmq: the field types that are delivered unchanged
#[test]
fn every_field_type_is_preserved() {
    conformance(|ctx| {
        let nested = Table::default().with("z", 1).with("a", Value::Void);
        let headers = Table::default()
            .with("a-bool", true)
            .with("b-i8", Value::I8(-8))
            .with("c-u8", Value::U8(8))
            .with("d-i16", Value::I16(-16))
            .with("e-u16", Value::U16(16))
            .with("f-i32", Value::I32(-32))
            .with("g-u32", Value::U32(u32::MAX))
            .with("h-i64", Value::I64(i64::MIN))
            .with("i-f32", Value::F32(0.5))
            .with("j-f64", Value::F64(-0.25))
            .with("k-decimal", Value::Decimal(2, 31_415))
            .with("l-timestamp", Value::Timestamp(1_700_000_000))
            .with("m-text", "text")
            .with("n-bytes", Value::Bytes(vec![0, 255]))
            .with(
                "o-array",
                vec![Value::I32(1), Value::from("two"), Value::Void],
            )
            .with("p-table", nested)
            .with("q-void", Value::Void);
        let properties = Properties {
            headers: Some(headers.clone()),
            ..Properties::default()
        };
        assert_eq!(relayed(ctx, properties).properties.headers, Some(headers));
    });
}

// rabbitmq: `L`, which Python's clients write and few others read, is delivered as `l`.
#[test]
fn a_long_long_comes_back_in_the_type_that_every_client_reads() {
    conformance(|ctx| {
        let sent = Value::L64(1_760_000_000_000);
        let delivered = Value::I64(1_760_000_000_000);
        let properties = Properties::default()
            .header("n", sent.clone())
            .header("of", vec![sent.clone()])
            .header("in", Table::default().with("n", sent));
        let headers = relayed(ctx, properties).properties.headers;
        let expected = Table::default()
            .with("n", delivered.clone())
            .with("of", vec![delivered.clone()])
            .with("in", Table::default().with("n", delivered));
        let headers = headers.unwrap_or_default();
        for name in ["n", "of", "in"] {
            assert_eq!(headers.get(name), expected.get(name));
        }
    });
}

// amqp 4.2.5.3: long strings may hold any bytes.
#[test]
fn a_long_string_that_is_not_utf_8_is_preserved() {
    conformance(|ctx| {
        let bytes = Value::Text(vec![0xFF, 0x00, 0xFE]);
        let delivery = relayed(ctx, Properties::default().header("raw", bytes.clone()));
        assert_eq!(delivery.properties.get("raw"), Some(&bytes));
    });
}

// amqp 1.8.1: properties belong to the application, so the broker does not change them.
#[test]
fn all_properties_are_preserved() {
    conformance(|ctx| {
        let text = |text: &str| Some(text.to_owned());
        let properties = Properties {
            content_type: text("application/json"),
            content_encoding: text("gzip"),
            headers: Some(Table::default().with("k", "v")),
            delivery_mode: Some(2),
            priority: Some(9),
            correlation_id: text("correlation"),
            reply_to: text("reply"),
            expiration: text("3600000"),
            message_id: text("message"),
            timestamp: Some(1_700_000_000),
            kind: text("kind"),
            user_id: text("guest"),
            app_id: text("app"),
            cluster_id: text("cluster"),
        };
        assert_eq!(relayed(ctx, properties.clone()).properties, properties);
    });
}

// amqp 1.8.1: a property that was not sent is not delivered.
#[test]
fn a_message_without_properties_comes_back_without_any() {
    conformance(|ctx| {
        let delivery = relayed(ctx, Properties::default());
        assert_eq!(delivery.properties, Properties::default());
    });
}

// amqp 1.8.1: an empty table of headers is not the same as none.
#[test]
fn empty_headers_come_back_as_empty_headers() {
    conformance(|ctx| {
        let properties = Properties {
            headers: Some(Table::default()),
            ..Properties::default()
        };
        assert_eq!(relayed(ctx, properties.clone()).properties, properties);
    });
}

// rabbitmq: an undefined delivery mode is relayed.
#[test]
fn an_undefined_delivery_mode_is_preserved() {
    conformance(|ctx| {
        let properties = Properties {
            delivery_mode: Some(7),
            ..Properties::default()
        };
        assert_eq!(relayed(ctx, properties.clone()).properties, properties);
    });
}

// rabbitmq: the priority is delivered as published, even if the queue does not support it.
#[test]
fn a_priority_is_preserved() {
    conformance(|ctx| {
        let properties = Properties::default().priority(255);
        assert_eq!(relayed(ctx, properties.clone()).properties, properties);
    });
}

// amqp 4.2.5.5: a table may hold many fields.
#[test]
fn many_headers_come_back_complete() {
    conformance(|ctx| {
        let names = (0..500).map(|n| format!("header-{n:03}"));
        let headers = names.fold(Table::default(), |table, name| {
            table.with(&name, name.as_str())
        });
        let properties = Properties {
            headers: Some(headers.clone()),
            ..Properties::default()
        };
        assert_eq!(relayed(ctx, properties).properties.headers, Some(headers));
    });
}

// amqp 4.2.5.5: names are up to 255 bytes of UTF-8.
#[test]
fn a_long_header_name_is_preserved() {
    conformance(|ctx| {
        let name = "ä".repeat(127);
        let properties = Properties::default().header(&name, 1);
        assert_eq!(relayed(ctx, properties.clone()).properties, properties);
    });
}

// rabbitmq: quorum queues preserve properties too.
#[test]
fn a_quorum_queue_preserves_properties() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let queue = ctx.queue("relay");
        channel.declare(&QueueSpec::quorum(&queue));
        let properties = Properties {
            content_type: Some("text/plain".to_owned()),
            delivery_mode: Some(2),
            correlation_id: Some("c".to_owned()),
            timestamp: Some(5),
            ..Properties::default()
        };
        let properties = properties.header("a", 1).header("b", Value::Void);
        let delivery = relayed_by(&channel, &queue, properties.clone());
        assert_eq!(delivery.properties, properties);
    });
}

/// A value that makes the table which holds it `levels` levels deep.
fn nested(levels: usize) -> Value {
    (1..levels).fold(Value::from("leaf"), |value, _| {
        Value::Table(Table::default().with("k", value))
    })
}

// rabbitmq: client libraries write and read up to 100 levels.
#[test]
fn headers_nested_100_deep_come_back_and_survive_dead_lettering() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let (queue, dead) = (ctx.queue("relay"), ctx.queue("dead"));
        channel.declare(&QueueSpec::durable(&dead));
        let spec = QueueSpec::durable(&queue)
            .argument("x-dead-letter-exchange", "")
            .argument("x-dead-letter-routing-key", &dead)
            .argument("deep", nested(100));
        channel.declare(&spec);
        let properties = Properties::default().header("deep", nested(100));
        let delivery = relayed_by(&channel, &queue, properties);
        assert_eq!(delivery.properties.get("deep"), Some(&nested(100)));
        channel.discard(&delivery);
        let letter = channel.get_soon(&dead);
        assert_eq!(letter.properties.get("deep"), Some(&nested(100)));
    });
}

// Our own limit: RabbitMQ has none.
#[test]
fn a_table_nested_101_deep_closes_with_501_and_names_the_limit() {
    own_broker(|| {
        let ctx = TestContext::shared();
        let queue = ctx.queue("deep");
        let expect_limit = |channel: &Channel| {
            let close = channel.connection().expect_close(0);
            assert_eq!(close.code, 501, "{close:?}");
            assert!(close.text.contains("the limit of 100 levels"), "{close:?}");
        };
        let declaring = ctx.channel();
        let spec = QueueSpec::durable(&queue).argument("deep", nested(101));
        declaring.send(&queue_declare(&spec));
        expect_limit(&declaring);
        let publishing = ctx.channel();
        let properties = Properties::default().header("deep", nested(101));
        publishing.publish(&Publication::to_queue(&queue, "body").with(properties));
        expect_limit(&publishing);
    });
}
