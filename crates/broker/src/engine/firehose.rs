//! The firehose tracer. While tracing is enabled in a vhost, a copy of every message that a client
//! publishes or receives is published to the exchange `amq.rabbitmq.trace`.
//!
//! A copy has the body of the original and carries everything else in its headers. Nobody waits for
//! copies, and they never block a publisher. Copies are not traced again, even after they have been
//! dead-lettered. Otherwise a trace queue that overflows into a queue with consumers would loop
//! forever. While no vhost is traced, the cost is one relaxed load per publish and per run of
//! deliveries.
// rabbitmq docs: firehose

use std::sync::Arc;

use amqp::PropertiesBuilder;
use broker_core::VhostName;
use broker_core::router::{RouteRequest, RouteResult};

use super::Engine;
use super::route::Route;
use super::transient::TransientBatch;
use crate::base::clock;
use crate::client::trace::{TRACE_EXCHANGE, TraceCopy};
use crate::format::batch::{EntryMeta, NewMessage};
use crate::format::routing_key::RoutingKey;
use crate::log::completion::Completion;

/// Publishes trace copies in order. Must be called with no lock held.
pub(crate) fn publish(
    engine: &Engine,
    vhost: &VhostName,
    copies: impl IntoIterator<Item = TraceCopy>,
) {
    let mut turn = TransientBatch::default();
    for copy in copies {
        let request = RouteRequest {
            seed: rand::random(),
            from_publisher: false,
            ..RouteRequest::publish(TRACE_EXCHANGE, copy.key.as_bytes(), &copy.headers)
        };
        let mut routed = RouteResult::default();
        let found = engine
            .metadata
            .read()
            .vhost(vhost)
            .and_then(|vhost| vhost.route(&request, &mut routed));
        if found.is_err() {
            continue;
        }
        let properties = PropertiesBuilder::new().headers(&copy.headers).build();
        let escaped_key = engine.escaped_key_truncated(copy.key.as_bytes());
        let message = NewMessage {
            exchange: TRACE_EXCHANGE,
            routing_key: RoutingKey::with_escaped(copy.key.as_bytes(), escaped_key.as_deref()),
            properties: &properties,
            body: &copy.body,
            ..NewMessage::EMPTY
        };
        for history in &routed.histories {
            engine
                .recent_histories
                .record(engine, vhost, history, &message);
        }
        let route = Arc::new(Route::resolve(engine, vhost, &routed));
        route.admit_internal(engine, &message);
        let meta = EntryMeta {
            published_at: clock::now(),
            ..EntryMeta::default()
        };
        route.send(engine, &meta, &message, &mut turn, || Completion::Ignored);
        if turn.is_full() {
            turn.flush(engine);
        }
    }
    turn.flush(engine);
}
