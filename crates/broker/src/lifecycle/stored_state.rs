//! Reads the metadata and the queue checkpoints from a data directory that is not in use.
//!
//! Nothing in the directory is changed, and reading continues past any damage.

use std::collections::{HashMap, HashSet};
use std::path::Path;

use broker_core::metadata::QueueId;
use broker_core::settings::QueueKind;
use storage::{DirectoryReport, FileId, LogStreamId, ScannedData, StorageError, StoreId};

use crate::base::data_dir::IDENTITY;
use crate::format::batch::{BatchCommand, BatchCommands, BatchError, StreamCommand};
use crate::format::checkpoint::QueueCheckpoint;
use crate::format::ids::{METADATA_STORE, METADATA_STREAM, stream_of_control};
use crate::format::stream_checkpoint::StreamState;
use crate::metadata::MetadataStore;
use crate::options::BrokerOptions;

/// The metadata, checkpoints and removals found in a data directory. All of them must be read
/// before a stored message can be classified as live or dead.
pub(crate) struct StoredState {
    pub(crate) metadata: MetadataStore,
    pub(crate) metadata_readable: bool,
    /// Whether the directory was written by a cluster member.
    pub(crate) is_clustered: bool,
    /// The last known voters of each replica group, by its control stream.
    voters: HashMap<LogStreamId, Vec<u64>>,
    /// The index of the last metadata change. `has_metadata_gap` is set if an earlier one is
    /// missing.
    metadata_index: u64,
    has_metadata_gap: bool,
    /// The highest queue id that a message in the journal is addressed to.
    max_target_queue: Option<u64>,
    pub(crate) unreadable_checkpoints: Vec<StoreId>,
    /// The first log entry whose batch cannot be parsed, and why.
    pub(crate) unreadable_batch: Option<(u64, BatchError)>,
    pub(crate) checkpoints: HashMap<u64, (u64, QueueCheckpoint)>,
    pub(crate) removed: HashSet<(u64, u64)>,
    pub(crate) streams: HashMap<u64, StreamState>,
    /// The highest offset to which the journal trims each stream.
    pub(crate) trims: HashMap<u64, u64>,
}

impl StoredState {
    fn new(dir: &Path) -> Self {
        // An interrupted conversion leaves an identity beside standalone checkpoints.
        let has_checkpoints = dir.join("checkpoints").exists();
        Self {
            metadata: MetadataStore::new(BrokerOptions::new(dir).fresh_metadata(), None),
            metadata_readable: true,
            is_clustered: dir.join(IDENTITY).exists() && !has_checkpoints,
            voters: HashMap::new(),
            metadata_index: 0,
            has_metadata_gap: false,
            max_target_queue: None,
            unreadable_checkpoints: Vec::new(),
            unreadable_batch: None,
            checkpoints: HashMap::new(),
            removed: HashSet::new(),
            streams: HashMap::new(),
            trims: HashMap::new(),
        }
    }

    /// Reads the checkpoints, and the journal up to `last_journal_file` or to its end.
    pub(crate) fn read(
        dir: &Path,
        last_journal_file: Option<FileId>,
    ) -> Result<(Self, DirectoryReport), StorageError> {
        let mut known = Self::new(dir);
        let checked =
            storage::check_without_items(dir, last_journal_file, |found| known.visit(&found))?;
        known.metadata_readable &= checked.has_checkpoints();
        Ok((known, checked))
    }

    /// Returns whether the directory belongs to a cluster of one node.
    pub(crate) fn is_only_member(&self) -> bool {
        let voters = self.voters.get(&cluster::control_stream(METADATA_STREAM));
        voters.is_some_and(|voters| voters.len() == 1)
    }

    /// Returns whether some replica group has a second voter.
    pub(crate) fn has_replicas(&self) -> bool {
        self.voters.values().any(|voters| voters.len() > 1)
    }

    /// Returns whether the journal may depend on queue declarations that are missing from it.
    pub(crate) fn lacks_declarations(&self) -> bool {
        let next = self.metadata.read().next_queue_id().0;
        self.has_metadata_gap || self.max_target_queue.is_some_and(|queue| queue >= next)
    }

