//! Consumers. They hold each delivery for a while, and then ack, requeue or reject it.

use std::collections::BTreeSet;
use std::time::Duration;

use broker::{Channel, Consume};
use broker_core::{ConsumerTag, Refusal};

use super::connection::Connection;
use super::{Role, Workload, around, conversions, replies, topology, worker};
use crate::environment::scheduler::now;
use crate::history::{self, Event, MessageId, Step};
use crate::pipeline::Hop;
use crate::plan::Load;
use crate::queues::{Cause, PREFETCH, Queue, UNUSED_TIME};

pub(super) const TAG: &str = "consumer";
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(5);
/// How often an idle consumer checks whether its connection should end.
const IDLE_INTERVAL: Duration = Duration::from_millis(500);
/// Every message with a multiple of this as its id is always requeued, if its queue has a
/// [`Queue::dead_letter_target`].
const POISON_EVERY: MessageId = 4;

/// Consumes for a random time. With `polls`, it uses `basic.get`.
pub(super) async fn consume(
    connection: &mut Connection,
    workload: &Workload,
    queue: Queue,
    polls: bool,
) -> Result<(), Refusal> {
    let may_commit = matches!(queue, Queue::Deduplicated | Queue::Converted);
    if queue == Queue::Transactions || may_commit && rand::random() {
        connection.tx_select().await?;
    }
    if queue.result_queue().is_some() && rand::random() {
        connection.open_second_channel()?;
    }
    if queue == Queue::Retried && rand::random() {
        connection.confirm_select().await?;
    }
    if queue.is_temporary() || queue.is_redeclared() {
        // The queue is unused for a while.
        connection.pause(around(UNUSED_TIME / 2)).await?;
        topology::declare(connection, queue).await?;
    }
    if !polls {
        // The backlog is consumed only at the end, and as fast as possible.
        let prefetch = if queue == Queue::Backlog { 0 } else { PREFETCH };
        subscribe(connection, queue, prefetch).await?;
    }
    if queue == Queue::Replies {
        replies::announce_address(connection, workload).await?;
    }
    let lifetime = if queue == Queue::Reconnects || queue.is_stream() || queue.may_be_absent() {
        3
    } else {
        10
    };
    let end = now() + around(Duration::from_secs(lifetime).max(8 * workload.plan.publish_interval));
    // The deliveries, by the time at which they are settled.
    let mut held = BTreeSet::new();
    let mut next_poll = now();
    while (now() < end || workload.is_finishing() || queue.has_automatic_acks())
        // Like most applications, the user of a temporary queue does not react to a cancel.
        && (!connection.received(|own| own.is_cancelled) || queue.is_temporary() && now() < end)
        && !workload.is_away(Role::Consumer(queue))
    {
        if polls && now() >= next_poll {
            // The only client of a queue must keep up with its publisher.
            while connection.get().await? && queue == Queue::Fetched {}
            next_poll = now() + around(workload.stretch(POLL_INTERVAL).min(POLL_INTERVAL_MAX));
        }
        let deliveries = connection.received(|own| std::mem::take(&mut own.deliveries));
        held.extend(
            deliveries
                .into_iter()
                .map(|own| (now() + hold_time(workload, queue), own)),
        );
        let due = Vec::from_iter(held.extract_if(.., |(at, _)| *at <= now()));
        for (_, (tag, message)) in due {
            if !settle(connection, workload, queue, tag, message).await? {
                held.insert((now() + hold_time(workload, queue), (tag, message)));
            }
        }
        let next = held
            .first()
            .map_or(now() + workload.plan.stretch(IDLE_INTERVAL), |(at, _)| *at);
        let next = if polls { next.min(next_poll) } else { next };
        connection.wait(next.saturating_sub(now())).await?;
    }
    if rand::random() {
        for (_, (tag, message)) in held {
            settle(connection, workload, queue, tag, message).await?;
        }
    }
    if !polls && rand::random_bool(0.3) {
        // It remains a consumer while its node reads no requests.
        connection.channel().await;
        connection.begin_closing();
        connection.channel_now().cancel(TAG).await;
    }
    Ok(())
}

