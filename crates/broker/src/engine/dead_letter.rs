//! Publishes dead letters to the dead-letter exchange of their queue.
//!
//! [`publish_pending`] runs on the thread that caused the dead-lettering, with no lock held.
//! Publishing a dead letter can immediately produce another one, for example in a full queue or
//! with a TTL of zero. Such queues are appended to a thread-local list instead of being handled
//! recursively. Cycle detection ends every loop that no client keeps going.
//!
//! `broker_core::dead_letter::DeadLetterRules` decides the way of each. `outcome` handles what the targets
//! report, `default_queue` the messages that reach none, and `waits` resends those that had to wait. `room`
//! blocks the publishers of a queue that holds too many. `before_deletion` moves those of a queue that is to be
//! deleted, and `engine::deleted_queue` saves those that it could not reach.
//! Delayed exchanges release their messages through the same path.
//!
//! # States
//!
//! ```text
//! died --> [Read] --> [Lease] --> routed --> sent --> stored, and removed from its source
//!            ^                      |         |
//!            +---- [DefaultQueue] <-+---------+
//!            +---- [Target] <-------+---------+
//! ```
//!
//! A dead letter enters a state in brackets only if it has to wait. It stays in its source meanwhile,
//! so the next leader sends it if this one steps down.
//!
//! | Wait | Cause | Later ones pass | A deletion or a purge | What ends it |
//! |---|---|---|---|---|
//! | `Read` | The message is on disk | No | Waits for it, or spares it | The read, which runs the queue again |
//! | `Lease` | The source is replicated, and this node has no metadata lease | No | Waits for it, or spares it | The first tick with a lease |
//! | `DefaultQueue` | That queue is missing, or has refused it | Yes | Saves it, or drops it | The first tick after the queue's creation, or after a second |
//! | `Target` | It is at-least-once and has no route or was refused, or this replica cannot read it | Yes | Saves it, or drops it | A declaration or a binding on its way, new settings or a repair; ticks after a reconnect or a lost leader; `DEAD_LETTER_RETRY_MS` |
//! | `Refusal` | As `Target`, and a target that was reached has refused it | Yes | Saves it, or drops it | The arrival of the oldest, which is tried up to twice a second; all that ends `Target` |
//! | `Room` | The default queue is full, and it must not give way | Yes | Saves it, or drops it | Ample room in that queue; all that ends `Target` |
//! | `DiskSpace` | It has several targets during a disk alarm | Yes | Saves it, or drops it | The end of the alarm; all that ends `Target` |
//!
//! The state machine lists those that wait for a read, a target, room or disk space. The others stay in flight, which
//! bounds their number, and `OutgoingDeadLetters` lists them. `queue::dead_letter::waits` has the one
//! set of queues to resend, and tells a deletion, a purge and a step-down what is pending.
//!
//! A node without a lease may have missed that a target was deleted and declared again. The old queue
//! would accept the dead letter, and the source would then remove its only copy. Dead letters that the
//! source does not keep need no lease: they would wait only in memory, where a crash loses them.

mod before_deletion;
mod default_queue;
pub(super) mod default_queue_limits;
mod outcome;
mod room;
pub(super) mod waits;

use std::cell::RefCell;
use std::collections::VecDeque;
use std::sync::Arc;

use amqp::{Properties, Table};
use broker_core::ExchangeName;
use broker_core::dead_letter::{self, DeadLetterWay, Death, inherited};
use broker_core::queue::RemovalReason;
use broker_core::router::{RouteRequest, RouteResult, carbon_copy_keys};
use broker_core::settings::DeliveryLimitCycles;

