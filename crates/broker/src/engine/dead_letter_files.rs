//! The files that hold dead letters without a source queue, on their way to a default dead-letter
//! queue. `give_up`, `unleased`, a deletion and a rollback write them, and `session::dead_letter_files` publishes them.
//!
//! A file needs no majority and no target queue, so it can be written while the node stops or is cut
//! off.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use amqp::Properties;
use broker_core::dead_letter::{self, DeadLetterWay, Death};
use broker_core::{QueueName, VhostName};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::base::clock;
use crate::base::data_dir::DataDir;
use crate::base::wait::until;
use crate::format::batch::{self, Blob, NewMessage};
use crate::format::dead_letter_file::{self, DeadLetterWriter};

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
    pub(super) fn write(
        &self,
        dir: &DataDir,
        vhost: &VhostName,
        queue: &QueueName,
        bytes: u64,
        fill: impl FnOnce(&mut DeadLetterWriter<'_>) -> io::Result<()>,
    ) -> io::Result<()> {
        let _writing = self.writing.lock();
        let name = dead_letter_file::new_name(clock::now());
        self.sizes.lock().insert(name.clone(), bytes);
        let written = dir.write_with(&name, |out| {
            dead_letter_file::write_file(out, vhost, queue, fill)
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

/// Replaces `out` with the blob of the message's dead letter. Headers that cannot be decoded stay as
/// they are.
pub(crate) fn encode_dead_letter(
    queue: &QueueName,
    blob: &Blob<'_>,
    reason: &'static str,
    out: &mut Vec<u8>,
) {
    encode_dead_letter_for(DeadLetterWay::Keep, queue, blob, reason, out);
}

/// Like [`encode_dead_letter`], for one that may give way.
pub(super) fn encode_dead_letter_for(
    way: DeadLetterWay,
    queue: &QueueName,
    blob: &Blob<'_>,
    reason: &'static str,
    out: &mut Vec<u8>,
) {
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
    out.clear();
    batch::put_blob(out, &message);
}
