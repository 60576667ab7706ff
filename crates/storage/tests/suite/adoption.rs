//! A full journal file that is mostly alive and belongs to one store becomes a segment as it is.

use std::path::Path;

use crate::support::disk::{SimulatedDisk, Unsynced};
use crate::support::harness::{DIR, Running};
use crate::support::model_owner::{Command, Contents};
use crate::support::{Dice, wait_until};
use bytes::Bytes;
use storage::{Options, ScannedData, StorageError, StoreId, check_on};

const STORE: StoreId = StoreId(1);
const ADOPTED: &str = "0000000000000001-00000001.segment";
/// Of each body: three of them lie in one record.
const BODY_BYTES: usize = 1_000;

fn options() -> Options {
    Options {
        journal_file_bytes: 64 << 10,
        journal_bytes_max: 256 << 10,
        segment_bytes: 16 << 10,
        dead_bytes_allowed: 0,
        ..Options::default()
    }
}

fn start(disk: &SimulatedDisk) -> Running {
    Running::start_with(options(), disk.clone())
}

fn body(id: u64) -> Bytes {
    Bytes::from(vec![id as u8; BODY_BYTES])
}

fn put(store: StoreId, id: u64) -> Command {
    let body = body(id);
    Command::Put { store, id, body }
}

fn settle(ids: impl Iterator<Item = u64>) -> Vec<Command> {
    ids.map(|id| Command::Settle { store: STORE, id }).collect()
}

fn expected(ids: impl Iterator<Item = u64>) -> Contents {
    ids.map(|id| ((STORE.0, id), body(id))).collect()
}

/// Thirty items of one store in ten records, and a file that is full of them.
fn with_an_adopted_file() -> Running {
    let mut running = start(&SimulatedDisk::default());
    for first in (1..=30).step_by(3) {
        running.append(&[0, 1, 2].map(|next| put(STORE, first + next)));
    }
    running.flush();
    running
}

fn stop(running: Running) -> SimulatedDisk {
    running.storage.shutdown().unwrap();
    running.disk.clone()
}

#[test]
fn adopted_file_is_not_rewritten_and_is_read_after_a_restart() {
    let running = with_an_adopted_file();
    assert_eq!(running.disk.links(), 1);
    assert_eq!(running.shelf.in_segments(), 30);
    assert_eq!(running.shelf.contents(), expected(1..=30));
    let usage = running.storage.segments().usage(STORE);
    assert_eq!((usage.segments, usage.live_items), (1, 30));
    assert_eq!(usage.live_bytes + usage.dead_bytes, usage.file_bytes);
    let disk = stop(running);
    let names = disk.names();
    assert!(
        !names.iter().any(|name| name.ends_with(".journal")),
        "{names:?}"
    );

    let mut running = start(&disk);
    assert_eq!(running.shelf.contents(), expected(1..=30));
    assert_eq!(running.storage.segments().usage(STORE), usage);
    // The next one goes to a segment behind it.
    running.append(&[put(STORE, 31)]);
    running.flush();
    let running = start(&stop(running));
    assert_eq!(running.shelf.contents(), expected(1..=31));
    stop(running);
}

#[test]
fn shared_file_and_items_of_other_stores_in_an_adopted_file_are_copied() {
    let mut running = start(&SimulatedDisk::default());
    let stores = [STORE, StoreId(2), StoreId(3)];
    running.append(
        &(1..=30)
            .map(|id| put(stores[id as usize % 3], id))
            .collect::<Vec<_>>(),
    );
    running.flush();
    assert_eq!(running.disk.links(), 0);
    running.append(
        &(31..=60)
            .map(|id| put(stores[usize::from(id > 50)], id))
            .collect::<Vec<_>>(),
    );
    running.flush();
    assert_eq!(running.disk.links(), 1);
    let contents = running.shelf.contents();
    assert_eq!((contents.len(), running.shelf.in_segments()), (60, 60));
    let running = start(&stop(running));
    assert_eq!(running.shelf.contents(), contents);
    stop(running);
}

