//! Segments by themselves: what is appended is read back, found again, and goes when nothing in it lives.

use std::assert_matches;
use std::path::Path;
use std::sync::Arc;

use crate::support::Dice;
use crate::support::disk::{SimulatedDisk, Unsynced};
use crate::support::wait_until;
use bytes::Bytes;
use storage::{
    Item, Location, Options, RecoveredItem, SegmentStore, Storage, StorageError, StoreId,
};

const STORE: StoreId = StoreId(5);

fn options() -> Options {
    Options {
        segment_bytes: 4 << 10,
        open_segments_max: 2,
        ..Options::default()
    }
}

fn open(disk: &SimulatedDisk) -> Storage {
    Storage::open_on(Arc::new(disk.clone()), Path::new("/data"), options())
        .unwrap()
        .0
}

/// Opens the storage, and starts its background thread.
fn start(disk: &SimulatedDisk) -> Storage {
    let (storage, recovery) =
        Storage::open_on(Arc::new(disk.clone()), Path::new("/data"), options()).unwrap();
    let (shelf, replayed, _) =
        crate::support::model_owner::Shelf::recover(storage.segments(), recovery, None).unwrap();
    storage.start::<Bytes>(replayed, shelf.clone()).unwrap();
    storage.attach(shelf).unwrap();
    storage
}

fn body(id: u64) -> Vec<u8> {
    vec![id as u8; 20 + (id * 13 % 300) as usize]
}

fn append(
    segments: &SegmentStore,
    store: StoreId,
    ids: std::ops::Range<u64>,
) -> Vec<(u64, Location)> {
    let mut moved = Vec::new();
    for id in ids {
        let body = body(id);
        let parts: [&[u8]; 2] = [&body[..5], &body[5..]];
        let item = Item {
            id,
            attributes: id * 3,
            parts: &parts,
        };
        let locations = segments.append(store, &[item]).unwrap();
        moved.push((id, locations[0]));
    }
    segments.sync(&[store]).unwrap();
    moved
}

fn found(segments: &SegmentStore, store: StoreId) -> Vec<RecoveredItem> {
    segments
        .recover(store)
        .unwrap()
        .map(Result::unwrap)
        .collect()
}

fn expected(moved: &[(u64, Location)]) -> Vec<RecoveredItem> {
    let items = moved.iter();
    items
        .map(|(id, location)| RecoveredItem {
            id: *id,
            attributes: id * 3,
            location: *location,
        })
        .collect()
}

fn segment_names(disk: &SimulatedDisk) -> Vec<String> {
    disk.names()
        .into_iter()
        .filter(|name| name.ends_with(".segment"))
        .collect()
}

#[test]
fn no_sync_of_a_store_succeeds_after_one_has_failed() {
    let disk = SimulatedDisk::default();
    let storage = open(&disk);
    let segments = storage.segments();
    let append_and_sync = |id| {
        let item = Item {
            id,
            attributes: 0,
            parts: &[b"body"],
        };
        segments.append(STORE, &[item]).unwrap();
        segments.sync(&[STORE])
    };
    append_and_sync(1).unwrap();
    disk.fail_sync_after(0);
    assert!(append_and_sync(2).is_err());
    assert!(segments.sync(&[STORE]).is_err());
    assert!(append_and_sync(3).is_err());
}

#[test]
fn a_small_intact_segment_is_recovered_with_few_reads_and_no_write() {
    let disk = SimulatedDisk::default();
    let moved = append(open(&disk).segments(), STORE, 1..2);
    let storage = open(&disk);
    let steps = disk.steps();
    disk.fail_read_after(Some(5));
    assert_eq!(found(storage.segments(), STORE), expected(&moved));
    assert_eq!(disk.steps(), steps);
}

#[test]
fn items_read_back_and_are_found_again_in_order() {
    let disk = SimulatedDisk::default();
    let storage = open(&disk);
    let moved = append(storage.segments(), STORE, 1..100);
    let other = append(storage.segments(), StoreId(6), 1..10);
    for (id, location) in &moved {
        assert_eq!(storage.segments().read(STORE, location).unwrap(), body(*id));
    }
    let usage = storage.segments().usage(STORE);
    assert_eq!(usage.live_items, 99);
    assert!(usage.segments > 3, "{usage:?}");
    drop(storage);

    let storage = open(&disk);
    let mut stores = storage.segments().stores();
    stores.sort_unstable();
    assert_eq!(stores, [STORE, StoreId(6)]);
    assert_eq!(found(storage.segments(), STORE), expected(&moved));
    assert_eq!(found(storage.segments(), StoreId(6)), expected(&other));
    for (id, location) in &moved {
        assert_eq!(storage.segments().read(STORE, location).unwrap(), body(*id));
    }
    assert_eq!(storage.segments().usage(STORE).live_items, 99);
}