use super::route::Route;
use super::{Engine, delayed};
use crate::base::clock;
use crate::format::batch::{Blob, EntryMeta, NewMessage};
use crate::format::routing_key::{self, RoutingKey};
use crate::log::completion::{DeadLetterAttempt, SpareCopy};
use crate::log::held_route::HeldRoute;
use crate::queue::dead_letter::DeadLetterJob;
use crate::queue::{Queue, QueueRole};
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
            let letters = state.dead_letters.as_deref_mut()?;
            Some((letters.take_batch(is_at_it)?, letters.is_moving()))
        })?
    };
    let mut jobs = next(false);
    while let Some((batch, is_moving)) = jobs {
        for job in &batch {
            let needs_lease = job.way.is_kept() && queue.driver.is_replicated();
            if is_moving && job.way.is_kept() {
                // A deletion is sending it to the default dead-letter queue, and this would be a second copy.
                let retry_at = clock::now() + default_queue::RETRY_DELAY;
                queue.wait_for_default_queue(&engine.context, job.entry, retry_at);
            } else if !needs_lease
                || !queue.wait_for_lease(&engine.context, job.entry, engine.has_lease())
            {
                publish(engine, queue, job);
            }
            engine.context.dead_letters_in_flight.complete();
        }
        jobs = next(true);
    }
}

/// Why a dead letter was sent to no queue.
#[derive(Clone, Copy)]
enum Unsent {
    Failed(DeadLetterFailure),
    /// Each of its targets would form a cycle.
    Cycle,
}

impl From<DeadLetterFailure> for Unsent {
    fn from(failure: DeadLetterFailure) -> Self {
        Self::Failed(failure)
    }
}

pub(super) fn attempt_of(job: &DeadLetterJob) -> DeadLetterAttempt {
    DeadLetterAttempt {
        entry: job.entry,
        reason: job.reason,
        way: job.way,
        route: HeldRoute::Other(0),
        reservation: None,
        fallback: None,
    }
}

/// Like [`attempt_of`], with the route by which the dead letter is grouped if it is held.
fn routed_attempt_of(job: &DeadLetterJob, has_fixed_key: bool) -> DeadLetterAttempt {
    let mut attempt = attempt_of(job);
    let may_be_held = job.way >= DeadLetterWay::Keep && !has_fixed_key;
    let loaded = job.loaded.as_ref().filter(|_| may_be_held);
    if let Some(blob) = loaded.and_then(|loaded| loaded.blob()) {
        attempt.route = HeldRoute::of_key(&blob.routing_key.bytes());
        for name in ["CC", "BCC"] {
            if let Some(keys) = Properties::trusted(blob.properties).header(name) {
                attempt.route = attempt.route.with_keys(&format!("{keys:?}"));
            }
        }
    }
    attempt
}

fn publish(engine: &Engine, queue: &Arc<Queue>, job: &DeadLetterJob) {
    if job.loaded.is_none() && queue.has_other_copies() && job.way.is_kept() {
        return engine.hold_dead_letter(queue, attempt_of(job), DeadLetterFailure::Unreadable);
    }
    let sent = match &queue.role {
        QueueRole::DelayStore(_, exchange) => {
            delayed::release(engine, queue, exchange, job).map_err(Unsent::from)
        }
        _ if job.way != DeadLetterWay::KeepUntilConfirmed && job.progress.is_refused => {
            Err(DeadLetterFailure::Refused.into())
        }
        QueueRole::Queue(_) | QueueRole::Stream(_) => try_publish(engine, queue, job),
    };
    let Err(unsent) = sent else { return };
    let settings = engine.settings_of(queue);
    let attempt = routed_attempt_of(job, settings.dead_letter_routing_key.is_some());
    let (failure, if_dropped) = match unsent {
        Unsent::Failed(why @ DeadLetterFailure::DiskAlarm) => {
            return engine.hold_dead_letter(queue, attempt, why);
        }
        Unsent::Cycle => (DeadLetterFailure::NoRoute, RemovalReason::DeadLetterCycle),
        Unsent::Failed(why @ DeadLetterFailure::Unreadable) => (why, RemovalReason::Unreadable),
        Unsent::Failed(
            why @ (DeadLetterFailure::Refused | DeadLetterFailure::DefaultQueueFull),
        ) => (why, RemovalReason::DeadLetterRefused),
        Unsent::Failed(why) => (why, RemovalReason::DeadLetterUnroutable),
    };
    let strategy = match failure {
        // rabbitmq: if the dead-letter exchange does not exist, the queue counts as having none
        DeadLetterFailure::ExchangeMissing => DeathStrategy::Disabled,
        _ => DeathStrategy::AtMostOnce,
    };
    match job.way {
        DeadLetterWay::Drop | DeadLetterWay::PublishOnce => {
            queue.add_dead_letter_to_history(
                &engine.context,
                job.removal(),
                (job.reason, if_dropped),
            );
            queue.count_dead_letter(&engine.context, (job.reason, strategy), if_dropped);
        }
        DeadLetterWay::PublishWithSpare | DeadLetterWay::KeepWhileRoom | DeadLetterWay::Keep => {
            engine.send_to_default_queue(queue, job, attempt, (strategy, if_dropped));
        }
        DeadLetterWay::KeepUntilConfirmed => engine.hold_dead_letter(queue, attempt, failure),
    }
}

