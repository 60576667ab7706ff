//! Purges and deletions, each recorded with its answer.

use std::time::Duration;

use broker_core::metadata::{FileChanges, FileOwner, MetadataChange, QueueDeleteReason};
use broker_core::{QueueName, Refusal, VhostName};

use super::connection::Connection;
use super::{Workload, around, topology};
use crate::history::{self, Answer, ConnectionId, Event, Request};
use crate::queues::{Queue, VHOST};

const INTERVAL: Duration = Duration::from_millis(700);
const REQUESTS: [Request; 6] = [
    Request::Purge,
    Request::Purge,
    Request::Prune,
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
    let requests = if queue.source().is_some() {
        &[Request::Delete][..]
    } else if queue.is_classic() {
        &REQUESTS[..]
    } else {
        // A quorum queue refuses conditions.
        &REQUESTS[..4]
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
    if request == Request::Prune {
        let result = prune(connection, queue).await;
        return record_answer(connection.id, result);
    }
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

async fn prune(connection: &Connection, queue: Queue) -> Result<u64, Refusal> {
    let (vhost, name) = (VhostName::new(VHOST), QueueName::new(queue.name()));
    let (id, sequence) = {
        let metadata = connection.broker.metadata();
        let record = metadata.vhost(&vhost)?.queue(queue.name());
        (record.map(|record| record.id), metadata.file_sequence())
    };
    let not_empty = Refusal::QueueNotEmpty { queue: name, vhost };
    let (id, why) = (
        id.ok_or_else(|| not_empty.clone())?,
        QueueDeleteReason::Deleted,
    );
    let changes = FileChanges {
        sequence,
        deletion_round: None,
        owner: FileOwner::Client,
        changes: vec![MetadataChange::RemoveQueue { queue: id, why }],
        created: Vec::new(),
        adopted: Vec::new(),
        set: None,
    };
    connection
        .broker
        .apply_files_if_empty(changes, &[id], None)
        .await?;
    // A change that was repeated has no events either.
    let is_gone = connection.broker.metadata().queue_by_id(id).is_none();
    is_gone.then_some(0).ok_or(not_empty)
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
