//! The background thread: flushes what lives in full journal files to segments, then recycles them, pages
//! stores out, removes segments in which nothing lives and compacts those in which little does.
//!
//! Knows the order that makes this safe; not what items or checkpoints are. The order, for each file:
//! live items durable in segments → their owner told → state of every touched store durable → file
//! out of the manifest → file released. Killed between any two, a restart finds the file still there and
//! does it all again; an item that is then in a segment and in the journal is the same item.

use std::cell::RefCell;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::adoption::{adopt, is_backlog};
use crate::checkpoint::Checkpoints;
use crate::disk::Disk;
use crate::error::{During, Result, guarded};
use crate::journal::Door;
use crate::journal::pool::{Pool, SealedFile};
use crate::location::{FileId, StoreId, Tier};
use crate::manifest::Manifest;
use crate::mover::Moving;
use crate::notifier::Bell;
use crate::owner::Owner;
use crate::page_out::PageOut;
use crate::pending_deletes::Condemned;
use crate::segment::SegmentStore;

/// How often the owner is asked again whether a file's records are applied.
const APPLIED_POLL: Duration = Duration::from_millis(5);
/// The same for the ends that a dead segment waits for.
const CONDEMNED_POLL: Duration = Duration::from_millis(20);
/// Bytes of checkpoints that become durable together.
const CHECKPOINT_SET_BYTES: usize = 4 << 20;

/// Everything the background thread works on.
pub(crate) struct Background {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) dir: PathBuf,
    pub(crate) pool: Arc<Pool>,
    pub(crate) segments: Arc<SegmentStore>,
    pub(crate) paged: Arc<SegmentStore>,
    pub(crate) page_out: Arc<PageOut>,
    pub(crate) checkpoints: Arc<Checkpoints>,
    pub(crate) manifest: Arc<Manifest>,
    pub(crate) door: Arc<dyn Door>,
    pub(crate) owner: Arc<dyn Owner>,
    pub(crate) bell: Arc<Bell>,
    pub(crate) stop: Arc<AtomicBool>,
    pub(crate) condemned: RefCell<Condemned>,
}

impl Background {
    pub(crate) fn start(self) -> std::io::Result<JoinHandle<()>> {
        std::thread::Builder::new()
            .name("storage".to_owned())
            .spawn(move || {
                // Threads that serve clients go first.
                platform::lower_thread_priority();
                if let Err(error) = guarded(|| self.run()) {
                    self.door.poison(&error);
                    // Whoever waits for a file to be released waits in vain.
                    self.pool.stop();
                }
            })
    }

    fn run(&self) -> Result<()> {
        if !self.segments.stores().is_empty() {
            // What a killed process wrote to segments may be in the page cache only, and the owner
            // counts on it already.
            self.disk.sync_tree(&self.dir).during("sync", &self.dir)?;
        }
        self.manifest.save()?;
        let mut kept = None;
        while !self.stopping() {
            self.manifest.save_if_due()?;
            self.remove_dead()?;
            // Memory first: somebody waits for it. Then what is dead, before the next file adds to the
            // disk: when this falls behind, the journal runs out of files and publishers are held.
            if let Some((store, keep_bytes)) = self.page_out.take() {
                self.page_out(store, keep_bytes)?;
            } else if self.compact()? {
            } else if let Some(file) = self.due(&mut kept) {
                self.flush(&file)?;
            } else if !self.condemned.borrow().is_empty() {
                self.bell.wait_at_most(CONDEMNED_POLL);
            } else if let Some(time) = self.manifest.due_in() {
                self.bell.wait_at_most(time);
            } else {
                self.bell.wait();
            }
        }
        Ok(())
    }

    fn stopping(&self) -> bool {
        self.stop.load(Ordering::Acquire) || self.door.poisoned().is_some()
    }

    /// The full journal file whose turn has come. One that may be kept is looked at once: no later than it
    /// falls due anyway, and a look takes as long as its live items are many.
    fn due(&self, kept: &mut Option<FileId>) -> Option<SealedFile> {
        if let Some(file) = self.pool.oldest_due() {
            return Some(file);
        }
        let oldest = self.pool.oldest()?;
        if kept.replace(oldest.id) == Some(oldest.id) {
            return None;
        }
        let backlog_bytes = self.pool.bytes_kept();
        is_backlog(&oldest, backlog_bytes, &self.segments, &*self.owner).then_some(oldest)
    }

    /// Waits until all records of the file are applied; false if the thread is stopped before. In a cluster that may take
    /// as long as a majority is missing, so memory is looked after meanwhile.
    fn await_applied(&self, file: &SealedFile) -> Result<bool> {
        let mut since = Instant::now();
        while !self.owner.applied(file.id, &file.last) {
            if self.stopping() {
                return Ok(false);
            }
            if self.owner.applies_by_writing() && self.pool.is_overdraft_due(since.elapsed()) {
                self.pool.overdraw();
                since = Instant::now();
                tracing::warn!(file = %file.id, "journal exceeded storage.journal_cap while its oldest file waits for other \
                     nodes; publishers are blocked");
                self.owner.overdrawn(true);
            }
            self.manifest.save_if_due()?;
            self.remove_dead()?;
            match self.page_out.take() {
                Some((store, keep_bytes)) => self.page_out(store, keep_bytes)?,
                None => self.bell.wait_at_most(APPLIED_POLL),
            }
        }
        Ok(true)
    }