/// A message with the headers of its latest death.
struct DeadLetter<'a> {
    blob: Blob<'a>,
    properties: Vec<u8>,
    headers: Table,
    meta: EntryMeta,
}

impl<'a> DeadLetter<'a> {
    /// Returns `None` if the message cannot be read, or its headers cannot be changed.
    fn new(queue: &Queue, job: &'a DeadLetterJob) -> Option<Self> {
        let blob = job.loaded.as_ref()?.blob()?;
        let death = Death {
            queue: queue.name.as_str(),
            reason: job.reason.name(),
            at: clock::wall(),
            exchange: blob.exchange,
            routing_key: &blob.routing_key.bytes(),
            include_cc: !blob.keys_replaced,
            history: job.history.as_deref(),
        };
        let original = Properties::trusted(blob.properties);
        let properties = dead_letter::record_death(original, blob.dead_lettered, &death).ok()?;
        Some(Self::with_properties(job, blob, properties))
    }

    /// Like [`DeadLetter::new`], but leaves headers that cannot be changed as they are.
    fn with_any_headers(queue: &Queue, job: &'a DeadLetterJob) -> Option<Self> {
        Self::new(queue, job).or_else(|| {
            let blob = job.loaded.as_ref()?.blob()?;
            Some(Self::with_properties(job, blob, blob.properties.to_vec()))
        })
    }

    fn with_properties(job: &DeadLetterJob, blob: Blob<'a>, properties: Vec<u8>) -> Self {
        let parsed = Properties::trusted(&properties);
        let (scan, headers) = (parsed.scan(), parsed.headers());
        let inherited = blob.split_inherited_count().map_or(0, |(count, _)| count);
        let meta = EntryMeta {
            persistent: scan.delivery_mode == Some(2),
            priority: scan.priority,
            published_at: clock::now(),
            expires_at: None,
            // rabbitmq: the delivery counts survive dead-lettering.
            delivery_count: job.delivery_count.saturating_add(inherited),
            acquired_count: job.acquired_count.saturating_add(inherited),
            // The time was meant for the queue that it has left.
            has_delivery_time: false,
            is_moved: true,
            ..EntryMeta::default()
        };
        Self {
            blob,
            headers: headers.ok().flatten().unwrap_or_default(),
            properties,
            meta,
        }
    }

    /// Returns the message with the exchange and the routing key that it had in its queue.
    fn message(&self) -> NewMessage<'_> {
        NewMessage {
            exchange: self.blob.exchange,
            routing_key: self.blob.routing_key,
            properties: &self.properties,
            body: self.blob.body,
            dead_lettered: true,
            has_bcc: self.headers.contains_key("BCC"),
            keys_replaced: self.blob.keys_replaced,
        }
    }
}

