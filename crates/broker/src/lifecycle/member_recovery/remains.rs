//! What is left in the data directory of a damaged member.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use broker_core::metadata::{GroupId, Metadata, QueueId, QueueRecord};
use broker_core::queue::EntryId;
use bytes::Bytes;
use cluster::{EntryCopy, LogPosition, LogReport, SalvagedLog};
use parking_lot::Mutex;
use storage::{
    Checkpoint, DamagedDirectory, JournalPart, LogStreamId, LostFile, SegmentFiles, StoreId,
};

use crate::base::data_dir::RESTORED;
use crate::base::error::OpenError;
use crate::engine::delayed;
use crate::format::batch::{BatchCommand, BatchCommands};
use crate::format::checkpoint::QueueCheckpoint;
use crate::format::ids::{
    METADATA_STORE, METADATA_STREAM, control_store, index_of, stream_of, stream_of_control,
};
use crate::log::LOCAL_GROUP;
use crate::metadata::MetadataStore;
use crate::options::BrokerOptions;
use crate::replication::salvage::{SalvageSource, stored_log_ends};

pub(super) struct Remains {
    pub(super) logs: BTreeMap<LogStreamId, Mutex<SalvagedLog>>,
    pub(super) checkpoints: BTreeMap<StoreId, Checkpoint>,
    pub(super) segments: Arc<SegmentFiles>,
    pub(super) last_ids: BTreeMap<StoreId, u64>,
    /// The records of this node's classic queues, by index.
    pub(super) classic_records: BTreeMap<u64, Bytes>,
    /// Whether records or checkpoints of classic queues may be lost.
    pub(super) may_lack_classic_records: bool,
    /// The highest id of a queue that has stored data.
    pub(super) last_queue: Option<u64>,
}

impl Remains {
    /// Takes the checkpoints and the journal out of the directory.
    pub(super) fn take(
        dir: &mut DamagedDirectory,
        options: &BrokerOptions,
    ) -> Result<Self, OpenError> {
        let journal = std::mem::take(&mut dir.journal);
        let has_all_checkpoints = dir
            .findings
            .values()
            .all(|(file, _)| *file != LostFile::Checkpoints);
        let stores = dir.checkpoints.keys().chain(dir.last_ids.keys());
        let queues = stores
            .filter(|store| **store != METADATA_STORE && stream_of_control(**store).is_none());
        let mut this = Self {
            last_queue: queues.map(|store| store.0).max(),
            logs: BTreeMap::new(),
            checkpoints: std::mem::take(&mut dir.checkpoints),
            segments: Arc::clone(&dir.segments),
            last_ids: std::mem::take(&mut dir.last_ids),
            classic_records: BTreeMap::new(),
            may_lack_classic_records: !has_all_checkpoints,
        };
        let configured = GroupId::up_to(options.groups).map(stream_of);
        let mut streams = BTreeSet::from_iter(configured.chain([METADATA_STREAM]));
        for part in &journal {
            this.add(part);
            if let JournalPart::Record(stream, ..) = part {
                streams.insert(LogStreamId(
                    stream.0 & !cluster::control_stream(METADATA_STREAM).0,
                ));
            }
        }
        streams.remove(&stream_of(LOCAL_GROUP));
        let data_dir = options.open_data_dir();
        let (ends, is_restored) = (stored_log_ends(&data_dir), data_dir.contains(RESTORED));
        for stream in streams {
            let saved = this.checkpoints.get(&control_store(stream));
            let mut log = SalvagedLog::read(stream, saved, has_all_checkpoints, &journal)?;
            if let Some(last) = ends.get(&stream.0) {
                log.set_end(*last);
            }
            if is_restored {
                log.mark_restored();
            }
            this.logs.insert(stream, Mutex::new(log));
        }
        Ok(this)
    }

    fn add(&mut self, part: &JournalPart) {
        let JournalPart::Record(stream, index, payload) = part else {
            self.may_lack_classic_records = true;
            return;
        };
        if *stream == stream_of(LOCAL_GROUP) {
            self.may_lack_classic_records |= payload.is_none();
            self.classic_records
                .extend(payload.clone().map(|payload| (*index, payload)));
        }
        let batch = payload.as_ref().filter(|_| !has_no_messages(*stream));
        for command in batch
            .and_then(|batch| BatchCommands::of(batch).ok())
            .into_iter()
            .flatten()
        {
            if let Ok(BatchCommand::Publish { targets, .. }) = command {
                self.last_queue = self.last_queue.max(targets.iter().max());
            }
        }
    }

