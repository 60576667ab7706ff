//! Damages what a disk has stored, whether or not its node is running.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use rand::seq::IndexedRandom;
use storage::{BLOCK_BYTES, LogStreamId, ScannedData};

use super::{Change, FileChange, SECTOR_BYTES, SimulatedDisk, SimulatedFile, State};

/// The bits of a message's id below its log index.
const ORDINAL_BITS: u32 = 22;
/// Shorter records are not unique on a disk.
const UNIQUE_BYTES_MIN: usize = 64;
const RECORD_HEADER_BYTES: usize = 40;
const ZEROED_BYTES: usize = 64;

#[derive(Clone, Copy, Debug)]
enum Damage {
    FlippedBit,
    Garbage,
    Zeros,
    Truncation,
    Deletion,
    ReadError,
}

impl State {
    /// Returns the files in use whose names end like this.
    fn named(&self, ending: &str) -> Vec<(PathBuf, usize)> {
        let names = self.names.current.iter();
        let found = names.filter(|(path, _)| path.to_string_lossy().ends_with(ending));
        found.map(|(path, inode)| (path.clone(), *inode)).collect()
    }

    /// Returns a random offset of the synced data, without the zeros at the end.
    fn offset_in(&self, inode: usize) -> Option<usize> {
        let file = &self.files[inode];
        let synced = &file.durable[..file.durable.len().min(file.current.len())];
        Some(rand::random_range(
            0..=synced.iter().rposition(|byte| *byte != 0)?,
        ))
    }

    fn inflict(&mut self, (path, inode): &(PathBuf, usize), damage: Damage, at: usize) -> String {
        let file = &mut self.files[*inode];
        if self.damaged.insert(*inode) {
            self.endangered.push(file.current.clone());
        }
        let change = match damage {
            Damage::FlippedBit => Some(FileChange::Write(
                at,
                vec![file.current[at] ^ 1 << rand::random_range(0..8)],
            )),
            Damage::Garbage => {
                let bytes = rand::random_range(1..=SECTOR_BYTES).min(file.current.len() - at);
                Some(FileChange::Write(
                    at,
                    rand::random_iter().take(bytes).collect(),
                ))
            }
            Damage::Zeros => Some(FileChange::Write(at, vec![0; ZEROED_BYTES])),
            Damage::Truncation => Some(FileChange::SetLen(at)),
            Damage::Deletion => {
                self.names.current.remove(path);
                self.names.durable.remove(path);
                None
            }
            Damage::ReadError => {
                self.bad_blocks.push((*inode, at as u64 / BLOCK_BYTES));
                None
            }
        };
        if let Some(change) = change {
            change.apply(&mut file.current);
            change.apply(&mut file.durable);
        }
        format!("{damage:?} at {at} of {}", path.display())
    }
}

impl SimulatedDisk {
    /// Returns what has been in damaged files since the last call. Any part of it may be unreadable.
    pub(crate) fn take_endangered(&self) -> Vec<Vec<u8>> {
        self.0.with(|state| std::mem::take(&mut state.endangered))
    }

    /// Flips a bit in each segment, or sometimes truncates it there. Returns what it did.
    pub(crate) fn damage_segments(&self) -> Vec<String> {
        self.0.with(|state| {
            let (mut segments, journal) = (state.named(".segment"), state.named(".journal"));
            segments.retain(|(_, inode)| journal.iter().all(|(_, other)| other != inode));
            let done = segments.iter().filter_map(|file| {
                let damage = if rand::random_bool(0.3) {
                    Damage::Truncation
                } else {
                    Damage::FlippedBit
                };
                Some(state.inflict(file, damage, state.offset_in(file.1)?))
            });
            done.collect()
        })
    }

