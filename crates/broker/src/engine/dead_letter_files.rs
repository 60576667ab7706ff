//! The one writer of the files that hold dead letters without a source queue, on their way to a default
//! dead-letter queue. `session::dead_letter_files` publishes them.
//!
//! A file needs no majority and no target queue, so it can be written while the node stops or is cut
//! off. [`Engine::save_dead_letters`] has the table of what a failed write does. A rollback writes before
//! there is an engine, so its failure fails the start.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use amqp::Properties;
use broker_core::dead_letter::{self, DEFAULT_DEAD_LETTER_QUEUE, DeadLetterWay, Death};
use broker_core::{QueueName, VhostName};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Engine;
use crate::base::data_dir::DataDir;
use crate::base::wait::until;
use crate::base::{clock, offload};
use crate::format::batch::{self, Blob, NewMessage};
use crate::format::dead_letter_file;
use crate::queue::{Queue, QueueDriver};

/// What a file holds.
#[derive(Clone, Copy)]
pub(super) enum FileContent {
    /// Publishes without confirms (`give_up`). Their size counts towards the bound on the files.
    GivenUp { bytes: u64 },
    /// Pending dead letters of a queue whose deletion is not proposed yet (`dead_letter::before_deletion`).
    BeforeDeletion,
    /// Pending dead letters of a deleted queue (`deleted_queue`).
    AfterDeletion,
    /// Unleased messages of a deleted queue (`deleted_queue`).
    Unleased,
}

/// What has become of the messages of a file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SaveOutcome {
    /// Their file is synced.
    Written,
    /// They are given up, and the caller counts them.
    Dropped,
    /// They stay in their queue, which must not be removed.
    Retained,
}

impl Engine {
    /// Writes a file for the virtual host of `queue`, and blocks meanwhile. If that fails:
    ///
    /// | Content | Outcome | Why |
    /// |---|---|---|
    /// | `GivenUp` | Dropped | They have no other place |
    /// | `BeforeDeletion` | Retained | The deletion can still be refused |
    /// | `AfterDeletion`, on a node that was away and has the only copies | Retained, and the node fails | The next start applies the deletion again |
    /// | Any other `AfterDeletion` | Dropped | They died during the deletion, or their loss was accepted |
    /// | `Unleased` | Retained, and the node fails | They are confirmed, and the next start applies the deletion again |
    pub(super) fn save_dead_letters<B: AsRef<[u8]>>(
        &self,
        content: FileContent,
        queue: &Queue,
        blobs: impl Iterator<Item = io::Result<B>>,
    ) -> SaveOutcome {
        let (files, dir) = (&self.dead_letter_files, &self.context.data_dir);
        let (vhost, name) = (&queue.vhost, &queue.name);
        let bytes = match content {
            FileContent::GivenUp { bytes } => bytes,
            _ => 0,
        };
        let written = offload::blocking(|| files.write(dir, vhost, name, bytes, blobs));
        self.context.activity.record();
        let Err(error) = written else {
            return SaveOutcome::Written;
        };
        let has_only_copies = matches!(queue.driver, QueueDriver::Logged(_)) && !self.has_lease();
        match content {
            FileContent::GivenUp { .. } => {
                tracing::error!(%error,
                    "failed to write publishes without confirms that go to {DEFAULT_DEAD_LETTER_QUEUE}; \
                     they are dropped; check the disk and its free space");
                SaveOutcome::Dropped
            }
            FileContent::BeforeDeletion => {
                tracing::warn!(%vhost, queue = %name, %error,
                    "failed to save the dead letters of a queue before its deletion; check the disk \
                     and its free space");
                SaveOutcome::Retained
            }
            FileContent::AfterDeletion if !has_only_copies => {
                tracing::error!(%vhost, queue = %name, %error,
                    "failed to write the dead letters of a deleted queue that go to \
                     {DEFAULT_DEAD_LETTER_QUEUE}; they are dropped; check the disk and its free space");
                SaveOutcome::Dropped
            }
            FileContent::AfterDeletion | FileContent::Unleased => {
                self.context.fail(&format!(
                    "failed to write the messages of the deleted queue '{name}' in vhost '{vhost}' to \
                     {error}; check the disk and its free space, and start the node again"
                ));
                SaveOutcome::Retained
            }
        }
    }
}

