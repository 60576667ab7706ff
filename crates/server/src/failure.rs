//! The errors that end the program, with their messages for the operator and their exit codes.
//!
//! Each message says what failed, why, and what to do next.

use std::io;
use std::path::{Path, PathBuf};

use auth::FirstUserError;
use broker::{FatalError, OpenError, StorageError};
use broker_core::Refusal;
use settings::SettingsError;
use tls::TlsError;

use crate::boot_definitions::DefinitionsError;
use crate::listen::ListenError;
use crate::logging::LevelError;

// The exit codes follow BSD's sysexits, as rabbitmqctl's do.
/// The command line is invalid.
pub(crate) const EXIT_USAGE: u8 = 64;
/// A required resource is missing or in use.
const EXIT_UNAVAILABLE: u8 = 69;
/// An internal error occurred, or the stored data is damaged.
const EXIT_SOFTWARE: u8 = 70;
/// The shutdown did not finish.
const EXIT_TRY_AGAIN: u8 = 75;
/// The configuration is invalid.
const EXIT_CONFIG: u8 = 78;

/// Why the process exits unsuccessfully.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// The configuration is invalid.
    #[error("invalid configuration\n{0}")]
    Settings(#[from] SettingsError),
    /// RabbitMQ's configuration has settings that the broker can neither apply nor ignore.
    #[error("the configuration has unsupported settings that cannot be ignored\n{}", .0.join("\n"))]
    UnsupportedSecurity(Vec<String>),
    /// The policy files are invalid.
    #[error("invalid policy files\n{0}")]
    Policies(SettingsError),
    /// The file of shovels or of federation upstreams is invalid.
    #[error("invalid file of shovels or federation upstreams\n{0}")]
    LinkFile(SettingsError),
    /// The definitions cannot be imported.
    #[error("failed to import definitions\n{0}")]
    Definitions(#[from] DefinitionsError),
    /// `explain` was given an unknown key.
    #[error("unknown configuration key `{key}`{}", nearest.as_ref().map(|near| format!("; did you mean `{near}`?")).unwrap_or_default())]
    NoSuchKey {
        /// The key.
        key: String,
        /// The most similar existing key.
        nearest: Option<String>,
    },
    /// The manual pages cannot be written.
    #[error("cannot write manual pages to {}: {error}; specify a writable directory", dir.display())]
    ManPages {
        /// The directory.
        dir: PathBuf,
        /// What the system reported.
        error: io::Error,
    },
    /// The audit file cannot be opened.
    #[error("`audit.file`: cannot write to {}: {error}; specify a writable file", path.display())]
    AuditFile {
        /// The file.
        path: PathBuf,
        /// What the system reported.
        error: io::Error,
    },
    /// The TLS configuration cannot be loaded.
    #[error("section `tls`: {0}")]
    Tls(#[from] TlsError),
    /// An authentication back end cannot be created.
    #[error("section `auth_{backend}`: {why}")]
    AuthBackend {
        /// The back end's name.
        backend: String,
        /// What is wrong.
        why: String,
    },
    /// The environment specifies an invalid first user.
    #[error("{0}")]
    FirstUser(#[from] FirstUserError),
    /// Logging cannot be initialized.
    #[error("{0}")]
    LogLevel(#[from] LevelError),
    /// The runtime's threads cannot be started.
    #[error("cannot start threads: {0}; check this user's process limit (ulimit -u)")]
    Runtime(io::Error),
    /// `--forget-others` was given on a standalone node.
    #[error(
        "--forget-others applies only to a cluster node, but `cluster.nodes` is empty; start \
         without this option"
    )]
    NoCluster,
    /// `convert-to-cluster` was run without cluster settings.
    #[error(
        "convert-to-cluster needs the cluster settings; set `cluster.node`, `cluster.nodes` and \
         `cluster.secret` first"
    )]
    ConvertWithoutCluster,
    /// The conversion did not finish.
    #[error("{} was not converted: {why}", data_dir.display())]
    Convert {
        /// The directory.
        data_dir: PathBuf,
        /// What went wrong.
        why: broker::ConvertError,
    },
    /// The backup cannot be opened.
    #[error("cannot read {}: {error}; specify an archive of `sluicectl backup`", path.display())]
    BackupUnreadable {
        /// The archive.
        path: PathBuf,
        /// What the system reported.
        error: io::Error,
    },
    /// The restore did not finish.
    #[error("{} was not restored: {why}", data_dir.display())]
    Restore {
        /// The directory.
        data_dir: PathBuf,
        /// What went wrong.
        why: broker::RestoreError,
    },
    /// The signal handlers cannot be installed.
    #[error("cannot install signal handlers: {0}")]
    Signals(io::Error),
    /// The data directory cannot be opened.
    #[error("`node.data_dir`: {why}; {}", next_step(why, data_dir, *is_clustered))]
    Open {
        /// The directory.
        data_dir: PathBuf,
        /// Whether the node is configured as a member of a cluster.
        is_clustered: bool,
        /// What is wrong.
        why: OpenError,
    },
    /// The broker refused the configured defaults, or the first user and vhost.
    #[error("failed to apply the configuration: {0}")]
    Prepare(Refusal),
    /// A listener cannot be opened.
    #[error("{0}")]
    Listen(#[from] ListenError),
    /// A listener stopped unexpectedly.
    #[error("listener `{key}` stopped unexpectedly: {why}")]
    ListenerStopped {
        /// The listener's configuration key.
        key: &'static str,
        /// What happened.
        why: String,
    },
    /// The storage failed while the broker ran.
    #[error(
        "the storage failed: {0}; the broker stopped to avoid confirming messages that it cannot \
         store. Repair the disk and restart the broker, which recovers all confirmed messages. A \
         cluster member fetches damaged data from the other nodes; a standalone node with a damaged \
         file needs `sluicemq accept-loss` first"
    )]
    Storage(String),
    /// The cluster's leader lacks entries of this node, and the program could not restart itself.
    #[error(
        "{0}. Another node was restored from an older copy, or its last write was damaged. Start this \
         node again; it then saves the messages that the others lack, and follows them"
    )]
    Diverged(String),
    /// The node runs fewer replica groups than its cluster.
    #[error("{0}, then start this node again")]
    GroupsDiffer(String),
    /// The final writes during shutdown failed.
    #[error("failed to close the storage cleanly: {0}")]
    Close(OpenError),
    /// The shutdown exceeded `shutdown.drain_timeout`.
    #[error(
        "shutdown did not finish within `shutdown.drain_timeout`; all confirmed messages are \
         stored"
    )]
    ShutdownTimedOut,
    /// A second signal arrived during the shutdown.
    #[error("shutdown was interrupted by a second signal; all confirmed messages are stored")]
    ShutdownInterrupted,
}