    fn flush(&self, file: &SealedFile) -> Result<()> {
        if !self.await_applied(file)? {
            return Ok(());
        }
        let touched = self.owner.touched(file.id);
        let path = self.pool.path(file.id);
        let adopted = adopt(file, &path, &touched, &self.segments, &*self.owner)?;
        let copied = self.move_live_items(file.id, &touched)?;
        self.checkpoint(file.id, &touched)?;
        self.manifest.forget_journal(file.id);
        self.manifest.save()?;
        self.pool.release_oldest()?;
        tracing::debug!(file = %file.id, stores = touched.len(), adopted, copied, "journal file flushed");
        self.owner.released(file.id);
        if self.pool.end_overdraft() {
            tracing::info!("journal is back within storage.journal_cap");
            self.owner.overdrawn(false);
        }
        Ok(())
    }

    /// Copies what lives only in the file to the segments; answers how many items.
    fn move_live_items(&self, file: FileId, stores: &[StoreId]) -> Result<usize> {
        let mut moving = Moving::to(Tier::Durable, &self.segments, &self.owner);
        let mut live = Vec::new();
        for store in stores {
            let mut from = Some(0);
            while let Some(first) = from {
                live.clear();
                self.owner.live_items(*store, file, first, &mut live);
                moving.copy(*store, &live)?;
                from = live.last().and_then(|newest| newest.id.checked_add(1));
            }
        }
        moving.finish()?;
        Ok(moving.items)
    }

    /// Moves items of the store from memory to its segments, all behind the first `keep_bytes`.
    fn page_out(&self, store: StoreId, keep_bytes: u64) -> Result<()> {
        let start = self.owner.paging_starts(store, keep_bytes);
        let mut paged_bytes = 0;
        for tier in [Tier::Paged, Tier::Durable] {
            let mut moving = Moving::to(tier, self.tier(tier), &self.owner);
            let mut live = Vec::new();
            let mut from = Some(start);
            while let Some(first) = from {
                live.clear();
                self.owner.pageable(tier, store, first, &mut live);
                moving.copy(store, &live)?;
                from = live.last().and_then(|newest| newest.id.checked_add(1));
            }
            moving.finish()?;
            paged_bytes += moving.bytes;
        }
        tracing::debug!(%store, keep_bytes, paged_bytes, "store paged out");
        Ok(())
    }

    /// Empties the worst segment of one wasteful store, or makes room for that; answers whether there was
    /// one.
    fn compact(&self) -> Result<bool> {
        let wasteful = |tier: &Tier| self.tier(*tier).has_wasteful();
        let Some(tier) = [Tier::Durable, Tier::Paged].into_iter().find(wasteful) else {
            // What was wasteful may have gone while room was made for it.
            self.pool.end_loan();
            return Ok(false);
        };
        if !self.pool.lend()?
            && let Some(file) = self.pool.oldest()
        {
            self.flush(&file)?;
            return Ok(true);
        }
        let segments = self.tier(tier);
        let Some(_places) = segments.places.try_write() else {
            self.pool.end_loan();
            return Ok(false);
        };
        if let Some(store) = segments.take_wasteful() {
            Moving::to(tier, segments, &self.owner).compact(store)?;
        }
        self.pool.end_loan();
        Ok(true)
    }

    fn tier(&self, tier: Tier) -> &SegmentStore {
        match tier {
            Tier::Durable => &self.segments,
            Tier::Paged => &self.paged,
        }
    }

    fn remove_dead(&self) -> Result<()> {
        let is_urgent = || self.stopping() || self.pool.lacks_room() || self.page_out.is_asked();
        let mut condemned = self.condemned.borrow_mut();
        condemned.add(self.segments.condemn_dead(), &*self.owner);
        let due = condemned.take_due();
        self.segments.unlist(&due)?;
        for key in due {
            self.segments.remove(key, Some(&self.pool), &is_urgent)?;
        }
        let mut paged = self.paged.condemn_dead().into_iter();
        paged.try_for_each(|key| self.paged.remove(key, None, &is_urgent))
    }

    /// Makes the state of every store durable, in sets of bounded size.
    fn checkpoint(&self, file: FileId, stores: &[StoreId]) -> Result<()> {
        let mut states: Vec<(StoreId, u64, Vec<u8>)> = Vec::new();
        let mut bytes = 0;
        for store in stores {
            let mut blob = Vec::new();
            match self.owner.checkpoint(*store, &mut blob) {
                Some(covered) => {
                    bytes += blob.len();
                    states.push((*store, covered, blob));
                }
                None => {
                    self.checkpoints.remove(*store);
                    self.segments.drop_store(*store);
                    self.paged.drop_store(*store);
                }
            }
            if bytes >= CHECKPOINT_SET_BYTES {
                self.put(file, &mut states)?;
                bytes = 0;
            }
        }
        self.put(file, &mut states)
    }

    fn put(&self, file: FileId, states: &mut Vec<(StoreId, u64, Vec<u8>)>) -> Result<()> {
        // Asked after the states were taken, so that no state covers an index above these.
        let streams = self.door.last_indexes();
        let set: Vec<(StoreId, u64, &[u8])> = states
            .iter()
            .map(|(store, covered, blob)| (*store, *covered, blob.as_slice()))
            .collect();
        self.checkpoints.put_before_release(&set, &streams, file)?;
        states.clear();
        Ok(())
    }
}
