//! A channel's cache of recently used routes. It is cleared whenever the metadata changes.
//!
//! Routing keys that contain an id never repeat, and caching them costs more than routing. So a
//! cache that fills up with few hits is bypassed for a while.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use amqp::Properties;
use broker_core::metadata::QueueId;
use broker_core::router::{
    LazyMessage, MessageView as _, RouteRequest, RouteResult, carbon_copy_keys, has_carbon_copies,
};
use broker_core::{ExchangeName, Refusal, VhostName};
use smallvec::SmallVec;

use super::Engine;
use super::route::Route;
use crate::base::limits::ROUTES_CACHED_MAX;
use crate::base::names::is_same_name;
use crate::stats::exchange::ExchangeTraffic;

/// How many routes are not cached after the cache has filled up with few hits.
const BYPASSED_ROUTES: usize = 16 * ROUTES_CACHED_MAX;

type RoutesByKey = HashMap<Box<[u8]>, Arc<Route>>;

/// Routes by exchange and routing key. Clients choose both, so the maps use the standard hasher,
/// which resists hash flooding.
#[derive(Default)]
pub(crate) struct RouteCache {
    version: u64,
    by_exchange: HashMap<Box<str>, RoutesByKey>,
    count: usize,
    /// The hits since the cache was last empty.
    hits: usize,
    /// How many more routes are not inserted.
    bypassed: usize,
    /// The routes that lead to a single queue, which all keys for that queue share.
    by_queue: BTreeMap<QueueId, Arc<Route>>,
    is_last_reusable: bool,
    last_counters: Option<(Box<str>, Arc<ExchangeTraffic>)>,
    routed: RouteResult,
}

impl RouteCache {
    /// Returns the route of a message, from the cache if possible.
    ///
    /// # Errors
    /// The exchange is missing or internal, or a `CC` or `BCC` header is not an array.
    pub(crate) fn route(
        &mut self,
        engine: &Engine,
        vhost: &VhostName,
        exchange: &str,
        routing_key: &[u8],
        properties: Properties<'_>,
    ) -> Result<Arc<Route>, Refusal> {
        self.clear_if_outdated(engine);
        self.is_last_reusable = false;
        let message = LazyMessage::new(properties);
        let headers = has_carbon_copies(properties).then(|| message.headers());
        let extra_keys = match headers.flatten() {
            Some(headers) => carbon_copy_keys(headers),
            None => Ok(SmallVec::new()),
        };
        let extra_keys = match extra_keys {
            Ok(keys) => keys,
            Err(error) => {
                // An error about the exchange takes precedence.
                let request = RouteRequest::publish(exchange, routing_key, &message);
                self.find(engine, vhost, &request)?;
                return Err(error);
            }
        };
        if extra_keys.is_empty()
            && let Some(route) = self.cached(exchange, routing_key)
        {
            self.routed.histories.clear();
            self.is_last_reusable = true;
            return Ok(route);
        }
        let request = RouteRequest {
            extra_keys: &extra_keys,
            seed: rand::random(),
            ..RouteRequest::publish(exchange, routing_key, &message)
        };
        let route = self.find(engine, vhost, &request)?;
        // A queue appears in the metadata shortly before it is registered, and registering does not
        // change the metadata version. A route that lacks such a queue must not be cached.
        let is_whole = route.queue_count() == self.routed.queues.len() as u64;
        if self.routed.cacheable && is_whole && extra_keys.is_empty() {
            self.is_last_reusable = true;
            self.insert(exchange, routing_key, &route);
        }
        Ok(route)
    }

    /// Returns whether the route just returned by [`RouteCache::route`] is valid for all messages
    /// with the same exchange and key.
    pub(crate) fn is_last_reusable(&self) -> bool {
        self.is_last_reusable
    }

    /// Takes the recent-history exchanges that the last routed message passed through. Does not
    /// allocate if there are none.
    pub(crate) fn take_histories(&mut self) -> Vec<ExchangeName> {
        self.routed.histories.drain(..).collect()
    }

    fn find(
        &mut self,
        engine: &Engine,
        vhost: &VhostName,
        request: &RouteRequest<'_>,
    ) -> Result<Arc<Route>, Refusal> {
        let metadata = engine.metadata.read();
        metadata.vhost(vhost)?.route(request, &mut self.routed)?;
        let routed = &self.routed;
        let only_queue = match routed.queues[..] {
            [queue] if routed.delays.is_empty() && routed.replies.is_empty() => Some(queue),
            _ => None,
        };
        let shared = only_queue.and_then(|queue| self.by_queue.get(&queue));
        let route = if let Some(shared) = shared.cloned() {
            drop(metadata);
            let exchange = self.counters(engine, vhost, request.exchange);
            if shared
                .exchange()
                .is_some_and(|own| Arc::ptr_eq(own, &exchange))
            {
                return Ok(shared);
            }
            Route::of(shared.queues().cloned()).with_exchange(exchange)
        } else {
            let route = Route::resolve(engine, &metadata, vhost, routed);
            drop(metadata);
            route.with_exchange(self.counters(engine, vhost, request.exchange))
        };
        let route = Arc::new(route);
        if let Some(queue) = only_queue
            && route.queue_count() == 1
            && self.by_queue.len() < ROUTES_CACHED_MAX
        {
            self.by_queue.insert(queue, route.clone());
        }
        Ok(route)
    }

    /// Returns the counters of an exchange. Those of the last exchange are cached.
    fn counters(
        &mut self,
        engine: &Engine,
        vhost: &VhostName,
        exchange: &str,
    ) -> Arc<ExchangeTraffic> {
        if let Some((last, counters)) = &self.last_counters
            && is_same_name(&**last, exchange)
        {
            return counters.clone();
        }
        let counters = engine
            .context
            .stats
            .traffic
            .exchanges
            .get_or_insert(vhost, exchange);
        self.last_counters = Some((exchange.into(), counters.clone()));
        counters
    }

    fn clear_if_outdated(&mut self, engine: &Engine) {
        let version = engine.metadata.version();
        if self.version != version {
            self.clear();
            self.version = version;
        }
    }

    fn clear(&mut self) {
        self.by_exchange.clear();
        self.by_queue.clear();
        (self.count, self.hits) = (0, 0);
        self.last_counters = None;
    }

    fn cached(&mut self, exchange: &str, routing_key: &[u8]) -> Option<Arc<Route>> {
        let route = self.by_exchange.get(exchange)?.get(routing_key)?.clone();
        self.hits = self.hits.saturating_add(1);
        Some(route)
    }

    fn insert(&mut self, exchange: &str, routing_key: &[u8], route: &Arc<Route>) {
        if self.count >= ROUTES_CACHED_MAX {
            if self.hits < self.count {
                self.bypassed = BYPASSED_ROUTES;
            }
            self.clear();
        }
        if let Some(left) = self.bypassed.checked_sub(1) {
            self.bypassed = left;
            return;
        }
        self.count += 1;
        let keys = self.by_exchange.entry(exchange.into()).or_default();
        keys.insert(routing_key.into(), route.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::testing::deleted_target::{EXCHANGE, assert_routes_are_whole};

    #[test]
    fn a_target_that_is_deleted_meanwhile_stays_in_the_route_of_a_publish() {
        let vhost = VhostName::new("/");
        assert_routes_are_whole(|engine| {
            let (mut cache, properties) = (RouteCache::default(), Properties::trusted(&[0, 0]));
            let route = cache.route(engine, &vhost, EXCHANGE, b"", properties);
            route.expect("the exchange exists").queue_count()
        });
    }
}
