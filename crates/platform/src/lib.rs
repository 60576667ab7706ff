//! The system calls and system files that differ between operating systems.
//!
//! There are two implementations with the same functions. `linux` uses `O_DIRECT`, `syncfs`,
//! `/proc`, control groups and abstract sockets. `portable` uses only what macOS and other Unix
//! systems have. The feature `portable` selects the second one on Linux, and this crate's tests
//! always run against both.
//!
//! Syncing a file needs no function here: on Apple systems, where `fsync` leaves data in the
//! drive's cache, `File::sync_data` and `File::sync_all` of the standard library issue
//! `F_FULLFSYNC`. All syncs must therefore go through those two, never through `fsync` directly.

#[cfg(not(unix))]
compile_error!("SluiceMQ needs a Unix system; on Windows, use the container image or WSL");

pub mod allocator;
pub mod clock;
mod control_group;
mod limits;
#[cfg(all(target_os = "linux", any(test, not(feature = "portable"))))]
#[cfg_attr(
    test,
    allow(unreachable_pub, reason = "tests compile both implementations")
)]
mod linux;
mod listener;
#[cfg(any(test, feature = "portable", not(target_os = "linux")))]
#[cfg_attr(
    test,
    allow(unreachable_pub, reason = "tests compile both implementations")
)]
mod portable;
#[cfg(test)]
mod tests;

#[cfg(all(target_os = "linux", not(feature = "portable")))]
use linux as selected;

#[cfg(any(feature = "portable", not(target_os = "linux")))]
use portable as selected;

pub use control_group::{GroupMemory, group_memory, group_memory_limit, group_threads_limit};
pub use limits::{ThreadBudget, open_files_limit, raise_open_files_limit, threads_limit};
pub use listener::{BACKLOG_DEFAULT, listen};
pub use selected::{
    abstract_socket_address, allocate, deallocate, drop_cache, has_fixed_inode_count,
    limit_unsent_bytes, lower_thread_priority, memory_limit_bytes, memory_volume_bytes, open_files,
    open_uncached, prefetch, read_cached_at, resident_bytes, sync_tree, threads,
    total_memory_bytes,
};

/// Returns the host name, with its domain if the system was given one.
pub fn host_name() -> String {
    let system = rustix::system::uname();
    system.nodename().to_string_lossy().into_owned()
}

/// Narrows the umask, so that files are created with at most mode 0640 and directories with 0750.
/// Must be called before any thread is started.
pub fn keep_new_files_private() {
    let narrowest = rustix::fs::Mode::WGRP | rustix::fs::Mode::RWXO;
    let inherited = rustix::process::umask(narrowest);
    rustix::process::umask(inherited | narrowest);
}
