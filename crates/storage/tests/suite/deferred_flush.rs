//! Full journal files that are kept for a while before they are flushed: what dies meanwhile is never
//! copied, and nothing waits for room because of it.

use std::sync::Arc;

use crate::support::disk::SimulatedDisk;
use crate::support::harness::Running;
use crate::support::model_owner::{Command, STREAM, Shelf, encode};
use crate::support::wait_until;
use bytes::Bytes;
use storage::{Journal, Options, Storage, StoreId};

const STORE: StoreId = StoreId(1);
const BODY_BYTES: u64 = 1_000;

struct Node {
    journal: Journal<Bytes>,
    shelf: Arc<Shelf>,
    storage: Storage,
    _dir: tempfile::TempDir,
}

fn start(journal_bytes_kept: u64) -> Node {
    let dir = tempfile::tempdir().unwrap();
    let options = Options {
        journal_file_bytes: 64 << 10,
        journal_bytes_max: 256 << 10,
        journal_bytes_kept,
        ..Options::default()
    };
    let (storage, recovery) = Storage::open(dir.path(), options).unwrap();
    let (shelf, replayed, _) = Shelf::recover(storage.segments(), recovery, None).unwrap();
    let journal = storage.start::<Bytes>(replayed, shelf.clone()).unwrap();
    storage.attach(shelf.clone()).unwrap();
    Node {
        journal,
        shelf,
        storage,
        _dir: dir,
    }
}

impl Node {
    /// Puts items one by one and settles each when so many came behind it.
    fn pass_through(&self, items: u64, depth: u64) {
        for id in 0..items {
            let put = Command::Put {
                store: STORE,
                id,
                body: vec![7; BODY_BYTES as usize].into(),
            };
            let settled = id.checked_sub(depth);
            let settle = settled.map(|id| Command::Settle { store: STORE, id });
            let commands: Vec<Command> = [put].into_iter().chain(settle).collect();
            let payload = encode(&commands);
            let appended = self
                .journal
                .append(STREAM, id + 1, payload.clone(), payload);
            appended.unwrap();
            wait_until("it is applied", || self.shelf.applied_index() == id + 1);
        }
    }
}

#[test]
fn items_removed_while_their_file_is_kept_are_never_copied() {
    let node = start(128 << 10);
    // 100 items of 1,000 bytes are less than the two files that are kept.
    node.pass_through(1_000, 100);
    wait_until("files are flushed", || node.shelf.released().len() >= 10);
    assert_eq!(node.shelf.in_segments(), 0);
    assert_eq!(node.storage.segments().usage(STORE).segments, 0);
    let used_bytes = node.journal.status().used_bytes;
    assert!(used_bytes <= 256 << 10, "{used_bytes} bytes");
    node.storage.shutdown().unwrap();
}

#[test]
fn items_that_outlive_their_journal_file_are_copied() {
    let node = start(128 << 10);
    node.pass_through(1_000, 400);
    wait_until("files are flushed", || node.shelf.in_segments() >= 100);
    assert_eq!(node.shelf.contents().len(), 400);
    node.storage.shutdown().unwrap();
}

#[test]
fn a_full_file_at_the_end_of_a_backlog_is_a_segment_at_once() {
    let node = start(128 << 10);
    node.pass_through(1_000, 1_000);
    let kept_at_most = 64 << 10;
    wait_until("one file is left in the journal", || {
        node.journal.status().used_bytes <= kept_at_most
    });
    // The file that is written holds what is nowhere else.
    assert!(node.shelf.in_segments() >= 900);
    assert_eq!(node.shelf.contents().len(), 1_000);
    node.storage.shutdown().unwrap();
}

#[test]
fn no_full_file_is_kept_on_low_disk_space() {
    let node = start(1 << 20);
    node.pass_through(200, 1);
    assert!(node.journal.status().used_bytes > 64 << 10);
    node.storage.set_low_disk(true).unwrap();
    wait_until("one file is left", || {
        let status = node.journal.status();
        status.used_bytes <= 64 << 10 && status.free_bytes == 0
    });
    node.storage.shutdown().unwrap();
}

#[test]
fn journal_that_may_keep_all_its_files_still_accepts_appends() {
    let node = start(1 << 20);
    node.pass_through(1_000, 100);
    assert!(node.shelf.released().len() >= 10);
    assert_eq!(node.shelf.contents().len(), 100);
    node.storage.shutdown().unwrap();
}

#[test]
fn many_stores_that_share_several_files_are_each_synced_once() {
    const STORES: u64 = 400;
    const FILES: u64 = 4;
    let options = Options {
        journal_file_bytes: 64 << 10,
        journal_bytes_max: 1 << 20,
        journal_bytes_kept: 1 << 20,
        ..Options::default()
    };
    let mut running = Running::start_with(options, SimulatedDisk::default());
    for id in 1..=FILES {
        running.append(&Vec::from_iter((1..=STORES).map(|store| Command::Put {
            store: StoreId(store),
            id,
            body: vec![7; 20].into(),
        })));
        running.journal.seal();
        wait_until("the file is sealed", || {
            running.shelf.applied_index() == id
                && running.journal.status().sealed_waiting as u64 == id
        });
    }
    let checks_before = running.disk.space_checks();
    running.storage.set_low_disk(true).unwrap();
    wait_until("the files are flushed", || {
        running.shelf.released().len() as u64 == FILES
    });
    assert_eq!(running.shelf.in_segments() as u64, FILES * STORES);
    assert_eq!(running.disk.syncs_of("segment") as u64, STORES);
    // A store needs one check for its items, and one for its checkpoint of each file.
    let checks = running.disk.space_checks() - checks_before;
    assert!(checks < (FILES + 2) * STORES, "{checks} checks");
    running.storage.shutdown().unwrap();
}
