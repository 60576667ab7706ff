//! Saves the live messages that a rollback gives up.
//!
//! All of them go to a file for each queue, which only an operator deletes. Those that the majority
//! certainly lacks go to the default dead-letter queue too.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use broker_core::dead_letter::{DeadLetterCause, DeadLetterRules, ROLLED_BACK};
use broker_core::metadata::{Metadata, QueueRecord};
use broker_core::queue::EntryId;
use broker_core::settings::QueueKind;
use bytes::Bytes;
use storage::{StorageError, StoreId};

use super::write_error;
use crate::base::data_dir::DataDir;
use crate::base::error::OpenError;
use crate::engine::dead_letter_files::{DeadLetterFiles, encode_dead_letter};
use crate::engine::route::is_persisted;
use crate::format::batch::{BatchCommand, Blob, commands_with_messages};
use crate::format::ids::first_id_after;
use crate::format::stream_block::StreamBlock;
use crate::format::stream_checkpoint::StreamState;
use crate::lifecycle::member_recovery::remains::{Remains, replicated_stream};
use crate::options::BrokerOptions;
use crate::queue::observer::QueueEvent;
use crate::replication::comparison::set_aside::{new_file_name, write_message};
use crate::stats::incidents::{Incident, IncidentKind};

/// The dead letters of a rollback are held in memory, and written whenever they reach this size.
const DEAD_LETTER_BYTES_MAX: u64 = 32 << 20;

/// The messages of a queue in the log entries after an index.
pub(super) struct LostMessages {
    pub(super) queue: Arc<QueueRecord>,
    pub(super) after: u64,
}

/// Writes the files durably. Returns an incident for each queue that has such messages.
pub(super) fn save(
    options: &BrokerOptions,
    remains: &Remains,
    metadata: &Metadata,
    lost: &[LostMessages],
) -> Result<Vec<Incident>, OpenError> {
    let (dir, defaults) = (options.open_data_dir(), metadata.defaults());
    let rules = DeadLetterRules::without_settings(defaults.quorum.default_dead_letter_queue, false);
    let way = rules.way(DeadLetterCause::Diverged);
    let (mut logged, mut incidents) = (Logged::read(remains, lost), Vec::new());
    for LostMessages { queue, after } in lost {
        let logged = logged.remove(&queue.id.0).unwrap_or_default();
        let source = Source {
            remains,
            queue,
            after: *after,
            logged,
        };
        if source.logged.published.is_empty() && !source.may_have_stored() {
            continue;
        }
        let (file, mut messages, mut dead_letters) =
            (new_file_name(&dir, queue.id), 0, Vec::<Vec<u8>>::new());
        let (mut kept, mut held_bytes) = (0, 0);
        let written = dir.write_with(&file, |mut out| {
            source.for_each(&mut |id, blob, is_certain| {
                messages += 1;
                if way.is_kept() && is_certain {
                    let encoded = encode_dead_letter(way, &queue.name, blob, ROLLED_BACK);
                    kept += 1;
                    held_bytes += encoded.len() as u64;
                    dead_letters.push(encoded);
                    if held_bytes >= DEAD_LETTER_BYTES_MAX {
                        write_dead_letters(&dir, queue, &std::mem::take(&mut dead_letters))?;
                        held_bytes = 0;
                    }
                    if let Some(observer) = &options.observer {
                        observer.observe(queue.id, QueueEvent::RolledBack(blob.body));
                    }
                }
                write_message(&mut out, id, blob)
            })
        });
        let finished = written.and_then(|()| match messages {
            0 => dir.remove(&file),
            _ => write_dead_letters(&dir, queue, &dead_letters),
        });
        finished.map_err(|error| write_error(&dir, error))?;
        if messages > 0 {
            let kind = IncidentKind::RolledBack {
                messages,
                dead_letters: kept,
                file,
            };
            incidents.push(Incident::new(&queue.vhost, &queue.name, kind));
        }
    }
    Ok(incidents)
}

fn write_dead_letters(dir: &DataDir, queue: &QueueRecord, blobs: &[Vec<u8>]) -> io::Result<()> {
    if blobs.is_empty() {
        return Ok(());
    }
    // The engine finds the file when it opens.
    DeadLetterFiles::default().write(dir, &queue.vhost, &queue.name, 0, blobs.iter().map(Ok))
}

/// What the journal has of a queue's lost messages.
#[derive(Default)]
struct Logged {
    published: BTreeMap<u64, Bytes>,
    removed: BTreeSet<u64>,
}

