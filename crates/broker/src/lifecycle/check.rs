//! Checks a data directory that is not in use: reports its messages and any damage, and optionally
//! salvages the readable messages into another directory.
//!
//! The entry point is [`check_data`]. It changes nothing in the data directory. `storage` reads the
//! files, and this module interprets the batches and checkpoints in them.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs::{File, OpenOptions};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use broker_core::metadata::QueueId;
use broker_core::settings::QueueKind;
use storage::{DirectoryReport, LogStreamId, ScannedData, StorageError};

use super::check_stream::StreamScan;
use super::data_loss;
use super::stored_state::StoredState;
use crate::base::error::OpenError;
use crate::engine::route::is_persisted;
use crate::format::batch::{BatchCommand, BatchCommands, Blob};
use crate::format::ids::{METADATA_STREAM, entry_id};
use crate::format::stream_block::StreamBlock;
use crate::format::stream_checkpoint::StreamState;
use crate::replication::comparison::set_aside::write_message;

/// The maximum number of salvage files that are open at once.
const OPEN_FILES_MAX: usize = 128;

/// Why a data directory cannot be checked.
#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    /// The path is not a data directory, is in use, or cannot be read.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The salvage directory cannot be written.
    #[error("cannot write {}: {source}", path.display())]
    Write {
        /// The file or directory.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
}

/// The result of checking a data directory.
#[derive(Debug)]
pub struct DataReport {
    /// The files that were checked, and the damage found in them.
    pub checked: DirectoryReport,
    /// How many of the items in segments are blocks of a stream, each with one or more messages.
    pub stream_blocks: u64,
    /// Whether vhosts, users and queues can be read. If not, queues are identified only by their
    /// ids.
    pub metadata_readable: bool,
    /// The queues that have messages, ordered by id.
    pub queues: Vec<QueueReport>,
    /// One sentence for each lost file, and for each checkpoint or store that would prevent a
    /// start.
    pub problems: Vec<String>,
}

impl DataReport {
    /// Returns whether nothing is damaged, lost or unreadable.
    pub fn is_intact(&self) -> bool {
        self.metadata_readable && self.checked.damage.is_empty() && self.problems.is_empty()
    }
}

/// The messages found on disk for one queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueueReport {
    /// The queue's id.
    pub queue: QueueId,
    /// The queue's `vhost/name`, or `None` if the metadata cannot be read.
    pub name: Option<String>,
    /// The number of live messages that can be read.
    pub messages: u64,
    /// The size of their properties and bodies.
    pub bytes: u64,
    /// The file that they were salvaged to.
    pub saved_to: Option<PathBuf>,
}

/// Checks a data directory. If `salvage` is given, the readable live messages are saved in that
/// directory: one file per queue and one JSON object per line, with properties and bodies in
/// base64.
///
/// # Errors
/// `dir` is not a data directory or is in use, or `salvage` cannot be written. Damage is not an
/// error, and is listed in the report.
pub fn check_data(dir: &Path, salvage: Option<&Path>) -> Result<DataReport, CheckError> {
    let (known, _) = StoredState::read(dir, None)?;
    if let Some(directory) = salvage {
        std::fs::create_dir_all(directory).map_err(write_error(directory))?;
    }
    let mut saving = MessageScanner {
        stored: &known,
        salvage_dir: salvage,
        queues: BTreeMap::new(),
        seen: HashSet::new(),
        streams: HashMap::new(),
        stream_blocks: 0,
        open_files: HashMap::new(),
        error: None,
    };
    let checked = storage::check(dir, |found| saving.visit(&found))?;
    saving.close();
    if let Some(failed) = saving.error {
        return Err(failed);
    }
    let queues = saving.queues.into_values().collect();
    Ok(DataReport {
        problems: problems(&known, &checked),
        checked,
        stream_blocks: saving.stream_blocks,
        metadata_readable: known.metadata_readable,
        queues,
    })
}

fn problems(known: &StoredState, checked: &DirectoryReport) -> Vec<String> {
    let mut problems = data_loss::describe_losses(known, &checked.losses);
    for store in &known.unreadable_checkpoints {
        let what = format!("queue store {store}");
        problems.push(OpenError::Unreadable { what }.to_string());
    }
    if let Some((index, error)) = &known.unreadable_batch {
        let what = format!("log entry {index} ({error})");
        problems.push(OpenError::Unreadable { what }.to_string());
    }
    if known.metadata_readable
        && let Some(store) = known.unknown_stores(checked).first()
    {
        problems.push(OpenError::OldMetadata { queue: store.0 }.to_string());
    }
    problems
}

/// The second pass over the directory, which counts and salvages the live messages. The first pass
/// is [`StoredState::read`].
struct MessageScanner<'a> {
    stored: &'a StoredState,
    salvage_dir: Option<&'a Path>,
    queues: BTreeMap<u64, QueueReport>,
    seen: HashSet<(u64, u64)>,
    streams: HashMap<u64, StreamScan>,
    stream_blocks: u64,
    open_files: HashMap<u64, BufWriter<File>>,
    error: Option<CheckError>,
}

