//! The firehose: while tracing is on in a vhost, a copy of every message that a client publishes
//! or is handed goes to the exchange `amq.rabbitmq.trace`.
//!
//! A copy has the body of its message and tells everything else in its headers. Nobody waits for
//! copies and nobody is held by them. Copies are not copied again, and neither is what becomes of
//! them as dead letters: a queue of copies that overflows into one that is read would never end.
//! While no vhost is traced, a publish and a run of deliveries cost one relaxed load each.
// rabbitmq docs: firehose

use std::sync::Arc;

use amqp::PropertiesBuilder;
use broker_core::VhostName;
use broker_core::router::{RouteRequest, Routed};

use super::Engine;
use super::route::Route;
use super::transient::InlineTurn;
use crate::base::clock;
use crate::client::trace::{TRACE_EXCHANGE, TraceCopy};
use crate::format::batch::{EntryMeta, NewMessage};
use crate::format::routing_key::RoutingKey;
use crate::log::completion::Origin;

/// Publishes copies, in their order. To be called with no lock held.
pub(crate) fn publish(
    engine: &Engine,
    vhost: &VhostName,
    copies: impl IntoIterator<Item = TraceCopy>,
) {
    let mut turn = InlineTurn::default();
    for copy in copies {
        let request = RouteRequest {
            seed: rand::random(),
            from_publisher: false,
            ..RouteRequest::publish(TRACE_EXCHANGE, copy.key.as_bytes(), &copy.headers)
        };
        let mut routed = Routed::default();
        let found = engine
            .metadata
            .read()
            .vhost(vhost)
            .and_then(|vhost| vhost.route(&request, &mut routed));
        if found.is_err() {
            continue;
        }
        let properties = PropertiesBuilder::new().headers(&copy.headers).build();
        let escaped_key = engine.escaped_own_key(copy.key.as_bytes());
        let message = NewMessage {
            exchange: TRACE_EXCHANGE,
            routing_key: RoutingKey::with_escaped(copy.key.as_bytes(), escaped_key.as_deref()),
            properties: &properties,
            body: &copy.body,
            ..NewMessage::EMPTY
        };
        for history in &routed.histories {
            engine.histories.remember(engine, vhost, history, &message);
        }
        let route = Arc::new(Route::routed(engine, vhost, &routed));
        route.admit_internal(engine, &message);
        let meta = EntryMeta {
            published_at: clock::now(),
            ..EntryMeta::default()
        };
        route.send(engine, &meta, &message, &mut turn, || Origin::Nobody);
        if turn.is_full() {
            turn.end(engine);
        }
    }
    turn.end(engine);
}
