//! A check of a data directory changes nothing, names what is damaged, and shows all the rest.

use std::path::Path;
use std::sync::Arc;

use crate::support::disk::SimulatedDisk;
use crate::support::harness::Running;
use crate::support::model_owner::{Command, STREAM, Shelf, encode};
use crate::support::wait_until;
use bytes::Bytes;
use storage::{
    DirectoryReport, Disk, FileId, LossKind, Options, Repair, ScannedData, Storage, StorageError,
    StoreId, accept_loss_on, check_on,
};

const DIR: &str = "/data";
const SEGMENT: &str = "/data/segments/0000000000000001-00000001.segment";
const JOURNAL: &str = "/data/journal/0000000000000002.journal";
const CHECKPOINTS: &str = "/data/checkpoints";
const MANIFESTS: [&str; 2] = ["/data/manifest.1", "/data/manifest.2"];

/// Twenty items in a segment, and three records in the journal.
fn disk() -> SimulatedDisk {
    let disk = SimulatedDisk::default();
    let opened = Storage::open_on(
        Arc::new(disk.clone()),
        Path::new(DIR),
        Options {
            journal_file_bytes: 64 << 10,
            ..Options::default()
        },
    );
    let (storage, recovery) = opened.unwrap();
    let (shelf, replayed, _) = Shelf::recover(storage.segments(), recovery, None).unwrap();
    let journal = storage.start::<Bytes>(replayed, shelf.clone()).unwrap();
    storage.attach(shelf.clone()).unwrap();
    let put = |id: u64| Command::Put {
        store: StoreId(1),
        id,
        body: Bytes::from(vec![id as u8; 100]),
    };
    let append = |index: u64, commands: &[Command]| {
        let payload = encode(commands);
        journal
            .append(STREAM, index, payload.clone(), payload)
            .unwrap();
        wait_until("it is applied", || shelf.applied_index() == index);
    };
    append(1, &(1..=20).map(put).collect::<Vec<_>>());
    journal.seal();
    wait_until("it is flushed", || shelf.in_segments() == 20);
    wait_until("it is released", || shelf.released().len() == 1);
    (2..=4).for_each(|index| append(index, &[put(100 + index)]));
    storage.shutdown().unwrap();
    disk
}

fn checked(disk: &SimulatedDisk) -> (DirectoryReport, Vec<u64>, Vec<u64>) {
    let (mut items, mut records) = (Vec::new(), Vec::new());
    let before = disk.files();
    let checked = check_on(disk, Path::new(DIR), |found| match found {
        ScannedData::Checkpoint(store, _) => assert_eq!(store, StoreId(1)),
        ScannedData::Record { index, .. } => records.push(index),
        ScannedData::Item { id, bytes, .. } => {
            assert!(bytes.iter().all(|byte| *byte == id as u8));
            items.push(id);
        }
    });
    assert!(disk.files() == before, "a check writes nothing");
    (checked.unwrap(), items, records)
}

#[test]
fn check_reports_all_data_of_an_undamaged_directory() {
    let (checked, items, records) = checked(&disk());
    assert_eq!(checked.damage, []);
    assert_eq!(
        (checked.items, checked.records, checked.checkpoints),
        (20, 3, 1)
    );
    assert_eq!(items, (1..=20).collect::<Vec<_>>());
    assert_eq!(records, [2, 3, 4]);
}

#[test]
fn check_reports_data_before_and_after_damage() {
    let disk = disk();
    let frame = 136;
    disk.damage(SEGMENT, |bytes| bytes[32 + 4 * frame + 50] ^= 4);
    disk.damage(JOURNAL, |bytes| bytes[40 + 45] ^= 4);
    let (checked, items, records) = checked(&disk);
    assert_eq!(items, (1..=20).filter(|id| *id != 5).collect::<Vec<_>>());
    assert_eq!(records, [3, 4]);
    let locations: Vec<_> = checked
        .damage
        .iter()
        .map(|damage| (damage.path.to_str().unwrap(), damage.offset))
        .collect();
    assert_eq!(locations, [(SEGMENT, 32 + 4 * frame as u64), (JOURNAL, 40)]);
    assert_eq!(checked.damage[0].until, 32 + 5 * frame as u64);
}

