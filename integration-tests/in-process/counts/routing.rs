//! Routing in a topology of 10,000 queues, each bound to a direct and to a topic exchange.

use std::hint::black_box;

use amqp::Table;
use broker_core::metadata::{
    ClusterDefaults, Destination, Metadata, MetadataChange, NodeId, QueueDeclaration, VhostRecord,
};
use broker_core::router::{NoMessage, RouteRequest, RouteResult};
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
    ]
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
    let mut metadata = Metadata::new(ClusterDefaults::default());
    let mut apply = |change| {
        metadata.apply(&change).expect("the rules allow it");
    };
    apply(MetadataChange::PutVhost {
        vhost: vhost(),
        record: VhostRecord::default(),
    });
    let kind = if exchange == "d" { "direct" } else { "topic" };
    apply(MetadataChange::DeclareExchange {
        vhost: vhost(),
        exchange: ExchangeName::new(exchange),
        exchange_type: kind.into(),
        durable: true,
        auto_delete: false,
        internal: false,
        arguments: Table::new(),
    });
    for number in 0..BINDINGS {
        let queue = QueueName::new(format!("q{number}"));
        apply(MetadataChange::DeclareQueue(declaration(queue.clone())));
        apply(MetadataChange::Bind {
            vhost: vhost(),
            source: ExchangeName::new(exchange),
            destination: Destination::Queue(queue),
            key: binding_key(kind, number).as_str().into(),
            arguments: Table::new(),
            connection: None,
        });
    }
    metadata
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
