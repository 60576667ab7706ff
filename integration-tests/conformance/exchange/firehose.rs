//! The firehose: publishes and deliveries in a traced vhost are copied to `amq.rabbitmq.trace`.

use std::assert_matches;

use integration_tests::request::exchange_bind;
use integration_tests::{
    Channel, Close, Connection, ConsumerSpec, Delivery, ExchangeSpec, Login, Method, Properties,
    Publication, QueueSpec, Table, Value, conformance,
};
use serde_json::json;

const TRACE: &str = "amq.rabbitmq.trace";

/// A new vhost with tracing on. `tap` consumes its trace messages.
struct Traced {
    vhost: String,
    client: Connection,
    tap: Channel,
}

impl Traced {
    /// Returns the routing key, headers and body of the next trace message.
    fn next_trace(&self) -> (String, Table, String) {
        let copy = self.tap.expect_delivery();
        assert_eq!(copy.exchange, TRACE);
        let text = copy.text();
        let Delivery {
            routing_key,
            properties,
            ..
        } = copy;
        (routing_key, properties.headers.expect("headers"), text)
    }

    fn keys(&self, count: usize) -> Vec<String> {
        (0..count).map(|_| self.next_trace().0).collect()
    }
}

fn traced(test: &str, body: impl Fn(&Traced)) {
    conformance(|ctx| {
        let Some(http) = ctx.http(test) else {
            return;
        };
        let vhost = ctx.name("traced");
        let path = format!("/api/vhosts/{vhost}");
        http.put(&path, &json!({"tracing": true}));
        let rights = json!({"configure": ".*", "write": ".*", "read": ".*"});
        let rights_path = format!("/api/permissions/{vhost}/guest");
        http.put(&rights_path, &rights);
        let login = Login {
            vhost: vhost.clone(),
            ..Login::default()
        };
        let tap = ctx.connect_as(&login).channel(1);
        tap.declare(&QueueSpec::durable("copies"));
        tap.bind("copies", TRACE, "#");
        tap.consume(&ConsumerSpec::of("copies").no_ack());
        let client = ctx.connect_as(&login);
        body(&Traced { vhost, client, tap });
        http.delete(&path);
    });
}

fn texts(texts: &[&str]) -> Value {
    Value::Array(texts.iter().map(|text| Value::from(*text)).collect())
}

// rabbitmq: firehose, publish
#[test]
fn a_publish_is_traced_with_its_properties_keys_and_queues() {
    traced("a_publish_is_traced", |fixture| {
        let channel = fixture.client.channel(7);
        channel.declare(&QueueSpec::durable("orders"));
        channel.bind("orders", "amq.direct", "new");
        let properties = Properties {
            content_type: Some("text/plain".to_owned()),
            delivery_mode: Some(2),
            priority: Some(3),
            timestamp: Some(1_700_000_000),
            ..Properties::default()
        };
        let properties = properties.header("colour", "red");
        channel.publish(&Publication::new("amq.direct", "new", "body").with(properties));
        let (key, trace, text) = fixture.next_trace();
        assert_eq!(
            (key.as_str(), text.as_str()),
            ("publish.amq.direct", "body")
        );
        assert_eq!(trace.get("exchange_name"), Some(&Value::from("amq.direct")));
        assert_eq!(trace.get("routing_keys"), Some(&texts(&["new"])));
        assert_eq!(trace.get("routed_queues"), Some(&texts(&["orders"])));
        assert_eq!(trace.get("user"), Some(&Value::from("guest")));
        assert_eq!(trace.get("channel"), Some(&Value::I32(7)));
        for header in ["node", "connection", "vhost"] {
            assert_matches!(trace.get(header), Some(Value::Text(text)) if !text.is_empty());
        }
        let Some(Value::Table(properties)) = trace.get("properties") else {
            panic!("expected the properties; got: {trace:?}");
        };
        let headers = Table::default().with("colour", "red");
        let wanted = Table::default()
            .with("timestamp", Value::I32(1_700_000_000))
            .with("priority", Value::I32(3))
            .with("delivery_mode", Value::I32(2))
            .with("headers", Value::Table(headers))
            .with("content_type", "text/plain");
        assert_eq!(properties, &wanted);
    });
}