#[test]
fn a_damaged_last_item_that_was_synced_is_not_taken_for_a_torn_write() {
    let disk = disk();
    disk.damage(SEGMENT, |bytes| bytes[32 + 19 * 136 + 50] ^= 4);
    let (checked, items, _) = checked(&disk);
    assert_eq!((items.len(), checked.damage.len()), (19, 1));
}

#[test]
fn a_flipped_bit_in_the_last_record_is_not_taken_for_a_torn_write() {
    let (last, end): (usize, usize) = (40 + 2 * 168, 40 + 3 * 168);
    // The first offset is in the record's header, and the second in its payload.
    for (at, bits) in [(10_usize, 0b100_u8), (45, 0b100), (10, 0b110), (45, 0b110)] {
        let disk = disk();
        disk.damage(JOURNAL, |bytes| {
            // A killed process leaves no end mark.
            bytes[end..].fill(0);
            bytes[last + at] ^= bits;
        });
        let (checked, _, records) = checked(&disk);
        assert_eq!(records, [2, 3]);
        let found = checked.damage.first().map(|damage| damage.offset as usize);
        assert_eq!(found, bits.is_power_of_two().then_some(last), "byte {at}");
    }
}

#[test]
fn damaged_headers_and_states_hide_nothing_else() {
    let disk = disk();
    disk.damage(SEGMENT, |bytes| bytes[0] ^= 4);
    disk.damage(JOURNAL, |bytes| bytes[0] ^= 4);
    disk.damage("/data/checkpoints", |bytes| bytes[60] ^= 4);
    let (checked, items, records) = checked(&disk);
    assert_eq!((items.len(), records.len()), (20, 3));
    assert_eq!((checked.damage.len(), checked.checkpoints), (3, 0));
}

#[test]
fn check_reports_missing_checkpoints_and_all_other_data() {
    let disk = disk();
    disk.remove(Path::new("/data/checkpoints")).unwrap();
    let (checked, items, records) = checked(&disk);
    assert_eq!((items.len(), records.len()), (20, 3));
    assert!(!checked.has_checkpoints());
    assert_eq!(checked.damage[0].what, "the file is missing");
}

#[test]
fn a_directory_without_data_is_no_data_directory() {
    let error = check_on(&SimulatedDisk::default(), Path::new(DIR), |_| {}).unwrap_err();
    assert!(matches!(error, StorageError::Io { .. }), "{error}");
}

/// Asserts that the start and the check both report this loss, and that neither changes a file.
#[track_caller]
fn assert_lost(disk: &SimulatedDisk, path: &str, kind: LossKind) {
    let before = disk.files();
    let opened = Storage::open_on(Arc::new(disk.clone()), Path::new(DIR), Options::default());
    let Err(StorageError::Lost(losses)) = opened else {
        panic!("the loss of {path} is not reported");
    };
    assert!(disk.files() == before, "a refused start writes nothing");
    let found: Vec<_> = losses
        .iter()
        .map(|loss| (loss.path.to_str().unwrap(), loss.kind))
        .collect();
    assert_eq!(found, [(path, kind)]);
    assert_eq!(checked(disk).0.losses, losses);
}

/// Starts and stops the storage; returns the ids of the items that it has.
fn ids_after_start(disk: &SimulatedDisk) -> Vec<u64> {
    let running = Running::start_with(Options::default(), disk.clone());
    running.storage.shutdown().unwrap();
    let contents = running.shelf.readable_contents().unwrap();
    contents.keys().map(|(_, id)| *id).collect()
}

fn accept(disk: &SimulatedDisk, repair: &Repair) -> Vec<std::path::PathBuf> {
    accept_loss_on(Arc::new(disk.clone()), Path::new(DIR), repair).unwrap()
}

