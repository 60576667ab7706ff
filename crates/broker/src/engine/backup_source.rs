//! One node's part in a backup: a thread that captures the node's files and reads them on request.
//!
//! The coordinator sends [`BackupStep`]s to [`BackupSource::run`]: `Pause`, `Resume`, and then
//! `Read` until the last chunk. `admin::backup` explains why the result is consistent across nodes.
//! Every wait has a timeout, so a coordinator that disappears cannot keep the journal paused or the
//! files pinned.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use bytes::Bytes;
use cluster::NodeId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use storage::{BackupFile, StorageError};
use tokio::sync::oneshot;

use super::Engine;
use crate::base::clock_file;
use crate::base::data_dir::{CLOCK, DISPUTES, IDENTITY, PEERS, RESTORED};
use crate::format::{backup_archive, dead_letter_file};

/// The longest time that the journal stays paused, as it does while another node is slow to answer.
const PAUSE_MAX: Duration = Duration::from_millis(2_500);
/// How often a paused node checks that the other nodes still respond.
const PEER_POLL: Duration = Duration::from_millis(50);
/// The longest time between two steps while the files are read.
pub(crate) const IDLE_MAX: Duration = Duration::from_secs(60);
/// The reply to `Pause` while confirmed messages are only in a file that a backup does not include.
const HAS_DEAD_LETTER_FILE: &str = "it is still moving messages to the default \
    dead-letter queue; try again shortly, and read its log if this lasts";
const CHUNK_BYTES: usize = 1 << 20;

/// A request from the backup's coordinator to a node. Part of the link protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum BackupStep {
    /// Pause the journal and capture the files.
    Pause,
    /// Resume the journal. The reply is the total size of the node's tar entries.
    Resume,
    /// Reply with the next chunk of the node's tar entries, or with `Done` after the last.
    Read,
    KeepAlive,
    Cancel,
}

/// The result of a [`BackupStep`]. Part of the link protocol.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum BackupReply {
    Done,
    Size(u64),
    Chunk(Bytes),
}

/// Why a step of a backup failed on one node. Nodes send it to each other as its text.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum BackupStepError {
    /// The queues are not loaded yet. The storage does not know where a segment ends until it has
    /// been indexed. This text is part of the link protocol.
    #[error("it is still indexing its queues after a start; try again shortly")]
    StillIndexing,
    /// The node takes part in one backup at a time. This text is part of the link protocol.
    #[error("another backup is running; wait until it ends")]
    AlreadyRunning,
    /// The node sent no reply.
    #[error("it did not answer; check that it runs, and try again")]
    NoAnswer,
    /// Any other cause, and what to do next.
    #[error("{0}")]
    Other(String),
}

impl BackupStepError {
    /// Decodes the error in another node's reply.
    pub(crate) fn from_peer(text: String) -> Self {
        let mut kinds = [Self::StillIndexing, Self::AlreadyRunning].into_iter();
        kinds
            .find(|kind| kind.to_string() == text)
            .unwrap_or(Self::Other(text))
    }
}

type ReplyTo = oneshot::Sender<Result<BackupReply, BackupStepError>>;
type BackupRequest = (BackupStep, ReplyTo);

/// The backup that this node is taking part in, if any.
#[derive(Default)]
pub(crate) struct BackupSource(Mutex<Option<RunningBackup>>);

struct RunningBackup {
    id: u64,
    coordinator: NodeId,
    requests: mpsc::Sender<BackupRequest>,
}

impl BackupSource {
    /// Runs one step of the backup with this id.
    pub(crate) async fn run(
        &self,
        engine: &Arc<Engine>,
        coordinator: NodeId,
        id: u64,
        step: BackupStep,
    ) -> Result<BackupReply, BackupStepError> {
        const ABANDONED: &str = "the node waited too long for the next request and gave up; \
                                 run the backup again";
        let (reply_to, reply) = oneshot::channel();
        if step == BackupStep::Pause {
            self.begin(engine, coordinator, id, reply_to)?;
        } else if let Some(running) = self.0.lock().as_ref().filter(|own| own.id == id) {
            // If the thread has ended, `reply_to` is dropped and the await below fails.
            let _ = running.requests.send((step, reply_to));
        } else {
            return Err(BackupStepError::Other(ABANDONED.to_owned()));
        }
        reply
            .await
            .unwrap_or_else(|_| Err(BackupStepError::Other(ABANDONED.to_owned())))
    }