impl Failure {
    /// Classifies the reason that a failed broker reports.
    pub(crate) fn of_broker(error: FatalError) -> Self {
        match error {
            FatalError::Diverged { .. } => Self::Diverged(error.to_string()),
            FatalError::GroupsDiffer(_) => Self::GroupsDiffer(error.to_string()),
            FatalError::Other(why) => Self::Storage(why),
        }
    }

    /// Returns the process's exit code.
    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            Self::NoSuchKey { .. } => EXIT_USAGE,
            Self::Settings(_)
            | Self::UnsupportedSecurity(_)
            | Self::Policies(_)
            | Self::LinkFile(_)
            | Self::Definitions(_)
            | Self::Tls(_)
            | Self::AuthBackend { .. }
            | Self::FirstUser(_)
            | Self::GroupsDiffer(_)
            | Self::LogLevel(_) => EXIT_CONFIG,
            Self::Open { why, .. } => match why {
                OpenError::CreateDataDir { .. } | OpenError::Storage(_) => EXIT_UNAVAILABLE,
                _ => EXIT_SOFTWARE,
            },
            Self::Runtime(_) | Self::Signals(_) | Self::Listen(_) | Self::ManPages { .. } => {
                EXIT_UNAVAILABLE
            }
            Self::Prepare(_)
            | Self::ListenerStopped { .. }
            | Self::Storage(_)
            | Self::Diverged(_)
            | Self::Close(_) => EXIT_SOFTWARE,
            Self::NoCluster | Self::ConvertWithoutCluster => EXIT_USAGE,
            Self::Convert { .. } | Self::BackupUnreadable { .. } | Self::Restore { .. } => {
                EXIT_UNAVAILABLE
            }
            Self::AuditFile { .. } => EXIT_UNAVAILABLE,
            Self::ShutdownTimedOut | Self::ShutdownInterrupted => EXIT_TRY_AGAIN,
        }
    }
}