#[test]
fn number_of_an_adopted_journal_file_is_never_reused() {
    let mut running = start(&stop(with_an_adopted_file()));
    running.append(&[put(STORE, 31)]);
    wait_until("it is applied", || running.shelf.applied_index() == 11);
    let names = running.disk.names();
    assert!(
        names.contains(&"0000000000000002.journal".to_owned()),
        "{names:?}"
    );
    stop(running);
}

#[test]
fn adopted_file_is_deleted_with_its_last_item() {
    let mut running = with_an_adopted_file();
    running.append(&settle(1..=30));
    wait_until("it is a file of the journal again", || {
        let names = running.disk.names();
        names.contains(&"0000000000000001.free".to_owned()) && !names.contains(&ADOPTED.to_owned())
    });
    stop(running);
}

#[test]
fn adopted_file_is_compacted_when_less_than_half_is_live() {
    let mut running = with_an_adopted_file();
    let is_stuck = |id: &u64| id.is_multiple_of(5);
    running.append(&settle((1..=30).filter(|id| !is_stuck(id))));
    wait_until("what lives is elsewhere", || {
        !running.disk.names().iter().any(|name| name == ADOPTED)
    });
    let live = expected((1..=30).filter(is_stuck));
    assert_eq!(running.shelf.contents(), live);
    let running = start(&stop(running));
    assert_eq!(running.shelf.contents(), live);
    stop(running);
}

/// Puts items in order, and settles each when so many more have come, unless it is stuck. Answers the most
/// bytes that the disk held at any moment, and the most that lived.
fn pass_through(items: u64, depth: u64, is_stuck: impl Fn(u64) -> bool) -> (u64, u64) {
    let mut running = start(&SimulatedDisk::default());
    let mut live = Contents::default();
    let mut most_live = 0;
    for id in 1..=items {
        let passed = id.checked_sub(depth).filter(|passed| *passed > 0);
        let passed = passed.filter(|passed| !is_stuck(*passed));
        let mut commands = settle(passed.into_iter());
        commands.push(put(STORE, id));
        running.append(&commands);
        live.insert((STORE.0, id), body(id));
        most_live = most_live.max(live.len() as u64);
        passed.map(|passed| live.remove(&(STORE.0, passed)));
        wait_until("it is applied", || {
            running.shelf.applied_index() == running.index
        });
    }
    assert!(running.disk.links() > 10);
    assert_eq!(running.shelf.contents(), live);
    (
        stop(running).most_bytes(),
        most_live * (BODY_BYTES as u64 + 32),
    )
}

fn assert_within_bound((disk_bytes, live_bytes): (u64, u64)) {
    let Options {
        journal_bytes_max,
        segment_bytes,
        ..
    } = options();
    let bound = journal_bytes_max + 2 * live_bytes + segment_bytes;
    assert!(
        disk_bytes <= bound,
        "{disk_bytes} bytes, {bound} allowed for {live_bytes} alive"
    );
}

#[test]
fn the_disk_never_holds_more_than_its_bound_while_a_deep_queue_passes_through() {
    assert_within_bound(pass_through(1_500, 150, |_| false));
}

#[test]
fn the_disk_never_holds_more_than_its_bound_while_kept_files_are_compacted() {
    assert_within_bound(pass_through(1_500, 60, |id| id.is_multiple_of(12)));
}

#[test]
fn items_are_copied_without_hard_link_support() {
    let disk = SimulatedDisk::default();
    disk.refuse_links();
    let mut running = start(&disk);
    running.append(&(1..=30).map(|id| put(STORE, id)).collect::<Vec<_>>());
    running.flush();
    assert_eq!((disk.links(), running.shelf.in_segments()), (0, 30));
    assert!(running.storage.segments().usage(STORE).segments > 1);
    let running = start(&stop(running));
    assert_eq!(running.shelf.contents(), expected(1..=30));
    stop(running);
}