/// What a node knows about its files.
#[derive(Default)]
pub(crate) struct DeadLetterFiles {
    /// Whether the data directory may have files that no task has listed yet.
    has_new_files: AtomicBool,
    /// The sizes of the files that were written since the start and still exist, by name.
    sizes: Mutex<BTreeMap<String, u64>>,
    removed: Notify,
    /// Held while a file is written, because all have the same temporary name.
    writing: Mutex<()>,
}

impl DeadLetterFiles {
    /// Looks for the files of an earlier run. The task that publishes them reports a failure.
    pub(super) fn of(dir: &DataDir) -> Self {
        let has_files = |names: Vec<String>| names.iter().any(|it| dead_letter_file::is_name(it));
        Self {
            has_new_files: AtomicBool::new(dir.names().map_or(true, has_files)),
            ..Self::default()
        }
    }

    /// Writes a file durably, and has it published. `bytes` count towards the bound on their size.
    ///
    /// # Errors
    /// The error names the file.
    pub(crate) fn write<B: AsRef<[u8]>>(
        &self,
        dir: &DataDir,
        vhost: &VhostName,
        queue: &QueueName,
        bytes: u64,
        blobs: impl Iterator<Item = io::Result<B>>,
    ) -> io::Result<()> {
        let _writing = self.writing.lock();
        let name = dead_letter_file::new_name(clock::now());
        self.sizes.lock().insert(name.clone(), bytes);
        let written = dir.write_with(&name, |out| {
            dead_letter_file::write_file(out, vhost, queue, blobs)
        });
        self.has_new_files.store(true, Ordering::Release);
        written.map_err(|error| {
            self.remove(&name);
            // The disk may be full. The next write replaces the file if this fails too.
            let _ = dir.remove(dead_letter_file::TEMPORARY_NAME);
            let path = dir.join(&name);
            io::Error::new(error.kind(), format!("{}: {error}", path.display()))
        })
    }

    /// Returns whether the data directory must be listed, which the caller then does.
    pub(crate) fn take_announcement(&self) -> bool {
        self.has_new_files.swap(false, Ordering::AcqRel)
    }

    /// Records that a file no longer waits to be published.
    pub(crate) fn remove(&self, name: &str) {
        self.sizes.lock().remove(name);
        self.removed.notify_waiters();
    }

    pub(super) fn bytes(&self) -> u64 {
        self.sizes.lock().values().sum()
    }

    /// Waits until the files that were written since the start are published.
    pub(crate) async fn wait_until_published(&self) {
        until(&self.removed, || self.sizes.lock().is_empty()).await;
    }
}

/// Returns the blob of the message's dead letter. Headers that cannot be decoded stay as they are.
pub(crate) fn encode_dead_letter(
    way: DeadLetterWay,
    queue: &QueueName,
    blob: &Blob<'_>,
    reason: &'static str,
) -> Vec<u8> {
    let death = Death {
        queue: queue.as_str(),
        reason,
        at: clock::wall(),
        exchange: blob.exchange,
        routing_key: &blob.routing_key.bytes(),
        include_cc: !blob.keys_replaced,
        history: None,
    };
    let original = Properties::trusted(blob.properties);
    let mut properties = dead_letter::record_death(original, blob.dead_lettered, &death).ok();
    if way == DeadLetterWay::KeepWhileRoom {
        properties =
            properties.and_then(|it| dead_letter::mark_giving_way(Properties::trusted(&it)));
    }
    let message = NewMessage {
        properties: properties.as_deref().unwrap_or(blob.properties),
        dead_lettered: true,
        ..blob.as_new_message()
    };
    let mut encoded = Vec::new();
    batch::put_blob(&mut encoded, &message);
    encoded
}
