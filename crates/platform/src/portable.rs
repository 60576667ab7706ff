//! The implementation for macOS and other Unix systems.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::net::SocketAddr;
use std::path::Path;

use sysinfo::{MemoryRefreshKind, ProcessRefreshKind, ProcessesToUpdate, System};

/// How deep [`sync_tree`] descends. It follows symbolic links, which may form a cycle.
const SYNC_DEPTH_MAX: u32 = 8;

/// Returns false, because a TCP socket's unsent bytes cannot be limited here.
pub fn limit_unsent_bytes(_socket: &impl AsFd, _bytes: u32) -> bool {
    false
}

/// Opens an existing file for reading and writing. Writes go through the page cache.
///
/// # Errors
/// The file cannot be opened.
pub fn open_uncached(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).open(path)
}

/// Would read only what is in the page cache.
///
/// # Errors
/// Always, because there is no portable way to tell what is cached.
pub fn read_cached_at(_file: &File, _into: &mut [u8], _offset: u64) -> io::Result<usize> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Does nothing; the system's own read-ahead applies.
pub fn prefetch(_file: &File, _offset: u64, _bytes: u64) {}

/// The clock that counts elapsed time. On macOS that includes a suspension.
#[cfg(any(feature = "portable", not(target_os = "linux")))]
pub(crate) const ELAPSED_CLOCK: libc::clockid_t = libc::CLOCK_MONOTONIC;

/// Does nothing. macOS has no `posix_fadvise`.
#[cfg(not(any(target_os = "linux", target_os = "freebsd")))]
pub fn drop_cache(_file: &File) {}

/// Drops the clean pages of a file. On Linux, they may be those of a failed write.
#[cfg(any(target_os = "linux", target_os = "freebsd"))]
pub fn drop_cache(file: &File) {
    // It fails only for a file that has no such pages, such as a pipe.
    let _ = rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed);
}

/// Would allocate disk space without writing it.
///
/// # Errors
/// Always `Unsupported`.
pub fn allocate(_file: &File, _bytes: u64) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Returns false: the usual file systems of these systems create inodes as needed.
pub fn has_fixed_inode_count(_dir: &Path) -> bool {
    false
}

/// Returns `None`: these systems charge no file system to the memory of a process.
pub fn memory_volume_bytes(_dir: &Path) -> Option<u64> {
    None
}

/// Makes everything below the directory durable, including what another process wrote.
///
/// # Errors
/// The directory cannot be opened, or the disk reports an error.
pub fn sync_tree(dir: &Path) -> io::Result<()> {
    // `sync` would not wait for the disk, so each file is synced individually.
    visit_tree(dir, SYNC_DEPTH_MAX, &mut |path| {
        File::open(path)?.sync_all()
    })
}

/// Visits every regular file and directory, each directory after its contents.
fn visit_tree(
    path: &Path,
    depth_left: u32,
    visit: &mut dyn FnMut(&Path) -> io::Result<()>,
) -> io::Result<()> {
    let kind = fs::metadata(path)?;
    if kind.is_dir() && depth_left > 0 {
        for entry in fs::read_dir(path)? {
            match visit_tree(&entry?.path(), depth_left - 1, visit) {
                // Removed since the listing, or not the broker's, such as `lost+found`.
                Err(error)
                    if matches!(
                        error.kind(),
                        io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied
                    ) => {}
                visited => visited?,
            }
        }
    }
    if kind.is_dir() || kind.is_file() {
        visit(path)
    } else {
        Ok(())
    }
}

/// Does nothing: outside Linux, `nice` would lower the priority of the whole process.
pub fn lower_thread_priority() {}

/// Fails: only Linux has an abstract namespace for Unix sockets.
///
/// # Errors
/// Always `Unsupported`.
pub fn abstract_socket_address(_name: &[u8]) -> io::Result<SocketAddr> {
    let why = "this system has no abstract Unix sockets";
    Err(io::Error::new(io::ErrorKind::Unsupported, why))
}

/// Does nothing: there is no portable way to free a part of a file.
pub fn deallocate(_file: &File, _offset: u64, _bytes: u64) {}

/// Returns the resident memory of this process.
pub fn resident_bytes() -> Option<u64> {
    let pid = sysinfo::get_current_pid().ok()?;
    let mut system = System::new().ok()?;
    let memory = ProcessRefreshKind::nothing().without_tasks().with_memory();
    system.refresh_processes_specifics(ProcessesToUpdate::Some(&[pid]), false, memory);
    Some(system.process(pid)?.memory())
}

/// Returns the physical memory of the machine.
pub fn total_memory_bytes() -> Option<u64> {
    let mut system = System::new().ok()?;
    system.refresh_memory_specifics(MemoryRefreshKind::nothing().with_ram());
    Some(system.total_memory()).filter(|bytes| *bytes > 0)
}

/// Returns the memory that this process may use, which is the machine's.
pub fn memory_limit_bytes() -> Option<u64> {
    total_memory_bytes()
}

/// Returns how many file descriptors this process has open.
pub fn open_files() -> Option<u64> {
    Some(fs::read_dir("/dev/fd").ok()?.count() as u64)
}

/// Returns `None`: there is no portable way to count the threads of a process.
pub fn threads() -> Option<u64> {
    None
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixDatagram;

    use super::*;

    #[test]
    fn every_file_is_synced_before_its_directory_and_special_files_are_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        let (inner, file) = (dir.path().join("inner"), dir.path().join("inner/file"));
        fs::create_dir(&inner).unwrap();
        fs::write(&file, "data").unwrap();
        let _socket = UnixDatagram::bind(dir.path().join("socket")).unwrap();
        std::os::unix::fs::symlink("missing", dir.path().join("dangling")).unwrap();
        let mut visited = Vec::new();
        let mut visit = |path: &Path| {
            visited.push(path.to_owned());
            Ok(())
        };
        visit_tree(dir.path(), SYNC_DEPTH_MAX, &mut visit).unwrap();
        assert_eq!(visited, [file, inner, dir.path().to_owned()]);
    }

    #[test]
    fn a_failed_sync_of_one_file_fails_the_tree() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("file"), "data").unwrap();
        let mut fail_files = |path: &Path| {
            if path.is_file() {
                Err(io::Error::other("bad sector"))
            } else {
                Ok(())
            }
        };
        assert!(visit_tree(dir.path(), SYNC_DEPTH_MAX, &mut fail_files).is_err());
    }
}