#[test]
fn a_damaged_record_is_an_error_with_file_and_offset_and_the_others_are_read() {
    let running = with_an_adopted_file();
    let segments = running.storage.segments();
    let items = segments.recover(STORE).unwrap().map(Result::unwrap);
    let locations: Vec<_> = items.map(|item| (item.id, item.location)).collect();
    // The second record holds the items 4 to 6.
    let damaged = locations[4].1.offset as usize + 3;
    running.disk.damage(ADOPTED, |bytes| bytes[damaged] ^= 1);
    for (id, location) in &locations {
        let read = segments.read(STORE, location);
        if !(4..=6).contains(id) {
            assert_eq!(read.unwrap(), body(*id));
            continue;
        }
        match read.unwrap_err() {
            StorageError::Corrupt { path, offset, .. } => {
                assert!(path.ends_with(ADOPTED), "{path:?}");
                assert_eq!(offset, u64::from(location.offset));
            }
            other => panic!("{other}"),
        }
    }
    stop(running);
}

/// The ids that a check shows, and the offsets of what it calls damaged.
fn checked(disk: &SimulatedDisk) -> (Vec<u64>, Vec<u64>) {
    let mut ids = Vec::new();
    let checked = check_on(disk, Path::new(DIR), |found| {
        if let ScannedData::Item { id, bytes, .. } = found {
            assert_eq!(bytes, body(id));
            ids.push(id);
        }
    });
    let damage = checked.unwrap().damage;
    (ids, damage.iter().map(|damage| damage.offset).collect())
}

#[test]
fn check_reports_adopted_items_past_damaged_records_and_a_damaged_footer() {
    let disk = stop(with_an_adopted_file());
    let all: Vec<u64> = (1..=30).collect();
    assert_eq!(checked(&disk), (all.clone(), vec![]));
    let record_bytes = (40 + 3 * (21 + BODY_BYTES as u64)).next_multiple_of(8);
    let second = 40 + record_bytes;
    disk.damage(ADOPTED, |bytes| bytes[second as usize + 100] ^= 1);
    let others: Vec<u64> = all.into_iter().filter(|id| !(4..=6).contains(id)).collect();
    assert_eq!(checked(&disk), (others.clone(), vec![second]));
    let end = 40 + 10 * record_bytes + 40;
    disk.damage(ADOPTED, |bytes| *bytes.last_mut().unwrap() ^= 1);
    assert_eq!(checked(&disk), (others, vec![second, end]));
}

#[test]
fn a_footer_that_is_damaged_ends_the_start_with_an_error() {
    let disk = stop(with_an_adopted_file());
    let len = disk.content(ADOPTED).len();
    for from_end in [1, 100, 300] {
        disk.damage(ADOPTED, |bytes| bytes[len - from_end] ^= 1);
        let storage =
            storage::Storage::open_on(std::sync::Arc::new(disk.clone()), Path::new(DIR), options());
        let (storage, _) = storage.unwrap();
        let recovered = storage.segments().recover(STORE);
        match recovered.and_then(|mut items| items.try_for_each(|item| item.map(|_| ()))) {
            Err(StorageError::Corrupt { path, .. }) => assert!(path.ends_with(ADOPTED)),
            other => panic!("{other:?}"),
        }
        disk.damage(ADOPTED, |bytes| bytes[len - from_end] ^= 1);
    }
}

#[test]
fn crash_at_any_step_of_adoption_loses_nothing_and_overwrites_no_segment() {
    let mut running = start(&SimulatedDisk::default());
    running.append(&(1..=30).map(|id| put(STORE, id)).collect::<Vec<_>>());
    wait_until("all is applied", || running.shelf.applied_index() == 1);
    let before = running.disk.steps();
    running.flush();
    let disk = stop(running);
    let mut dice = Dice::new(5);
    for cut in before..=disk.steps() {
        for unsynced in [Unsynced::Kept, Unsynced::Lost, Unsynced::Torn] {
            let disk = disk.after_crash(cut, unsynced, &mut dice);
            let mut running = start(&disk);
            assert_eq!(running.shelf.contents(), expected(1..=30), "step {cut}");
            // More than one file, so that whatever is free is used again.
            for id in 31..=130 {
                running.append(&[put(STORE, id)]);
            }
            running.flush();
            assert_eq!(running.shelf.contents(), expected(1..=130), "step {cut}");
            let running = start(&stop(running));
            assert_eq!(running.shelf.contents(), expected(1..=130), "step {cut}");
            stop(running);
        }
    }
}