#[test]
fn an_open_segment_is_continued_after_a_restart() {
    let disk = SimulatedDisk::default();
    let storage = open(&disk);
    let mut moved = append(storage.segments(), STORE, 1..4);
    drop(storage);
    let storage = open(&disk);
    // Without looking at what is there first.
    moved.extend(append(storage.segments(), STORE, 4..8));
    assert_eq!(segment_names(&disk).len(), 1);
    assert_eq!(found(storage.segments(), STORE), expected(&moved));
    drop(storage);
    let storage = open(&disk);
    assert_eq!(found(storage.segments(), STORE), expected(&moved));
}

#[test]
fn adjacent_items_are_served_by_one_read() {
    let disk = SimulatedDisk::default();
    let storage = open(&disk);
    let moved = append(storage.segments(), STORE, 1..12);
    let run = storage
        .segments()
        .read_ahead(STORE, &moved[2].1, 1000)
        .unwrap();
    assert!(run.get(&moved[1].1).is_none(), "lies before the run");
    let served = moved[2..]
        .iter()
        .take_while(|(id, location)| run.get(location).is_some_and(|bytes| bytes == body(*id)));
    assert!(served.count() >= 3);
    // However small the wish, the first item is whole.
    let run = storage
        .segments()
        .read_ahead(STORE, &moved[2].1, 1)
        .unwrap();
    assert_eq!(run.get(&moved[2].1).unwrap(), body(3));
    assert!(run.get(&moved[3].1).is_none());
}

#[test]
fn a_torn_tail_is_cut() {
    let disk = SimulatedDisk::default();
    let storage = open(&disk);
    let kept = append(storage.segments(), STORE, 1..4);
    append(storage.segments(), STORE, 4..5);
    drop(storage);
    let name = segment_names(&disk).remove(0);
    disk.damage(&name, |bytes| bytes.truncate(bytes.len() - 9));
    let storage = open(&disk);
    assert_eq!(found(storage.segments(), STORE), expected(&kept));
    let more = append(storage.segments(), STORE, 10..12);
    assert_eq!(
        storage.segments().read(STORE, &more[0].1).unwrap(),
        body(10)
    );
}

#[test]
fn damage_before_a_later_synced_item_names_file_and_offset() {
    let disk = SimulatedDisk::default();
    let storage = open(&disk);
    let moved = append(storage.segments(), STORE, 1..4);
    append(storage.segments(), STORE, 4..5);
    let name = segment_names(&disk).remove(0);
    let damaged = moved[1].1.offset;
    disk.damage(&name, |bytes| bytes[damaged as usize + 40] ^= 1);
    match storage.segments().read(STORE, &moved[1].1) {
        Err(StorageError::Corrupt { offset, .. }) => assert_eq!(offset, u64::from(damaged)),
        other => panic!("{other:?}"),
    }
    drop(storage);
    let storage = open(&disk);
    match storage.segments().recover(STORE).map(|_| ()) {
        Err(StorageError::Corrupt { path, offset, .. }) => {
            assert!(path.ends_with(&name), "{path:?}");
            assert_eq!(offset, u64::from(damaged));
        }
        other => panic!("{other:?}"),
    }
}

/// Writes an open segment with one sync, and stops cleanly, so that the manifest lists all of it.
fn listed_segment(bodies: &[Vec<u8>]) -> (SimulatedDisk, String, Vec<Location>) {
    let disk = SimulatedDisk::default();
    let storage = start(&disk);
    let mut locations = Vec::new();
    for (id, body) in (1..).zip(bodies) {
        let (attributes, parts) = (0, &[body.as_slice()]);
        let item = Item {
            id,
            attributes,
            parts,
        };
        locations.extend(storage.segments().append(STORE, &[item]).unwrap());
    }
    storage.segments().sync(&[STORE]).unwrap();
    storage.shutdown().unwrap();
    let name = segment_names(&disk).remove(0);
    (disk, name, locations)
}

fn bytes_of(disk: &SimulatedDisk, name: &str) -> Vec<u8> {
    let mut copy = Vec::new();
    disk.damage(name, |bytes| copy.clone_from(bytes));
    copy
}

