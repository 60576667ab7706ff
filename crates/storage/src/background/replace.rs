//! Notices deleted files, and replaces damaged ones with what the process has in memory. Segments
//! are left to the owner, which may have to fetch their items.

use std::collections::{BTreeSet, HashMap};
use std::io::ErrorKind;
use std::time::{Duration, Instant};

use super::{Background, CHECKPOINT_SET_BYTES};
use crate::data_dir::JOURNAL;
use crate::disk::{BLOCK_BYTES, remove_if_exists};
use crate::error::{IoContext, Result};
use crate::journal::pool;
use crate::location::FileId;
use crate::loss::LostFile;
use crate::{checkpoint, manifest};

/// Writes to a deleted file succeed, so this bounds how long records are reported from one.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Background {
    /// Must not run between the `touched` of a flush and its checkpoints.
    pub(super) fn replace_damaged_if_due(&self) -> Result<()> {
        if Instant::now() < self.next_check.get() {
            return Ok(());
        }
        self.find_deleted();
        for file in self.manifest.damaged.list() {
            match file {
                LostFile::Segment(..) => {}
                LostFile::Journal(id) if self.manifest.journal_offset(id).is_none() => {
                    self.manifest.damaged.remove(file)
                }
                LostFile::Journal(id) => {
                    if self
                        .pool
                        .sealed_ends()
                        .iter()
                        .all(|(sealed, _)| *sealed != id)
                    {
                        self.journal.seal();
                    }
                    self.flush_up_to.set(self.flush_up_to.get().max(Some(id)));
                }
                LostFile::Checkpoints => self.replace_checkpoints()?,
                LostFile::Manifest => self.manifest.replace_damaged()?,
            }
        }
        self.next_check.set(Instant::now() + CHECK_INTERVAL);
        Ok(())
    }

    /// No other thread removes these files, so one that is listed must exist.
    fn find_deleted(&self) {
        let mut journal = self.manifest.journal_files();
        let names = self
            .plain_disk
            .list(&self.dir.join(JOURNAL))
            .unwrap_or_default();
        let present = BTreeSet::from_iter(names.iter().filter_map(|name| pool::parse_name(name)));
        journal.retain(|id, _| !present.contains(&(*id, true)));
        let journal = journal
            .keys()
            .map(|id| (LostFile::Journal(*id), self.pool.path(*id)));
        let manifests = manifest::NAMES.map(|name| (LostFile::Manifest, self.dir.join(name)));
        let checkpoints = (LostFile::Checkpoints, self.dir.join(checkpoint::NAME));
        for (file, path) in journal.chain(manifests).chain([checkpoints]) {
            if self
                .plain_disk
                .open(&path)
                .is_err_and(|error| error.kind() == ErrorKind::NotFound)
            {
                self.manifest
                    .damaged
                    .insert(file, &format_args!("{} is missing", path.display()));
            }
        }
    }

    /// Removes a flushed journal file if it is damaged, so that it is not recycled.
    pub(super) fn remove_if_damaged(&self, id: FileId) -> Result<()> {
        if self.manifest.damaged.contains(LostFile::Journal(id)) {
            let (path, dir) = (self.pool.path(id), self.dir.join(JOURNAL));
            remove_if_exists(&*self.disk, &path).during("remove", &path)?;
            self.disk.sync_dir(&dir).during("sync", &dir)?;
            self.manifest.damaged.remove(LostFile::Journal(id));
        }
        Ok(())
    }

    /// Supersedes the unreadable checkpoints, and then rewrites the file.
    fn replace_checkpoints(&self) -> Result<()> {
        // This thread must not wait for space, because it is the one that frees it.
        let free_bytes = self.disk.free_bytes(&self.dir).during("stat", &self.dir)?;
        if free_bytes < 2 * (self.checkpoints.file_bytes() + BLOCK_BYTES) {
            return Ok(());
        }
        let mut stores = self.checkpoints.unreadable_stores().into_iter().peekable();
        loop {
            let (mut states, mut updates, mut bytes) = (Vec::new(), HashMap::new(), 0);
            while let Some(store) = stores.next_if(|_| bytes < CHECKPOINT_SET_BYTES) {
                let mut blob = Vec::new();
                let Some(covered) = self.owner.replacement_checkpoint(store, &mut blob) else {
                    continue;
                };
                // Without a version to continue from, the owner replaces the whole appendix.
                let stored = self.checkpoints.appendix_version(store).map(|_| None);
                if let Some(update) = self.owner.appendix(store, stored) {
                    bytes += update.bytes.len();
                    updates.insert(store, update);
                }
                bytes += blob.len();
                states.push((store, covered, blob));
            }
            self.put_checkpoints(None, &mut states, &updates)?;
            if stores.peek().is_none() {
                return self.checkpoints.replace_damaged();
            }
        }
    }
}
