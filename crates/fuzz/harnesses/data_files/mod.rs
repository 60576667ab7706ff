//! Fuzz harness for the storage's readers. It replaces one file of a small data directory, then
//! checks and opens the directory and reads everything in it.
//!
//! ```text
//! input = selector u8 · contents of the file
//! ```
//!
//! The two lowest bits of the selector choose the file. The valid files are the storage's fixtures,
//! which its own writers produced.

mod checksums;
mod memory_disk;

use std::path::Path;
use std::sync::Arc;

use storage::{Item, Options, Storage, StorageError};

use self::memory_disk::MemoryDisk;

/// A bit of the selector: the contents keep their checksums, right or wrong.
const KEEP_CHECKSUMS: u8 = 4;
/// A bit of the selector: the manifest lists the files, so most changes to them count as losses.
const LISTED: u8 = 8;

const DIR: &str = "/data";

macro_rules! fixture {
    ($path:literal) => {
        include_bytes!(concat!("../../../storage/tests/fixtures/", $path))
    };
}

const FILES: [(&str, &[u8]); 4] = [
    ("checkpoints", fixture!("v3/checkpoints")),
    ("manifest.1", fixture!("v3/manifest.1")),
    (
        "journal/0000000000000002.journal",
        fixture!("v3/journal/0000000000000002.journal"),
    ),
    (
        "segments/0000000000000001-00000001.segment",
        fixture!("v3/segments/0000000000000001-00000001.segment"),
    ),
];
const OTHER_SEGMENT: (&str, &[u8]) = (
    "segments/0000000000000002-00000001.segment",
    fixture!("v3/segments/0000000000000002-00000001.segment"),
);
const OLD_CHECKPOINTS: &[u8] = fixture!("v1/checkpoints");
const CLOSED_SEGMENT: &[u8] = fixture!("v1/segments/0000000000000001-00000001.segment");

/// Runs one input. Returns whether the directory could be opened and read without an error.
pub(crate) fn run(input: &[u8]) -> bool {
    let Some((&selector, contents)) = input.split_first() else {
        return false;
    };
    let mut contents = contents.to_vec();
    if selector & KEEP_CHECKSUMS == 0 {
        checksums::repair(&mut contents);
    }
    let (disk, dir) = (Arc::new(MemoryDisk::default()), Path::new(DIR));
    for (name, bytes) in FILES.into_iter().chain([OTHER_SEGMENT]) {
        disk.put(&dir.join(name), bytes.to_vec());
    }
    if selector & LISTED == 0 {
        disk.put(&dir.join("manifest.1"), empty_manifest());
    }
    disk.put(&dir.join(FILES[usize::from(selector & 3)].0), contents);
    let checked = storage::check_on(&*disk, dir, drop);
    read_all(disk, dir).is_ok() && checked.is_ok()
}

/// Returns a manifest that requires no file.
fn empty_manifest() -> Vec<u8> {
    let mut manifest = FILES[1].1[..12].to_vec();
    manifest.extend_from_slice(&40_u32.to_le_bytes());
    manifest.resize(44, 0);
    checksums::repair(&mut manifest);
    manifest
}

fn read_all(disk: Arc<MemoryDisk>, dir: &Path) -> Result<(), StorageError> {
    let (storage, recovery) = Storage::open_on(disk, dir, Options::default())?;
    let (segments, stores) = (storage.segments(), recovery.stores());
    for store in stores.iter().copied() {
        recovery.checkpoint(store)?;
        segments.spans(store)?;
        let items = segments.recover(store)?.collect::<Result<Vec<_>, _>>()?;
        let usage = segments.usage(store);
        assert!(usage.live_bytes + usage.dead_bytes <= usage.file_bytes);
        for item in items {
            let bytes = segments.read(store, &item.location)?;
            assert_eq!(bytes.len(), item.location.len as usize);
            segments.release(store, &[item.location]);
        }
    }
    recovery.replay(|record| {
        assert_eq!(record.payload.len(), record.at.len as usize);
        Ok::<(), StorageError>(())
    })?;
    // Writing continues from the numbers and offsets that were read.
    for store in stores {
        let item = Item {
            id: 1,
            attributes: 0,
            parts: &[&b"item"[..]],
        };
        segments.append(store, &[item])?;
        segments.sync(&[store])?;
        storage
            .checkpoints()
            .put(&[(store, u64::MAX, &b"state"[..])])?;
    }
    Ok(())
}

/// Returns valid inputs: each kind of file, and each kind of segment.
pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let open_segment = &CLOSED_SEGMENT[..CLOSED_SEGMENT.len() - 40];
    let files: [(u8, &[u8]); 8] = [
        (0, FILES[0].1),
        (0, OLD_CHECKPOINTS),
        (1, FILES[1].1),
        (2, FILES[2].1),
        (3, FILES[3].1),
        (3 | LISTED, FILES[3].1),
        (3, CLOSED_SEGMENT),
        (3, open_segment),
    ];
    let seed = |(selector, bytes): (u8, &[u8])| [&[selector][..], bytes].concat();
    files.into_iter().map(seed).collect()
}
