//! Routing in a topology of 10,000 queues, each bound to a direct and to a topic exchange, and
//! the growth of headers routing.

use std::hint::black_box;

use amqp::{Properties, PropertiesBuilder, Table, Value};
use broker_core::metadata::{
    ClusterDefaults, Destination, Metadata, MetadataChange, NodeId, QueueDeclaration, VhostRecord,
};
use broker_core::router::{LazyMessage, NoMessage, RouteRequest, RouteResult};
use broker_core::{ExchangeName, QueueName, VhostName};

use crate::case::Case;
use crate::counting::counted;

const BINDINGS: usize = 10_000;
const ROUNDS: u64 = 1_000;

pub(crate) fn cases() -> Vec<Case> {
    vec![
        Case::new("route: direct, one of 10,000", ROUNDS, 1, |rounds| {
            route(rounds, "d", "key.5000", 1);
        }),
        Case::new("route: topic, one of 10,000", ROUNDS, 1, |rounds| {
            route(rounds, "t", "site.42.device.42.state", 1);
        }),
        Case::new("route: topic, none of 10,000", ROUNDS, 1, |rounds| {
            route(rounds, "t", "site.42.other.x.y.z", 0);
        }),
        Case::doubled("growth: headers with few values each", 2_000, |bindings| {
            route_headers(bindings, |digit, value| (format!("h{digit}"), value));
        }),
        Case::doubled("growth: headers with many names", 2_000, |bindings| {
            route_headers(bindings, |digit, value| (format!("h{digit}-{value}"), 1));
        }),
    ]
}

/// Routes one message for each binding. `header` makes a header of each digit of its number, and
/// the first digit has no upper bound.
fn route_headers(bindings: u64, header: fn(usize, u64) -> (String, u64)) {
    let headers_of = |number: u64| {
        let digits = [
            number / 1_000,
            number / 100 % 10,
            number / 10 % 10,
            number % 10,
        ];
        let headers = digits.into_iter().enumerate();
        let headers = headers.map(|(digit, value)| header(digit, value));
        Vec::from_iter(headers.map(|(name, value)| (name, Value::I64(value.cast_signed()))))
    };
    let mut metadata = with_exchange("h", "headers");
    let mut messages = Vec::new();
    for number in 0..bindings {
        let (mut arguments, mut properties) = (Table::new(), PropertiesBuilder::new());
        for (name, value) in headers_of(number) {
            arguments.push(name.as_str(), value.clone());
            properties = properties.header(name.as_str(), value).expect("a header");
        }
        bind_new_queue(&mut metadata, "h", format!("q{number}"), "", arguments);
        messages.push(properties.build());
    }
    let found = metadata.vhost(&vhost()).expect("declared above");
    let mut routed = RouteResult::default();
    counted(&mut || {
        for properties in &messages {
            let message = LazyMessage::new(Properties::trusted(properties));
            let outcome = found.route(&RouteRequest::publish("h", b"", &message), &mut routed);
            outcome.expect("declared above");
            assert_eq!(routed.queues.len(), 1);
        }
    });
}

pub(crate) fn vhost() -> VhostName {
    VhostName::new("/")
}

fn route(rounds: u64, exchange: &str, key: &str, queues: usize) {
    let metadata = topology(exchange);
    let found = metadata.vhost(&vhost()).expect("declared below");
    let request = RouteRequest::publish(exchange, key.as_bytes(), &NoMessage);
    let mut routed = RouteResult::default();
    counted(&mut || {
        for _ in 0..rounds {
            let outcome = found.route(black_box(&request), &mut routed);
            outcome.expect("declared below");
        }
    });
    assert_eq!(routed.queues.len(), queues);
}

fn topology(exchange: &str) -> Metadata {
    let kind = if exchange == "d" { "direct" } else { "topic" };
    let mut metadata = with_exchange(exchange, kind);
    for number in 0..BINDINGS {
        let (queue, key) = (format!("q{number}"), binding_key(kind, number));
        bind_new_queue(&mut metadata, exchange, queue, &key, Table::new());
    }
    metadata
}

fn with_exchange(exchange: &str, kind: &str) -> Metadata {
    let mut metadata = Metadata::new(ClusterDefaults::default());
    let put_vhost = MetadataChange::PutVhost {
        vhost: vhost(),
        record: VhostRecord::default(),
    };
    let declare = MetadataChange::DeclareExchange {
        vhost: vhost(),
        exchange: ExchangeName::new(exchange),
        exchange_type: kind.into(),
        durable: true,
        auto_delete: false,
        internal: false,
        arguments: Table::new(),
    };
    for change in [put_vhost, declare] {
        metadata.apply(&change).expect("the rules allow it");
    }
    metadata
}

fn bind_new_queue(
    metadata: &mut Metadata,
    exchange: &str,
    queue: String,
    key: &str,
    arguments: Table,
) {
    let queue = QueueName::new(queue);
    let declare = MetadataChange::DeclareQueue(declaration(queue.clone()));
    let bind = MetadataChange::Bind {
        vhost: vhost(),
        source: ExchangeName::new(exchange),
        destination: Destination::Queue(queue),
        key: key.into(),
        arguments,
        connection: None,
    };
    for change in [declare, bind] {
        metadata.apply(&change).expect("the rules allow it");
    }
}

/// Of topic keys a third is literal, a third has a `*`, a third ends in `#`.
fn binding_key(kind: &str, number: usize) -> String {
    let (site, device) = (number % 100, number / 100);
    match (kind, number % 3) {
        ("direct", _) => format!("key.{number}"),
        (_, 0) => format!("site.{site}.device.{device}.state"),
        (_, 1) => format!("site.{site}.*.{device}.state"),
        _ => format!("site.{site}.device.{device}.#"),
    }
}

pub(crate) fn declaration(queue: QueueName) -> QueueDeclaration {
    QueueDeclaration {
        vhost: vhost(),
        queue,
        server_named: false,
        durable: true,
        exclusive: false,
        auto_delete: false,
        arguments: Table::new(),
        connection: None,
        user: None,
        node: NodeId(0),
        groups: 8,
        group: None,
    }
}
