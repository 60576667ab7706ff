//! Kills at chosen points. Random ones, and every other fault of a disk, are in `faults`.

use std::path::Path;
use std::sync::Arc;

use crate::support::disk::{SimulatedDisk, Unsynced};
use crate::support::harness::{DIR, Running};
use crate::support::model_owner::{Command, STREAM, Shelf, encode, model};
use crate::support::workload::History;
use crate::support::{Dice, wait_until};
use bytes::Bytes;
use storage::{Options, Storage, StoreId, check_on};

/// Small enough that files fill, seal, recycle and rewrite all the time.
fn options() -> Options {
    Options {
        journal_file_bytes: 8 << 10,
        journal_bytes_max: 24 << 10,
        record_bytes_max: 64 << 10,
        segment_bytes: 4 << 10,
        dead_bytes_allowed: 0,
        open_segments_max: 3,
        checkpoint_rewrite_bytes_min: 2 << 10,
        ..Options::default()
    }
}

#[test]
fn unsynced_data_of_a_killed_process_is_synced_before_it_is_used() {
    let disk = SimulatedDisk::default();
    // The last one in another store, so that the first one's segment is not synced for its sake.
    let put = |id| {
        let body = Bytes::from(vec![id as u8; 50]);
        Command::Put {
            store: StoreId(id / 3),
            id,
            body,
        }
    };
    let log: Vec<Vec<Command>> = (1..=3).map(|id| vec![put(id)]).collect();
    let run_once =
        |disk: &SimulatedDisk, indexes: std::ops::RangeInclusive<u64>, released: usize| {
            let (storage, recovery) =
                Storage::open_on(Arc::new(disk.clone()), Path::new("/data"), options()).unwrap();
            let (shelf, replayed, _) =
                Shelf::recover(storage.segments(), recovery, Some(disk)).unwrap();
            let journal = storage.start::<Bytes>(replayed, shelf.clone()).unwrap();
            storage.attach(shelf.clone()).unwrap();
            if indexes.start() > &1 {
                wait_until("the file is released", || {
                    shelf.released().len() == released
                });
            }
            for index in indexes {
                let payload = encode(&log[index as usize - 1]);
                journal
                    .append(STREAM, index, payload.clone(), payload)
                    .unwrap();
                wait_until("it is applied", || shelf.applied_index() == index);
            }
            journal.seal();
            wait_until("the next file is released", || {
                shelf.released().len() == released + 1
            });
            storage.shutdown().unwrap();
        };
    run_once(&disk, 1..=2, 0);
    // Killed when the items were written to the segment, but not synced.
    let killed_at = disk.before_first_sync_of("segment");
    let disk = disk.after_crash(killed_at, Unsynced::Kept, &mut Dice::new(0));
    run_once(&disk, 3..=3, 1);
    let disk = disk.after_crash(disk.steps(), Unsynced::Lost, &mut Dice::new(0));
    let (storage, recovery) =
        Storage::open_on(Arc::new(disk.clone()), Path::new("/data"), options()).unwrap();
    let (shelf, _, durable) = Shelf::recover(storage.segments(), recovery, None).unwrap();
    assert_eq!(durable, 3);
    assert_eq!(shelf.contents(), model(&log, 3));
}

#[test]
fn no_crash_is_taken_for_the_loss_of_a_file() {
    let mut dice = Dice::new(3);
    let mut history = History::new(2);
    let mut running = Running::start_with(options(), SimulatedDisk::default());
    for _ in 0..60 {
        running.append(&history.next_batch(&mut dice));
    }
    running.flush();
    let contents = running.shelf.contents();
    let settles = contents.keys().map(|(store, id)| Command::Settle {
        store: StoreId(*store),
        id: *id,
    });
    running.append(&Vec::from_iter(settles));
    running.flush();
    wait_until("all segments are removed", || {
        running.disk.total_bytes("segment") == 0
    });
    running.storage.shutdown().unwrap();
    for step in 0..=running.disk.steps() {
        for unsynced in [Unsynced::Kept, Unsynced::Lost, Unsynced::Torn] {
            let disk = running.disk.after_crash(step, unsynced, &mut dice);
            let opened = Storage::open_on(Arc::new(disk.clone()), Path::new(DIR), options());
            drop(opened.unwrap_or_else(|error| panic!("step {step}, {unsynced:?}: {error}")));
            let losses = check_on(&disk, Path::new(DIR), |_| {}).unwrap().losses;
            assert!(losses.is_empty(), "step {step}, {unsynced:?}: {losses:?}");
        }
    }
}