fn next_step(why: &OpenError, data_dir: &Path, is_clustered: bool) -> String {
    let directory = data_dir.display();
    match why {
        OpenError::CreateDataDir { source, .. } => io_step(source),
        OpenError::Storage(storage) => storage_step(storage, data_dir, is_clustered),
        OpenError::Lost { .. } => loss_step(data_dir, is_clustered),
        OpenError::OtherNode { stored, .. } => format!(
            "nothing was changed; give this node its own data directory, or set `cluster.node` to {stored}"
        ),
        OpenError::Identity(_) => {
            format!("check that {directory} is writable and its disk is not full")
        }
        OpenError::UnfinishedRestore => "run `sluicemq restore` again".to_owned(),
        OpenError::FewerGroups { .. } => "then restart the node".to_owned(),
        OpenError::Thread(_) => "check this user's process limit (ulimit -u)".to_owned(),
        OpenError::MetadataFormat { .. } => {
            format!("run the release that wrote {directory}, or choose another directory")
        }
        OpenError::Clustered => {
            "or start a standalone node in another directory with --data-dir DIR".to_owned()
        }
        OpenError::NotClustered => "to make it the first node of a new cluster, run `sluicemq convert-to-cluster` with the same options; to join an existing cluster, start with an empty directory".to_owned(),
        OpenError::Group { .. } | OpenError::Failed(_) => format!(
            "see the earlier errors in this node's log; if a file is damaged, run `sluicemq accept-loss {directory}`"
        ),
        OpenError::Metadata(_)
        | OpenError::Unreadable { .. }
        | OpenError::OldMetadata { .. }
        | OpenError::Log(_) => damage_step(data_dir, is_clustered),
    }
}

/// Returns the advice for files that were deleted, truncated or replaced by older copies.
fn loss_step(data_dir: &Path, is_clustered: bool) -> String {
    if is_clustered {
        return damage_step(data_dir, true);
    }
    let dir = data_dir.display();
    format!(
        "nothing was changed; put the current files back, or list the remaining messages with \
         `sluicemq check-data {dir}` and accept the loss of the others with `sluicemq accept-loss \
         {dir}`"
    )
}

/// Returns the advice for stored data that cannot be read. A cluster member must not be restored
/// from a copy: it would forget entries that it acknowledged, and its vote could then make the
/// others drop confirmed messages.
fn damage_step(data_dir: &Path, is_clustered: bool) -> String {
    let directory = data_dir.display();
    if is_clustered {
        return format!(
            "nothing was changed; never restore a member of a cluster from a copy of its files. Run \
             `sluicemq accept-loss {directory}`, which keeps what is readable of its classic queues and \
             sets the old files aside, then start it while the other nodes run: it fetches \
             definitions and quorum queues from them before it votes"
        );
    }
    restore_step(data_dir)
}

/// Returns the advice for a standalone directory that cannot be repaired.
pub(crate) fn restore_step(data_dir: &Path) -> String {
    let directory = data_dir.display();
    format!(
        "nothing was changed; move {directory} aside and run `sluicemq restore` with a backup, or save the \
         readable messages with `sluicemq check-data {directory} --salvage NEW-DIR` and start in another directory with \
         --data-dir DIR"
    )
}

fn storage_step(why: &StorageError, data_dir: &Path, is_clustered: bool) -> String {
    match why {
        StorageError::Locked { .. } => {
            "stop the other broker, or give this one its own directory with --data-dir DIR"
                .to_owned()
        }
        StorageError::Io { source, .. } => io_step(source),
        StorageError::NewerFormat { .. } => {
            "run the newer release, or choose another directory with --data-dir DIR".to_owned()
        }
        StorageError::OptionOutOfBounds { .. } => {
            "correct the `storage` section of the configuration".to_owned()
        }
        StorageError::Corrupt { .. } if !is_clustered => format!(
            "nothing was changed; run `sluicemq accept-loss {}`, which keeps what is readable and \
             names the rest, or restore a backup",
            data_dir.display()
        ),
        StorageError::Lost(_) => loss_step(data_dir, is_clustered),
        _ => damage_step(data_dir, is_clustered),
    }
}

