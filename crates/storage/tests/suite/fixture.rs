//! The formats on disk, held fast: the same work writes the same bytes as the release that made the fixture,
//! and the fixture can be read.
//!
//! A fixture is kept for ever. For a new format: `BLESS=1 cargo test -p sluicemq-storage --test suite fixture::` after
//! raising `FIXTURE`, and keep reading the older ones.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::support::disk::{SimulatedDisk, Unsynced};
use crate::support::harness::Running;
use crate::support::model_owner::{Command, STREAM, Shelf, encode, model};
use crate::support::{Dice, wait_until};
use bytes::Bytes;
use storage::{Options, Storage, StorageError, StoreId};

const FIXTURE: &str = "v8";
const OLDER: [&str; 7] = ["v1", "v2", "v3", "v4", "v5", "v6", "v7"];
const ROOT: &str = "/data";

fn options() -> Options {
    Options {
        journal_file_bytes: 4 << 10,
        journal_bytes_max: 16 << 10,
        segment_bytes: 1 << 10,
        ..Options::default()
    }
}

fn put(store: u64, id: u64) -> Command {
    let body = Bytes::from(vec![b'a' + id as u8; 20 * id as usize]);
    Command::Put {
        store: StoreId(store),
        id,
        body,
    }
}

fn settle(store: u64, id: u64) -> Command {
    Command::Settle {
        store: StoreId(store),
        id,
    }
}

/// What is flushed to segments and checkpoints, then what stays in the journal.
fn log() -> (Vec<Vec<Command>>, Vec<Vec<Command>>) {
    let flushed = vec![
        (1..10).map(|id| put(1, id)).collect(),
        vec![put(2, 1), put(2, 2), settle(1, 3), settle(1, 4)],
    ];
    let later = vec![vec![put(2, 3), settle(2, 1)], vec![put(3, 5)]];
    (flushed, later)
}

fn fixture_dir(fixture: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/fixtures")
        .join(fixture)
}

fn files_of(fixture: &str) -> Vec<(PathBuf, Vec<u8>)> {
    let mut files = Vec::new();
    read_below(&fixture_dir(fixture), Path::new(ROOT), &mut files);
    files.sort();
    files
}

fn read_below(dir: &Path, at: &Path, files: &mut Vec<(PathBuf, Vec<u8>)>) {
    for entry in std::fs::read_dir(dir).unwrap() {
        let entry = entry.unwrap();
        let name = at.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            read_below(&entry.path(), &name, files);
        } else {
            files.push((name, std::fs::read(entry.path()).unwrap()));
        }
    }
}

fn work() -> SimulatedDisk {
    let disk = SimulatedDisk::default();
    let (storage, recovery) =
        Storage::open_on(Arc::new(disk.clone()), Path::new(ROOT), options()).unwrap();
    let (shelf, replayed, _) = Shelf::recover(storage.segments(), recovery, None).unwrap();
    let journal = storage.start::<Bytes>(replayed, shelf.clone()).unwrap();
    storage.attach(shelf.clone()).unwrap();
    let (flushed, later) = log();
    let count = flushed.len();
    for (number, batch) in flushed.iter().chain(&later).enumerate() {
        if number == count {
            journal.seal();
            wait_until("the file is released", || shelf.released().len() == 1);
        }
        let index = number as u64 + 1;
        let payload = encode(batch);
        journal
            .append(STREAM, index, payload.clone(), payload)
            .unwrap();
        // One sync each, so that the bytes do not depend on how the threads meet.
        wait_until("it is applied", || shelf.applied_index() == index);
    }
    storage.shutdown().unwrap();
    disk
}

#[test]
fn the_same_work_writes_the_same_bytes() {
    let disk = work();
    if std::env::var_os("BLESS").is_some() {
        for (path, content) in disk.files() {
            let path = fixture_dir(FIXTURE).join(path.strip_prefix(ROOT).unwrap());
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, content).unwrap();
        }
    }
    let fixture = files_of(FIXTURE);
    let names = |files: &[(PathBuf, Vec<u8>)]| -> Vec<PathBuf> {
        files.iter().map(|(path, _)| path.clone()).collect()
    };
    assert_eq!(names(&disk.files()), names(&fixture));
    for ((path, written), (_, kept)) in disk.files().iter().zip(&fixture) {
        let is_same = without_generation(path, written) == without_generation(path, kept);
        assert!(is_same, "{} differs", path.display());
    }
}

/// How often the manifest was saved depends on timing, and so does its checksum.
fn without_generation(path: &Path, content: &[u8]) -> Vec<u8> {
    if path.file_stem().is_some_and(|stem| stem == "manifest") {
        [&content[..16], &content[24..content.len() - 4]].concat()
    } else {
        content.to_vec()
    }
}

#[test]
fn every_fixture_can_be_read() {
    for fixture in OLDER.into_iter().chain([FIXTURE]) {
        let disk = SimulatedDisk::with_files(files_of(fixture));
        let (storage, recovery) =
            Storage::open_on(Arc::new(disk.clone()), Path::new(ROOT), options()).unwrap();
        let (shelf, replayed, durable) =
            Shelf::recover(storage.segments(), recovery, None).unwrap();
        let (flushed, later) = log();
        let log = [flushed, later].concat();
        assert_eq!(durable, 4, "{fixture}");
        assert_eq!(shelf.contents(), model(&log, durable), "{fixture}");
        // Seven of the first store, and the one of the second that was not settled later.
        assert_eq!(shelf.in_segments(), 8, "{fixture}");
        assert_eq!(replayed.records(), 2, "{fixture}");
        // Releases that know only an earlier version do not take the directory any more.
        assert_eq!(disk.content("/data/checkpoints")[8], 8, "{fixture}");
    }
}

/// Starts and stops the storage, and asserts that everything is there.
fn run_whole(disk: &SimulatedDisk) {
    let (flushed, later) = log();
    let running = Running::start_with(options(), disk.clone());
    running.storage.shutdown().unwrap();
    assert_eq!(
        running.shelf.contents(),
        model(&[flushed, later].concat(), 4)
    );
}

#[test]
fn an_older_directory_is_protected_after_its_first_start() {
    for fixture in OLDER {
        let disk = SimulatedDisk::with_files(files_of(fixture));
        run_whole(&disk);
        let mut without_segments = disk.files();
        without_segments.retain(|(path, _)| !path.starts_with("/data/segments"));
        let mut with_old_checkpoints = disk.files();
        with_old_checkpoints.retain(|(path, _)| !path.ends_with("checkpoints"));
        let old = files_of(fixture).into_iter();
        with_old_checkpoints.extend(old.filter(|(path, _)| path.ends_with("checkpoints")));
        for files in [without_segments, with_old_checkpoints] {
            let disk = Arc::new(SimulatedDisk::with_files(files));
            let opened = Storage::open_on(disk, Path::new(ROOT), options());
            assert!(matches!(opened, Err(StorageError::Lost(_))), "{fixture}");
        }
    }
}

#[test]
fn a_crash_at_any_step_of_the_first_start_leaves_an_older_directory_whole() {
    for fixture in ["v2", "v3"] {
        let disk = SimulatedDisk::with_files(files_of(fixture));
        let first = disk.steps();
        run_whole(&disk);
        let mut dice = Dice::new(9);
        for step in first..=disk.steps() {
            for unsynced in [Unsynced::Kept, Unsynced::Lost, Unsynced::Torn] {
                run_whole(&disk.after_crash(step, unsynced, &mut dice));
            }
        }
    }
}
