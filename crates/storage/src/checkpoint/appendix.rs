//! The appendix of a checkpoint: state that is too large to be written whole each time.
//!
//! A store's appendix is a sequence of bytes that a checkpoint can extend or replace. Both take effect
//! together with the checkpoint, and the appendix is removed with its store.

use std::collections::HashMap;
use std::path::Path;

use bytes::Bytes;

use super::format::{BlobLocation, CheckpointEntry, SetWriter};
use super::read_blob;
use crate::disk::DiskFile;
use crate::error::Result;
use crate::location::StoreId;

/// The most bytes in one entry, so that a large appendix needs no large frame.
const PART_BYTES_MAX: usize = 4 << 20;

/// A change of a store's appendix.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AppendixUpdate {
    /// Whether the earlier bytes are dropped first.
    pub replaces: bool,
    /// The bytes to add.
    pub bytes: Vec<u8>,
    /// A number by which the owner can later tell whether this update was stored. It is kept only in
    /// memory.
    pub version: u64,
}

#[derive(Debug, Default)]
struct Appendix {
    parts: Vec<BlobLocation>,
    version: Option<u64>,
}

/// Where the appendices are in the checkpoint file.
#[derive(Debug, Default)]
pub(super) struct Appendices {
    by_store: HashMap<StoreId, Appendix>,
    file_bytes: u64,
}

impl Appendices {
    /// Adds the entries of an update to a set.
    pub(super) fn write(
        writer: &mut SetWriter<'_>,
        store: StoreId,
        update: &AppendixUpdate,
        entries: &mut Vec<CheckpointEntry>,
    ) -> Result<()> {
        let empty = update.replaces.then_some(&[][..]);
        for part in empty.into_iter().chain(update.bytes.chunks(PART_BYTES_MAX)) {
            let location = writer.appendix(store, part.is_empty(), part)?;
            entries.push(CheckpointEntry::Appendix(store, location, part.is_empty()));
        }
        Ok(())
    }

    pub(super) fn apply(&mut self, store: StoreId, part: BlobLocation, replaces: bool) {
        if replaces {
            self.remove(store);
        }
        if part.len > 0 {
            self.file_bytes += part.file_bytes();
            self.by_store.entry(store).or_default().parts.push(part);
        }
    }

    pub(super) fn remove(&mut self, store: StoreId) {
        let parts = self.by_store.remove(&store).unwrap_or_default().parts;
        self.file_bytes -= parts.iter().map(BlobLocation::file_bytes).sum::<u64>();
    }

    pub(super) fn set_version(&mut self, store: StoreId, version: u64) {
        if let Some(appendix) = self.by_store.get_mut(&store) {
            appendix.version = Some(version);
        }
    }

    /// Returns `None` if the store has no appendix, and otherwise its version, if it has one.
    pub(super) fn version(&self, store: StoreId) -> Option<Option<u64>> {
        self.by_store.get(&store).map(|appendix| appendix.version)
    }

    pub(super) fn file_bytes(&self) -> u64 {
        self.file_bytes
    }

    pub(super) fn read(&self, store: StoreId, file: &dyn DiskFile, path: &Path) -> Result<Bytes> {
        let parts = self
            .by_store
            .get(&store)
            .map_or(&[][..], |appendix| &appendix.parts);
        let mut bytes = Vec::with_capacity(parts.iter().map(|part| part.len as usize).sum());
        for part in parts {
            bytes.extend_from_slice(&read_blob(file, path, part)?);
        }
        Ok(bytes.into())
    }

    /// Copies all appendices from `file` into a set, and returns their new places.
    pub(super) fn copy(
        &self,
        file: &dyn DiskFile,
        path: &Path,
        writer: &mut SetWriter<'_>,
    ) -> Result<Self> {
        let mut copy = Self::default();
        for (store, appendix) in &self.by_store {
            for part in &appendix.parts {
                let part = writer.appendix(*store, false, &read_blob(file, path, part)?)?;
                copy.apply(*store, part, false);
            }
            if let Some(version) = appendix.version {
                copy.set_version(*store, version);
            }
        }
        Ok(copy)
    }
}
