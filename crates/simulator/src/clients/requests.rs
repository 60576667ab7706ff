//! Purges and deletions, each recorded with its answer.

use std::time::Duration;

use broker_core::Refusal;

use super::connection::Connection;
use super::{Workload, around, topology};
use crate::history::{self, Answer, ConnectionId, Event, Request};
use crate::queues::Queue;

const INTERVAL: Duration = Duration::from_millis(700);
const REQUESTS: [Request; 5] = [
    Request::Purge,
    Request::Purge,
    Request::Delete,
    Request::DeleteIfEmpty,
    Request::DeleteIfUnused,
];

/// Sends random requests until the workload finishes.
pub(super) async fn repeat(
    connection: &mut Connection,
    workload: &Workload,
    queue: Queue,
) -> Result<(), Refusal> {
    // A quorum queue refuses conditions.
    let requests = if queue.is_classic() {
        &REQUESTS[..]
    } else {
        &REQUESTS[..3]
    };
    while !workload.is_finishing() {
        topology::declare(connection, queue).await?;
        connection
            .pause_long(around(workload.stretch(INTERVAL)), workload)
            .await?;
        send(
            connection,
            queue,
            requests[rand::random_range(0..requests.len())],
        )
        .await?;
    }
    Ok(())
}

pub(super) async fn send(
    connection: &mut Connection,
    queue: Queue,
    request: Request,
) -> Result<(), Refusal> {
    connection.channel().await;
    history::record(Event::Requested(
        connection.id,
        connection.resolve(queue),
        request,
    ));
    let (channel, name) = (connection.channel_now(), queue.name().into());
    let result = if request == Request::Purge {
        channel.purge_queue(name).await
    } else {
        let (if_unused, if_empty) = (
            request == Request::DeleteIfUnused,
            request == Request::DeleteIfEmpty,
        );
        channel.delete_queue(name, if_unused, if_empty).await
    };
    record_answer(connection.id, result.map(u64::from))
}

pub(super) fn record_answer(
    connection: ConnectionId,
    result: Result<u64, Refusal>,
) -> Result<(), Refusal> {
    let answer = match result {
        Ok(messages) => Answer::Done(messages),
        Err(Refusal::QueueInUse { .. } | Refusal::QueueNotEmpty { .. }) => Answer::Refused,
        Err(_) => Answer::Failed,
    };
    history::record(Event::Answered(connection, answer));
    result.map(drop)
}
