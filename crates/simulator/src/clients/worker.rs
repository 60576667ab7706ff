//! Clients that take the messages of a stage to the next one: workers, and the operator's `move`.
//! The operator's `discard` is here too.

use std::collections::BTreeMap;
use std::time::Duration;

use broker::admin::{MessageState, MessageStateFilter};
use broker::{Broker, Publish};
use broker_core::{Refusal, VhostName};

use super::body::message_of;
use super::connection::Connection;
use super::publisher::{body_bytes, commit_buffered};
use super::{Workload, around, consumer};
use crate::history::{MessageId, Step};
use crate::pipeline::{Action, Pipeline, Setting};
use crate::queues::VHOST;
use crate::queues::{PREFETCH, Queue};

const IDLE_INTERVAL: Duration = Duration::from_millis(500);
/// How long a worker waits before it publishes a refused message again.
const RETRY_AFTER: Duration = Duration::from_millis(300);

/// Takes the deliveries that the worker processes next.
///
/// With the action `return`, a "late ack is ignored, so allow enough time to process all prefetched
/// messages" (`docs/using/quorum-queues.md`). Workers disregard that until the queues have to drain.
/// From then on, one that has more deliveries than its prefetch, and so has let some time out, skips
/// to the newest. The others time out too, whereas a close would count them as delivered.
fn take_deliveries(
    connection: &mut Connection,
    workload: &Workload,
    queue: Queue,
) -> Vec<(u64, MessageId)> {
    let mut deliveries = connection.received(|own| std::mem::take(&mut own.deliveries));
    let pipeline = workload.plan.pipeline.as_ref();
    let stage = pipeline.and_then(|pipeline| pipeline.stage(queue));
    let must_catch_up = deliveries.len() > PREFETCH
        && stage.is_some_and(|stage| stage.has(Setting::TimeoutReturn))
        && workload.is_finishing();
    if must_catch_up {
        deliveries.drain(..deliveries.len() - 1);
    }
    deliveries
}

/// Publishes each delivery and acks it in one transaction.
pub(super) async fn commit_each(
    connection: &mut Connection,
    workload: &Workload,
    queue: Queue,
) -> Result<(), Refusal> {
    connection.tx_select().await?;
    consumer::subscribe(connection, queue, PREFETCH).await?;
    while !connection.received(|own| own.is_cancelled) {
        for (tag, message) in take_deliveries(connection, workload, queue) {
            connection
                .publish(message, body_bytes(workload), None)
                .await?;
            connection.channel().await.ack(tag, false)?;
            connection.record(message, Step::Committing);
            connection.commit().await?;
            connection.record(message, Step::Committed);
        }
        connection
            .wait_for_delivery(workload.plan.stretch(IDLE_INTERVAL))
            .await?;
    }
    Ok(())
}

/// Acks a job of [`Queue::Deduplicated`] and publishes its next step to that queue, in one
/// transaction. The step has a new key, or that of the job.
pub(super) async fn commit_next_step(
    connection: &mut Connection,
    workload: &Workload,
    tag: u64,
    job: MessageId,
) -> Result<(), Refusal> {
    // An earlier attempt may have removed the job, and its key would then make a true duplicate.
    let is_first = workload.state.with(|state| state.continued.insert(job));
    connection.next_message_id = (is_first && rand::random()).then_some(job);
    let next = workload.next_id();
    connection.publish(next, body_bytes(workload), None).await?;
    connection.channel().await.ack(tag, false)?;
    connection.record(job, Step::Committing);
    commit_buffered(connection, &[next]).await?;
    connection.record(job, Step::Committed);
    connection.record(job, Step::Acked);
    Ok(())
}

/// Publishes the result of a job, and acks the job. With confirms it waits for one in between, and
/// requeues the job after a nack.
pub(super) async fn publish_then_ack(
    connection: &mut Connection,
    workload: &Workload,
    tag: u64,
    job: MessageId,
) -> Result<(), Refusal> {
    connection.next_job = Some(job);
    connection
        .publish(workload.next_id(), body_bytes(workload), None)
        .await?;
    let step = if connection.await_answers().await?.is_empty() {
        Step::Acked
    } else {
        Step::Requeued
    };
    consumer::send_settlement(connection, tag, job, step).await
}

