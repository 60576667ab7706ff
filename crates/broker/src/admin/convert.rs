//! Converts the data directory of a standalone node into that of a cluster's first node.
//!
//! A standalone node writes the same batches as a replica group, but without terms, so they cannot
//! serve as a Raft log. The conversion therefore makes the log unnecessary:
//!
//! 1. The node is opened standalone, without clients or timers, and becomes the home of its classic
//!    queues.
//! 2. It is reopened until the whole journal has been flushed to segments and checkpoints.
//! 3. Each group gets a saved state that says "one member, log purged up to here".
//!
//! The states of step 3 are written as one atomic set. Before that write the directory is a valid
//! standalone one and afterwards a valid cluster one, so an interrupted conversion can be run
//! again.

use std::io;
use std::path::Path;
use std::time::Duration;

use broker_core::metadata::{GroupId, MetadataChange};
use cluster::NodeId;
use storage::{LogStreamId, Storage, StorageError};

use crate::base::error::OpenError;
use crate::broker::Broker;
use crate::format::ids::{METADATA_STREAM, control_store, stream_of};
use crate::options::BrokerOptions;
use crate::replication::membership::identity;
use crate::session::node::Node;

/// The maximum number of attempts to empty the journal. Opening and closing the node can write
/// records, such as delivery watermarks, which need another pass.
const FLUSH_PASSES_MAX: usize = 5;
const FLUSH_POLL: Duration = Duration::from_millis(20);

/// Why a data directory was not converted. It still opens as it did before.
#[derive(Debug, thiserror::Error)]
pub enum ConvertError {
    /// The directory does not open as a standalone node's.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// There is nothing to convert, most likely because the path is wrong.
    #[error("the data directory holds no data; a new cluster needs no conversion")]
    Empty,
    /// The storage failed.
    #[error("{0}")]
    Failed(String),
}

impl From<StorageError> for ConvertError {
    fn from(error: StorageError) -> Self {
        Self::Open(error.into())
    }
}

/// Makes a stopped standalone node the only member of a new cluster, with all definitions and
/// durable messages. `options.cluster` is ignored.
///
/// # Errors
/// See [`ConvertError`].
pub async fn convert_to_cluster(mut options: BrokerOptions, node: u64) -> Result<(), ConvertError> {
    if !has_entries(&options.data_dir) {
        return Err(ConvertError::Empty);
    }
    options.cluster = None;
    options.storage.journal_bytes_kept = 0;
    let identity = identity::load(&options.open_data_dir(), node)?;

    let broker = Broker::open_without_timers(options.clone()).await?;
    let changes = [
        MetadataChange::DropTransient { node: None },
        MetadataChange::AssignHome { node: NodeId(node) },
    ];
    for change in &changes {
        let applied = broker.apply(change).await;
        applied.map_err(|refusal| ConvertError::Failed(refusal.to_string()))?;
    }
    broker.shutdown().await?;

    let last_indexes = flush_journal(&options).await?;
    let (storage, _) = Storage::open_on(options.disk, &options.data_dir, options.storage)?;
    identity.start_new_cluster().map_err(OpenError::from)?;
    let states = last_indexes.into_iter().map(|(stream, last_index)| {
        let state = cluster::single_member_state(NodeId(node), last_index)?;
        Ok((control_store(stream), state))
    });
    let states: io::Result<Vec<_>> = states.collect();
    let states = states.map_err(|error| ConvertError::Failed(error.to_string()))?;
    let set = Vec::from_iter(states.iter().map(|(store, state)| (*store, 0, &state[..])));
    storage.checkpoints().put(&set)?;
    Ok(storage.shutdown()?)
}

fn has_entries(dir: &Path) -> bool {
    std::fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_some())
}

/// Flushes the whole journal. Returns the last index of each stream that will be replicated.
async fn flush_journal(options: &BrokerOptions) -> Result<Vec<(LogStreamId, u64)>, ConvertError> {
    for _ in 0..FLUSH_PASSES_MAX {
        let broker = Broker::open_without_timers(options.clone()).await?;
        let node = broker.node();
        tokio::select! {
            flushed = replayed_files_flushed(node) => flushed?,
            why = broker.failed() => return Err(ConvertError::Failed(why.to_string())),
        }
        broker.shutdown().await?;
        if node.engine.journal_index.is_empty() {
            return last_indexes(node);
        }
    }
    let why = "the node keeps writing to its journal; start it standalone, let it become idle, and stop it";
    Err(ConvertError::Failed(why.to_owned()))
}

async fn replayed_files_flushed(node: &Node) -> Result<(), ConvertError> {
    while node.context().storage.has_sealed_journal_files() {
        if node.context().storage.is_disk_full() {
            let why =
                "the disk is full; the conversion needs as much free space as the journal takes";
            return Err(ConvertError::Failed(why.to_owned()));
        }
        tokio::time::sleep(FLUSH_POLL).await;
    }
    Ok(())
}

fn last_indexes(node: &Node) -> Result<Vec<(LogStreamId, u64)>, ConvertError> {
    let metadata = node.engine.metadata.checkpoint(&mut Vec::new());
    let metadata = metadata.map(|index| (METADATA_STREAM, index));
    let groups = GroupId::up_to(node.engine.group_count).map(|group| {
        Some((
            stream_of(group),
            node.context().groups.status(group)?.last_index,
        ))
    });
    let indexes: Option<Vec<_>> = groups.chain([metadata]).collect();
    indexes.ok_or_else(|| {
        ConvertError::Failed("failed to read the state of a replica group".to_owned())
    })
}
