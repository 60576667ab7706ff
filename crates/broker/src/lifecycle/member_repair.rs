//! Repairs a cluster member that has lost files, so that it fetches its replicated data from its
//! peers.
//!
//! Such a member must not keep part of a replicated log, because it would vote as if it had all of
//! it. It therefore gets new storage files that hold only its classic queues, which no other node
//! has, and is marked as restored. It then starts like a node with a new disk. The old files are
//! set aside, never deleted.
//!
//! The new files are built in `refetch.tmp/`. Renaming that directory to `refetch/` commits the
//! repair. If the swap of old and new files is interrupted after that, the next start finishes it.

use std::path::{Path, PathBuf};
use std::{fs, io};

use broker_core::metadata::QueueId;
use broker_core::queue::EntryId;
use broker_core::settings::QueueKind;
use storage::{DURABLE_ENTRIES, DirectoryReport, LostFile, Selection, StorageError, StoreId};

use super::stored_state::StoredState;
use crate::base::data_dir::{self, RESTORED};
use crate::format::ids::{index_of, stream_of};
use crate::log::LOCAL_GROUP;

const BUILDING_DIR: &str = "refetch.tmp";
const COMMITTED_DIR: &str = "refetch";
/// The subdirectory of `refetch/` that collects the old files.
const OLD_DIR: &str = "old";

/// Repairs the directory if the other nodes have everything that was lost. Returns the directory
/// with the old files, or `None` if an operator has to accept a loss.
pub(crate) fn repair_if_lossless(dir: &Path, node: u64) -> Result<Option<PathBuf>, StorageError> {
    let (known, checked) = StoredState::read(dir, None)?;
    if !known.is_clustered || !known.metadata_readable || known.is_only_voter_of_a_group(node) {
        return Ok(None);
    }
    let selection = classic_queues(&known, &checked);
    let has_classic_queues = {
        let metadata = known.metadata.read();
        let mut queues = metadata.queues();
        queues
            .any(|queue| queue.kind == QueueKind::Classic && queue.durable && queue.home.0 == node)
    };
    let affects_classic_queues = checked.losses.iter().any(|loss| match loss.file {
        LostFile::Segment(store, _) => is_classic(&known, store),
        LostFile::Journal(_) | LostFile::Checkpoints | LostFile::Manifest => has_classic_queues,
    });
    if affects_classic_queues {
        return Ok(None);
    }
    let has_damage = build(dir, &selection)?;
    if has_damage && has_classic_queues {
        data_dir::remove(&dir.join(BUILDING_DIR)).map_err(io_error(dir))?;
        return Ok(None);
    }
    commit(dir).map_err(io_error(dir))
}

/// Repairs the directory, keeping what is left of its classic queues. Returns the directory with
/// the old files.
pub(crate) fn repair(
    dir: &Path,
    known: &StoredState,
    checked: &DirectoryReport,
) -> Result<Option<PathBuf>, StorageError> {
    build(dir, &classic_queues(known, checked))?;
    commit(dir).map_err(io_error(dir))
}

/// Finishes a committed repair, if there is one, and returns the directory with the old files.
pub(crate) fn finish(dir: &Path) -> Result<Option<PathBuf>, StorageError> {
    swap_files(dir).map_err(io_error(dir))
}

fn is_classic(known: &StoredState, store: StoreId) -> bool {
    let metadata = known.metadata.read();
    let queue = metadata.queue_by_id(QueueId(store.0));
    queue.is_some_and(|queue| queue.kind == QueueKind::Classic)
}

fn classic_queues(known: &StoredState, checked: &DirectoryReport) -> Selection {
    let mut stores = checked.segment_stores.clone();
    stores.extend(known.checkpoints.keys().copied().map(StoreId));
    stores.retain(|store| is_classic(known, *store));
    Selection {
        stores,
        stream: stream_of(LOCAL_GROUP),
        index_of_item: |id| index_of(EntryId(id)),
    }
}

/// Copies the selection into new storage files. Returns whether part of it may have been
/// unreadable.
fn build(dir: &Path, selection: &Selection) -> Result<bool, StorageError> {
    let building = dir.join(BUILDING_DIR);
    data_dir::remove(&building).map_err(io_error(dir))?;
    Ok(!storage::extract(dir, &building, selection)?.is_empty())
}

fn commit(dir: &Path) -> io::Result<Option<PathBuf>> {
    fs::create_dir(dir.join(BUILDING_DIR).join(OLD_DIR))?;
    platform::sync_tree(&dir.join(BUILDING_DIR))?;
    fs::rename(dir.join(BUILDING_DIR), dir.join(COMMITTED_DIR))?;
    data_dir::sync(dir)?;
    swap_files(dir)
}

fn swap_files(dir: &Path) -> io::Result<Option<PathBuf>> {
    let new = dir.join(COMMITTED_DIR);
    let old = new.join(OLD_DIR);
    if !old.exists() {
        return data_dir::remove(&new).map(|()| None);
    }
    data_dir::create_marker(dir, RESTORED)?;
    for name in DURABLE_ENTRIES {
        if !new.join(name).exists() {
            continue;
        }
        if dir.join(name).exists() {
            fs::rename(dir.join(name), old.join(name))?;
            data_dir::sync(&old)?;
        }
        fs::rename(new.join(name), dir.join(name))?;
    }
    data_dir::sync(dir)?;
    let mut names = (1_u64..).map(|number| dir.join(format!("set-aside-{number}")));
    let set_aside = names.find(|path| !path.exists()).unwrap_or_default();
    fs::rename(&old, &set_aside)?;
    data_dir::remove_marker(dir, COMMITTED_DIR)?;
    Ok(Some(set_aside))
}

fn io_error(dir: &Path) -> impl FnOnce(io::Error) -> StorageError {
    let path = dir.to_path_buf();
    move |source| StorageError::Io {
        doing: "replace the files in",
        path,
        source,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interrupted_exchange_is_finished_without_losing_an_old_file() {
        let dir = tempfile::tempdir().expect("a directory");
        let (dir, new) = (dir.path(), dir.path().join(COMMITTED_DIR));
        fs::create_dir_all(new.join(OLD_DIR)).expect("created");
        // The first entry is swapped, the second is half swapped, and the others are untouched.
        for (step, name) in DURABLE_ENTRIES.into_iter().enumerate() {
            let old_dir = if step < 2 { &new.join(OLD_DIR) } else { dir };
            let new_dir = if step < 1 { dir } else { &new };
            fs::write(old_dir.join(name), "old").expect("written");
            fs::write(new_dir.join(name), "new").expect("written");
        }
        let set_aside = finish(dir).expect("finished").expect("there was a repair");
        for name in DURABLE_ENTRIES {
            assert_eq!(fs::read(dir.join(name)).expect("read"), b"new");
            assert_eq!(fs::read(set_aside.join(name)).expect("read"), b"old");
        }
        assert!(dir.join(RESTORED).exists() && !new.exists());
        assert_eq!(finish(dir).expect("nothing to do"), None);
    }
}