/// Publishes each delivery, and acks it after the confirm. After a refusal it publishes again, or
/// requeues the delivery if only flow control can have refused it.
pub(super) async fn confirm_then_ack(
    connection: &mut Connection,
    workload: &Workload,
    pipeline: &Pipeline,
    queue: Queue,
) -> Result<(), Refusal> {
    let (_, target) = pipeline.after(queue).expect("a hop has a next stage");
    connection.confirm_select().await?;
    consumer::subscribe(connection, queue, PREFETCH).await?;
    while !connection.received(|own| own.is_cancelled) {
        for (tag, message) in take_deliveries(connection, workload, queue) {
            loop {
                connection
                    .publish(message, body_bytes(workload), None)
                    .await?;
                connection.record(message, Step::Forwarding);
                let refused = connection.await_answers().await?;
                connection.record(message, Step::Answered);
                if refused.is_empty() {
                    connection.channel_now().ack(tag, false)?;
                    connection.record(message, Step::Acked);
                    break;
                }
                let requeues = !pipeline.may_refuse(target) && rand::random();
                if requeues {
                    connection.channel().await;
                    connection.record(message, Step::Requeued);
                    connection.channel_now().nack(tag, false, true)?;
                }
                connection
                    .pause_long(workload.stretch(RETRY_AFTER), workload)
                    .await?;
                if requeues {
                    break;
                }
            }
        }
        connection
            .wait_for_delivery(workload.plan.stretch(IDLE_INTERVAL))
            .await?;
    }
    Ok(())
}

/// Moves the waiting messages once, as the management API does. Only the queue's leader finds any.
pub(super) async fn move_ready(
    connection: &mut Connection,
    broker: &Broker,
    (workload, pipeline): (&Workload, &Pipeline),
    queue: Queue,
) -> Result<(), Refusal> {
    let (next, target) = pipeline.after(queue).expect("a hop has a next stage");
    let (exchange, routing_key) = target.route(next);
    let id = {
        let metadata = broker.metadata();
        let vhost = metadata.vhost(&VhostName::new(target.site.vhost()))?;
        vhost.queue(queue.name()).map(|record| record.id)
    };
    let Some(id) = id.filter(|id| broker.leads_queue(*id)) else {
        return connection
            .pause_long(workload.stretch(RETRY_AFTER) / 4, workload)
            .await;
    };
    connection.confirm_select().await?;
    // A purge or a length limit may remove a scheduled message while its copy is under way.
    let takes_scheduled =
        !pipeline.actions.contains(&Action::Purge) && !pipeline.has_setting(Setting::DropHead);
    let mut copies = BTreeMap::new();
    for message in broker.messages(id, MessageStateFilter::All, 0, 100) {
        let copy = message.with_view(|view| (view.properties.to_vec(), view.body.to_vec()));
        let is_taken = match message.state {
            MessageState::Ready => true,
            MessageState::Scheduled { .. } => takes_scheduled,
            _ => false,
        };
        if is_taken && let Some(copy) = copy {
            copies.insert(message.entry, copy);
        }
    }
    let entries = Vec::from_iter(copies.keys().copied());
    // After a change of leader, the next round tries again.
    let reserved = connection.channel().await.reserve_messages(id, &entries);
    for entry in reserved.unwrap_or_default() {
        let (properties, body) = &copies[&entry];
        let publish = Publish {
            exchange: &exchange,
            routing_key: routing_key.as_bytes(),
            mandatory: true,
            immediate: false,
            properties,
            body,
        };
        let to = (publish.exchange, publish.routing_key);
        let Some(planned) = connection
            .channel()
            .await
            .plan_move(id, entry, to, publish)?
        else {
            break;
        };
        let mut confirmed = Vec::new();
        for part in 0..planned.parts() {
            connection.expect_confirm(message_of(body));
            connection.channel_now().publish_part(&planned, part);
            confirmed.extend(connection.await_answers().await?.is_empty().then_some(part));
        }
        let (is_moved, channel) = (confirmed.len() == planned.parts(), connection.channel_now());
        if !is_moved {
            channel.record_confirmed_parts(planned, &confirmed);
        }
        channel.settle_reserved(id, &[entry], is_moved);
    }
    connection
        .pause_long(around(workload.stretch(RETRY_AFTER)), workload)
        .await
}

/// Discards one message of [`Queue::Scheduled`], as the management API does on the queue's leader.
pub(super) async fn discard_one(
    connection: &mut Connection,
    broker: &Broker,
    workload: &Workload,
) -> Result<(), Refusal> {
    let id = {
        let metadata = broker.metadata();
        let vhost = metadata.vhost(&VhostName::new(VHOST))?;
        vhost.queue(Queue::Scheduled.name()).map(|record| record.id)
    };
    let Some(id) = id.filter(|id| broker.leads_queue(*id)) else {
        return connection
            .pause_long(workload.stretch(RETRY_AFTER), workload)
            .await;
    };
    for chosen in broker.messages(id, MessageStateFilter::All, rand::random_range(0..4), 1) {
        let Some(message) = chosen.with_view(|view| message_of(view.body)) else {
            continue;
        };
        connection.record(message, Step::Discarding);
        if connection
            .channel()
            .await
            .discard_messages(id, &[chosen.entry])
            .await?
            > 0
        {
            connection.record(message, Step::Discarded);
        }
    }
    connection
        .pause_long(around(2 * workload.stretch(RETRY_AFTER)), workload)
        .await
}