fn io_step(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
            "give this user write access, or choose another directory with --data-dir DIR"
        }
        io::ErrorKind::NotADirectory | io::ErrorKind::AlreadyExists => {
            "the path or one of its parents is a file; choose another directory with --data-dir \
             DIR"
        }
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => "free some disk space",
        _ => "check the disk, or choose another directory with --data-dir DIR",
    }
    .to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(why: impl Into<OpenError>) -> Failure {
        Failure::Open {
            data_dir: "data".into(),
            is_clustered: false,
            why: why.into(),
        }
    }

    fn io(kind: io::ErrorKind) -> StorageError {
        StorageError::Io {
            doing: broker::IoOperation::Other("write"),
            path: "data/lock".into(),
            source: kind.into(),
        }
    }

    #[track_caller]
    fn check(failure: Failure, exit_code: u8, expected: &str) {
        assert_eq!(failure.to_string(), expected);
        assert_eq!(failure.exit_code(), exit_code);
    }

    #[test]
    fn data_directory_in_use_has_a_next_step() {
        check(
            open(StorageError::Locked {
                dir: "data".into(),
                lock: "data/lock".into(),
            }),
            69,
            "`node.data_dir`: data directory data is in use by another process (lock file \
             data/lock); stop the other broker, or give this one its own directory with \
             --data-dir DIR",
        );
    }

    #[test]
    fn data_directory_without_permission_has_a_next_step() {
        check(
            open(io(io::ErrorKind::PermissionDenied)),
            69,
            "`node.data_dir`: cannot write data/lock: permission denied; give this user write \
             access, or choose another directory with --data-dir DIR",
        );
    }

    #[test]
    fn a_full_disk_asks_for_free_space() {
        check(
            open(io(io::ErrorKind::StorageFull)),
            69,
            "`node.data_dir`: cannot write data/lock: no storage space; free some disk space",
        );
    }

    #[test]
    fn damage_is_reported_with_its_position_and_nothing_is_deleted() {
        let damaged = StorageError::Corrupt {
            path: "data/journal/1".into(),
            offset: 512,
            what: "invalid record",
        };
        check(
            open(damaged),
            69,
            "`node.data_dir`: data/journal/1 is damaged at offset 512: invalid record; nothing was \
             changed; run `sluicemq accept-loss data`, which keeps what is readable and names the \
             rest, or restore a backup",
        );
    }

    fn lost() -> OpenError {
        OpenError::Lost {
            files: vec!["data/a is missing".to_owned()],
        }
    }

    #[test]
    fn a_standalone_node_suggests_accept_loss() {
        check(
            open(lost()),
            70,
            "`node.data_dir`: stored data is lost: data/a is missing; nothing was changed; put \
             the current files back, or list the remaining messages with `sluicemq check-data \
             data` and accept the loss of the others with `sluicemq accept-loss data`",
        );
    }

    #[test]
    fn a_damaged_cluster_member_is_advised_to_refetch_and_not_to_restore_a_copy() {
        let missing = OpenError::Storage(StorageError::Missing {
            path: "data/checkpoints".into(),
        });
        for why in [lost(), missing, OpenError::OldMetadata { queue: 1 }] {
            let failure = Failure::Open {
                data_dir: "data".into(),
                is_clustered: true,
                why,
            };
            let text = failure.to_string();
            assert!(text.contains("never restore a member"), "{text}");
            assert!(text.contains("`sluicemq accept-loss data`"), "{text}");
        }
    }

    #[test]
    fn data_directory_of_another_release_has_a_next_step() {
        check(
            open(OpenError::MetadataFormat { found: 9 }),
            70,
            "`node.data_dir`: the stored metadata has format 9, this release reads format 1; run \
             the release that wrote data, or choose another directory",
        );
    }

    #[test]
    fn an_interrupted_shutdown_reports_that_nothing_confirmed_is_lost() {
        for failure in [Failure::ShutdownTimedOut, Failure::ShutdownInterrupted] {
            assert!(
                failure
                    .to_string()
                    .ends_with("all confirmed messages are stored"),
                "{failure}"
            );
            assert_eq!(failure.exit_code(), 75);
        }
    }
}
