//! Captures of a running storage, read after it has flushed, compacted and recycled their files.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use storage::{BackupImage, Options, Storage, StoreId};

use crate::support::disk::SimulatedDisk;
use crate::support::harness::{DIR, Running};
use crate::support::model_owner::{Command, Shelf, model};
use crate::support::workload::History;
use crate::support::{Dice, wait_until};

fn options() -> Options {
    Options {
        journal_file_bytes: 8 << 10,
        journal_bytes_max: 32 << 10,
        segment_bytes: 4 << 10,
        dead_bytes_allowed: 0,
        checkpoint_rewrite_bytes_min: 0,
        ..Options::default()
    }
}

fn files_of(mut image: BackupImage) -> Vec<(PathBuf, Vec<u8>)> {
    let files = std::iter::from_fn(|| image.take_next()).map(|mut file| {
        let mut bytes = vec![0; file.bytes() as usize];
        file.read_next(&mut bytes).unwrap();
        (Path::new(DIR).join(file.name()), bytes)
    });
    files.collect()
}

#[test]
fn an_image_holds_what_was_reported_before_the_capture_and_nothing_after_it() {
    for seed in 0..40 {
        let (mut dice, mut history) = (Dice::new(seed), History::new(3));
        let mut running = Running::start_with(options(), SimulatedDisk::with_files([]));
        let mut log: Vec<Vec<Command>> = Vec::new();
        let mut append = |running: &mut Running, batches| {
            for _ in 0..batches {
                log.push(history.next_batch(&mut dice));
                running.append(log.last().unwrap());
            }
        };
        append(&mut running, 200);
        wait_until("a part is applied", || {
            running.shelf.applied_index() > seed * 4
        });
        let reported = running.shelf.applied_index();
        let image = running.storage.capture_backup(|| {}).unwrap();
        append(&mut running, 200);
        running.flush();

        let copy = Arc::new(SimulatedDisk::with_files(files_of(image)));
        let (storage, recovery) = Storage::open_on(copy, Path::new(DIR), options()).unwrap();
        let (shelf, _, durable) = Shelf::recover(storage.segments(), recovery, None).unwrap();
        assert!((reported..=200).contains(&durable), "seed {seed}");
        assert!(shelf.contents() == model(&log, durable), "seed {seed}");
        let files = running.disk.files();
        assert!(
            !files
                .iter()
                .any(|(path, _)| path.starts_with("/data/backup"))
        );
    }
}

#[test]
fn links_that_a_killed_process_left_are_removed_at_the_start() {
    let stale = (Path::new(DIR).join("backup/1.journal"), vec![1]);
    let running = Running::start_with(options(), SimulatedDisk::with_files([stale.clone()]));
    assert!(!running.disk.files().contains(&stale));
}

/// The broker reads the disk usage on the threads that must also receive the end of the pause.
#[test]
fn the_disk_usage_can_be_read_during_the_pause() {
    let running = Running::start_with(options(), SimulatedDisk::with_files([]));
    let storage = &running.storage;
    let (sender, receiver) = std::sync::mpsc::channel();
    let mut usage = None;
    std::thread::scope(|scope| {
        let image = storage.capture_backup(|| {
            scope.spawn(|| sender.send(storage.disk_usage()));
            usage = receiver.recv_timeout(Duration::from_secs(20)).ok();
        });
        image.unwrap();
    });
    assert!(
        usage
            .expect("it waited for the pause to end")
            .checkpoint_bytes
            > 0
    );
}

/// The other nodes of a cluster wait for the capture with paused journals.
#[test]
fn a_capture_waits_for_no_sync_of_a_slow_disk() {
    let running = Running::start_with(options(), SimulatedDisk::with_files([]));
    let storage = &running.storage;
    let put = |covered| {
        storage
            .checkpoints()
            .put(&[(StoreId(99), covered, b"state")])
    };
    let is_captured_during_sync = |start_sync: &(dyn Fn() + Sync)| {
        let sync = running.disk.hold_next_sync();
        let (sender, paused) = std::sync::mpsc::channel();
        std::thread::scope(|scope| {
            scope.spawn(start_sync);
            sync.wait();
            scope.spawn(|| storage.capture_backup(|| sender.send(()).unwrap()).unwrap());
            let is_captured = paused.recv_timeout(Duration::from_secs(20)).is_ok();
            sync.wait();
            is_captured
        })
    };
    assert!(is_captured_during_sync(&|| put(1).unwrap()));
    // The next sync is that of the manifest, which lists the new set.
    assert!(is_captured_during_sync(&|| {}));
}
