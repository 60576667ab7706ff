//! Durable bytes: one journal for all who append, segments for what outlives its journal file,
//! checkpoints for what was decided, and the recovery of all three.
//!
//! Knows bytes, streams and items. Must not know AMQP, queues, Raft, or what a payload means.

mod error;
mod location;
mod loss;
mod options;

mod damage;
mod data_dir;
mod disk;
mod freed_memory;
mod notifier;
mod owner;

mod adoption;
mod background;
mod backup;
mod check;
mod checkpoint;
mod disk_full;
mod extract;
mod journal;
mod manifest;
mod mover;
mod page_out;
mod pending_deletes;
mod recovery;
mod repair;
mod segment;
mod storage;
mod verify;

pub use error::{AppendError, Poisoned, StorageError};
pub use location::{FileId, Location, Position, StoreId, StreamId, Tier};
pub use loss::{Loss, LossKind, LostFile};
pub use options::{Options, RECORD_BYTES_MAX};

pub use disk::{BLOCK_BYTES, Disk, DiskFile, DiskLock, RealDisk, WRITE_PARTS_MAX};
pub use freed_memory::{free_large_blocks_at_once, give_back_freed_memory};
pub use owner::{Ends, FlushSink, Flushed, LiveItem, Owner};

pub use backup::{BackupFile, BackupImage};
pub use check::{Checked, Found, check, check_on, check_without_items};
pub use checkpoint::{Checkpoint, Checkpoints};
pub use damage::Damage;
pub use extract::{DURABLE_ENTRIES, Selection, extract};
pub use journal::scan::ReplayedRecord;
pub use journal::sync_times::{SYNC_CLASSES_US, SyncTimes};
pub use journal::{Journal, JournalStatus, Payload};
pub use recovery::{Recovery, Replayed};
pub use repair::{Repair, accept_loss, accept_loss_on};
pub use segment::{
    Item, RecoveredItem, RecoveredItems, Run, SegmentSpan, SegmentStore, SegmentUsage, StoreUsage,
};
pub use storage::{DiskUsage, Storage};
