//! Publishes a message that the broker creates itself, such as a trace copy or an event. Nobody
//! waits for it, and no queue's admission control holds it back.

use std::sync::Arc;

use amqp::Table;
use broker_core::VhostName;
use broker_core::router::{RouteRequest, RouteResult};

use super::Engine;
use super::route::Route;
use super::transient::TransientBatch;
use crate::base::clock;
use crate::format::batch::{EntryMeta, NewMessage};
use crate::format::routing_key::RoutingKey;
use crate::log::completion::Completion;

/// A message of the broker's own.
pub(super) struct InternalMessage<'a> {
    pub(super) exchange: &'a str,
    pub(super) key: &'a str,
    /// The headers, for routing. `properties` contains them too.
    pub(super) headers: &'a Table,
    pub(super) properties: &'a [u8],
    pub(super) body: &'a [u8],
    pub(super) persistent: bool,
}

impl InternalMessage<'_> {
    /// Routes and sends the message. Must be called with no lock held. The caller flushes `turn`
    /// after its last message.
    pub(super) fn publish(&self, engine: &Engine, vhost: &VhostName, turn: &mut TransientBatch) {
        let key = self.key.as_bytes();
        let request = RouteRequest {
            seed: rand::random(),
            from_publisher: false,
            ..RouteRequest::publish(self.exchange, key, self.headers)
        };
        let mut routed = RouteResult::default();
        let metadata = engine.metadata.read();
        let found = metadata
            .vhost(vhost)
            .and_then(|vhost| vhost.route(&request, &mut routed));
        if found.is_err() {
            return;
        }
        let route = Arc::new(Route::resolve(engine, &metadata, vhost, &routed));
        drop(metadata);
        let message = NewMessage {
            exchange: self.exchange,
            routing_key: RoutingKey::new(key),
            properties: self.properties,
            body: self.body,
            ..NewMessage::EMPTY
        };
        for history in &routed.histories {
            engine
                .recent_histories
                .record(engine, vhost, history, &message);
        }
        route.admit_internal(engine, &message);
        let meta = EntryMeta {
            persistent: self.persistent,
            published_at: clock::now(),
            ..EntryMeta::default()
        };
        route.send(engine, &meta, &message, turn, || Completion::Ignored);
        if turn.is_full() {
            turn.flush(engine);
        }
    }
}
