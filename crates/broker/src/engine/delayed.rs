//! Delayed exchanges: stores their messages and releases them when the delay has passed.
//!
//! Each delayed exchange has a *store*, an internal queue that clients cannot address. It uses the
//! same state machine and log as any other queue. A message is enqueued there with its delay as its
//! TTL. When the TTL expires, the message is handled like an at-least-once dead letter: [`release`]
//! routes it from the exchange, and the store keeps it until every target has it. The router in
//! `broker-core` reads the delay from the message.

use std::sync::Arc;

use amqp::{Properties, PropertiesBuilder, Value};
use broker_core::dead_letter::DeadLetterWay;
use broker_core::metadata::{ExchangeRecord, Metadata, QueueRecord, Vhost};
use broker_core::queue::RemovalReason;
use broker_core::router::{RouteRequest, RouteResult, carbon_copy_keys};
use broker_core::settings::{DeadLetterStrategy, QueueKind, QueueSettings};
use broker_core::work_queue::DELIVERY_TIME_HEADER;
use broker_core::{ExchangeName, QueueName, expiration};

use super::Engine;
use super::dead_letter::attempt_of;
use super::route::Route;
use crate::base::clock;
use crate::format::batch::{EntryMeta, NewMessage};
use crate::queue::Queue;
use crate::queue::dead_letter::DeadLetterJob;
use crate::stats::deaths::DeathStrategy;
use crate::stats::incidents::DeadLetterFailure;

const DELAY_HEADER: &str = "x-delay";

/// Returns all delayed exchanges.
pub(crate) fn exchanges(metadata: &Metadata) -> Vec<Arc<ExchangeRecord>> {
    let all = metadata.vhosts().flat_map(Vhost::exchanges);
    let records = all.map(|exchange| exchange.record().clone());
    records
        .filter(|record| record.delay_store.is_some())
        .collect()
}

/// Returns the records of all queues, of the copies of conversions, and of the stores of all delayed exchanges.
pub(crate) fn all_records(metadata: &Metadata) -> Vec<Arc<QueueRecord>> {
    let stores = exchanges(metadata)
        .into_iter()
        .filter_map(|exchange| record(&exchange));
    metadata
        .queues()
        .cloned()
        .chain(metadata.conversion_copies())
        .chain(stores.map(Arc::new))
        .collect()
}

/// Creates the store of a delayed exchange. Returns `None` for other exchanges.
pub(crate) fn store(engine: &Engine, exchange: &ExchangeRecord) -> Option<Queue> {
    let record = record(exchange)?;
    Some(engine.new_delay_store(&record, exchange.name.clone()))
}

/// Returns the queue settings of this exchange's store.
pub(crate) fn settings(exchange: &ExchangeName) -> QueueSettings {
    QueueSettings {
        expire_anywhere: true,
        dead_letter_exchange: Some(exchange.clone()),
        dead_letter_strategy: DeadLetterStrategy::AtLeastOnce,
        ..QueueSettings::default()
    }
}

/// Returns the queue record of an exchange's store. The store of a durable exchange is a quorum
/// queue, so it persists messages regardless of their delivery mode.
pub(crate) fn record(exchange: &ExchangeRecord) -> Option<QueueRecord> {
    Some(QueueRecord {
        id: exchange.delay_store?,
        vhost: exchange.vhost.clone(),
        name: QueueName::new(exchange.name.as_str()),
        kind: if exchange.durable {
            QueueKind::Quorum
        } else {
            QueueKind::Classic
        },
        durable: exchange.durable,
        exclusive_owner: None,
        declared_by: None,
        auto_delete: false,
        arguments: Default::default(),
        group: 0,
        home: Default::default(),
        policy: None,
        operator_policy: None,
        additive_policies: Box::default(),
        earlier_arguments: Box::default(),
        paused: false,
        paused_until_ms: None,
        initial_offset: 0,
        is_default_dead_letter_queue: false,
        settings: Arc::new(settings(&exchange.name)),
    })
}

