//! Publishes dead letters to the dead-letter exchange of their queue.
//!
//! [`publish_pending`] runs on the thread that caused the dead-lettering, with no lock held.
//! Publishing a dead letter can immediately produce another one, for example in a full queue or
//! with a TTL of zero. Such queues are appended to a thread-local list instead of being handled
//! recursively. Cycle detection ends every loop that no client keeps going.
//!
//! With the at-most-once strategy, the message has already left its queue and is dropped if it
//! cannot be published. With at-least-once, the source queue keeps the message until every target
//! has accepted it. Delayed exchanges release their messages through the same path.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::sync::Arc;

use amqp::{Properties, Table};
use broker_core::dead_letter::{self, Death};
use broker_core::metadata::QueueId;
use broker_core::queue::EntryId;
use broker_core::router::{RouteRequest, RouteResult, carbon_copy_keys};
use broker_core::settings::DeliveryLimitCycles;
use broker_core::{ExchangeName, VhostName};

use super::route::Route;
use super::transient::TransientBatch;
use super::{Engine, delayed};
use crate::base::clock;
use crate::format::batch::{EntryMeta, NewMessage};
use crate::format::routing_key::{self, RoutingKey};
use crate::log::completion::{Completion, DeadLetterReceipt};
use crate::log::republish_progress::RepublishProgress;
use crate::queue::Queue;
use crate::queue::dead_letter::DeadLetterJob;
use crate::stats::deaths::DeathStrategy;
use crate::stats::incidents::DeadLetterFailure;

thread_local! {
    /// The queues whose dead letters this thread has yet to publish. `None` while the thread is not
    /// inside `publish_pending`.
    static PENDING_QUEUES: RefCell<Option<VecDeque<Arc<Queue>>>> = const { RefCell::new(None) };
}

/// Publishes the pending dead letters of a queue. A nested call only adds the queue to the list
/// that the outermost call works through.
pub(super) fn publish_pending(engine: &Engine, queue: &Arc<Queue>) {
    let outermost = PENDING_QUEUES.with_borrow_mut(|waiting| {
        let outermost = waiting.is_none();
        waiting.get_or_insert_default().push_back(queue.clone());
        outermost
    });
    if !outermost {
        return;
    }
    while let Some(queue) =
        PENDING_QUEUES.with_borrow_mut(|waiting| waiting.as_mut().and_then(VecDeque::pop_front))
    {
        publish_all(engine, &queue);
    }
    PENDING_QUEUES.set(None);
}

fn publish_all(engine: &Engine, queue: &Arc<Queue>) {
    let next = |is_at_it| {
        queue.with_state(|state| {
            let letters = state.dead_letters.as_deref_mut();
            letters.and_then(|letters| letters.take_batch(is_at_it))
        })
    };
    let mut jobs = next(false);
    while let Some(batch) = jobs {
        for job in &batch {
            publish(engine, queue, job);
            engine.dead_letters_in_flight.complete();
        }
        jobs = next(true);
    }
}

fn publish(engine: &Engine, queue: &Arc<Queue>, job: &DeadLetterJob) {
    let sent = match &queue.delayed_exchange {
        Some(exchange) => delayed::release(engine, queue, exchange, job),
        None => try_publish(engine, queue, job),
    };
    match (sent, job.kept) {
        (Err(why), true) => engine.finish_dead_letter(queue, job.entry, Err(why)),
        // An at-least-once dead letter was already counted when it was dead-lettered.
        (_, true) => {}
        // rabbitmq: if the dead-letter exchange does not exist, the queue counts as having none
        (Err(DeadLetterFailure::ExchangeMissing), false) => {
            queue.finish_dead_letter(engine, job.reason, DeathStrategy::Disabled);
        }
        (_, false) => queue.finish_dead_letter(engine, job.reason, DeathStrategy::AtMostOnce),
    }
}

/// Sends a message to these parts of its route while the source queue keeps it. The outcome is
/// reported to the source.
pub(super) fn send_at_least_once(
    engine: &Engine,
    source: &Arc<Queue>,
    entry: EntryId,
    progress: RepublishProgress,
    parts: &[Arc<Route>],
    meta: &EntryMeta,
    message: &NewMessage<'_>,
) {
    if parts.is_empty() {
        // The queues that refused it earlier are no longer targets.
        return engine.finish_dead_letter(source, entry, Ok(()));
    }
    let verdicts: u32 = parts.iter().map(|part| part.outcome_count()).sum();
    let receipt = Arc::new(DeadLetterReceipt::new(source.id, entry, progress, verdicts));
    let mut turn = TransientBatch::default();
    for part in parts {
        part.send(engine, meta, message, &mut turn, || {
            Completion::DeadLetter {
                receipt: receipt.clone(),
                targets: part.targets().into(),
            }
        });
        if turn.is_full() {
            turn.flush(engine);
        }
    }
    turn.flush(engine);
}