fn locations(storage: &Storage) -> Vec<Location> {
    Vec::from_iter(
        found(storage.segments(), STORE)
            .iter()
            .map(|item| item.location),
    )
}

#[test]
fn any_flipped_bit_in_a_listed_segment_costs_at_most_its_item() {
    // With frames of 64 bytes, a flipped bit in a length can point exactly at a later item.
    let bodies = [1, 2, 3].map(|byte| vec![byte; 32]);
    for bit in 0..8 * (32 + 3 * 64) {
        let (disk, name, mut intact) = listed_segment(&bodies);
        disk.damage(&name, |bytes| bytes[bit / 8] ^= 1 << (bit % 8));
        let damaged = bytes_of(&disk, &name);
        intact.retain(|item| !(item.offset..item.offset + 64).contains(&(bit as u32 / 8)));

        let storage = open(&disk);
        let strict = storage.segments().recover(STORE).map(drop);
        assert!(
            matches!(strict, Err(StorageError::Corrupt { .. })),
            "bit {bit}: {strict:?}"
        );
        assert_eq!(bytes_of(&disk, &name), damaged, "bit {bit}");

        let damage = storage.segments().load_intact(STORE).unwrap();
        assert_eq!(damage.len(), 3 - intact.len(), "bit {bit}");
        assert_eq!(bytes_of(&disk, &format!("{name}.set-aside-1")), damaged);
        intact.push(append(storage.segments(), STORE, 4..5)[0].1);
        drop(storage);
        assert_eq!(locations(&open(&disk)), intact, "bit {bit}");
    }
}

#[test]
fn items_inside_a_damaged_body_are_not_loaded() {
    let (disk, name, _) = listed_segment(&[body(1), body(2)]);
    let (disk, name, written) = listed_segment(&[bytes_of(&disk, &name), body(3)]);
    disk.damage(&name, |bytes| bytes[written[0].offset as usize + 40] ^= 1);
    let storage = open(&disk);
    assert_eq!(storage.segments().load_intact(STORE).unwrap().len(), 1);
    assert_eq!(locations(&storage), written[1..]);
}

#[test]
fn a_torn_tail_beyond_the_listed_length_is_not_damage() {
    let (disk, name, written) = listed_segment(&[body(1)]);
    disk.damage(&name, |bytes| bytes.extend([7; 50]));
    let storage = open(&disk);
    assert_eq!(storage.segments().load_intact(STORE).unwrap(), []);
    assert_eq!(locations(&storage), written);
}

#[test]
fn a_lost_footer_is_read_from_the_items() {
    let disk = SimulatedDisk::default();
    let storage = open(&disk);
    let moved = append(storage.segments(), STORE, 1..100);
    drop(storage);
    let first = segment_names(&disk).into_iter().min().unwrap();
    for cut in [1, 30, 50] {
        disk.damage(&first, |bytes| bytes.truncate(bytes.len() - cut));
        let storage = open(&disk);
        assert_eq!(
            found(storage.segments(), STORE),
            expected(&moved),
            "{cut} bytes cut"
        );
    }
}

#[test]
fn segment_is_deleted_only_when_it_has_no_live_item() {
    let disk = SimulatedDisk::default();
    let storage = start(&disk);
    let segments = storage.segments();
    let moved = append(segments, STORE, 1..100);
    let in_first = |location: &Location| location.segment == 1;
    let first: Vec<Location> = moved
        .iter()
        .map(|(_, location)| *location)
        .filter(in_first)
        .collect();
    let count = segment_names(&disk).len();
    segments.release(STORE, &first[1..]);
    let usage = segments.usage(STORE);
    assert_eq!(usage.live_items, 100 - first.len() as u64);
    assert!(usage.dead_bytes > 0);
    assert_eq!(segments.read(STORE, &first[0]).unwrap(), body(1));
    segments.release(STORE, &first[..1]);
    wait_until("the first segment is removed", || {
        segment_names(&disk).len() == count - 1
    });
    match segments.read(STORE, &first[0]) {
        Err(StorageError::NoSuchSegment {
            store: 5,
            segment: 1,
        }) => {}
        other => panic!("{other:?}"),
    }
    // The open one too, once it is empty; what comes later begins another.
    segments.drop_store(STORE);
    wait_until("all are removed", || segment_names(&disk).is_empty());
    wait_until("the store is forgotten", || segments.stores().is_empty());
    let later = append(segments, STORE, 200..201);
    assert_eq!(segments.read(STORE, &later[0].1).unwrap(), body(200));
}

