//! Captures the files of a running storage as they would be after a power failure at one instant.
//!
//! The manifest in memory lists every file with durable content and how far that content reaches.
//! A capture holds three locks while it copies that listing:
//!
//! - the manifest's files, because every removal of a listed file saves the manifest first;
//! - the checkpoints, so that none of them can depend on anything later than the listing;
//! - the listing of the journal, which the journal thread updates after each sync and before it
//!   reports the records. No record beyond the listing has therefore been reported.
//!
//! The journal continues as soon as the listing is copied. Removals continue once each listed file
//! has a hard link in `backup/`. The storage only appends to a file that has a second name, so the
//! captured part of each file stays unchanged for as long as the copy takes.
//!
//! A file is verified while it is read, by the rules of `check`. That keeps one journal file or
//! segment in memory at a time.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::checkpoint::{self, Checkpoints};
use crate::damage::{Damage, FileCheck};
use crate::data_dir::{JOURNAL, SEGMENTS};
use crate::disk::{Disk, DiskFile, read_full_at};
use crate::error::{IoContext, Result, StorageError};
use crate::journal::pool::{self, Pool};
use crate::journal::{self, record};
use crate::location::FileId;
use crate::loss::{Loss, LostFile};
use crate::manifest::{self, ListedSegment, Listing, Manifest};
use crate::segment::check::walk_segment;
use crate::segment::{self, SegmentKey, format};
use crate::verify::{journal_loss, name_of, segment_loss};

const LINKS: &str = "backup";

/// The captured files. Their disk space is not freed until they have been read or this is dropped.
#[derive(Debug)]
pub struct BackupImage {
    files: VecDeque<BackupFile>,
}

/// One file of a [`BackupImage`].
#[derive(Debug)]
pub struct BackupFile {
    name: String,
    bytes: u64,
    content: BackupContent,
    /// Where the next read begins.
    offset: u64,
    /// What has been read of a linked file, until it is verified.
    unverified: Vec<u8>,
}

#[derive(Debug)]
enum BackupContent {
    Memory(Vec<u8>),
    Checkpoints(Arc<dyn DiskFile>),
    Linked(HardLink, ListedFile),
}

/// What the captured manifest says about a file.
#[derive(Debug, Clone, Copy)]
enum ListedFile {
    Journal { id: FileId, last_record: u64 },
    Segment(SegmentKey, ListedSegment),
}

impl ListedFile {
    /// Everything that was captured is durable, so no invalid byte is a torn write.
    fn verify(self, link: &HardLink, path: &Path, bytes: Vec<u8>) -> Result<()> {
        let (len, mut damage) = (bytes.len() as u64, Vec::new());
        let mut walk = FileCheck {
            path,
            bytes: &bytes.into(),
            damage: &mut damage,
        };
        let (file, loss) = match self {
            Self::Journal { id, last_record } => {
                journal::check::walk(&mut walk, id, false, |_, _, _| {})?;
                let loss = journal_loss(&*link.disk, &link.path, id, last_record)?;
                (LostFile::Journal(id), loss)
            }
            Self::Segment(key, listed) => {
                walk_segment(&mut walk, key, len, |_, _| {})?;
                let loss = segment_loss(&*link.disk, &link.path, listed)?;
                (LostFile::Segment(key.0, key.1), loss)
            }
        };
        let path = path.to_path_buf();
        match (damage.first(), loss) {
            (Some(&Damage { offset, what, .. }), _) => {
                Err(StorageError::Corrupt { path, offset, what })
            }
            (None, Some(kind)) => Err(StorageError::Lost(vec![Loss { path, file, kind }])),
            (None, None) => Ok(()),
        }
    }
}

/// A second name of a file, removed when this is dropped.
#[derive(Debug)]
struct HardLink {
    disk: Arc<dyn Disk>,
    path: PathBuf,
}

impl Drop for HardLink {
    fn drop(&mut self) {
        if let Err(error) = self.disk.remove(&self.path) {
            tracing::warn!(path = %self.path.display(), %error,
                "failed to remove a backup's link; the next start removes it");
        }
    }
}