/// Adds the death headers to a dead letter, routes it and sends it. Fails if the message is
/// unreadable or has no target.
fn try_publish(
    engine: &Engine,
    queue: &Arc<Queue>,
    job: &DeadLetterJob,
) -> Result<(), DeadLetterFailure> {
    let record = engine.metadata.read().queue_by_id(queue.id).cloned();
    let record = record.ok_or(DeadLetterFailure::NoRoute)?;
    let exchange = record.settings.dead_letter_exchange.as_ref();
    let exchange = exchange.ok_or(DeadLetterFailure::ExchangeMissing)?;
    let loaded = job.loaded.as_ref().ok_or(DeadLetterFailure::Unreadable)?;
    let blob = loaded.blob().ok_or(DeadLetterFailure::Unreadable)?;
    let own_key = blob.routing_key.bytes();
    let death = Death {
        queue: queue.name.as_str(),
        reason: job.reason,
        at: clock::now(),
        exchange: blob.exchange,
        routing_key: &own_key,
        include_cc: !blob.keys_replaced,
        history: job.history.as_deref(),
    };
    let original = Properties::trusted(blob.properties);
    let properties = dead_letter::record_death(original, blob.dead_lettered, &death)
        .map_err(|_| DeadLetterFailure::Unreadable)?;
    let headers = Properties::trusted(&properties)
        .headers()
        .ok()
        .flatten()
        .unwrap_or_default();
    // rabbitmq docs: dead letter exchanges, routing
    let new_key = record.dead_letter_routing_key().map(routing_key::truncated);
    let letter = DeadLetterRouting {
        routing_key: new_key.unwrap_or(&own_key),
        keys_replaced: blob.keys_replaced || new_key.is_some(),
        headers: &headers,
        seed: job.progress.seed,
    };
    let route = Arc::new(letter.route(engine, queue, exchange)?);
    if route.is_empty() && !route.has_replies() {
        return Err(DeadLetterFailure::NoRoute);
    }
    let message = NewMessage {
        exchange: exchange.as_str(),
        routing_key: new_key.map_or(blob.routing_key, RoutingKey::new),
        properties: &properties,
        body: blob.body,
        dead_lettered: true,
        has_bcc: headers.contains_key("BCC"),
        keys_replaced: letter.keys_replaced,
    };
    let scan = Properties::trusted(&properties).scan();
    let meta = EntryMeta {
        persistent: scan.delivery_mode == Some(2),
        priority: scan.priority,
        published_at: death.at,
        expires_at: None,
        // rabbitmq: the delivery counts survive dead-lettering.
        delivery_count: job.delivery_count,
        acquired_count: job.acquired_count,
    };
    if job.kept {
        let mut progress = job.progress.clone();
        route.send_replies_once(engine, &message, &mut progress);
        let parts = route.parts(engine, &progress);
        for part in &parts {
            part.admit_internal(engine, &message);
        }
        send_at_least_once(engine, queue, job.entry, progress, &parts, &meta, &message);
    } else {
        route.send_replies(engine, &message);
        route.admit_internal(engine, &message);
        let mut turn = TransientBatch::default();
        route.send(engine, &meta, &message, &mut turn, || {
            engine.dead_letters_in_flight.submit();
            Completion::AtMostOnceDeadLetter
        });
        turn.flush(engine);
    }
    engine.stats.counters.dead_lettered();
    Ok(())
}

/// The parts of a dead letter that determine its route.
struct DeadLetterRouting<'a> {
    routing_key: &'a [u8],
    keys_replaced: bool,
    headers: &'a Table,
    seed: u64,
}

impl DeadLetterRouting<'_> {
    /// Returns the dead letter's route, without the queues that would form a cycle.
    fn route(
        &self,
        engine: &Engine,
        from: &Queue,
        exchange: &ExchangeName,
    ) -> Result<Route, DeadLetterFailure> {
        // A dead-letter routing key permanently replaces all keys. Until that happens, the `CC` and
        // `BCC` keys are routed again.
        let extra_keys = match self.keys_replaced {
            false => carbon_copy_keys(self.headers).unwrap_or_default(),
            true => Default::default(),
        };
        let request = RouteRequest {
            extra_keys: &extra_keys,
            seed: self.seed,
            from_publisher: false,
            ..RouteRequest::publish(exchange.as_str(), self.routing_key, self.headers)
        };
        let mut routed = RouteResult::default();
        let metadata = engine.metadata.read();
        metadata
            .vhost(&from.vhost)
            .and_then(|vhost| vhost.route(&request, &mut routed))
            .map_err(|_| DeadLetterFailure::ExchangeMissing)?;
        let cycles = metadata.defaults().delivery_limit_cycles;
        drop(metadata);
        routed.queues.retain(|id| {
            let to = engine.queue(*id);
            to.is_some_and(|to| !self.forms_cycle(from, &to, cycles))
        });
        Ok(Route::resolve(engine, &from.vhost, &routed))
    }

    fn forms_cycle(&self, from: &Queue, to: &Queue, cycles: DeliveryLimitCycles) -> bool {
        let cycle = dead_letter::is_cycle(self.headers, to.name.as_str(), cycles);
        if cycle {
            tracing::warn!(vhost = %from.vhost, from = %from.name, to = %to.name,
                "dropped a dead-lettered message: dead-letter cycle detected; check the \
                 dead-letter exchanges of these queues");
        }
        cycle
    }
}

impl Engine {
    /// Retries the undelivered dead letters of a vhost, because a declaration or a binding may have
    /// given them a route.
    pub(super) fn retry_dead_letters(&self, vhost: &VhostName) {
        self.retry_dead_letters_of(|queue| queue.vhost == *vhost);
    }

    pub(crate) fn retry_dead_letters_of(&self, which: impl Fn(&Queue) -> bool) {
        let holding: Vec<QueueId> = self.holding_dead_letters.lock().iter().copied().collect();
        for queue in holding.into_iter().filter_map(|id| self.queue(id)) {
            if which(&queue) {
                self.with_queue(&queue, |deferred| queue.retry_dead_letters(self, deferred));
            }
        }
    }
}