/// Routes a dead letter from its queue's dead-letter exchange, and sends it.
fn try_publish(engine: &Engine, queue: &Arc<Queue>, job: &DeadLetterJob) -> Result<(), Unsent> {
    let record = engine.metadata.read().queue_by_id(queue.id).cloned();
    let record = record.ok_or(DeadLetterFailure::NoRoute)?;
    let exchange = record.settings.dead_letter_exchange.as_ref();
    let exchange = exchange.ok_or(DeadLetterFailure::ExchangeMissing)?;
    let mut letter = DeadLetter::new(queue, job).ok_or(DeadLetterFailure::Unreadable)?;
    letter.meta.sender = job.sender();
    // rabbitmq docs: dead letter exchanges, routing
    let new_key = record.dead_letter_routing_key().map(routing_key::truncated);
    let message = NewMessage {
        exchange: exchange.as_str(),
        routing_key: new_key.map_or(letter.blob.routing_key, RoutingKey::new),
        keys_replaced: letter.blob.keys_replaced || new_key.is_some(),
        ..letter.message()
    };
    let routing = DeadLetterRouting {
        routing_key: &message.routing_key.bytes(),
        keys_replaced: message.keys_replaced,
        headers: &letter.headers,
        seed: job.progress.seed,
    };
    let route = routing.route(engine, queue, exchange)?;
    if job.way.is_kept() {
        engine.check_room_on(&route, &job.progress)?;
    }
    let mut progress = job.progress.clone();
    route.send_replies_once(engine, &message, &mut progress);
    let count = letter.meta.delivery_count;
    let starts_afresh = |to: &Queue| {
        count > 0 && inherited::starts_afresh(&letter.headers, to.name.as_str(), to.kind)
    };
    let is_fresh = |part: &Route| part.queues().any(|to| starts_afresh(to));
    let with_count = is_fresh(&route)
        .then(|| inherited::with_count(Properties::trusted(message.properties), count))
        .flatten();
    let fresh = with_count.as_deref().map(|properties| {
        let meta = EntryMeta {
            delivery_count: 0,
            ..letter.meta
        };
        (
            meta,
            NewMessage {
                properties,
                ..message
            },
        )
    });
    let parts = route.parts_by(engine, &progress, starts_afresh);
    for part in &parts {
        part.admit_internal(engine, &message);
    }
    let spare = job
        .loaded
        .as_ref()
        .filter(|_| job.way == DeadLetterWay::PublishWithSpare);
    let spare = spare.map(|loaded| SpareCopy {
        loaded: loaded.clone(),
        delivery_count: job.delivery_count,
        acquired_count: job.acquired_count,
    });
    let attempt = (routed_attempt_of(job, new_key.is_some()), progress, spare);
    engine.send_dead_letter(queue, attempt, job.removal(), &parts, |part| match &fresh {
        Some((meta, message)) if is_fresh(part) => (meta, message),
        _ => (&letter.meta, &message),
    });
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
    ) -> Result<Route, Unsent> {
        // A dead-letter routing key permanently replaces all keys. Until that happens, the `CC` and
        // `BCC` keys are routed again.
        let extra_keys = if !self.keys_replaced {
            carbon_copy_keys(self.headers).unwrap_or_default()
        } else {
            Default::default()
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
        let mut has_cycle = false;
        routed.queues.retain(|id| {
            let to = engine.context.queue(*id);
            let is_cycle = to.is_some_and(|to| self.forms_cycle(from, &to, cycles));
            has_cycle |= is_cycle;
            !is_cycle
        });
        let route = Route::resolve(engine, &metadata, &from.vhost, &routed);
        drop(metadata);
        if !route.is_empty() || route.has_replies() {
            Ok(route)
        } else if has_cycle {
            Err(Unsent::Cycle)
        } else {
            Err(DeadLetterFailure::NoRoute.into())
        }
    }

    fn forms_cycle(&self, from: &Queue, to: &Queue, cycles: DeliveryLimitCycles) -> bool {
        let cycle = dead_letter::is_cycle(self.headers, to.name.as_str(), cycles);
        if cycle {
            tracing::warn!(vhost = %from.vhost, from = %from.name, to = %to.name,
                "skipped a target of a dead letter: dead-letter cycle detected; check the \
                 dead-letter exchanges of these queues");
        }
        cycle
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::testing::deleted_target::{EXCHANGE, assert_routes_are_whole};
    use crate::engine::testing::transient_queue;

    #[test]
    fn a_target_that_is_deleted_meanwhile_stays_in_the_route_of_a_dead_letter() {
        let (headers, exchange) = (Table::default(), ExchangeName::new(EXCHANGE));
        let routing = DeadLetterRouting {
            routing_key: b"",
            keys_replaced: false,
            headers: &headers,
            seed: 0,
        };
        assert_routes_are_whole(|engine| {
            let source = engine.new_queue(&transient_queue());
            let route = routing.route(engine, &source, &exchange);
            route.map_or(0, |route| route.queue_count())
        });
    }
}
