//! Rebuilds the metadata and the queues at startup, from checkpoints and the journal.
//!
//! The entry point is [`recover`]. Its input is what the journal flush (`lifecycle::flush`) left on
//! disk: segments with messages, a checkpoint for each store, and the journal files that were not
//! recycled yet. A checkpoint has a *covered* index, the last record of its stream whose effects it
//! includes.
//!
//! Recovery restores the metadata checkpoint first, and creates each queue and delayed-message
//! store from its own checkpoint. It then replays the journal in order. A metadata record may
//! declare, reconfigure or delete a queue. A batch applies its publishes, removals and requeues to
//! the queues that exist and whose checkpoints do not cover it. Replay runs no queue rules, because
//! the log already holds their results. Changed queue settings are enforced only at the end, when
//! all messages are in place. Finally, the stores of deleted queues are dropped.
//!
//! Segments are not read up front. They are loaded when the replay, a client or
//! `lifecycle::preload` first needs them, so startup reads segments only for the queues that appear
//! in the journal.
//!
//! In a cluster, the records of replicated groups are passed to `Replication`, which rebuilds the
//! Raft logs from them. They are applied later, once they are known to be committed. The
//! declaration of a queue may be among those entries, so the checkpoints and batches of a queue
//! that is not known yet are kept until it is declared.
//!
//! Recovery can be interrupted and repeated at any point, because the replay changes nothing on
//! disk. A crash during a flush can leave a message both in a segment and in the journal. Its id is
//! derived from its position in the log, so both copies have the same id and it is restored once.
//! Where the files contradict each other or the configuration, for example with a store that is
//! newer than the metadata of a standalone node, the start fails instead of discarding data.

use std::sync::Arc;

use broker_core::metadata::{ConversionEvent, ExchangeRecord, MetadataEvent, QueueId, QueueRecord};
use broker_core::queue::ArrivalRules;
use rustc_hash::{FxHashMap, FxHashSet};
use storage::{Checkpoints, Recovery, Replayed, ReplayedRecord, StoreId};

use crate::base::error::OpenError;
use crate::engine::delayed;
use crate::engine::restore::{restore_batch, restore_queue};
use crate::format::checkpoint::QueueCheckpoint;
use crate::format::ids::{METADATA_STORE, METADATA_STREAM, control_store, stream_of_control};
use crate::format::stream_checkpoint::StreamState;
use crate::queue::Queue;
use crate::queue::observer::QueueEvent;
use crate::session::node::Node;

/// The flow monitor does not run yet, so remembered keys are cut to their shares whenever this much
/// has been replayed.
const KEY_SHARE_STEP_BYTES: usize = 4 << 20;

/// The queue checkpoints, read before the journal is replayed, and the work left for after the
/// replay.
struct RecoveredStores {
    checkpoints: FxHashMap<StoreId, (u64, QueueCheckpoint)>,
    /// Queues whose settings changed during the replay.
    reconfigured: FxHashSet<QueueId>,
}

impl RecoveredStores {
    fn read(stored: &Checkpoints) -> Result<Self, OpenError> {
        let mut checkpoints = FxHashMap::default();
        let is_queue = |store| store != METADATA_STORE && stream_of_control(store).is_none();
        stored.for_each::<OpenError>(is_queue, |store, checkpoint| {
            // A stream reads its checkpoint itself, and skips the records that it covers.
            if StreamState::decode(&checkpoint.blob).is_none() {
                let read = QueueCheckpoint::read_stored(&checkpoint).ok_or_else(|| {
                    OpenError::Unreadable {
                        what: format!("queue store {store}"),
                    }
                })?;
                checkpoints.insert(store, (checkpoint.covered, read));
            }
            Ok(())
        })?;
        Ok(Self {
            checkpoints,
            reconfigured: FxHashSet::default(),
        })
    }

    /// Takes the store's checkpoint, or returns an empty one if it has none.
    fn take_checkpoint(&mut self, store: StoreId) -> QueueCheckpoint {
        let kept = self.checkpoints.get_mut(&store);
        kept.map(|(_, checkpoint)| std::mem::take(checkpoint))
            .unwrap_or_default()
    }

    /// Returns the highest index of the store's stream whose effects are in its checkpoint.
    fn covered_index(&self, store: StoreId) -> u64 {
        self.checkpoints
            .get(&store)
            .map_or(0, |(covered, _)| *covered)
    }
}