#[test]
fn an_item_larger_than_a_segment_has_one_of_its_own() {
    let disk = SimulatedDisk::default();
    let storage = open(&disk);
    append(storage.segments(), STORE, 1..3);
    let large = vec![3; 20 << 10];
    let item = Item {
        id: 3,
        attributes: 9,
        parts: &[&large],
    };
    let location = storage.segments().append(STORE, &[item]).unwrap()[0];
    append(storage.segments(), STORE, 4..6);
    assert_eq!(storage.segments().read(STORE, &location).unwrap(), large);
    drop(storage);
    let storage = open(&disk);
    let ids: Vec<u64> = found(storage.segments(), STORE)
        .iter()
        .map(|item| item.id)
        .collect();
    assert_eq!(ids, [1, 2, 3, 4, 5]);
}

#[test]
fn synced_items_survive_a_power_cut() {
    let disk = SimulatedDisk::default();
    let storage = open(&disk);
    let kept = append(storage.segments(), STORE, 1..40);
    let synced = disk.steps();
    append(storage.segments(), STORE, 40..80);
    let last = disk.steps();
    drop(storage);
    let mut dice = Dice::new(11);
    for _ in 0..200 {
        let cut = synced + dice.below((last - synced) as u64 + 1) as usize;
        let disk = disk.after_crash(cut, Unsynced::Torn, &mut dice);
        let storage = open(&disk);
        let items = found(storage.segments(), STORE);
        assert_eq!(items[..kept.len()], expected(&kept));
        for (number, item) in items.iter().enumerate() {
            assert_eq!(item.id, number as u64 + 1);
            assert_eq!(
                storage.segments().read(STORE, &item.location).unwrap(),
                body(item.id)
            );
        }
    }
}

#[test]
fn a_location_in_a_deleted_segment_never_reads_a_later_item() {
    let storage = start(&SimulatedDisk::default());
    let segments = storage.segments();
    // Both items have the same length.
    let (_, first) = append(segments, STORE, 1..2)[0];
    segments.sync(&[STORE]).unwrap();
    segments.release(STORE, &[first]);
    wait_until("the store is empty", || segments.stores().is_empty());
    append(segments, STORE, 301..302);
    segments.sync(&[STORE]).unwrap();
    assert!(segments.read(STORE, &first).is_err());
}

fn open_strictly(disk: &SimulatedDisk) -> Result<Storage, StorageError> {
    let (storage, mut recovery) =
        Storage::open_on(Arc::new(disk.clone()), Path::new("/data"), options())?;
    recovery.make_strict()?;
    Ok(storage)
}

#[test]
fn a_strict_start_finds_damage_in_a_small_segment() {
    let disk = SimulatedDisk::default();
    append(start(&disk).segments(), STORE, 1..3);
    open_strictly(&disk).unwrap();
    disk.damage(&segment_names(&disk)[0], |bytes| {
        let in_last_body = bytes.len() - 20;
        bytes[in_last_body] ^= 1;
    });
    assert_matches!(open_strictly(&disk), Err(StorageError::Corrupt { .. }));
}

/// Damages the last item of a closed segment and the start of its footer, but not the trailer. The
/// manifest does not list that segment yet. Returns the intact items.
fn damage_across_a_footer(disk: &SimulatedDisk) -> Vec<(u64, Location)> {
    let mut moved = append(open(disk).segments(), STORE, 1..100);
    let in_first = moved.partition_point(|(_, location)| location.segment == 1);
    let (_, last) = moved.remove(in_first - 1);
    let first = segment_names(disk).into_iter().min().unwrap();
    disk.damage(&first, |bytes| {
        let in_footer = bytes.len() - 100;
        bytes[last.offset as usize..in_footer].fill(0);
    });
    moved
}

#[test]
fn a_strict_start_does_not_take_damage_before_a_trailer_for_a_torn_write() {
    let disk = SimulatedDisk::default();
    damage_across_a_footer(&disk);
    assert_matches!(open_strictly(&disk), Err(StorageError::Corrupt { .. }));
}

#[test]
fn damage_across_an_item_and_its_footer_costs_only_that_item() {
    for has_tried_to_load in [false, true] {
        let disk = SimulatedDisk::default();
        let intact = damage_across_a_footer(&disk);
        let storage = open(&disk);
        let segments = storage.segments();
        if has_tried_to_load {
            assert!(segments.spans(STORE).is_err());
        }
        assert_eq!(segments.load_intact(STORE).unwrap().len(), 1);
        assert_eq!(found(segments, STORE), expected(&intact));
        assert_eq!(segments.usage(STORE).live_items, intact.len() as u64);
        segments.check_invariants();
    }
}