pub(super) async fn subscribe(
    connection: &mut Connection,
    queue: Queue,
    prefetch: usize,
) -> Result<(), Refusal> {
    let incarnation = connection.resolve(queue);
    let (channel, tag) = (connection.channel().await, ConsumerTag::new(TAG));
    channel.qos(0, prefetch as u16)?;
    let consume = Consume {
        queue: queue.name().into(),
        consumer_tag: tag.clone(),
        no_ack: queue.has_automatic_acks(),
        exclusive: false,
        arguments: queue.consumer_arguments(),
    };
    channel.consume(consume).await?;
    channel.start_consumer(&tag);
    history::record(Event::Subscribed(connection.id, incarnation));
    connection.channel_now().await_consumer_start(&tag).await;
    Ok(())
}

fn hold_time(workload: &Workload, queue: Queue) -> Duration {
    let average_ms = match queue {
        _ if workload.is_finishing() => 0,
        _ if workload.plan.load == Load::BusyGroups => 2,
        // Slower than their publishers, so that these queues fill up.
        Queue::Capacity | Queue::MaxLength | Queue::Sibling | Queue::Retried => 500,
        Queue::Results => 700,
        Queue::ClassicResults => 400,
        Queue::GroupLength | Queue::KeepLast | Queue::KeepUpdate => 500,
        Queue::Reconnects | Queue::Purged | Queue::PurgedClassic => 400,
        _ if rand::random_bool(0.2) => 700,
        _ => 10,
    };
    around(Duration::from_millis(average_ms))
}

/// Settles a delivery. Returns false if that was rolled back.
async fn settle(
    connection: &mut Connection,
    workload: &Workload,
    queue: Queue,
    tag: u64,
    message: MessageId,
) -> Result<bool, Refusal> {
    let is_poison = queue.dead_letter_target().is_some() && message.is_multiple_of(POISON_EVERY);
    let stage = workload
        .plan
        .pipeline
        .as_ref()
        .and_then(|own| own.stage(queue));
    let step = match queue {
        _ if stage.is_some_and(|own| own.hop == Some(Hop::Rejection)) => Step::Rejected,
        _ if workload.is_finishing() => Step::Acked,
        _ if is_poison => Step::Requeued,
        _ if queue.has_cause(Cause::DeliveryLimit) && rand::random_bool(0.9) => Step::Requeued,
        _ if queue.has_cause(Cause::Rejection) && rand::random_bool(0.8) => Step::Rejected,
        // Without a dead-letter exchange, this would ask the broker to drop the message.
        Queue::Retries | Queue::Unroutable if rand::random_bool(0.2) => Step::Rejected,
        _ if rand::random_bool(0.1) => Step::Requeued,
        _ => Step::Acked,
    };
    let has_result = match queue {
        Queue::Retried => !workload.is_finishing() && rand::random(),
        // That queue ends if its home is forgotten before the switch.
        Queue::ConvertedJobs => {
            conversions::state_of(&connection.broker, Queue::Converted).is_some()
        }
        _ => queue.result_queue().is_some(),
    };
    if has_result && step == Step::Acked {
        worker::publish_then_ack(connection, workload, tag, message).await?;
        return Ok(true);
    }
    if !connection.is_transactional() {
        return send_settlement(connection, tag, message, step)
            .await
            .map(|()| true);
    }
    if step == Step::Acked
        && queue == Queue::Deduplicated
        && !workload.is_finishing()
        && workload
            .state
            .with(|state| state.deduplicated.contains(&message))
    {
        worker::commit_next_step(connection, workload, tag, message).await?;
        return Ok(true);
    }
    if step != Step::Acked {
        connection.channel().await;
    }
    settle_on(connection.channel_now(), tag, step)?;
    if rand::random_bool(0.2) {
        connection.channel().await.tx_rollback()?;
        return Ok(false);
    }
    // The settlement takes effect with the commit, which may have to wait for the metadata.
    connection.channel().await;
    connection.record(message, step);
    connection.commit().await.map(|()| true)
}

/// Settles a delivery outside a transaction, and records that before it can take effect. An ack takes
/// effect at the end of the turn.
pub(super) async fn send_settlement(
    connection: &mut Connection,
    tag: u64,
    message: MessageId,
    step: Step,
) -> Result<(), Refusal> {
    if step == Step::Acked {
        settle_on(connection.channel_now(), tag, step)?;
        connection.record(message, step);
        return Ok(());
    }
    connection.channel().await;
    connection.record(message, step);
    settle_on(connection.channel_now(), tag, step)
}

fn settle_on(channel: &mut Channel, tag: u64, step: Step) -> Result<(), Refusal> {
    let requeue = step == Step::Requeued;
    match step {
        Step::Acked => channel.ack(tag, false),
        _ if rand::random() => channel.reject(tag, requeue),
        _ => channel.nack(tag, false, requeue),
    }
}