/// Restores the node's state. The journal can be started afterwards.
pub(crate) fn recover(node: &Node, recovery: Recovery) -> Result<Replayed, OpenError> {
    let engine = &node.engine;
    let context = node.context();
    let checkpoint = recovery.checkpoint(METADATA_STORE)?;
    let control = recovery.checkpoint(control_store(METADATA_STREAM))?;
    match &node.replication {
        None if control.is_some() => return Err(OpenError::Clustered),
        Some(replication) => replication.prepare_replay(&recovery)?,
        None => {}
    }
    let has_metadata = checkpoint.is_some();
    if let Some(checkpoint) = checkpoint {
        engine.metadata.restore(&checkpoint.blob)?;
        if let Some(replication) = &node.replication {
            replication
                .membership
                .check_group_count(&replication.local.engine)?;
            replication.membership.refresh_nodes();
        }
    }
    context
        .preload
        .begin(context.storage.segments().segment_count());
    let mut stores = RecoveredStores::read(context.storage.checkpoints())?;
    let on_disk = recovery.stores();
    // These are ordered by id. Passes over all queues are faster if they lie in memory that way.
    let mut records: Vec<Arc<QueueRecord>> = engine.metadata.read().queues().cloned().collect();
    records.extend(engine.metadata.read().conversion_copies());
    let delaying: Vec<Arc<ExchangeRecord>> = delayed::exchanges(&engine.metadata.read());
    for record in records {
        check_group_exists(node, &record)?;
        let queue = Arc::new(engine.new_queue(&record));
        let checkpoint = stores.take_checkpoint(queue.store());
        restore_queue(engine, &queue, checkpoint);
        engine.register_queue(queue);
    }
    for record in delaying {
        if let Some(queue) = delayed::store(engine, &record).map(Arc::new) {
            let checkpoint = stores.take_checkpoint(queue.store());
            restore_queue(engine, &queue, checkpoint);
            engine.register_queue(queue);
        }
    }
    // A queue below this id that does not exist now has been deleted.
    let next = engine.metadata.read().next_queue_id();
    engine.mark_queues_known_below(next.0);
    let mut step_bytes = 0;
    let replayed = recovery.replay::<OpenError>(|record| {
        step_bytes += record.payload.len();
        if step_bytes >= KEY_SHARE_STEP_BYTES {
            step_bytes = 0;
            engine.set_key_shares();
        }
        replay_record(node, &mut stores, record)
    })?;
    context.firehose.update(&engine.metadata.read());
    context.follow_metadata(&engine.metadata.read());
    engine.follow_conversions();
    for id in &stores.reconfigured {
        let record = engine.metadata.read().queue_by_id(*id).cloned();
        if let (Some(queue), Some(record)) = (context.queue(*id), record) {
            engine.reconfigure(&queue, &record.settings);
        }
    }
    if let Some(replication) = &node.replication {
        // Metadata received from another member is saved before the state of the metadata group, so
        // a missing group state alone does not prove that the directory is standalone.
        if has_metadata && control.is_none() && !replication.was_in_a_cluster() {
            return Err(OpenError::NotClustered);
        }
        replication
            .membership
            .check_group_count(&replication.local.engine)?;
        replication.finish_replay(replayed.has_unreadable_tail());
        engine.drop_deleted_stores(on_disk);
        // A claimed checkpoint has left an empty one, which means the same as none.
        let empty = QueueCheckpoint::default();
        let checkpoints = stores
            .checkpoints
            .into_iter()
            .filter(|(_, (_, checkpoint))| *checkpoint != empty);
        replication.early_batches.keep_unclaimed_checkpoints(
            checkpoints.map(|(store, (_, checkpoint))| (store, checkpoint)),
        );
        return Ok(replayed);
    }
    let next = engine.metadata.read().next_queue_id();
    for store in on_disk {
        if store == METADATA_STORE || context.queue(QueueId(store.0)).is_some() {
            continue;
        }
        // A store can belong to a deleted queue only if the metadata has allocated its id.
        if store.0 >= next.0 {
            return Err(OpenError::OldMetadata { queue: store.0 });
        }
        context.storage.drop_store(store);
    }
    Ok(replayed)
}

/// Fails if the queue belongs to a replica group that this node does not run. Such a queue would
/// otherwise be lost silently.
fn check_group_exists(node: &Node, record: &QueueRecord) -> Result<(), OpenError> {
    if record.kind.is_replicated() && record.group >= node.engine.group_count {
        return Err(OpenError::FewerGroups {
            configured: node.engine.group_count,
            needed: record.group + 1,
        });
    }
    Ok(())
}

