//! Lets a member follow a majority that has gone on without some of its entries.
//!
//! The member has stopped when a leader contradicted it (`cluster::raft::divergence`). This start asks the
//! other nodes for the leaders of their logs, and so finds where each of its own departs from the newest one.
//!
//! 1. It saves the live messages after that point (`messages`).
//! 2. It stores what it is about to give up, so that another start can complete the work.
//! 3. It truncates each such log. If later entries may have been applied, it drops the group's whole state
//!    instead, and gets a snapshot. The old files are set aside.
//!
//! A diverged metadata log may have declared queues whose ids the majority has given to others. Those lose
//! their stores, and all their messages are saved. The other classic queues stay as they are.

mod messages;

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Weak};

use broker_core::metadata::{Metadata, QueueRecord};
use cluster::NodeId;
use storage::{DamagedDirectory, IoOperation, LogStreamId, Repair, StorageError, StoreId};

use self::messages::LostMessages;
use super::remains::{Remains, has_no_messages, replicated_stream};
use super::{dial, peers, run_rounds};
use crate::base::data_dir::{DIVERGED, DataDir, LOG_ENDS};
use crate::base::error::OpenError;
use crate::engine::delayed;
use crate::format::batch;
use crate::format::divergence_file::{Divergence, Rollback};
use crate::format::ids::{METADATA_STORE, METADATA_STREAM, control_store, stream_of};
use crate::lifecycle::startup::Startup;
use crate::log::LOCAL_GROUP;
use crate::options::BrokerOptions;
use crate::replication::membership::identity;
use crate::replication::protocol::salvage::{Histories, QueueIdentity, SalvageCall, SalvageReply};
use crate::replication::salvage::SalvageLinks;
use crate::stats::incidents::Incident;

/// Returns an incident for each queue whose messages were saved, or `None` if no rollback is due.
pub(super) fn run_if_diverged(
    options: &BrokerOptions,
    startup: &Startup,
    caller: &Weak<()>,
) -> Result<Option<Vec<Incident>>, OpenError> {
    let data_dir = options.open_data_dir();
    let Some(cluster) = options
        .cluster
        .as_ref()
        .filter(|_| data_dir.contains(DIVERGED))
    else {
        return Ok(None);
    };
    let failed = |source| write_error(&data_dir, source);
    // Without the file, the member stops again when it hears of the leader.
    let divergence = Divergence::load(&data_dir).unwrap_or_default();
    let Some(mut divergence) =
        divergence.filter(|own| own.rollback.is_some() || !cluster.force_new_cluster)
    else {
        return data_dir.remove(DIVERGED).map(|()| None).map_err(failed);
    };
    let mut dir = DamagedDirectory::read(
        options.disk.clone(),
        &options.data_dir,
        has_no_messages,
        &[],
    )?;
    let remains = Arc::new(Remains::take(&mut dir, options)?);
    let mut incidents = Vec::new();
    if divergence.rollback.is_none() {
        let metadata = remains.metadata(options)?;
        let (metadata, stream) = (metadata.read(), LogStreamId(divergence.stream));
        let links = SalvageLinks::open(
            cluster,
            identity::load(&data_dir, cluster.node)?,
            remains.clone(),
        );
        let (peers, mut comparison) = (peers(options, cluster, &metadata), None);
        run_rounds(startup, caller, |elapsed| {
            let ask = |node| match links.call(NodeId(node), StoreId(0), SalvageCall::Histories)? {
                SalvageReply::Histories(histories) => Some(histories),
                _ => None,
            };
            let replies = Vec::from_iter(dial(&links, &peers, elapsed).into_iter().filter_map(ask));
            comparison = Comparison::of(&remains, stream, &replies, replies.len() == peers.len());
            Ok(comparison.is_none().then(|| super::Waiting {
                logged: OBSTACLE.to_owned(),
                public: OBSTACLE.to_owned(),
                needs_consent: false,
            }))
        })?;
        let comparison = comparison.ok_or_else(|| failed(io::ErrorKind::Interrupted.into()))?;
        let (rollback, lost) = comparison.plan(options, &metadata)?;
        incidents = messages::save(options, &remains, &metadata, &lost)?;
        divergence.rollback = Some(rollback);
        divergence.store(&data_dir).map_err(failed)?;
    }
    if let Some(rollback) = divergence
        .rollback
        .filter(|own| *own != Rollback::default())
    {
        data_dir.remove(LOG_ENDS).map_err(failed)?;
        apply(&rollback, &remains, dir)?;
    }
    data_dir.remove(DIVERGED).map_err(failed)?;
    Ok(Some(incidents))
}

const OBSTACLE: &str = "the history of this node has diverged from that of its cluster; it keeps all its \
    files, and waits to compare them with the other nodes. Start those. To keep this node's history \
    instead, stop them and start it with `--forget-others ACCEPT-LOSS`";

fn write_error(dir: &DataDir, source: io::Error) -> OpenError {
    let (doing, path) = (IoOperation::Other("roll back"), dir.join(""));
    StorageError::Io {
        doing,
        path,
        source,
    }
    .into()
}

/// How this member's logs relate to the newest ones of the other nodes.
struct Comparison<'a> {
    remains: &'a Remains,
    /// The logs that have diverged, each with the index of the last entry that the newest one has too.
    shared: BTreeMap<LogStreamId, u64>,
    /// The logs of which another node has at least as much.
    replaceable: BTreeSet<LogStreamId>,
    /// The queues of the majority, if the metadata has diverged.
    queues: Option<BTreeSet<QueueIdentity>>,
}