impl BackupImage {
    /// The files that have not been taken yet, with the manifest first.
    pub fn files(&self) -> impl Iterator<Item = &BackupFile> {
        self.files.iter()
    }

    /// Takes the next file.
    pub fn take_next(&mut self) -> Option<BackupFile> {
        self.files.pop_front()
    }
}

impl BackupFile {
    /// A file that the owner keeps beside those of the storage.
    pub fn in_memory(name: &str, content: Vec<u8>) -> Self {
        Self::new(name, content.len() as u64, BackupContent::Memory(content))
    }

    fn new(name: &str, bytes: u64, content: BackupContent) -> Self {
        Self {
            name: name.to_owned(),
            bytes,
            content,
            offset: 0,
            unverified: Vec::new(),
        }
    }

    /// Its path relative to the data directory.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Its length in the image.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Fills `into` with the next part, which must end within [`Self::bytes`].
    ///
    /// # Errors
    /// The file cannot be read, or is shorter than it was at the capture. The read of the last part
    /// also fails if any part is damaged.
    pub fn read_next(&mut self, into: &mut [u8]) -> Result<()> {
        self.read_at(into, self.offset)?;
        if let BackupContent::Linked(..) = self.content {
            self.unverified
                .reserve_exact((self.bytes - self.offset) as usize);
            self.unverified.extend_from_slice(into);
        }
        self.offset += into.len() as u64;
        if self.offset < self.bytes {
            return Ok(());
        }
        let path = Path::new(&self.name);
        match &self.content {
            BackupContent::Memory(_) => Ok(()),
            BackupContent::Checkpoints(file) => checkpoint::verify(&**file, path, self.bytes),
            BackupContent::Linked(link, listed) => {
                listed.verify(link, path, std::mem::take(&mut self.unverified))
            }
        }
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> Result<()> {
        let read = match &self.content {
            BackupContent::Memory(content) => {
                let mut rest = content.get(offset as usize..).unwrap_or_default();
                io::Read::read(&mut rest, into)
            }
            BackupContent::Checkpoints(file) => read_full_at(&**file, into, offset),
            BackupContent::Linked(link, _) => {
                let file = link.disk.open(&link.path);
                file.and_then(|file| read_full_at(&*file, into, offset))
            }
        };
        let complete = read.and_then(|read| {
            if read == into.len() {
                Ok(())
            } else {
                Err(ErrorKind::UnexpectedEof.into())
            }
        });
        complete.during_read(Path::new(&self.name))
    }
}

/// The parts of a running storage that a capture needs.
pub(crate) struct CaptureSource<'a> {
    pub(crate) disk: &'a Arc<dyn Disk>,
    /// Fails when the disk is full. A capture must not wait for space, because it blocks removals.
    pub(crate) plain_disk: &'a dyn Disk,
    pub(crate) dir: &'a Path,
    pub(crate) manifest: &'a Manifest,
    pub(crate) checkpoints: &'a Checkpoints,
    pub(crate) pool: &'a Pool,
}