fn replay_record(
    node: &Node,
    stores: &mut RecoveredStores,
    record: ReplayedRecord,
) -> Result<(), OpenError> {
    if let Some(replication) = &node.replication
        && replication.replay_record(&record)?
    {
        return Ok(());
    }
    if record.stream.0 >= 1 << 30 {
        return Err(OpenError::Clustered);
    }
    if record.stream == METADATA_STREAM {
        return replay_metadata(node, stores, &record);
    }
    restore_batch(&node.engine, &record, &mut |queue| {
        replay_target(node, stores, &record, queue)
    })
}

/// Returns the queue that a command must be applied to. Returns `None` if the queue does not exist,
/// or if its checkpoint already covers the record.
fn replay_target(
    node: &Node,
    stores: &RecoveredStores,
    record: &ReplayedRecord,
    queue: u64,
) -> Option<Arc<Queue>> {
    let id = QueueId(queue);
    let found = node.context().queue(id);
    if found.is_none() && node.replication.is_none() {
        return None;
    }
    node.engine
        .journal_index
        .record(Some(record.at), record.stream, record.index, id);
    match found {
        _ if record.index <= stores.covered_index(StoreId(queue)) => None,
        // In a cluster, the queue's declaration may be in an entry that is not applied yet.
        None => node
            .replication
            .as_ref()?
            .early_batches
            .keep(&node.engine, id, record),
        found => found,
    }
}

fn forget_queue(node: &Node, id: QueueId) {
    if let Some(queue) = node.context().queues.remove(id) {
        node.context()
            .set_arrival_rules(&queue, ArrivalRules::default());
    }
    node.context().observe(id, || QueueEvent::Deleted);
}

fn replay_metadata(
    node: &Node,
    stores: &mut RecoveredStores,
    record: &ReplayedRecord,
) -> Result<(), OpenError> {
    let engine = &node.engine;
    engine.journal_index.record_store(
        Some(record.at),
        METADATA_STREAM,
        record.index,
        METADATA_STORE,
    );
    if engine.metadata.covers(record.index) {
        return Ok(());
    }
    let mut events = Vec::new();
    engine
        .metadata
        .apply_entry(record.index, &record.payload, |_, outcome, _| {
            events.extend(outcome.into_iter().flat_map(|outcome| outcome.events));
        });
    for event in events {
        match event {
            MetadataEvent::QueueDeclared {
                record,
                created: true,
            }
            | MetadataEvent::ConversionChanged {
                change: ConversionEvent::CopyCreated { copy: record },
                ..
            } => {
                check_group_exists(node, &record)?;
                let queue = Arc::new(engine.new_queue(&record));
                let checkpoint = stores.take_checkpoint(queue.store());
                restore_queue(engine, &queue, checkpoint);
                engine.register_queue(queue);
            }
            MetadataEvent::ExchangeDeclared {
                record,
                created: true,
            } => {
                if let Some(queue) = delayed::store(engine, &record).map(Arc::new) {
                    let checkpoint = stores.take_checkpoint(queue.store());
                    restore_queue(engine, &queue, checkpoint);
                    engine.register_queue(queue);
                }
            }
            MetadataEvent::ExchangeDeleted { record, .. } => {
                if let Some(id) = record.delay_store {
                    node.context().queues.remove(id);
                }
            }
            // The queue's segments are dropped at the end of recovery.
            MetadataEvent::QueueDeleted { record, .. } => forget_queue(node, record.id),
            MetadataEvent::ConversionChanged {
                change: ConversionEvent::CopyDropped { copy },
                ..
            } => forget_queue(node, copy),
            MetadataEvent::ConversionChanged {
                record,
                change: ConversionEvent::Switched { source },
            } => {
                if let Some(queue) = node.context().queue(record.id) {
                    queue.end_copy(node.context(), source);
                }
                forget_queue(node, source);
            }
            MetadataEvent::QueueReconfigured { record } => {
                if let Some(queue) = node.context().queue(record.id) {
                    queue.set_rules(&record.settings);
                }
                // The settings are enforced after the replay, because the journal may still hold
                // messages that belong before others.
                stores.reconfigured.insert(record.id);
            }
            _ => {}
        }
    }
    Ok(())
}