// rabbitmq: firehose, deliver
#[test]
fn deliveries_and_gets_are_traced_with_their_queue() {
    traced("deliveries_are_traced", |fixture| {
        let channel = fixture.client.channel(1);
        channel.declare(&QueueSpec::durable("orders"));
        channel.put("orders", "body");
        let taken = channel.get_soon("orders");
        channel.requeue(&taken);
        channel.consume(&ConsumerSpec::of("orders").no_ack());
        channel.expect_delivery();
        assert_eq!(fixture.next_trace().0, "publish.");
        for redelivered in [0, 1] {
            let (key, trace, text) = fixture.next_trace();
            assert_eq!((key.as_str(), text.as_str()), ("deliver.orders", "body"));
            assert_eq!(trace.get("redelivered"), Some(&Value::I32(redelivered)));
            assert_eq!(trace.get("routing_keys"), Some(&texts(&["orders"])));
            assert_eq!(trace.get("routed_queues"), None);
        }
    });
}

// rabbitmq: quorum queues deliver through a different code path.
#[test]
fn deliveries_of_quorum_queues_are_traced() {
    traced("deliveries_of_quorum_queues_are_traced", |fixture| {
        let channel = fixture.client.channel(1);
        channel.declare(&QueueSpec::quorum("orders"));
        channel.consume(&ConsumerSpec::of("orders").no_ack());
        channel.put("orders", "body");
        channel.expect_delivery();
        assert_eq!(fixture.keys(2), ["publish.", "deliver.orders"]);
    });
}

// rabbitmq: an unroutable message still counts as published.
#[test]
fn a_publish_without_a_route_is_traced() {
    traced("a_publish_without_a_route_is_traced", |fixture| {
        let channel = fixture.client.channel(1);
        channel.publish(&Publication::new("amq.fanout", "nowhere", "body"));
        let (key, trace, _) = fixture.next_trace();
        assert_eq!(key, "publish.amq.fanout");
        assert_eq!(trace.get("routed_queues"), Some(&Value::Array(Vec::new())));
    });
}

// rabbitmq: sender-selected distribution
#[test]
fn cc_and_bcc_keys_are_traced_but_the_bcc_header_is_not() {
    traced("cc_and_bcc_keys_are_traced", |fixture| {
        let channel = fixture.client.channel(1);
        let properties = Properties::default()
            .header("CC", texts(&["cc"]))
            .header("BCC", texts(&["bcc"]));
        channel.publish(&Publication::new("amq.fanout", "to", "body").with(properties));
        let (_, trace, _) = fixture.next_trace();
        assert_eq!(
            trace.get("routing_keys"),
            Some(&texts(&["to", "cc", "bcc"]))
        );
        let Some(Value::Table(properties)) = trace.get("properties") else {
            panic!("expected the properties; got: {trace:?}");
        };
        let headers = Table::default().with("CC", texts(&["cc"]));
        assert_eq!(properties.get("headers"), Some(&Value::Table(headers)));
    });
}

// rabbitmq: a publish is traced when it arrives.
#[test]
fn a_publish_of_a_transaction_is_traced_before_the_commit() {
    traced("a_publish_of_a_transaction_is_traced", |fixture| {
        let channel = fixture.client.channel(1);
        channel.call(&Method::new("tx.select", vec![]));
        channel.publish(&Publication::new("amq.fanout", "", "body"));
        assert_eq!(fixture.next_trace().0, "publish.amq.fanout");
    });
}

