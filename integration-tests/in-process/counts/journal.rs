//! The journal: records are appended in batches of 64 and synced. All threads are counted, but the
//! kernel's work is not.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};
use storage::{FlushSink, Flushed, Journal, LogStreamId, Options, Poisoned, Storage, StorageError};
use tempfile::TempDir;

use crate::case::Case;
use crate::counting::counted;

const BATCH: u64 = 64;
const ROUNDS: u64 = 100;
const STREAM: LogStreamId = LogStreamId(1);

pub(crate) fn cases() -> Vec<Case> {
    vec![
        Case::across_threads(
            "journal: append a record of 64 B",
            ROUNDS,
            BATCH,
            |rounds| {
                append(rounds, 64);
            },
        ),
        Case::across_threads(
            "journal: append a record of 1 KiB",
            ROUNDS,
            BATCH,
            |rounds| {
                append(rounds, 1024);
            },
        ),
    ]
}

fn append(rounds: u64, record_bytes: usize) {
    let node = Node::start();
    let payload = Bytes::from(vec![7; record_bytes]);
    counted(&mut || {
        for round in 0..rounds {
            let first = round * BATCH + 1;
            for index in first..first + BATCH {
                let appended = node.journal.append(STREAM, index, payload.clone(), ());
                appended.expect("room for a record");
            }
            node.durable.wait_for(first + BATCH - 1);
        }
    });
}

/// Counts what is durable and wakes whoever waits for it.
#[derive(Default)]
struct Durable {
    records: Mutex<u64>,
    more: Condvar,
}

impl FlushSink<()> for Durable {
    fn flushed(&self, done: &mut Vec<Flushed<()>>) {
        *self.records.lock() += done.len() as u64;
        done.clear();
        self.more.notify_all();
    }

    fn poisoned(&self, why: &Poisoned) {
        panic!("{why}");
    }
}

impl Durable {
    fn wait_for(&self, records: u64) {
        let mut durable = self.records.lock();
        while *durable < records {
            self.more.wait(&mut durable);
        }
    }
}

struct Node {
    journal: Journal<()>,
    durable: Arc<Durable>,
    _storage: Storage,
    _dir: TempDir,
}

impl Node {
    fn start() -> Self {
        let dir = tempfile::tempdir().expect("a place for data");
        let (storage, recovery) =
            Storage::open(dir.path(), Options::default()).expect("an empty directory");
        let replayed = recovery
            .replay(|_| Ok::<_, StorageError>(()))
            .expect("nothing to replay");
        let durable = Arc::new(Durable::default());
        let journal = storage
            .start::<()>(replayed, durable.clone())
            .expect("a journal");
        Self {
            journal,
            durable,
            _storage: storage,
            _dir: dir,
        }
    }
}
