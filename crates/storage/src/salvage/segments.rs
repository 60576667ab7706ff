//! Reads segments that may be damaged directly from their files, so that it works in the same way
//! whether or not their directory is open. Nothing is changed.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use crate::damage::FileCheck;
use crate::data_dir::SEGMENTS;
use crate::disk::Disk;
use crate::error::{IoContext, Result, StorageError};
use crate::location::StoreId;
use crate::loss::{Loss, LossKind, LostFile};
use crate::manifest::{self, ListedSegment};
use crate::replacement::read_readable;
use crate::segment::check::ids_of_damaged_items;
use crate::segment::rebuild::intact_items;
use crate::segment::{self, SegmentKey};
use crate::verify::segment_loss;

/// An item with its id and attributes.
pub type StoredItem = (u64, u64, Bytes);

/// The ids in a segment.
#[derive(Debug, Clone, Default)]
pub struct SegmentIndex {
    /// In file order. `None` stands where any number of unknown items are missing.
    pub items: Vec<Option<u64>>,
    /// Further items, of which only the id can be read.
    pub damaged: Vec<u64>,
}

/// The segments that a data directory has or should have.
#[derive(Debug, Clone)]
pub struct SegmentFiles {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    pub(super) listed: BTreeMap<SegmentKey, ListedSegment>,
    /// The files whose items are verified even if their footer is intact.
    pub(super) suspects: Vec<LostFile>,
}

/// Returns the names in a directory, or none if it is missing.
pub(super) fn names_in(disk: &dyn Disk, dir: &Path) -> Result<Vec<String>> {
    match disk.list(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed.during("list", dir),
    }
}

impl SegmentFiles {
    /// Lists the segments of a data directory.
    pub fn list(disk: Arc<dyn Disk>, data_dir: &Path) -> Result<Self> {
        let mut listed = manifest::read(&*disk, data_dir)?
            .unwrap_or_default()
            .listing
            .segments;
        let dir = data_dir.join(SEGMENTS);
        for key in names_in(&*disk, &dir)?
            .iter()
            .filter_map(|name| segment::parse_name(name))
        {
            listed.entry(key).or_default();
        }
        Ok(Self {
            disk,
            dir,
            listed,
            suspects: Vec::new(),
        })
    }

    /// Returns the sequence numbers of a store's segments, in order.
    pub fn of(&self, store: StoreId) -> impl DoubleEndedIterator<Item = u32> {
        self.listed
            .range((store, 0)..=(store, u32::MAX))
            .map(|(key, _)| key.1)
    }

    pub(super) fn path(&self, key: SegmentKey) -> PathBuf {
        self.dir.join(segment::file_name(key))
    }

    /// Returns the ids of a segment, or the error that a strict recovery would meet.
    pub(super) fn intact_ids(&self, key: SegmentKey) -> Result<Vec<u64>> {
        let (path, listed) = (
            self.path(key),
            self.listed.get(&key).copied().unwrap_or_default(),
        );
        if let Some(kind) = segment_loss(&*self.disk, &path, listed)? {
            let file = LostFile::Segment(key.0, key.1);
            return Err(StorageError::Lost(vec![Loss { path, file, kind }]));
        }
        if self.suspects.contains(&LostFile::Segment(key.0, key.1))
            && let (items, damaged) = self.read(key)?
            && (items.contains(&None) || !damaged.is_empty())
        {
            return Err(StorageError::Corrupt {
                path,
                offset: 0,
                what: "invalid items",
            });
        }
        let file = self.disk.open(&path).during("open", &path)?;
        segment::read_ids(key, &path, file, listed.bytes)
    }

    /// Returns the index of a segment. If its footer is intact, its items are not verified.
    pub fn index(&self, store: StoreId, segment: u32) -> Result<SegmentIndex> {
        match self.intact_ids((store, segment)) {
            Err(error) if error.is_lost_data() => {
                let (items, damaged) = self.read((store, segment))?;
                let items = items.into_iter().map(|item| Some(item?.0)).collect();
                Ok(SegmentIndex { items, damaged })
            }
            ids => Ok(SegmentIndex {
                items: ids?.into_iter().map(Some).collect(),
                damaged: Vec::new(),
            }),
        }
    }

    /// Returns those intact items of a segment that have one of these ids.
    pub fn items(
        &self,
        store: StoreId,
        segment: u32,
        ids: &BTreeSet<u64>,
    ) -> Result<Vec<StoredItem>> {
        let items = self.read((store, segment))?.0.into_iter().flatten();
        Ok(items.filter(|(id, ..)| ids.contains(id)).collect())
    }

    /// Returns what `accept_loss` would keep of a segment, in the two parts of a [`SegmentIndex`].
    fn read(&self, key: SegmentKey) -> Result<(Vec<Option<StoredItem>>, Vec<u64>)> {
        let (path, listed) = (
            &self.path(key),
            self.listed.get(&key).copied().unwrap_or_default(),
        );
        let is_truncated = match segment_loss(&*self.disk, path, listed) {
            Ok(Some(LossKind::Missing | LossKind::Outdated)) => {
                return Ok((vec![None], Vec::new()));
            }
            Err(error) if error.is_lost_data() => false,
            loss => loss?.is_some(),
        };
        let (bytes, damage) = (&read_readable(&*self.disk, path)?.into(), &mut Vec::new());
        let items = intact_items(
            &mut FileCheck {
                path,
                bytes,
                damage,
            },
            key,
            is_truncated,
        )?;
        let (mut by_offset, mut damaged) = (BTreeMap::new(), Vec::new());
        for range in damage {
            match bytes
                .get(range.offset as usize..range.until as usize)
                .and_then(ids_of_damaged_items)
            {
                Some(ids) => damaged.extend(ids),
                None => drop(by_offset.insert(range.offset, None)),
            }
        }
        by_offset.extend(
            (is_truncated || items.is_empty() && damaged.is_empty()).then_some((u64::MAX, None)),
        );
        for (entry, item) in items {
            by_offset.insert(
                entry.offset.into(),
                Some((entry.id, entry.attributes, item)),
            );
        }
        Ok((by_offset.into_values().collect(), damaged))
    }
}