// rabbitmq: direct replies are traced although they bypass queues.
#[test]
fn direct_replies_are_traced() {
    traced("direct_replies_are_traced", |fixture| {
        let channel = fixture.client.channel(1);
        let reply_to = "amq.rabbitmq.reply-to";
        channel.consume(&ConsumerSpec::of(reply_to).no_ack());
        channel.declare(&QueueSpec::durable("requests"));
        let properties = Properties {
            reply_to: Some(reply_to.to_owned()),
            ..Properties::default()
        };
        channel.publish(&Publication::to_queue("requests", "question").with(properties));
        let request = channel.get_soon("requests");
        let name = request.properties.reply_to.expect("reply_to");
        channel.publish(&Publication::to_queue(&name, "answer"));
        channel.expect_delivery();
        let deliver = format!("deliver.{name}");
        let wanted = ["publish.", "deliver.requests", "publish.", &deliver];
        assert_eq!(fixture.keys(4), wanted);
    });
}

// rabbitmq: the trace exchange is internal.
#[test]
fn clients_cannot_publish_traces() {
    traced("clients_cannot_publish_traces", |fixture| {
        let channel = fixture.client.channel(1);
        channel.publish(&Publication::new(TRACE, "publish.x", "forged"));
        let vhost = &fixture.vhost;
        let text = format!(
            "ACCESS_REFUSED - cannot publish to internal exchange '{TRACE}' in vhost '{vhost}'"
        );
        let wanted = Close::channel(403, text, "basic.publish");
        assert_eq!(channel.expect_close(), wanted);
    });
}

// Trace messages follow exchange bindings, and are not traced themselves.
#[test]
fn traces_follow_exchange_bindings_and_are_not_traced_again() {
    traced("traces_follow_exchange_bindings", |fixture| {
        let channel = fixture.client.channel(1);
        channel.declare_exchange(&ExchangeSpec::durable("further", "fanout"));
        channel.call(&exchange_bind("further", TRACE, "publish.#"));
        channel.declare(&QueueSpec::durable("far"));
        channel.bind("far", "further", "");
        channel.publish(&Publication::new("amq.fanout", "", "first"));
        assert_eq!(channel.get_soon("far").exchange, TRACE);
        channel.publish(&Publication::new("amq.fanout", "", "second"));
        let (_, _, first) = fixture.next_trace();
        let (_, _, second) = fixture.next_trace();
        assert_eq!([first, second], ["first", "second"]);
    });
}

// Turning tracing off also affects open channels.
#[test]
fn nothing_is_traced_once_tracing_is_off() {
    conformance(|ctx| {
        let Some(http) = ctx.http("nothing_is_traced_once_tracing_is_off") else {
            return;
        };
        let vhost = ctx.name("traced");
        let path = format!("/api/vhosts/{vhost}");
        http.put(&path, &json!({"tracing": true}));
        let login = Login {
            vhost: vhost.clone(),
            ..Login::default()
        };
        let channel = ctx.connect_as(&login).channel(1);
        channel.declare(&QueueSpec::durable("copies"));
        channel.bind("copies", TRACE, "publish.#");
        channel.publish(&Publication::new("amq.fanout", "", "on"));
        channel.expect_ready("copies", 1);
        http.put(&path, &json!({"tracing": false}));
        assert!(channel.publish_confirmed(&Publication::new("amq.fanout", "", "off")));
        assert_eq!(channel.take_all("copies"), ["on"]);
        http.delete(&path);
    });
}

#[test]
fn a_binary_routing_key_is_traced_as_its_bytes() {
    traced("a_binary_routing_key_is_traced", |fixture| {
        let publication = Publication::new("amq.direct", "", "m");
        fixture
            .client
            .channel(1)
            .publish_with_key(&publication, b"\xfe");
        let keys = Value::Array(vec![Value::Text(vec![0xFE])]);
        assert_eq!(fixture.next_trace().1.get("routing_keys"), Some(&keys));
    });
}