#[test]
fn a_deleted_file_is_reported_until_its_loss_is_accepted() {
    for (path, left) in [(SEGMENT, 102..=104), (JOURNAL, 1..=20)] {
        let disk = disk();
        disk.remove(Path::new(path)).unwrap();
        assert_lost(&disk, path, LossKind::Missing);
        accept(&disk, &Repair::default());
        assert_eq!(ids_after_start(&disk), Vec::from_iter(left));
    }
}

#[test]
fn a_truncated_segment_is_reported_and_keeps_its_whole_items_when_the_loss_is_accepted() {
    let disk = disk();
    disk.damage(SEGMENT, |bytes| bytes.truncate(32 + 5 * 136 + 50));
    let kind = LossKind::Truncated {
        bytes: 32 + 5 * 136 + 50,
        expected_bytes: 32 + 20 * 136,
    };
    assert_lost(&disk, SEGMENT, kind);
    accept(&disk, &Repair::default());
    assert_eq!(ids_after_start(&disk), [1, 2, 3, 4, 5, 102, 103, 104]);
}

#[test]
fn a_journal_file_without_its_last_records_is_reported_whatever_its_length() {
    let disk = disk();
    // One record of 168 bytes is left, as in a copy that was made after the first one.
    disk.damage(JOURNAL, |bytes| bytes[40 + 168..].fill(0));
    assert_lost(&disk, JOURNAL, LossKind::Outdated);
    accept(&disk, &Repair::default());
    assert_eq!(
        ids_after_start(&disk),
        Vec::from_iter((1..=20).chain([102]))
    );
}

#[test]
fn a_checkpoint_file_without_its_last_set_is_reported() {
    let disk = disk();
    disk.damage(CHECKPOINTS, |bytes| bytes.truncate(48));
    assert_lost(&disk, CHECKPOINTS, LossKind::Outdated);
}

#[test]
fn one_copy_of_the_manifest_is_enough_and_the_loss_of_both_is_reported() {
    let disk = disk();
    for path in MANIFESTS {
        disk.remove(Path::new(path)).unwrap();
        assert_eq!(ids_after_start(&disk).len(), 23);
    }
    for path in MANIFESTS {
        disk.remove(Path::new(path)).unwrap();
    }
    assert_lost(&disk, MANIFESTS[0], LossKind::Missing);
    accept(&disk, &Repair::default());
    assert_eq!(ids_after_start(&disk).len(), 23);
}

#[test]
fn repair_renames_discarded_files_instead_of_deleting_them() {
    let disk = disk();
    let contents = [JOURNAL, SEGMENT].map(|path| disk.content(path));
    let repair = Repair {
        last_journal_file: Some(FileId(1)),
        stores: vec![StoreId(1)],
        last_indexes: vec![(STREAM, 77)],
        ..Repair::default()
    };
    let set_aside = accept(&disk, &repair);
    let kept: Vec<_> = set_aside
        .iter()
        .map(|path| disk.content(path.to_str().unwrap()))
        .collect();
    assert!(kept == contents);
    let running = Running::start_with(Options::default(), disk);
    assert_eq!((running.shelf.contents().len(), running.index), (0, 77));
    running.storage.shutdown().unwrap();
}

#[test]
fn a_file_that_is_lost_after_a_kill_is_reported() {
    let mut running = Running::start_with(Options::default(), SimulatedDisk::default());
    let (store, body) = (StoreId(1), Bytes::from_static(b"x"));
    running.append(&[Command::Put { store, id: 1, body }]);
    wait_until("the manifest lists the journal file", || {
        let mut files = running.disk.files();
        files.retain(|(path, _)| !path.starts_with("/data/journal"));
        !checked(&SimulatedDisk::with_files(files))
            .0
            .losses
            .is_empty()
    });
    running.storage.shutdown().unwrap();
}