#[test]
fn a_small_store_is_loaded_without_a_read_after_a_strict_start() {
    let disk = SimulatedDisk::default();
    let mut moved = append(start(&disk).segments(), STORE, 1..3);
    let storage = open_strictly(&disk).unwrap();
    let segments = storage.segments();
    disk.fail_read_after(Some(0));
    assert!(segments.has_verified_index(STORE));
    assert_eq!(segments.recover_verified(STORE), Some(expected(&moved)));
    assert!(segments.has_segments(STORE) && !segments.has_verified_index(STORE));
    assert!(!segments.has_segments(StoreId(6)));
    assert_eq!(segments.usage(STORE).live_items, 2);
    disk.fail_read_after(None);
    moved.extend(append(segments, STORE, 3..4));
    assert_eq!(found(segments, STORE), expected(&moved));
    segments.check_invariants();
}

#[test]
fn a_strict_start_keeps_and_lists_small_segments_that_the_manifest_lacks() {
    let disk = SimulatedDisk::default();
    let moved = append(open(&disk).segments(), STORE, 1..3);
    let (storage, mut recovery) =
        Storage::open_on(Arc::new(disk.clone()), Path::new("/data"), options()).unwrap();
    recovery.make_strict().unwrap();
    disk.fail_read_after(Some(0));
    let recovered = storage.segments().recover_verified(STORE);
    assert_eq!(recovered, Some(expected(&moved)));
    disk.fail_read_after(None);

    // An owner that loads no segment, because loading would list it too.
    let (empty, unused) = Storage::open_on(
        Arc::new(SimulatedDisk::default()),
        Path::new("/data"),
        options(),
    )
    .unwrap();
    let (shelf, ..) =
        crate::support::model_owner::Shelf::recover(empty.segments(), unused, None).unwrap();
    let replayed = recovery.replay(|_| Ok::<_, StorageError>(())).unwrap();
    storage.start::<Bytes>(replayed, shelf.clone()).unwrap();
    storage.attach(shelf).unwrap();
    drop(storage);
    open_strictly(&disk).unwrap();
    let first_item_end = moved[1].1.offset as usize;
    disk.damage(&segment_names(&disk)[0], |bytes| {
        bytes.truncate(first_item_end)
    });
    assert_matches!(open_strictly(&disk), Err(StorageError::Lost(_)));
}

#[test]
fn a_kept_index_is_not_used_for_a_store_that_holds_anything_else() {
    let disk = SimulatedDisk::default();
    let stores = [1, 2, 3, 4].map(StoreId);
    let [appended, dropped, torn, large] = stores;
    let storage = start(&disk);
    for store in [appended, dropped, torn] {
        append(storage.segments(), store, 1..3);
    }
    append(storage.segments(), large, 1..30);
    drop(storage);
    let mut names = segment_names(&disk);
    names.sort();
    disk.damage(&names[2], |bytes| bytes.extend([7; 8]));
    let storage = open_strictly(&disk).unwrap();
    append(storage.segments(), appended, 3..4);
    storage.segments().drop_store(dropped);
    for store in stores {
        assert_eq!(storage.segments().recover_verified(store), None, "{store}");
    }
}

#[test]
fn large_items_with_any_padding_are_read_and_found_between_small_ones() {
    let options = Options {
        segment_bytes: 16 << 20,
        ..options()
    };
    let disk = Arc::new(SimulatedDisk::default());
    let (storage, _) = Storage::open_on(disk, Path::new("/data"), options).unwrap();
    let segments = storage.segments();
    let sizes = (0..8).flat_map(|extra| [20, (256 << 10) + extra, (1 << 20) + extra]);
    let bodies =
        Vec::from_iter(sizes.map(|size: u32| Vec::from_iter((0..size).map(|at| at as u8))));
    let mut moved = Vec::new();
    for (id, body) in (1..).zip(&bodies) {
        let parts: [&[u8]; 3] = [&body[..5], &[], &body[5..]];
        let item = Item {
            id,
            attributes: id * 3,
            parts: &parts,
        };
        moved.push((id, segments.append(STORE, &[item]).unwrap()[0]));
    }
    segments.sync(&[STORE]).unwrap();
    for ((id, location), body) in moved.iter().zip(&bodies) {
        assert!(segments.read(STORE, location).unwrap() == *body, "{id}");
    }
    assert_eq!(found(segments, STORE), expected(&moved));
}
