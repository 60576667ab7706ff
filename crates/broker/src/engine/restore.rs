//! Restores queues from checkpoints and logged batches, without running any queue rule. Used by
//! recovery and by the followers of a replica group.

use std::sync::Arc;

use broker_core::queue::{Entry, EntryId};
use storage::{ReplayedRecord, StorageError};

use super::Engine;
use super::route::keeps;
use crate::base::error::OpenError;
use crate::format::batch::{Blob, Command, Commands};
use crate::format::checkpoint::Checkpoint;
use crate::format::ids::entry_id;
use crate::format::message_ref::{Batch, Content};
use crate::queue::admission::Load;
use crate::queue::{Queue, QueueState, resident};

/// Restores a queue from its checkpoint. Its segments are loaded only when they are needed. Must be
/// called before the queue is registered.
pub(crate) fn restore_queue(engine: &Engine, queue: &Queue, checkpoint: Checkpoint) {
    if queue.lane.group().is_none() {
        return;
    }
    queue.while_cold(|state| state.cool(engine, queue, checkpoint));
}

fn restore_entry(queue: &Queue, state: &mut QueueState, entry: Entry<Content>) {
    let (id, bytes) = (entry.id, entry.bytes);
    let content = entry.content.clone();
    if state.machine.restore(entry) {
        state.memory.enters(&content);
        state.arrived.add(Load::of(bytes, content.resident_len()));
    } else {
        tracing::debug!(queue = %queue.name, entry = id.0, "skipped a message that was already restored");
    }
}

/// Replays a logged batch. No queue rule runs, because the batch records decisions that were made
/// when it was written.
///
/// `live` returns the queue for an id, or `None` if the queue is deleted or already contains the
/// batch.
pub(crate) fn restore_batch(
    engine: &Engine,
    record: &ReplayedRecord,
    live: &mut dyn FnMut(u64) -> Option<Arc<Queue>>,
) -> Result<(), OpenError> {
    let unreadable = |what: &str| OpenError::Unreadable {
        what: format!(
            "journal file {} at offset {} ({what})",
            record.at.file, record.at.offset
        ),
    };
    let batch = Arc::new(Batch {
        bytes: record.payload.clone(),
        at: Some(record.at),
        shared: Box::default(),
    });
    let commands = Commands::of(&record.payload).map_err(|fault| unreadable(&fault.to_string()))?;
    let mut publishes = 0;
    // Most batches concern a single queue, so the last lookup is cached.
    let mut last: Option<(u64, Option<Arc<Queue>>)> = None;
    let mut live = |queue: u64| match &last {
        Some((found, answer)) if *found == queue => answer.clone(),
        _ => {
            let answer = live(queue);
            last = Some((queue, answer.clone()));
            answer
        }
    };
    for command in commands {
        match command.map_err(|fault| unreadable(&fault.to_string()))? {
            Command::Publish {
                meta,
                targets,
                blob_at,
                blob_len,
            } => {
                if publishes == 0 {
                    engine
                        .ages
                        .note(record.stream, record.index, meta.published_at);
                }
                let id = entry_id(record.index, publishes);
                publishes += 1;
                for target in targets.iter() {
                    let Some(queue) = live(target) else {
                        continue;
                    };
                    if !keeps(queue.kind, meta.persistent) {
                        continue;
                    }
                    let bytes = &batch.bytes[blob_at as usize..][..blob_len as usize];
                    let blob = Blob::parse(bytes).ok_or_else(|| unreadable("invalid message"))?;
                    let expiration = meta.expires_at.map(|at| at.since(meta.published_at));
                    let mut entry = Entry {
                        id,
                        content: resident(&batch, blob_at, blob_len),
                        bytes: queue.logical_bytes(blob.lengths()),
                        priority: meta.priority,
                        persistent: meta.persistent,
                        expires_at: meta.expires_at,
                        delivery_count: meta.delivery_count,
                        acquired_count: meta.acquired_count,
                    };
                    queue.while_cold(|state| {
                        entry.expires_at = state.machine.expiry(meta.published_at, expiration);
                        // Load up to and including this id: if the message was paged out, it is in
                        // a segment too.
                        state.take_in(id.0 + 1)?;
                        restore_entry(&queue, state, entry);
                        Ok::<_, StorageError>(())
                    })?;
                }
            }
            Command::Forget { queue, entries } => {
                let Some(queue) = live(queue) else {
                    continue;
                };
                forget(engine, &queue, entries.iter())?;
            }
            Command::HandedOut { queue, up_to_index } => {
                let Some(queue) = live(queue) else {
                    continue;
                };
                queue.while_cold(|state| state.ledger.restore_mark(up_to_index));
            }
            Command::Returned {
                queue,
                entry,
                counted,
            } => {
                let Some(queue) = live(queue) else {
                    continue;
                };
                queue.while_cold(|state| {
                    let id = EntryId(entry);
                    state.take_in(entry.saturating_add(1))?;
                    if counted.restore(&mut state.machine, id) {
                        state.ledger.returned(id, counted);
                    }
                    Ok::<_, StorageError>(())
                })?;
            }
        }
    }
    Ok(())
}

fn forget(
    engine: &Engine,
    queue: &Queue,
    entries: impl Iterator<Item = u64>,
) -> Result<(), StorageError> {
    queue.while_cold(|state| {
        for id in entries.map(EntryId) {
            state.take_in(id.0.saturating_add(1))?;
            let mut gone = Vec::new();
            state.machine.forget(&[id], &mut gone);
            let Some(content) = gone.pop() else { continue };
            state.memory.leaves(&content);
            let stored = matches!(content, Content::Stored(_));
            state.ledger.ended(id, stored);
            if let Some((tier, location)) = content.place() {
                engine
                    .storage
                    .tier(tier)
                    .release(queue.store(), &[*location]);
            }
        }
        Ok(())
    })
}