    /// Cancels the running backup if that node coordinates it.
    pub(crate) fn cancel_if_coordinated_by(&self, coordinator: NodeId) {
        if let Some(running) = &*self.0.lock()
            && running.coordinator == coordinator
        {
            // The thread may have ended already.
            let _ = running
                .requests
                .send((BackupStep::Cancel, oneshot::channel().0));
        }
    }

    fn begin(
        &self,
        engine: &Arc<Engine>,
        coordinator: NodeId,
        id: u64,
        paused: ReplyTo,
    ) -> Result<(), BackupStepError> {
        let mut current = self.0.lock();
        if current.is_some() {
            return Err(BackupStepError::AlreadyRunning);
        }
        let (sender, requests) = mpsc::channel();
        let engine = Arc::clone(engine);
        let thread = std::thread::Builder::new().name("backup".to_owned());
        let spawned = thread.spawn(move || {
            let last_reply = serve(&engine, paused, &requests);
            // Cleared before the last reply is sent, so that the next backup can start at once.
            engine.backup.0.lock().take();
            if let Some((reply_to, reply)) = last_reply {
                let _ = reply_to.send(reply);
            }
        });
        spawned
            .map_err(|error| BackupStepError::Other(format!("cannot start a thread: {error}")))?;
        *current = Some(RunningBackup {
            id,
            coordinator,
            requests: sender,
        });
        Ok(())
    }
}

/// Waits for the request that ends the pause. Gives up if another node falls silent, because the
/// election that follows must write to the journal.
fn next_while_paused(
    engine: &Engine,
    requests: &mpsc::Receiver<BackupRequest>,
) -> Option<BackupRequest> {
    let responsive = || engine.cluster().map(|cluster| cluster.responsive_peers());
    let (deadline, peers) = (Instant::now() + PAUSE_MAX, responsive().unwrap_or_default());
    loop {
        match requests.recv_timeout(PEER_POLL) {
            Err(mpsc::RecvTimeoutError::Timeout) => {}
            received => return received.ok(),
        }
        let now = responsive().unwrap_or_default();
        if Instant::now() >= deadline || peers.iter().any(|peer| !now.contains(peer)) {
            return None;
        }
    }
}

/// Serves one backup and returns its last reply, which the caller sends. Failing to send a reply is
/// not an error: the coordinator has given up, and this thread will time out too.
fn serve(
    engine: &Engine,
    paused: ReplyTo,
    requests: &mpsc::Receiver<BackupRequest>,
) -> Option<(ReplyTo, Result<BackupReply, BackupStepError>)> {
    if !engine.context.preload.is_finished() {
        return Some((paused, Err(BackupStepError::StillIndexing)));
    }
    let (mut paused, mut next, mut is_incomplete) = (Some(paused), None, false);
    let image = engine.context.storage.capture_backup(|| {
        // A file that is gone by now was confirmed by nodes that had not paused yet.
        let names = engine.context.data_dir.names().unwrap_or_default();
        is_incomplete = names.iter().any(|name| dead_letter_file::is_name(name));
        if is_incomplete {
            return;
        }
        if let Some(paused) = paused.take() {
            let _ = paused.send(Ok(BackupReply::Done));
        }
        next = next_while_paused(engine, requests);
    });
    if is_incomplete {
        return Some((
            paused?,
            Err(BackupStepError::Other(HAS_DEAD_LETTER_FILE.to_owned())),
        ));
    }
    let resumed = match next {
        Some((BackupStep::Resume, reply_to)) => reply_to,
        Some((_, reply_to)) => return Some((reply_to, Ok(BackupReply::Done))),
        None => {
            return paused.zip(
                image
                    .err()
                    .map(|error| Err(BackupStepError::Other(error.to_string()))),
            );
        }
    };
    let mut entries = match image.and_then(|image| TarStream::new(engine, image)) {
        Ok(entries) => entries,
        Err(error) => return Some((resumed, Err(report(engine, &error)))),
    };
    let bytes = entries.total_bytes();
    tracing::info!(bytes, "captured this node's files for a backup");
    let _ = resumed.send(Ok(BackupReply::Size(bytes)));
    loop {
        let (step, reply_to) = requests.recv_timeout(IDLE_MAX).ok()?;
        let reply = match step {
            BackupStep::KeepAlive => BackupReply::Done,
            BackupStep::Read => match entries.next_chunk() {
                Ok(chunk) if !chunk.is_empty() => BackupReply::Chunk(chunk.into()),
                Ok(_) => return Some((reply_to, Ok(BackupReply::Done))),
                Err(error) => return Some((reply_to, Err(report(engine, &error)))),
            },
            BackupStep::Pause | BackupStep::Resume | BackupStep::Cancel => {
                return Some((reply_to, Ok(BackupReply::Done)));
            }
        };
        let _ = reply_to.send(Ok(reply));
    }
}

