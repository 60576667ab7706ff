//! Restores queues from checkpoints and logged batches, without running any queue rule. Used by
//! recovery and by the followers of a replica group.

use std::sync::Arc;

use broker_core::queue::{ArrivalRules, Entry, EntryId};
use storage::{ReplayedRecord, StorageError};

use super::Engine;
use super::route::is_persisted;
use super::streams::StreamBatch;
use crate::base::error::OpenError;
use crate::format::batch::{BatchCommand, BatchCommands, Blob, EntryMeta};
use crate::format::checkpoint::QueueCheckpoint;
use crate::format::ids::entry_id;
use crate::format::message_ref::ResidentBatch;
use crate::queue::admission::Load;
use crate::queue::work::restored_ttl_start;
use crate::queue::{Queue, QueueRole, StateGuard, resident};

/// Restores a queue from its checkpoint. Its segments are loaded only when they are needed. Must be
/// called before the queue is registered.
pub(crate) fn restore_queue(engine: &Engine, queue: &Queue, checkpoint: QueueCheckpoint) {
    if queue.driver.group().is_none() {
        return;
    }
    match &queue.role {
        QueueRole::Queue(state) | QueueRole::DelayStore(state, _) => {
            state
                .lock_unloaded()
                .set_unloaded(&engine.context, queue, checkpoint);
        }
        QueueRole::Stream(stream) => {
            // A stream has a checkpoint of its own kind, and its index is small enough to load now.
            if let Err(error) = stream.load(&engine.context.storage) {
                tracing::error!(queue = %queue.name, %error, "failed to read the files of a stream");
                engine.context.fail(&error.to_string());
            }
        }
    }
}

/// Consecutive messages of a batch that have the same targets and the same `EntryMeta`.
struct LoggedRun<'a> {
    batch: &'a Arc<ResidentBatch>,
    meta: &'a EntryMeta,
    /// `None` if the batch was logged without rules. The queue's present ones then apply.
    rules: Option<ArrivalRules>,
    first_id: EntryId,
    messages: &'a [LoggedMessage<'a>],
}

/// A parsed message, and its place in the batch.
struct LoggedMessage<'a> {
    blob: Blob<'a>,
    at: u32,
    len: u32,
}

/// Parses the messages at these offsets and lengths. Returns `None` if one is invalid.
fn parse_run<'a>(
    batch: &'a [u8],
    spans: &[(u32, u32)],
    messages: &mut Vec<LoggedMessage<'a>>,
) -> Option<()> {
    let mut exchange = messages.last().map_or("", |last| last.blob.exchange);
    messages.clear();
    for &(at, len) in spans {
        let blob = Blob::parse_expecting(&batch[at as usize..][..len as usize], (exchange, b""))?;
        exchange = blob.exchange;
        messages.push(LoggedMessage { blob, at, len });
    }
    Some(())
}