    /// Damages up to three files of any kind in any way. Returns what it did.
    pub(crate) fn damage_files(&self) -> Vec<String> {
        use Damage::*;
        let endings = [
            ".journal",
            ".journal",
            ".segment",
            ".segment",
            "checkpoints",
            "manifest.1",
            "manifest.2",
            ".json",
        ];
        self.0.with(|state| {
            let done = (0..rand::random_range(1..=3)).filter_map(|_| {
                let files = state.named(endings.choose(&mut rand::rng())?);
                let file = files.choose(&mut rand::rng())?;
                let damage = [FlippedBit, Garbage, Truncation, Deletion, ReadError]
                    .choose(&mut rand::rng())?;
                Some(state.inflict(file, *damage, state.offset_in(file.1)?))
            });
            done.collect()
        })
    }

    /// Zeroes the beginning of the journal's last record in this stream. Returns what it did.
    pub(crate) fn damage_last_record(&self, dir: &Path, stream: LogStreamId) -> Vec<String> {
        let (copy, mut last) = (Self::new(self.image(), Default::default()), None);
        drop(storage::check_on(&copy, dir, |found| match found {
            ScannedData::Record {
                stream: own,
                payload,
                ..
            } if own == stream => last = Some(payload),
            _ => {}
        }));
        self.0.with(|state| {
            let done = state.named(".journal").into_iter().filter_map(|file| {
                let bytes = last.as_ref()?;
                let mut parts = state.files[file.1].current.windows(bytes.len());
                let start = parts.rposition(|own| own == bytes)?;
                Some(state.inflict(&file, Damage::Zeros, start - RECORD_HEADER_BYTES))
            });
            done.collect()
        })
    }

    /// Flips a bit in some journal records and stored messages whose log indexes are selected.
    /// Returns what it did.
    pub(crate) fn damage_entries(
        &self,
        dir: &Path,
        is_selected: impl Fn(u64) -> bool,
    ) -> Vec<String> {
        let mut stored = Vec::new();
        let copy = Self::new(self.image(), Default::default());
        // A node that has not started yet has no data.
        drop(storage::check_on(&copy, dir, |found| match found {
            ScannedData::Record { index, payload, .. } if is_selected(index) => {
                stored.push((".journal", payload))
            }
            ScannedData::Item { id, bytes, .. } if is_selected(id >> ORDINAL_BITS) => {
                stored.push((".segment", bytes))
            }
            _ => {}
        }));
        stored.retain(|(_, bytes)| bytes.len() >= UNIQUE_BYTES_MIN);
        self.0.with(|state| {
            let done = stored
                .sample(&mut rand::rng(), 3)
                .filter_map(|(ending, bytes)| {
                    state.named(ending).iter().find_map(|file| {
                        let start = state.files[file.1]
                            .current
                            .windows(bytes.len())
                            .position(|own| own == bytes)?;
                        Some(state.inflict(
                            file,
                            Damage::FlippedBit,
                            start + rand::random_range(0..bytes.len()),
                        ))
                    })
                });
            done.collect()
        })
    }
}

impl SimulatedFile {
    fn touches(&self, bytes: &Range<u64>, (inode, block): (usize, u64)) -> bool {
        inode == self.inode
            && (block * BLOCK_BYTES).max(bytes.start) < ((block + 1) * BLOCK_BYTES).min(bytes.end)
    }

    /// Fails if one of these bytes is in a bad block.
    pub(super) fn check_blocks(&self, bytes: Range<u64>) -> io::Result<()> {
        let is_bad = self.disk.0.with(|state| {
            state
                .bad_blocks
                .iter()
                .any(|bad| self.touches(&bytes, *bad))
        });
        if is_bad {
            Err(io::Error::from_raw_os_error(libc::EIO))
        } else {
            Ok(())
        }
    }

    /// Notes bytes that are written to this file, if it is damaged.
    pub(super) fn note_if_damaged(&self, bytes: &[u8]) {
        self.disk.0.with(|state| {
            if state.damaged.contains(&self.inode) {
                state.endangered.push(bytes.to_vec());
            }
        });
    }

    /// A device replaces a bad block when it is written.
    pub(super) fn remap_blocks(&self, bytes: Range<u64>) {
        self.disk
            .0
            .with(|state| state.bad_blocks.retain(|bad| !self.touches(&bytes, *bad)));
    }
}
