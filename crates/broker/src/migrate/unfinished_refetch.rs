//! Finishes a repair that release 0.2.0 or 0.3.0 has begun.
//!
//! Those releases built new files for a damaged member in `refetch/`, with only its classic queues,
//! and then exchanged them for the old ones.

use std::path::{Path, PathBuf};
use std::{fs, io};

use storage::{DURABLE_ENTRIES, StorageError};

use crate::base::data_dir::{self, RESTORED};

const COMMITTED_DIR: &str = "refetch";
/// The subdirectory of `refetch/` that collects the old files.
const OLD_DIR: &str = "old";

/// Finishes a committed repair, if there is one, and returns the directory with the old files.
pub(crate) fn finish(dir: &Path) -> Result<Option<PathBuf>, StorageError> {
    swap_files(dir).map_err(io_error(dir))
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
        doing: storage::IoOperation::Other("replace the files in"),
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