fn restore_run(
    queue: &Queue,
    state: &mut StateGuard<'_>,
    run: &LoggedRun<'_>,
) -> Result<(), StorageError> {
    let LoggedRun {
        batch, meta, rules, ..
    } = *run;
    let expiration = meta.expires_at.map(|at| at.since(meta.published_at));
    let reads_attributes = queue.reads_attributes(state, meta);
    for (LoggedMessage { blob, at, len }, id) in run.messages.iter().zip(run.first_id.0..) {
        let read = reads_attributes.then(|| Queue::attributes_of(state, meta, rules, blob));
        let ttl_start = read.as_ref().map_or(meta.published_at, |read| {
            restored_ttl_start(read.attributes.due, meta.published_at)
        });
        // Load up to and including this id: if the message was paged out, it is in a segment too.
        state.load_below(id + 1)?;
        let (id, bytes) = (EntryId(id), queue.logical_bytes(blob.lengths()));
        let load = Load::of(bytes, u64::from(*len));
        queue.record_stored_arrivals(state, meta.published_at, load);
        if id == run.first_id {
            state.record_arrival_time(id, meta.published_at);
        }
        let entry = Entry {
            id,
            content: resident(batch, *at, *len),
            bytes,
            priority: meta.priority,
            persistent: meta.persistent,
            expires_at: match rules {
                Some(rules) => rules.expiry(ttl_start, expiration),
                None => state.machine.expiry(ttl_start, expiration),
            },
            delivery_count: meta.delivery_count,
            acquired_count: meta.acquired_count,
        };
        if state.machine.restore(entry) {
            state.memory.add_at(batch, *at, *len);
            state.arrived.add(load);
        } else {
            tracing::debug!(queue = %queue.name, entry = id.0, "skipped a message that was already restored");
        }
        if let Some(read) = read {
            state
                .machine
                .restore_attributes(id, &read.attributes, meta.published_at);
        }
    }
    Ok(())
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
    let batch = Arc::new(ResidentBatch {
        bytes: record.payload.clone(),
        position: Some(record.at),
        shared: Box::default(),
    });
    let mut commands =
        BatchCommands::of(&record.payload).map_err(|error| unreadable(&error.to_string()))?;
    engine.context.observe_batch(record.index, &record.payload);
    let mut publishes = 0;
    let (mut spans, mut messages) = (Vec::new(), Vec::new());
    let mut streams = StreamBatch::default();
    // Most batches concern a single queue, so the last lookup is cached.
    let mut last: Option<(u64, Option<Arc<Queue>>)> = None;
    let mut live = |queue: u64| match &last {
        Some((found, cached)) if *found == queue => cached.clone(),
        _ => {
            let cached = live(queue);
            last = Some((queue, cached.clone()));
            cached
        }
    };
    while let Some(command) = commands.next() {
        match command.map_err(|error| unreadable(&error.to_string()))? {
            BatchCommand::Publish {
                meta,
                targets,
                blob_at,
                blob_len,
            } => {
                if publishes == 0 {
                    engine
                        .age_index
                        .record(record.stream, record.index, meta.published_at);
                }
                spans.clear();
                spans.extend(commands.run_from((blob_at, blob_len)));
                let first_id = entry_id(record.index, publishes);
                publishes += spans.len();
                let mut is_parsed = false;
                for target in targets.iter() {
                    let Some(queue) = live(target) else {
                        continue;
                    };
                    match queue.role {
                        QueueRole::Queue(_) | QueueRole::DelayStore(..) => {}
                        QueueRole::Stream(_) => {
                            streams.add(&queue);
                            continue;
                        }
                    }
                    if !is_persisted(queue.kind, meta.persistent) {
                        continue;
                    }
                    if !std::mem::replace(&mut is_parsed, true) {
                        parse_run(&record.payload, &spans, &mut messages)
                            .ok_or_else(|| unreadable("invalid message"))?;
                    }
                    let run = LoggedRun {
                        batch: &batch,
                        meta: &meta,
                        rules: commands.rules().map(|rules| rules.of(target)),
                        first_id,
                        messages: &messages,
                    };
                    queue
                        .with_state_unloaded(|state| restore_run(&queue, state, &run))
                        .transpose()?;
                }
            }
            BatchCommand::Stream { queue, .. } => {
                if let Some(queue) = live(queue) {
                    streams.add(&queue);
                }
            }
            BatchCommand::Remove {
                queue,
                entries,
                request,
            } => {
                let Some(queue) = live(queue) else {
                    continue;
                };
                match request {
                    Some(request) => {
                        engine.apply_removal(&queue, &record.payload, request, entries)?
                    }
                    None => restore_removals(engine, &queue, entries.iter())?,
                }
            }
            BatchCommand::Keys { queue, keys } => {
                if let Some(queue) = live(queue) {
                    queue.restore_key_decisions(&keys.decisions())?;
                }
            }
            BatchCommand::Watermark { queue, up_to_index } => {
                let Some(queue) = live(queue) else {
                    continue;
                };
                queue.with_state_unloaded(|state| state.checkpoint.restore_watermark(up_to_index));
            }
            BatchCommand::Intent { queue, intent, .. } => {
                if let Some(queue) = live(queue) {
                    queue.with_state_unloaded(|state| state.checkpoint.set_intent(intent.decode()));
                }
            }
            BatchCommand::Returned {
                queue,
                entry,
                delivery_state: counted,
            } => {
                let Some(queue) = live(queue) else {
                    continue;
                };
                queue
                    .with_state_unloaded(|state| {
                        let id = EntryId(entry);
                        state.load_below(entry.saturating_add(1))?;
                        let known = state.checkpoint.delivery_state_of(entry);
                        let counted = counted.or_newer(known);
                        if counted.is_first_return_after(known) {
                            state.machine.move_behind_returned(id);
                        }
                        if counted.restore(&mut state.machine, id) {
                            state.checkpoint.record_return(id, counted);
                        }
                        Ok::<_, StorageError>(())
                    })
                    .transpose()?;
            }
        }
    }
    if !streams.is_empty() {
        streams.apply(engine, record.index, &record.payload, false);
    }
    Ok(())
}

pub(crate) fn restore_removals(
    engine: &Engine,
    queue: &Queue,
    entries: impl Iterator<Item = u64>,
) -> Result<(), StorageError> {
    let restored = queue.with_state_unloaded(|state| {
        for id in entries {
            queue.remove_committed(&engine.context, state, EntryId(id))?;
        }
        queue.request_key_share(&engine.context, state);
        Ok(())
    });
    restored.unwrap_or(Ok(()))
}
