//! Publishers: with confirms, with transactions, or with neither. Only those of a queue with
//! deduplication publish a message twice.

use std::time::Duration;

use broker_core::Refusal;

use super::connection::Connection;
use super::{Workload, around};
use crate::history::{MessageId, NOTICE_TIME, Step};
use crate::queues::{PUBLISH_WINDOW, Queue};

/// A publisher follows a nack with another message within about this time.
const RETRY_AFTER: Duration = Duration::from_millis(400);
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// Far more than a failover needs. Retrying quickly through a refusal of hours would fill the history.
const QUICK_RETRIES_MAX: u32 = 1_000;
/// A flooding publisher offers 20 MB/s.
const FLOOD_BODY_BYTES: usize = 100_000;
const FLOOD_INTERVAL: Duration = Duration::from_millis(5);

/// Publishes in bursts until the workload finishes, then waits for the confirms.
pub(super) async fn publish(
    connection: &mut Connection,
    workload: &Workload,
    queue: Queue,
) -> Result<(), Refusal> {
    connection.confirm_select().await?;
    let mut refusals = 0;
    while !workload.is_finishing() {
        if workload.state.with(|state| state.is_flooding) {
            flood(connection, workload).await?;
        }
        let window = if connection.is_blocked() {
            0
        } else {
            PUBLISH_WINDOW - connection.received(|own| own.unconfirmed.len())
        };
        for _ in 0..window.min(rand::random_range(1..=3)) {
            publish_one(connection, workload, queue).await?;
        }
        // Otherwise a long pause after a nack would count as a time without confirms.
        while queue.always_confirms()
            && connection.received(|own| !own.unconfirmed.is_empty())
            && workload.publish_interval() > RETRY_AFTER
        {
            connection.wait(RETRY_AFTER).await?;
        }
        // A blocked publisher has not retried yet, so it still waits for a confirm.
        let is_refused = queue.always_confirms()
            && (!connection.take_refused().is_empty() || refusals > 0 && window == 0);
        refusals = if is_refused { refusals + 1 } else { 0 };
        if refusals > QUICK_RETRIES_MAX {
            connection.pause(around(4 * RETRY_AFTER)).await?;
        } else if is_refused {
            // The wait for a confirm goes on meanwhile, so a longer pause would count as the broker's.
            connection
                .pause(around((RETRY_AFTER / 8).min(workload.publish_interval())))
                .await?;
        } else {
            pause(connection, workload).await?;
        }
    }
    connection.await_answers().await.map(drop)
}

/// Publishes without a limit on unconfirmed messages while the overload lasts.
pub(super) async fn flood(connection: &mut Connection, workload: &Workload) -> Result<(), Refusal> {
    while workload.state.with(|state| state.is_flooding) {
        if !connection.is_blocked() {
            connection
                .publish(workload.next_id(), FLOOD_BODY_BYTES, None)
                .await?;
        }
        connection.pause(FLOOD_INTERVAL).await?;
    }
    connection.await_answers().await.map(drop)
}

/// Publishes the next message of a queue's workload.
pub(super) async fn publish_one(
    connection: &mut Connection,
    workload: &Workload,
    queue: Queue,
) -> Result<(), Refusal> {
    let key = (queue == Queue::Routed).then(|| workload.state.with(|state| state.key));
    if queue == Queue::Replies {
        // The address must be that of the time of the publish.
        connection.wait_until_read().await?;
        connection.set_routing_key(workload.state.with(|state| state.reply_address.clone()));
    }
    let message = match queue {
        Queue::Deduplicated => new_or_repeated(workload),
        _ => workload.next_id(),
    };
    connection.publish(message, body_bytes(workload), key).await
}

/// Publishes in transactions, some of which it rolls back, until the workload finishes.
pub(super) async fn commit(
    connection: &mut Connection,
    workload: &Workload,
) -> Result<(), Refusal> {
    connection.tx_select().await?;
    while !workload.is_finishing() {
        let messages = Vec::from_iter((0..rand::random_range(1..=3)).map(|_| workload.next_id()));
        for message in &messages {
            connection
                .publish(*message, body_bytes(workload), None)
                .await?;
        }
        pause(connection, workload).await?;
        if rand::random_bool(0.3) {
            connection.channel().await.tx_rollback()?;
            continue;
        }
        commit_buffered(connection, &messages).await?;
    }
    Ok(())
}

/// Commits the transaction in which these messages were published.
pub(super) async fn commit_buffered(
    connection: &mut Connection,
    messages: &[MessageId],
) -> Result<(), Refusal> {
    for message in messages {
        connection.record(*message, Step::Published);
    }
    connection.commit().await?;
    for message in messages {
        connection.record(*message, Step::Confirmed);
    }
    Ok(())
}

/// Publishes a few bursts without confirms. The close of the connection then confirms them all.
pub(super) async fn publish_plainly(
    connection: &mut Connection,
    workload: &Workload,
) -> Result<(), Refusal> {
    for _ in 0..rand::random_range(1..=3) {
        pause(connection, workload).await?;
        for _ in 0..rand::random_range(1..=3) {
            if !connection.is_blocked() {
                let message = workload.next_id();
                connection
                    .publish(message, body_bytes(workload), None)
                    .await?;
            }
        }
    }
    Ok(())
}

/// Publishes without confirms until the workload finishes, and then gives the broker time to
/// close the channel.
pub(super) async fn publish_plainly_and_stay(
    connection: &mut Connection,
    workload: &Workload,
) -> Result<(), Refusal> {
    while !workload.is_finishing() {
        publish_plainly(connection, workload).await?;
    }
    connection.pause(NOTICE_TIME).await
}

/// Publishes one message to the pipeline after another, until one has passed through it.
pub(super) async fn probe(connection: &mut Connection, workload: &Workload) -> Result<(), Refusal> {
    connection.confirm_select().await?;
    while workload.is_probing() {
        connection.publish(workload.next_id(), 0, None).await?;
        connection.await_answers().await?;
        connection.pause(PROBE_INTERVAL).await?;
    }
    Ok(())
}

/// Returns a new message, or one that any publisher has sent before. That is mostly a recent one,
/// whose confirm may have been lost in a failover.
fn new_or_repeated(workload: &Workload) -> MessageId {
    let new = workload.next_id();
    workload.state.with(|state| {
        let sent = &mut state.deduplicated;
        if sent.is_empty() || rand::random_bool(0.5) {
            sent.push(new);
            return new;
        }
        let oldest = if rand::random_bool(0.7) {
            sent.len().saturating_sub(4)
        } else {
            0
        };
        sent[rand::random_range(oldest..sent.len())]
    })
}

async fn pause(connection: &mut Connection, workload: &Workload) -> Result<(), Refusal> {
    let time = around(workload.publish_interval());
    connection.pause_long(time, workload).await
}

pub(super) fn body_bytes(workload: &Workload) -> usize {
    rand::random_range(0..workload.plan.body_bytes_max)
}
