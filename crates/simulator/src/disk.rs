//! A simulated disk with random sync times, which loses unsynced records when its node crashes.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cluster::{LogDisk, LogDone};
use parking_lot::{Mutex, MutexGuard};
use rand::rngs::StdRng;
use rand::{Rng, RngExt};
use storage::{FileId, Position, StreamId};
use tokio::sync::Notify;

/// A record of a group, as the journal would store it.
#[derive(Debug, Clone)]
pub(crate) struct Record {
    pub(crate) stream: StreamId,
    pub(crate) index: u64,
    pub(crate) payload: Bytes,
}

/// The data that survives a crash: the synced records and the last checkpoint.
#[derive(Debug, Default)]
pub(crate) struct DurableState {
    pub(crate) records: Vec<Record>,
    pub(crate) saved: Option<Vec<u8>>,
    /// The state machine's entries as of the last checkpoint, or of a snapshot installed since.
    pub(crate) checkpoint: Vec<(u64, Bytes)>,
    /// The last index of the most recently installed snapshot; 0 if there was none.
    pub(crate) installed_index: u64,
}

impl DurableState {
    /// Checkpoints the state machine up to this index. An installed snapshot is durable by itself
    /// and is kept, even if the log does not record it yet.
    pub(crate) fn save_machine(&mut self, entries: Vec<(u64, Bytes)>, up_to_index: u64) {
        let up_to = up_to_index.max(self.installed_index);
        self.checkpoint = entries;
        self.checkpoint.retain(|(index, _)| *index <= up_to);
    }

    /// Replaces the checkpoint with a snapshot from another member.
    pub(crate) fn install_machine(&mut self, entries: Vec<(u64, Bytes)>) {
        self.installed_index = entries.last().map_or(0, |(index, _)| *index);
        self.checkpoint = entries;
    }
}

/// A node's access to its durable state, from one start until the next crash.
#[derive(Clone)]
pub(crate) struct Incarnation {
    durable: Arc<Mutex<DurableState>>,
    ended: Arc<AtomicBool>,
}

impl Incarnation {
    pub(crate) fn begin(platter: &Arc<Mutex<DurableState>>) -> Self {
        Self {
            durable: Arc::clone(platter),
            ended: Arc::default(),
        }
    }

    /// Simulates the crash: nothing that the node does afterwards becomes durable.
    pub(crate) fn end(&self) {
        self.ended.store(true, Ordering::Release);
    }

    /// Returns the durable state, unless the node has crashed.
    pub(crate) fn durable(&self) -> Option<MutexGuard<'_, DurableState>> {
        let platter = self.durable.lock();
        (!self.ended.load(Ordering::Acquire)).then_some(platter)
    }
}

/// The disk of one incarnation of a node.
pub(crate) struct SimDisk {
    incarnation: Incarnation,
    waiting: Mutex<VecDeque<(Record, LogDone)>>,
    arrived: Notify,
}

impl SimDisk {
    pub(crate) fn start(life: Incarnation, seed: StdRng, sync_ms_max: u64) -> Arc<Self> {
        let disk = Arc::new(Self {
            incarnation: life,
            waiting: Mutex::default(),
            arrived: Notify::new(),
        });
        let syncing = Arc::downgrade(&disk);
        tokio::spawn(async move {
            let mut dice = seed;
            loop {
                let Some(disk) = syncing.upgrade() else {
                    return;
                };
                let batch: Vec<_> = disk.waiting.lock().drain(..).collect();
                if batch.is_empty() {
                    let arrived = disk.arrived.notified();
                    let waited = tokio::time::timeout(Duration::from_millis(50), arrived);
                    let _ = waited.await;
                    continue;
                }
                drop(disk);
                let took = dice.random_range(0..=sync_ms_max);
                tokio::time::sleep(Duration::from_millis(took)).await;
                let Some(disk) = syncing.upgrade() else {
                    return;
                };
                disk.complete(batch);
            }
        });
        disk
    }

    fn complete(&self, batch: Vec<(Record, LogDone)>) {
        let mut calls = Vec::new();
        let Some(mut platter) = self.incarnation.durable() else {
            return;
        };
        for (record, done) in batch {
            let at = Position {
                file: FileId(1),
                offset: platter.records.len() as u32,
                len: record.payload.len() as u32,
            };
            platter.records.push(record);
            calls.push((done, at));
        }
        drop(platter);
        for (done, at) in calls {
            done(Ok(Some(at)));
        }
    }
}

impl LogDisk for SimDisk {
    fn append(&self, stream: StreamId, index: u64, payload: Bytes, done: LogDone) {
        let record = Record {
            stream,
            index,
            payload,
        };
        self.waiting.lock().push_back((record, done));
        self.arrived.notify_one();
    }

    fn has_capacity(&self) -> bool {
        true
    }

    fn record_bytes_max(&self) -> u64 {
        1 << 20
    }
}

/// Derives a separate random generator for one component, so that its draws do not affect the
/// others.
pub(crate) fn fork_rng(seed: &mut impl Rng) -> StdRng {
    rand::SeedableRng::seed_from_u64(seed.random())
}