/// Starts the repair of a damaged file, and returns the error with the next step.
fn report(engine: &Engine, error: &StorageError) -> BackupStepError {
    engine.context.storage.report_damage(error);
    let step = if error.damaged_path().is_some() {
        "the node has started a repair. If `sluicectl scrub status` keeps listing the file, stop the \
         node, run `sluicemq accept-loss` on its data directory and start it"
    } else {
        "check the node's disk"
    };
    BackupStepError::Other(format!("{error}; {step}. Then run the backup again"))
}

/// Encodes a node's files as a stream of tar entries.
struct TarStream {
    directory: String,
    files: VecDeque<BackupFile>,
    /// The number of bytes read from the first file, or `None` before its header is written.
    offset: Option<u64>,
}

impl TarStream {
    fn new(engine: &Engine, mut image: storage::BackupImage) -> Result<Self, StorageError> {
        let time = clock_file::contents().map_err(|source| StorageError::Io {
            doing: storage::IoOperation::Read,
            path: engine.context.data_dir.join(CLOCK),
            source,
        })?;
        let mut files = VecDeque::from([BackupFile::in_memory(CLOCK, time)]);
        if engine.context.is_clustered() {
            // The marker is part of the archive, so that a member is safe even if the archive is
            // unpacked by hand.
            files.push_back(BackupFile::in_memory(RESTORED, Vec::new()));
            for name in [IDENTITY, PEERS, DISPUTES] {
                let path = engine.context.data_dir.join(name);
                match engine.context.data_dir.read_remembered(name) {
                    Ok(content) => files.push_back(BackupFile::in_memory(name, content)),
                    Err(error) if error.kind() == ErrorKind::NotFound && name != IDENTITY => {}
                    Err(source) => {
                        return Err(StorageError::Io {
                            doing: storage::IoOperation::Read,
                            path,
                            source,
                        });
                    }
                }
            }
        }
        files.extend(std::iter::from_fn(|| image.take_next()));
        Ok(Self {
            directory: backup_archive::directory_of(engine.node_id().0),
            files,
            offset: None,
        })
    }

    fn total_bytes(&self) -> u64 {
        let files = self.files.iter();
        files
            .map(|file| backup_archive::entry_bytes(file.bytes()))
            .sum()
    }

    /// Returns the next chunk, which is empty after the last file.
    fn next_chunk(&mut self) -> Result<Vec<u8>, StorageError> {
        let mut chunk = Vec::new();
        while let Some(file) = self.files.front_mut().filter(|_| chunk.len() < CHUNK_BYTES) {
            let header = backup_archive::header(
                &format!("{}/{}", self.directory, file.name()),
                file.bytes(),
            );
            let padding =
                backup_archive::entry_bytes(file.bytes()) - header.len() as u64 - file.bytes();
            let offset = self.offset.unwrap_or_else(|| {
                chunk.extend_from_slice(&header);
                0
            });
            let start = chunk.len();
            let capacity = CHUNK_BYTES.saturating_sub(start) as u64;
            let bytes = (file.bytes() - offset).min(capacity);
            chunk.resize(start + bytes as usize, 0);
            file.read_next(chunk.split_at_mut(start).1)?;
            self.offset = Some(offset + bytes).filter(|end| *end < file.bytes());
            if self.offset.is_none() {
                chunk.resize(chunk.len() + padding as usize, 0);
                self.files.pop_front();
            }
        }
        Ok(chunk)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indexing_reply_of_release_0_3_0_is_recognised() {
        let text = "it is still indexing its queues after a start; try again shortly";
        assert_eq!(
            BackupStepError::from_peer(text.to_owned()),
            BackupStepError::StillIndexing
        );
    }
}