impl Logged {
    /// Reads each log once. Returns the result by queue.
    fn read(remains: &Remains, lost: &[LostMessages]) -> BTreeMap<u64, Self> {
        let lost = BTreeMap::from_iter(lost.iter().map(|own| (own.queue.id.0, own)));
        let streams = BTreeSet::from_iter(
            lost.values()
                .filter_map(|own| replicated_stream(&own.queue)),
        );
        let replicated = streams.iter().filter_map(|stream| remains.logs.get(stream));
        let replicated = replicated.flat_map(|log| log.lock().batches());
        let mut found: BTreeMap<u64, Self> = BTreeMap::new();
        for (index, batch) in replicated.chain(remains.classic_records.clone()) {
            let lost = |queue| lost.get(&queue).filter(|own| index > own.after);
            for command in commands_with_messages(index, &batch) {
                match command {
                    (BatchCommand::Publish { meta, targets, .. }, Some((EntryId(id), blob))) => {
                        let queues = targets.iter().filter_map(lost).map(|own| &own.queue);
                        for queue in
                            queues.filter(|queue| is_persisted(queue.kind, meta.persistent))
                        {
                            found
                                .entry(queue.id.0)
                                .or_default()
                                .published
                                .insert(id, blob.clone());
                        }
                    }
                    (BatchCommand::Remove { queue, entries, .. }, _) if lost(queue).is_some() => {
                        found
                            .entry(queue)
                            .or_default()
                            .removed
                            .extend(entries.iter());
                    }
                    _ => {}
                }
            }
        }
        found
    }
}

/// Gets a message's id, or its offset in a stream, and whether the majority certainly lacks it.
type Visit<'a> = dyn FnMut(u64, &Blob<'_>, bool) -> io::Result<()> + 'a;

/// The segments and the journal of one queue.
struct Source<'a> {
    remains: &'a Remains,
    queue: &'a QueueRecord,
    after: u64,
    logged: Logged,
}

impl Source<'_> {
    fn store(&self) -> StoreId {
        StoreId(self.queue.id.0)
    }

    /// Returns the checkpoint of a stream.
    fn stream_state(&self) -> Option<StreamState> {
        StreamState::decode(&self.remains.checkpoints.get(&self.store())?.blob)
    }

    fn may_have_stored(&self) -> bool {
        if self.queue.kind == QueueKind::Stream {
            return self
                .stream_state()
                .is_some_and(|state| state.applied_index > self.after);
        }
        self.remains.last_ids.get(&self.store()) >= Some(&first_id_after(self.after))
    }

    fn for_each(&self, visit: &mut Visit<'_>) -> io::Result<()> {
        let (segments, store) = (&self.remains.segments, self.store());
        let checkpoint = self.remains.queue_checkpoint(store);
        let is_live = |id: &u64| {
            *id >= first_id_after(self.after)
                && !checkpoint.is_removed(*id)
                && !self.logged.removed.contains(id)
        };
        let (stream, mut seen) = (self.stream_state(), BTreeSet::new());
        let unreadable = |error: StorageError| io::Error::other(error);
        for segment in segments.of(store).filter(|_| self.may_have_stored()) {
            let ids = segments
                .index(store, segment)
                .map_err(unreadable)?
                .items
                .into_iter()
                .flatten();
            let ids = BTreeSet::from_iter(
                ids.filter(|id| stream.is_some() || is_live(id) && seen.insert(*id)),
            );
            if ids.is_empty() {
                continue;
            }
            for (id, _, item) in segments.items(store, segment, &ids).map_err(unreadable)? {
                let Some(block) = StreamBlock::decode(item.clone()) else {
                    Blob::parse(&item).map_or(Ok(()), |blob| visit(id, &blob, true))?;
                    continue;
                };
                // A block does not say in which log entries its messages were.
                for message in
                    block.messages_from(stream.as_ref().map_or(0, |state| state.first_offset))
                {
                    let visit = |blob| visit(message.offset, &blob, self.after == 0);
                    message.parse().map_or(Ok(()), visit)?;
                }
            }
        }
        let covered = stream.map_or(0, |state| first_id_after(state.applied_index));
        let mut logged = self.logged.published.range(covered..);
        logged.try_for_each(|(id, bytes)| match Blob::parse(bytes) {
            Some(blob) if is_live(id) && !seen.contains(id) => visit(*id, &blob, true),
            _ => Ok(()),
        })
    }
}