impl MessageScanner<'_> {
    fn visit(&mut self, found: &ScannedData) {
        match found {
            ScannedData::Checkpoint(..) => {}
            ScannedData::Record {
                stream,
                index,
                payload,
            } => self.visit_batch(*stream, *index, payload),
            ScannedData::Item {
                store, id, bytes, ..
            } => {
                if let Some(block) = StreamBlock::decode(bytes.clone()) {
                    return self.visit_block(store.0, &block);
                }
                let state = self.stored.checkpoints.get(&store.0);
                if state.is_none_or(|(_, state)| !state.is_removed(*id)) {
                    self.visit_message(store.0, *id, true, bytes);
                }
            }
        }
    }

    fn visit_batch(&mut self, stream: LogStreamId, index: u64, payload: &[u8]) {
        if stream == METADATA_STREAM {
            return;
        }
        let mut publishes = 0;
        for command in BatchCommands::of(payload).into_iter().flatten().flatten() {
            let BatchCommand::Publish {
                meta,
                targets,
                blob_at,
                blob_len,
            } = command
            else {
                continue;
            };
            let id = entry_id(index, publishes).0;
            publishes += 1;
            let blob = &payload[blob_at as usize..][..blob_len as usize];
            for queue in targets.iter() {
                if self.is_stream(queue) {
                    if let Some(offset) = self.stream_scan(queue).accept_logged(index) {
                        self.count_message(queue, offset, blob);
                    }
                    continue;
                }
                // A message that the checkpoint covers is either in a segment or dead.
                let state = self.stored.checkpoints.get(&queue);
                if state.is_none_or(|(covered, _)| *covered < index) {
                    self.visit_message(queue, id, meta.persistent, blob);
                }
            }
        }
    }

    fn is_stream(&self, queue: u64) -> bool {
        let metadata = self.stored.metadata.read();
        let record = metadata.queue_by_id(QueueId(queue));
        record.is_some_and(|record| record.kind == QueueKind::Stream)
            || self.streams.contains_key(&queue)
    }

    fn stream_scan(&mut self, queue: u64) -> &mut StreamScan {
        let stored = self.stored;
        self.streams.entry(queue).or_insert_with(|| {
            let trimmed_to = stored.trims.get(&queue).copied().unwrap_or(0);
            let metadata = stored.metadata.read();
            let record = metadata.queue_by_id(QueueId(queue));
            let initial = record.map(|record| StreamState::new(record.initial_offset));
            StreamScan::new(
                stored.streams.get(&queue).or(initial.as_ref()),
                trimmed_to,
                stored.metadata_readable,
            )
        })
    }

    fn visit_block(&mut self, queue: u64, block: &StreamBlock) {
        self.stream_blocks += 1;
        for message in block.messages_from(0) {
            if self.stream_scan(queue).accept_stored(message.offset) {
                self.count_message(queue, message.offset, message.blob);
            }
        }
    }

    fn visit_message(&mut self, queue: u64, id: u64, persistent: bool, bytes: &[u8]) {
        let Some((_, kind)) = self.stored.name_and_kind(queue) else {
            return;
        };
        let is_wanted = is_persisted(kind, persistent)
            && !self.stored.removed.contains(&(queue, id))
            && self.seen.insert((queue, id));
        if is_wanted {
            self.count_message(queue, id, bytes);
        }
    }

    /// Counts and salvages a live message, unless its queue was deleted. In a stream, `id` is the
    /// offset.
    fn count_message(&mut self, queue: u64, id: u64, bytes: &[u8]) {
        let (Some((name, _)), Some(blob)) = (self.stored.name_and_kind(queue), Blob::parse(bytes))
        else {
            return;
        };
        let saved_to = self
            .salvage_dir
            .map(|dir| dir.join(file_name(queue, name.as_deref())));
        if let Some(path) = &saved_to
            && self.error.is_none()
            && let Err(source) = self.save(queue, path, id, &blob)
        {
            self.error = Some(write_error(path)(source));
        }
        let found = self.queues.entry(queue).or_insert_with(|| QueueReport {
            queue: QueueId(queue),
            name,
            messages: 0,
            bytes: 0,
            saved_to,
        });
        found.messages += 1;
        found.bytes += (blob.properties.len() + blob.body.len()) as u64;
    }

    fn save(&mut self, queue: u64, path: &Path, id: u64, blob: &Blob<'_>) -> io::Result<()> {
        if !self.open_files.contains_key(&queue) {
            if self.open_files.len() >= OPEN_FILES_MAX {
                self.open_files
                    .drain()
                    .try_for_each(|(_, mut file)| file.flush())?;
            }
            // A queue's first message creates its file.
            let begun = self.queues.contains_key(&queue);
            let mut options = OpenOptions::new();
            let options = if begun {
                options.append(true)
            } else {
                options.write(true).create_new(true)
            };
            self.open_files
                .insert(queue, BufWriter::new(options.open(path)?));
        }
        let Some(file) = self.open_files.get_mut(&queue) else {
            return Ok(());
        };
        write_message(file, id, blob)
    }

    fn close(&mut self) {
        for (queue, mut file) in self.open_files.drain() {
            let path = self
                .queues
                .get(&queue)
                .and_then(|found| found.saved_to.clone());
            if let (Err(source), Some(path)) = (file.flush(), path) {
                self.error.get_or_insert(CheckError::Write { path, source });
            }
        }
    }
}

/// Returns a file name that is valid on every file system and unique to the queue.
fn file_name(queue: u64, name: Option<&str>) -> String {
    let plain = |c: char| {
        if c.is_ascii_alphanumeric() || "._-".contains(c) {
            c
        } else {
            '_'
        }
    };
    let name: String = name
        .unwrap_or_default()
        .chars()
        .take(100)
        .map(plain)
        .collect();
    format!("{queue}-{name}.jsonl")
}

fn write_error(path: &Path) -> impl FnOnce(io::Error) -> CheckError {
    let path = path.to_path_buf();
    move |source| CheckError::Write { path, source }
}