impl<'a> Comparison<'a> {
    /// Returns `None` if more nodes must reply. The log of `known` is known to have diverged.
    fn of(
        remains: &'a Remains,
        known: LogStreamId,
        replies: &[Histories],
        is_complete: bool,
    ) -> Option<Self> {
        let (mut shared, mut replaceable, mut queues) = (BTreeMap::new(), BTreeSet::new(), None);
        for (&stream, log) in &remains.logs {
            let log = log.lock();
            let others = replies
                .iter()
                .filter_map(|reply| Some((reply.logs.get(&stream.0)?, reply)));
            let newest = others.max_by(|one, other| one.0.cmp_last(other.0));
            let own = log.history();
            let order = newest.map_or(Ordering::Less, |(newest, _)| newest.cmp_last(&own));
            replaceable.extend(order.is_ge().then_some(stream));
            let Some((newest, reply)) = newest.filter(|_| order.is_gt()) else {
                if stream == known && !is_complete {
                    return None;
                }
                continue;
            };
            let index = own.shared_index(newest);
            if index < own.last_index() && (stream == known || log.diverges_from(newest)) {
                shared.insert(stream, index);
                if stream == METADATA_STREAM {
                    queues = Some(reply.queues.clone()?);
                }
            } else if stream == known && !is_complete {
                // That node may be on this member's side.
                return None;
            }
        }
        Some(Self {
            remains,
            shared,
            replaceable,
            queues,
        })
    }

    /// Returns what to give up, and the messages to save before that.
    fn plan(
        &self,
        options: &BrokerOptions,
        metadata: &Metadata,
    ) -> Result<(Rollback, Vec<LostMessages>), OpenError> {
        let (records, mut rollback) = (delayed::all_records(metadata), Rollback::default());
        for (&stream, &index) in &self.shared {
            if self.applied_index(stream, &records) <= index {
                rollback.truncated.insert(stream.0, index);
            } else {
                rollback.reset.insert(stream.0);
            }
        }
        if rollback.reset.contains(&METADATA_STREAM.0) {
            // The lost history may have deleted queues that still exist.
            rollback
                .reset
                .extend(self.replaceable.iter().map(|stream| stream.0));
            rollback
                .truncated
                .retain(|stream, _| !rollback.reset.contains(stream));
            rollback.stores.insert(METADATA_STORE.0);
        }
        let controls = rollback
            .reset
            .iter()
            .map(|stream| control_store(LogStreamId(*stream)).0);
        rollback.stores.extend(controls);
        let (first_unshared, mut lost) = (self.first_unshared_queue(options)?, Vec::new());
        for queue in records {
            let stream = replicated_stream(&queue);
            let is_unknown = |queues: &BTreeSet<_>| !queues.contains(&QueueIdentity::of(&queue));
            let is_lost =
                queue.id.0 >= first_unshared && self.queues.as_ref().is_some_and(is_unknown);
            if is_lost || stream.is_some_and(|stream| rollback.reset.contains(&stream.0)) {
                rollback.stores.insert(queue.id.0);
            }
            let shared = stream.and_then(|stream| self.shared.get(&stream).copied());
            if let Some(after) = is_lost.then_some(0).or(shared) {
                lost.push(LostMessages { queue, after });
            }
        }
        // These stores have no known queue, so their ids are given out again or never.
        if self.queues.is_some() {
            let next = metadata.next_queue_id().0;
            rollback.stores.extend(
                self.remains
                    .stores()
                    .map(|store| store.0)
                    .filter(|id| *id >= next),
            );
        }
        Ok((rollback, lost))
    }

    /// Returns the highest index of a log that is known to be committed, or that stored data refers to.
    fn applied_index(&self, stream: LogStreamId, records: &[Arc<QueueRecord>]) -> u64 {
        let remains = self.remains;
        let queues = records
            .iter()
            .filter(|queue| replicated_stream(queue) == Some(stream));
        let stores = queues.map(|queue| remains.last_index_of(StoreId(queue.id.0)));
        let metadata = remains
            .checkpoints
            .get(&METADATA_STORE)
            .filter(|_| stream == METADATA_STREAM);
        let indexes = stores.chain(metadata.map(|saved| saved.covered));
        indexes.fold(remains.logs[&stream].lock().commit_index(), u64::max)
    }

    /// Returns the lowest id that the two histories may have given to different queues.
    fn first_unshared_queue(&self, options: &BrokerOptions) -> Result<u64, OpenError> {
        let Some(&index) = self.shared.get(&METADATA_STREAM) else {
            return Ok(u64::MAX);
        };
        let metadata = self.remains.metadata_up_to(options, index)?;
        let next = metadata.read().next_queue_id().0;
        Ok(if metadata.covers(index + 1) { 0 } else { next })
    }
}

/// Writes a journal without the entries that are given up, and sets the dropped files aside.
fn apply(rollback: &Rollback, remains: &Remains, dir: DamagedDirectory) -> Result<(), OpenError> {
    let mut records = Vec::new();
    for (index, batch) in &remains.classic_records {
        let kept = batch::without_queues(batch, |queue| rollback.stores.contains(&queue));
        let kept = kept.map_err(|error| OpenError::Unreadable {
            what: format!("log entry {index} ({error})"),
        })?;
        records.push((stream_of(LOCAL_GROUP), *index, kept));
    }
    for (stream, log) in &remains.logs {
        let mut log = log.lock();
        if rollback.reset.contains(&stream.0) {
            log.reset();
        } else if let Some(index) = rollback.truncated.get(&stream.0) {
            log.truncate(*index);
        }
        records.extend(log.records()?);
    }
    let stores = rollback.stores.iter().copied().map(StoreId).collect();
    let set_aside = dir.commit(
        Some(&records),
        Repair {
            stores,
            ..Repair::default()
        },
    )?;
    tracing::warn!(
        files = set_aside.len(),
        "rolled back to the history of the majority; delete the files named `*.set-aside-N` once this node has caught up"
    );
    Ok(())
}
