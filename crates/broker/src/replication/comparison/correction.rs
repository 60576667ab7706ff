//! Makes this member's replica agree with the majority: it removes the extra messages, and fetches
//! the missing ones as snapshot chunks. The log is applied meanwhile. Everything here blocks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use broker_core::metadata::{GroupId, QueueId};
use cluster::{CommittedEntry, NodeId, ReplicaGroup};
use parking_lot::Mutex;

use super::Comparisons;
use super::set_aside;
use crate::engine::restore::restore_removals;
use crate::format::batch::{BatchCommand, BatchCommands};
use crate::queue::Queue;
use crate::queue::amend::Amendment;
use crate::replication::replica_call::{ReplicaCall, ReplicaResponse};
use crate::replication::snapshot::install::add_to_amendment;
use crate::replication::snapshot::send::MESSAGES_PER_LOCK;
use crate::stats::incidents::IncidentKind;

/// The bytes of fetched messages at which they are added to the queue, which rebuilds its index.
const STEP_BYTES: u64 = 16 << 20;

pub(super) type Corrections = BTreeMap<QueueId, Correction>;

/// The ids of the messages in which one queue differs from the majority, in order.
#[derive(Clone, Default)]
pub(super) struct Correction {
    /// By a member that has them.
    pub(super) missing: BTreeMap<NodeId, Vec<u64>>,
    pub(super) extra: Vec<u64>,
}

impl Correction {
    pub(super) fn len(&self) -> u64 {
        (self.missing.values().map(Vec::len).sum::<usize>() + self.extra.len()) as u64
    }
}

/// Notes the removals that the log has for a queue while messages are being fetched for it.
#[derive(Default)]
pub(in crate::replication) struct RemovalWatch(Mutex<WatchState>);

#[derive(Default)]
struct WatchState {
    last_index: u64,
    queue: Option<QueueId>,
    removed: BTreeSet<u64>,
}

impl RemovalWatch {
    /// Called before a follower applies an entry.
    pub(in crate::replication) fn observe(&self, entry: &CommittedEntry) {
        let mut state = self.0.lock();
        state.last_index = entry.index;
        let Some(watched) = state.queue else { return };
        for command in BatchCommands::of(&entry.payload)
            .into_iter()
            .flatten()
            .map_while(Result::ok)
        {
            if let BatchCommand::Remove { queue, entries, .. } = command
                && queue == watched.0
            {
                state.removed.extend(entries.iter());
            }
        }
    }

    /// Changes the queue, and returns the index of the last entry before that.
    fn watch(&self, queue: Option<QueueId>) -> u64 {
        let mut state = self.0.lock();
        (state.queue, state.removed) = (queue, BTreeSet::new());
        state.last_index
    }
}

/// Applies the group's corrections, and returns whether it has completed any.
pub(super) fn apply(comparisons: &Comparisons, id: GroupId) -> bool {
    let Some(group) = comparisons.local.group(id) else {
        return false;
    };
    let (context, state) = (comparisons.local.context(), &group.machine().comparison);
    let corrections = state.corrections.lock().clone();
    if corrections.is_empty()
        || comparisons
            .local
            .wait_until(|| !group.is_leading())
            .is_none()
    {
        return false;
    }
    let mut has_corrected = false;
    for (queue_id, correction) in corrections {
        if let Some(queue) = context.queue(queue_id) {
            let done = correct(comparisons, id, &queue, &correction);
            state.removals.watch(None);
            // The queue may have been deleted in the meantime.
            comparisons
                .local
                .engine
                .drop_deleted_stores(vec![queue.store()]);
            comparisons.local.engine.refresh_size(&queue);
            if done.is_none() {
                continue;
            }
            let removed = correction.extra.len() as u64;
            let restored = correction.len() - removed;
            context.report_incident(&queue, IncidentKind::ReplicaRepaired { restored, removed });
        }
        state.corrections.lock().remove(&queue_id);
        has_corrected = true;
    }
    has_corrected
}

fn correct(
    comparisons: &Comparisons,
    id: GroupId,
    queue: &Arc<Queue>,
    correction: &Correction,
) -> Option<()> {
    let (engine, context) = (&comparisons.local.engine, comparisons.local.context());
    let group = comparisons.local.group(id)?;
    let watch = &group.machine().comparison.removals;
    let fail = |error: storage::StorageError| context.fail(&error.to_string());
    let _exclusive = group.machine().replacement.try_lock()?;
    // A former leader's checkpoint must not show removals that are not committed.
    comparisons
        .local
        .wait_until(|| context.groups.flush_removals(id).is_none())?;
    if let Err(error) = set_aside::save(context, queue, &correction.extra) {
        tracing::error!(
            vhost = %queue.vhost, queue = %queue.name, %error,
            "failed to save the messages that only this replica has; it keeps them and retries. \
             Check the disk and its free space"
        );
        return None;
    }
    for ids in correction.extra.chunks(MESSAGES_PER_LOCK) {
        restore_removals(engine, queue, ids.iter().copied())
            .map_err(fail)
            .ok()?;
    }
    for (source, ids) in &correction.missing {
        let mut ids = &ids[..];
        while !ids.is_empty() {
            let index = watch
                .watch(Some(queue.id))
                .max(group.status().applied_index);
            let amendment = fetch(comparisons, (*source, id, index), queue, &mut ids)?;
            let is_removed = |id| watch.0.lock().removed.contains(&id);
            queue
                .amend(context, &engine.settings_of(queue), amendment, is_removed)
                .map_err(fail)
                .ok()?
                .then_some(())?;
            queue.set_rules(&engine.settings_of(queue));
        }
    }
    queue
        .save_checkpoint(context)
        .map_err(fail)
        .ok()?
        .then_some(())
}

/// Fetches the first of the messages from a member that has applied `index`, and advances `ids`.
fn fetch(
    comparisons: &Comparisons,
    (source, group, index): (NodeId, GroupId, u64),
    queue: &Queue,
    ids: &mut &[u64],
) -> Option<Amendment> {
    let (mut amendment, mut bytes) = (Amendment::default(), 0);
    amendment.index = index;
    while !ids.is_empty() && bytes < STEP_BYTES {
        let asked = &ids[..ids.len().min(MESSAGES_PER_LOCK)];
        let call = ReplicaCall::Messages {
            index,
            queue: queue.id,
            ids: asked.to_vec(),
        };
        match comparisons.call_replica(source, group, call)? {
            ReplicaResponse::Messages { chunk, last } if last >= asked[0] => {
                add_to_amendment(&mut amendment, queue, &chunk, asked)?;
                bytes += chunk.len() as u64;
                *ids = &ids[asked.partition_point(|id| *id <= last)..];
            }
            _ => return None,
        }
    }
    let storage = &comparisons.local.context().storage;
    let free_bytes = storage.free_bytes().unwrap_or(0);
    (free_bytes > bytes + storage.reserve_bytes()).then_some(amendment)
}
