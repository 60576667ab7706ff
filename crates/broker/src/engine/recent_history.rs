//! Recent-history exchanges: caches their latest messages and replays them to each queue or
//! exchange that is bound later.
//!
//! Histories are kept in memory only. They are a best-effort cache, not durable storage.
// rabbitmq: x-recent-history

use std::collections::VecDeque;
use std::sync::Arc;

use amqp::Properties;
use broker_core::exchange::{RECENT_HISTORY_LENGTH_DEFAULT, recent_history_length};
use broker_core::metadata::{Binding, Destination};
use broker_core::router::{
    LazyMessage, MessageView as _, RouteRequest, RouteResult, carbon_copy_keys,
};
use broker_core::work_queue::DELIVERY_TIME_HEADER;
use broker_core::{ExchangeName, VhostName};
use dashmap::DashMap;

use super::Engine;
use super::route::Route;
use super::transient::TransientBatch;
use crate::base::clock;
use crate::format::batch::{self, Blob, EntryMeta, NewMessage};
use crate::log::completion::Completion;

/// The most bytes that one exchange caches, regardless of its configured length.
const HISTORY_BYTES_MAX: usize = 16 << 20;

/// The history of each exchange. It is bounded in length (`RECENT_HISTORY_LENGTH_MAX`) and in
/// bytes.
#[derive(Default)]
pub(crate) struct RecentHistories {
    by_exchange: DashMap<(VhostName, ExchangeName), RecentHistory>,
}

#[derive(Default)]
struct RecentHistory {
    messages: VecDeque<Arc<[u8]>>,
    bytes: usize,
}

impl RecentHistories {
    /// Appends a message to the history of an exchange, and evicts the oldest ones beyond its
    /// bounds.
    pub(crate) fn record(
        &self,
        engine: &Engine,
        vhost: &VhostName,
        exchange: &ExchangeName,
        message: &NewMessage<'_>,
    ) {
        let length = {
            let metadata = engine.metadata.read();
            let found = metadata
                .vhost(vhost)
                .ok()
                .and_then(|vhost| vhost.exchange(exchange.as_str()));
            found.map_or(0, |exchange| {
                recent_history_length(&exchange.record().arguments)
                    .unwrap_or(RECENT_HISTORY_LENGTH_DEFAULT)
            }) as usize
        };
        // The exchange has been deleted in the meantime.
        if length == 0 {
            return;
        }
        let mut blob = Vec::with_capacity(message.blob_len());
        batch::put_blob(&mut blob, message);
        let key = (vhost.clone(), exchange.clone());
        let mut history = self.by_exchange.entry(key).or_default();
        history.bytes += blob.len();
        history.messages.push_back(blob.into());
        while history.messages.len() > length || history.bytes > HISTORY_BYTES_MAX {
            let Some(oldest) = history.messages.pop_front() else {
                break;
            };
            history.bytes -= oldest.len();
        }
    }

    /// Drops the history of a deleted exchange.
    pub(crate) fn remove(&self, vhost: &VhostName, exchange: &ExchangeName) {
        self.by_exchange.remove(&(vhost.clone(), exchange.clone()));
    }

    /// Drops all histories. Used when the node has missed metadata changes, because any exchange
    /// may have been replaced by a new one with the same name.
    pub(crate) fn clear(&self) {
        self.by_exchange.clear();
    }

    /// Replays the history of a new binding's source to its destination.
    pub(crate) fn replay(&self, engine: &Engine, vhost: &VhostName, binding: &Binding) {
        let key = (vhost.clone(), binding.source.clone());
        let Some(history) = self.by_exchange.get(&key) else {
            return;
        };
        let messages: Vec<Arc<[u8]>> = history.messages.iter().cloned().collect();
        drop(history);
        let mut turn = TransientBatch::default();
        for blob in messages.iter().filter_map(|bytes| Blob::parse(bytes)) {
            let scan = Properties::trusted(blob.properties).scan();
            let meta = EntryMeta {
                persistent: scan.delivery_mode == Some(2),
                priority: scan.priority,
                published_at: clock::now(),
                has_delivery_time: Properties::trusted(blob.properties)
                    .header(DELIVERY_TIME_HEADER)
                    .is_some(),
                ..EntryMeta::default()
            };
            let message = blob.as_new_message();
            let Some((route, histories)) = replay_targets(engine, vhost, binding, &blob) else {
                break;
            };
            for exchange in &histories {
                self.record(engine, vhost, exchange, &message);
            }
            let route = Arc::new(route);
            route.send_replies(engine, &message);
            route.send(engine, &meta, &message, &mut turn, || Completion::Ignored);
            if turn.is_full() {
                turn.flush(engine);
            }
        }
        turn.flush(engine);
    }
}

/// Routes a cached message through a new binding. Returns its route and the recent-history
/// exchanges on it, or `None` if the destination no longer exists.
fn replay_targets(
    engine: &Engine,
    vhost_name: &VhostName,
    binding: &Binding,
    blob: &Blob<'_>,
) -> Option<(Route, Vec<ExchangeName>)> {
    let metadata = engine.metadata.read();
    let vhost = metadata.vhost(vhost_name).ok()?;
    let mut routed = RouteResult::default();
    match &binding.destination {
        Destination::Queue(queue) => routed.queues.push(vhost.queue(queue.as_str())?.id),
        Destination::Exchange(exchange) => {
            let message = LazyMessage::new(Properties::trusted(blob.properties));
            let headers = message.headers().filter(|_| !blob.keys_replaced);
            let extra_keys = headers.and_then(|headers| carbon_copy_keys(headers).ok());
            let key = blob.routing_key.bytes();
            let request = RouteRequest {
                extra_keys: extra_keys.as_deref().unwrap_or_default(),
                seed: rand::random(),
                from_publisher: false,
                ..RouteRequest::publish(exchange.as_str(), &key, &message)
            };
            vhost
                .route_onward(binding.source.as_str(), &request, &mut routed)
                .ok()?;
        }
    }
    let route = Route::resolve(engine, &metadata, vhost_name, &routed);
    Some((route, routed.histories.to_vec()))
}
