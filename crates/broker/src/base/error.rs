//! The errors that prevent a node from starting.

use std::path::PathBuf;

use cluster::FatalError;
use storage::{Loss, StorageError};

/// Returns the reason why a node stops that runs fewer groups than its cluster uses.
pub(crate) fn too_few_groups(configured: u32, needed: u32) -> FatalError {
    FatalError::GroupsDiffer(format!(
        "it is {configured} on this node, but the cluster uses at least {needed} \
         replica groups; set it to the highest value that any node has"
    ))
}

/// An error during start-up. The node serves no clients.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The data directory could not be created.
    #[error("cannot create the data directory {}: {source}", path.display())]
    CreateDataDir {
        /// The directory.
        path: PathBuf,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// The stored metadata cannot be read.
    #[error("the stored metadata cannot be read: {0}")]
    Metadata(Box<dyn std::error::Error + Send + Sync>),
    /// The stored metadata was written by another release.
    #[error("the stored metadata has format {found}, this release reads format 1")]
    MetadataFormat {
        /// The format version that was found.
        found: u32,
    },
    /// A stored batch or checkpoint cannot be read.
    #[error("the stored state of {what} cannot be read")]
    Unreadable {
        /// A description of the unreadable state.
        what: String,
    },
    /// The metadata is older than the stored messages. Continuing would delete them.
    #[error(
        "found messages of queue number {queue}, which is not in the stored metadata: the file \
         `checkpoints` does not match the other data files"
    )]
    OldMetadata {
        /// The queue's number.
        queue: u64,
    },
    /// Data files were deleted, truncated or replaced by older copies.
    #[error("stored data is lost: {}", files.join("; "))]
    Lost {
        /// One sentence for each of the first files, with the queues that it affects.
        files: Vec<String>,
    },
    /// `quorum.groups` was decreased, so stored queues or logs belong to groups that would not exist.
    #[error(
        "`quorum.groups` is {configured}, but the stored data is spread over at least {needed} \
         groups; it can be increased but not decreased: set it to {needed} or more"
    )]
    FewerGroups {
        /// The configured number of groups.
        configured: u32,
        /// The number of groups that the stored data needs.
        needed: u32,
    },
    /// The log of a replica group is inconsistent.
    #[error(transparent)]
    Log(#[from] cluster::LogError),
    /// A replica group failed to start.
    #[error("failed to start the replica group of journal stream {stream}: {why}")]
    Group {
        /// The group's stream in the journal.
        stream: u32,
        /// The cause.
        why: String,
    },
    /// The data directory belongs to a cluster member, but the node is configured as standalone.
    #[error(
        "the data directory belongs to a node of a cluster, but `cluster.nodes` is not set; restore \
        its previous value"
    )]
    Clustered,
    /// The node is configured as a cluster member, but the data directory is a standalone node's.
    #[error("the data directory belongs to a standalone node, but `cluster.nodes` is set")]
    NotClustered,
    /// The data directory belongs to another node of the cluster.
    #[error(
        "the data directory belongs to node {stored} of its cluster, but `cluster.node` is {configured}"
    )]
    OtherNode {
        /// The number in the data directory.
        stored: u64,
        /// The number in the configuration.
        configured: u64,
    },
    /// `sluicemq restore` failed or was interrupted.
    #[error("the restore of a backup into the data directory has not finished")]
    UnfinishedRestore,
    /// The cluster id cannot be stored.
    #[error(transparent)]
    Identity(#[from] cluster::IdentityError),
    /// The node failed while it waited for its cluster.
    #[error("{0}")]
    Failed(FatalError),
    /// A thread could not be started.
    #[error("cannot start a thread: {0}")]
    Thread(std::io::Error),
    /// The storage engine refused the data directory or failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// The kind and the details of an error about data files. Unlike the error, it can be compared.
#[derive(PartialEq, Eq)]
pub(crate) enum DamageKey {
    OldMetadata(u64),
    DescribedLosses(Vec<String>),
    Losses(Vec<Loss>),
    Missing(PathBuf),
    Corrupt(PathBuf, u64),
    Io(PathBuf, std::io::ErrorKind),
}

impl OpenError {
    /// Returns whether data files are lost or damaged.
    pub(crate) fn is_lost_data(&self) -> bool {
        match self {
            Self::Storage(error) => error.is_lost_data() || error.is_not_found(),
            other => matches!(other, Self::Lost { .. } | Self::OldMetadata { .. }),
        }
    }

    /// Returns a key that is equal for two errors about the same damage. Every error that passes
    /// `is_lost_data` has one.
    pub(crate) fn damage_key(&self) -> Option<DamageKey> {
        Some(match self {
            Self::OldMetadata { queue } => DamageKey::OldMetadata(*queue),
            Self::Lost { files } => DamageKey::DescribedLosses(files.clone()),
            Self::Storage(StorageError::Lost(losses)) => DamageKey::Losses(losses.clone()),
            Self::Storage(StorageError::Missing { path }) => DamageKey::Missing(path.clone()),
            Self::Storage(StorageError::Corrupt { path, offset, .. }) => {
                DamageKey::Corrupt(path.clone(), *offset)
            }
            Self::Storage(StorageError::Io { path, source, .. }) => {
                DamageKey::Io(path.clone(), source.kind())
            }
            _ => return None,
        })
    }

    pub(crate) fn metadata(error: serde_json::Error) -> Self {
        Self::Metadata(Box::new(error))
    }
}