    /// Returns the stores of queues that the metadata has never contained. Always empty for a
    /// cluster member, which may still receive their declarations.
    pub(crate) fn unknown_stores(&self, checked: &DirectoryReport) -> Vec<StoreId> {
        if self.is_clustered {
            return Vec::new();
        }
        let next = self.metadata.read().next_queue_id().0;
        let mut stores = checked.segment_stores.clone();
        stores.extend(self.checkpoints.keys().copied().map(StoreId));
        stores.extend(self.streams.keys().copied().map(StoreId));
        stores.into_iter().filter(|store| store.0 >= next).collect()
    }

    fn visit(&mut self, found: &ScannedData) {
        match found {
            ScannedData::Checkpoint(store, state) if *store == METADATA_STORE => {
                self.metadata_readable &= self.metadata.restore(&state.blob).is_ok();
                self.metadata_index = state.covered;
            }
            ScannedData::Checkpoint(store, state) if stream_of_control(*store).is_some() => {
                self.is_clustered = true;
                let stream = stream_of_control(*store).map(cluster::control_stream);
                self.voters
                    .extend(stream.zip(cluster::voters_in_state(&state.blob)));
            }
            ScannedData::Checkpoint(store, state) => match QueueCheckpoint::read_stored(state) {
                Some(read) => {
                    self.checkpoints.insert(store.0, (state.covered, read));
                }
                None => match StreamState::decode(&state.blob) {
                    Some(read) => {
                        self.streams.insert(store.0, read);
                    }
                    None => self.unreadable_checkpoints.push(*store),
                },
            },
            // A record in the control stream of a replica group.
            ScannedData::Record {
                stream, payload, ..
            } if stream.0 >= 1 << 30 => {
                self.is_clustered = true;
                let voters = cluster::voters_in_record(payload);
                self.voters.extend(voters.map(|voters| (*stream, voters)));
            }
            ScannedData::Record {
                stream,
                index,
                payload,
            } if *stream == METADATA_STREAM => {
                self.has_metadata_gap |= *index > self.metadata_index + 1;
                self.metadata_index = self.metadata_index.max(*index);
                if !self.metadata.covers(*index) {
                    self.metadata.apply_entry(*index, payload, |_, _, _| {});
                }
            }
            ScannedData::Record { index, payload, .. } => {
                let error = BatchCommands::of(payload)
                    .map_or_else(Some, |mut commands| commands.find_map(Result::err));
                if let Some(error) = error {
                    self.unreadable_batch.get_or_insert((*index, error));
                }
                for command in BatchCommands::of(payload).into_iter().flatten().flatten() {
                    match command {
                        BatchCommand::Remove { queue, entries, .. } => {
                            self.removed
                                .extend(entries.iter().map(|entry| (queue, entry)));
                        }
                        BatchCommand::Stream {
                            queue,
                            command: StreamCommand::Trim { first },
                        } => {
                            let known = self.trims.entry(queue).or_default();
                            *known = first.max(*known);
                        }
                        BatchCommand::Publish { targets, .. } => {
                            self.max_target_queue = self.max_target_queue.max(targets.iter().max());
                        }
                        _ => {}
                    }
                }
            }
            ScannedData::Item { .. } => {}
        }
    }

    /// Returns the queue's `vhost/name`, if it is known, and its type. Returns `None` if the queue
    /// was deleted.
    pub(crate) fn name_and_kind(&self, queue: u64) -> Option<(Option<String>, QueueKind)> {
        let metadata = self.metadata.read();
        match metadata.queue_or_copy(QueueId(queue)) {
            Some(record) => {
                let name = format!("{}/{}", record.vhost.as_str(), record.name.as_str());
                Some((Some(name), record.kind))
            }
            // Without metadata it is unknown which queues were deleted. Treat this one as a quorum
            // queue, which keeps all messages: reporting too many is better than too few.
            None if !self.metadata_readable || metadata.next_queue_id().0 <= queue => {
                Some((None, QueueKind::Quorum))
            }
            None => None,
        }
    }
}