impl CaptureSource<'_> {
    pub(crate) fn capture(&self, while_paused: impl FnOnce()) -> Result<BackupImage> {
        let links = self.dir.join(LINKS);
        self.disk.create_dir(&links).during("create", &links)?;
        self.manifest.without_removals(|| {
            let (file, bytes, frozen) = self.checkpoints.freeze();
            let (listing, sealed, damaged) = self.manifest.with_journal_paused(|listing| {
                let sealed = self.pool.sealed_ends();
                let damaged = self.manifest.damaged.list();
                // The listing now matches the file's length, and later sets only append. Readers
                // of the checkpoints must not wait: their thread may be needed to end the pause.
                drop(frozen);
                while_paused();
                (listing, sealed, damaged)
            });
            // A segment that could not be read back after a sync is not listed in full.
            if let Some(file @ LostFile::Segment(..)) = damaged.first() {
                return Err(io::Error::other("it is damaged")).during_read(&name_of(*file));
            }
            let checkpoints =
                BackupFile::new(checkpoint::NAME, bytes, BackupContent::Checkpoints(file));
            let encoded = manifest::encode(&listing);
            let copies = manifest::NAMES.map(|name| BackupFile::in_memory(name, encoded.clone()));
            let mut files = VecDeque::from(copies);
            files.push_back(checkpoints);
            for (id, last_record) in &listing.journal {
                let end = sealed.iter().find(|(sealed, _)| sealed == id);
                files.push_back(self.journal_file(*id, *last_record, end.map(|(_, end)| *end))?);
            }
            self.add_segments(&listing, &mut files)?;
            Ok(BackupImage { files })
        })
    }

    fn journal_file(&self, id: FileId, last_record: u64, end: Option<u64>) -> Result<BackupFile> {
        let name = pool::used_path(Path::new(JOURNAL), id);
        let listed = ListedFile::Journal { id, last_record };
        self.linked(&name, listed, |file, path| {
            if let Some(end) = end {
                return Ok(end);
            }
            let mut header = [0; record::RECORD_HEADER_BYTES as usize];
            read_full_at(file, &mut header, last_record).during_read(path)?;
            let header = record::decode_record_header(&header, id);
            let header = header.ok_or_else(|| StorageError::Corrupt {
                path: self.dir.join(&name),
                offset: last_record,
                what: "invalid record header",
            })?;
            Ok(last_record + record::record_bytes(header.len.into()))
        })
    }

    /// Only the newest segment of a store grows. Closed ones are copied whole, because only the
    /// footer shows which damage has been given up.
    fn add_segments(&self, listing: &Listing, files: &mut VecDeque<BackupFile>) -> Result<()> {
        let mut segments = listing.segments.iter().peekable();
        while let Some((key, listed)) = segments.next() {
            let is_newest = segments.peek().is_none_or(|(next, _)| next.0 != key.0);
            let name = Path::new(SEGMENTS).join(segment::file_name(*key));
            let as_listed = ListedFile::Segment(*key, *listed);
            files.push_back(self.linked(&name, as_listed, |file, path| {
                let len = file.len().during("stat", path)?;
                let is_closed =
                    !is_newest || has_footer_at(file, len, listed.bytes).during_read(path)?;
                Ok(if is_closed { len } else { listed.bytes })
            })?);
        }
        Ok(())
    }

    fn linked(
        &self,
        name: &Path,
        listed: ListedFile,
        length: impl FnOnce(&dyn DiskFile, &Path) -> Result<u64>,
    ) -> Result<BackupFile> {
        let original = self.dir.join(name);
        let file_name = name.file_name().unwrap_or_default();
        let path = self.dir.join(LINKS).join(file_name);
        let linked = self.plain_disk.link(&original, &path);
        linked.during("create a hard link to", &original)?;
        let disk = Arc::clone(self.disk);
        let link = HardLink { disk, path };
        let file = self.disk.open(&link.path).during("open", &link.path)?;
        let bytes = length(&*file, &link.path)?;
        let content = BackupContent::Linked(link, listed);
        Ok(BackupFile::new(&name.to_string_lossy(), bytes, content))
    }
}

/// Returns whether a segment of length `len` ends with a footer that begins at `offset`.
fn has_footer_at(file: &dyn DiskFile, len: u64, offset: u64) -> io::Result<bool> {
    if len < offset + format::TRAILER_BYTES {
        return Ok(false);
    }
    let mut trailer = [0; format::TRAILER_BYTES as usize];
    read_full_at(file, &mut trailer, len - format::TRAILER_BYTES)?;
    Ok(format::decode_trailer(&trailer, len).is_some_and(|found| found.entries_offset == offset))
}

/// Removes the links that a killed process left. Recovery would take a journal file with a second
/// name for a segment.
pub(crate) fn remove_stale_links(disk: &dyn Disk, dir: &Path) -> Result<()> {
    let links = dir.join(LINKS);
    let names = match disk.list(&links) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        listed => listed.during("list", &links)?,
    };
    names.into_iter().try_for_each(|name| {
        let path = links.join(name);
        disk.remove(&path).during("remove", &path)
    })
}