    /// Returns the metadata as far as its log is whole, whether or not all of that is committed.
    pub(super) fn metadata(&self, options: &BrokerOptions) -> Result<MetadataStore, OpenError> {
        self.metadata_up_to(options, u64::MAX)
    }

    /// Like [`Self::metadata`], without the entries after `last` unless the checkpoint has them.
    pub(super) fn metadata_up_to(
        &self,
        options: &BrokerOptions,
        last: u64,
    ) -> Result<MetadataStore, OpenError> {
        let metadata = MetadataStore::new(options.fresh_metadata(), None);
        if let Some(saved) = self.checkpoints.get(&METADATA_STORE) {
            metadata.restore(&saved.blob)?;
        }
        let batches = self.logs[&METADATA_STREAM].lock().batches();
        for (index, batch) in batches
            .iter()
            .filter(|(index, _)| *index <= last && !metadata.covers(*index))
        {
            metadata.apply_entry(*index, batch, |_, _, _| {});
        }
        Ok(metadata)
    }

    pub(super) fn queue_checkpoint(&self, store: StoreId) -> QueueCheckpoint {
        let saved = self.checkpoints.get(&store);
        saved
            .and_then(|saved| QueueCheckpoint::read(&saved.blob))
            .unwrap_or_default()
    }

    /// Returns the highest log index that a store's checkpoint or segments refer to.
    pub(super) fn last_index_of(&self, store: StoreId) -> u64 {
        let covered = self
            .checkpoints
            .get(&store)
            .map_or(0, |saved| saved.covered);
        let last_id = self.last_ids.get(&store).copied().unwrap_or(0);
        let last_dead = self.queue_checkpoint(store).floor.saturating_sub(1);
        covered.max(index_of(EntryId(last_id.max(last_dead))))
    }

    /// Returns the stores with a checkpoint or segments, some of them twice.
    pub(super) fn stores(&self) -> impl Iterator<Item = StoreId> {
        let stores = self.checkpoints.keys().chain(self.last_ids.keys()).copied();
        stores.filter(|store| Some(store.0) <= self.last_queue)
    }
}

/// Returns whether this is the stream of the metadata or a control stream.
pub(in crate::lifecycle) fn has_no_messages(stream: LogStreamId) -> bool {
    stream == METADATA_STREAM || stream == cluster::control_stream(stream)
}

/// Returns the record of a queue or of the store of a delayed exchange.
pub(super) fn record_of(metadata: &Metadata, store: StoreId) -> Option<Arc<QueueRecord>> {
    let id = QueueId(store.0);
    metadata.queue_or_copy(id).or_else(|| {
        let exchanges = delayed::exchanges(metadata);
        let exchange = exchanges
            .iter()
            .find(|exchange| exchange.delay_store == Some(id))?;
        delayed::record(exchange).map(Arc::new)
    })
}

/// Returns the stream of a queue's replica group, if it has one.
pub(super) fn replicated_stream(queue: &QueueRecord) -> Option<LogStreamId> {
    queue
        .kind
        .is_replicated()
        .then(|| stream_of(GroupId(queue.group + 1)))
}

impl SalvageSource for Remains {
    fn log_reports(&self) -> Option<BTreeMap<u32, LogReport>> {
        Some(
            self.logs
                .iter()
                .map(|(stream, log)| (stream.0, log.lock().report()))
                .collect(),
        )
    }

    fn log_copies(
        &self,
        stream: LogStreamId,
        last: LogPosition,
        after: u64,
    ) -> Option<Vec<EntryCopy>> {
        Some(self.logs.get(&stream)?.lock().copies(last, after))
    }

    fn stored_checkpoint(&self, store: StoreId) -> Option<Option<Bytes>> {
        Some(self.checkpoints.get(&store).map(|saved| saved.blob.clone()))
    }

    fn segment_files(&self) -> Option<Arc<SegmentFiles>> {
        Some(Arc::clone(&self.segments))
    }
}