/// Routes a message whose delay has passed from its exchange, and sends it to the targets.
///
/// # Errors
/// The message cannot be sent now. It stays in the store and is retried.
pub(crate) fn release(
    engine: &Engine,
    store: &Arc<Queue>,
    exchange: &ExchangeName,
    job: &DeadLetterJob,
) -> Result<(), DeadLetterFailure> {
    let loaded = job.loaded.as_ref().ok_or(DeadLetterFailure::Unreadable)?;
    let blob = loaded.blob().ok_or(DeadLetterFailure::Unreadable)?;
    let properties = with_negated_delay(Properties::trusted(blob.properties))
        .ok_or(DeadLetterFailure::Unreadable)?;
    let scan = Properties::trusted(&properties).scan();
    let headers = Properties::trusted(&properties)
        .headers()
        .ok()
        .flatten()
        .unwrap_or_default();
    let extra_keys = if blob.keys_replaced {
        Default::default()
    } else {
        carbon_copy_keys(&headers).unwrap_or_default()
    };
    let key = blob.routing_key.bytes();
    let request = RouteRequest {
        extra_keys: &extra_keys,
        seed: job.progress.seed,
        from_publisher: false,
        ..RouteRequest::publish(exchange.as_str(), &key, &headers)
    };
    let mut routed = RouteResult::default();
    let metadata = engine.metadata.read();
    // The vhost and exchange names may now belong to a newer exchange with another store.
    let vhost = metadata.vhost(&store.vhost).ok().filter(|vhost| {
        let found = vhost.exchange(exchange.as_str());
        found.is_some_and(|found| found.record().delay_store == Some(store.id))
    });
    let record = vhost.and_then(|vhost| vhost.exchange(exchange.as_str()));
    let keeps_unrouted = record.is_some_and(|found| metadata.keeps_unrouted_of(found.record()));
    vhost
        .and_then(|vhost| vhost.route(&request, &mut routed).ok())
        .ok_or(DeadLetterFailure::ExchangeMissing)?;
    let route = Route::resolve(engine, &metadata, &store.vhost, &routed);
    drop(metadata);
    let message = NewMessage {
        exchange: blob.exchange,
        routing_key: blob.routing_key,
        properties: &properties,
        body: blob.body,
        dead_lettered: blob.dead_lettered,
        keys_replaced: blob.keys_replaced,
        has_bcc: blob.has_bcc,
    };
    let mut progress = job.progress.clone();
    engine.check_room_on(&route, &progress)?;
    if !progress.in_histories {
        for history in &routed.histories {
            engine
                .recent_histories
                .record(engine, &store.vhost, history, &message);
        }
        progress.in_histories = !routed.histories.is_empty();
    }
    route.send_replies_once(engine, &message, &mut progress);
    if route.is_empty() && !route.has_replies() {
        let outcome = if progress.is_accepted() || progress.in_histories {
            RemovalReason::DeadLettered
        } else {
            RemovalReason::DeadLetterUnroutable
        };
        let mut attempt = attempt_of(job);
        if keeps_unrouted && outcome == RemovalReason::DeadLetterUnroutable {
            attempt.way = DeadLetterWay::KeepWhileRoom;
            engine.send_to_default_queue(store, job, attempt, (DeathStrategy::AtMostOnce, outcome));
        } else {
            engine.finish_dead_letter(store, attempt, job.removal(), outcome);
        }
        return Ok(());
    }
    let now = clock::now();
    let expiration = scan
        .expiration
        .and_then(|text| expiration::parse(text).ok());
    let meta = EntryMeta {
        persistent: scan.delivery_mode == Some(2),
        priority: scan.priority,
        published_at: now,
        expires_at: expiration.map(|span| now + span),
        has_delivery_time: Properties::trusted(&properties)
            .header(DELIVERY_TIME_HEADER)
            .is_some(),
        sender: job.sender(),
        ..EntryMeta::default()
    };
    let parts = route.parts(engine, &progress);
    engine.send_dead_letter(
        store,
        (attempt_of(job), progress, None),
        job.removal(),
        &parts,
        |_| (&meta, &message),
    );
    Ok(())
}

/// Returns the property block with `x-delay` negated, so that another delayed exchange downstream
/// does not delay the message again. Returns `None` if the headers cannot be read.
// rabbitmq: delayed message exchange plugin
fn with_negated_delay(properties: Properties<'_>) -> Option<Vec<u8>> {
    let edited = PropertiesBuilder::from(properties).edit_headers(|headers| {
        if let Some(delay) = headers.get(DELAY_HEADER).and_then(negated) {
            headers.insert(DELAY_HEADER, delay);
        }
    });
    Some(edited.ok()?.build())
}

fn negated(delay: &Value) -> Option<Value> {
    Some(match delay {
        Value::F32(number) => Value::F32(-number),
        Value::F64(number) => Value::F64(-number),
        other => {
            let ms = match other.as_str() {
                Some(text) => text.parse::<i64>().ok()?,
                None => other.as_i64()?,
            };
            let ms = ms.checked_neg()?;
            i32::try_from(ms).map_or(Value::I64(ms), Value::I32)
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn x_delay_is_negated_in_every_accepted_type() {
        let cases = [
            (Value::I32(5000), Value::I32(-5000)),
            (Value::I64(4_294_967_295), Value::I64(-4_294_967_295)),
            (Value::U8(200), Value::I32(-200)),
            (Value::from("70"), Value::I32(-70)),
            (Value::F64(1.5), Value::F64(-1.5)),
        ];
        for (delay, wanted) in cases {
            assert_eq!(negated(&delay), Some(wanted), "{delay:?}");
        }
        assert_eq!(negated(&Value::from("soon")), None);
    }
}
