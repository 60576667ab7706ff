//! The implementation for Linux.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::num::NonZeroU64;
use std::os::fd::AsFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::net::SocketAddr;
use std::path::Path;

use rustix::fs::{Advice, FallocateFlags, OFlags};
use rustix::io::{Errno, ReadWriteFlags};

/// How far [`lower_thread_priority`] raises the nice value.
const NICENESS: i32 = 5;

/// Makes a TCP socket accept no more data while this many bytes wait to be sent. Bytes in transit
/// do not count, so throughput is not limited. Returns whether the system has such a limit.
pub fn limit_unsent_bytes(socket: &impl AsFd, bytes: u32) -> bool {
    socket2::SockRef::from(socket)
        .set_tcp_notsent_lowat(bytes)
        .is_ok()
}

/// Opens an existing file for reading and writing, bypassing the page cache where that is
/// possible. Offsets, lengths and buffer addresses must be multiples of the disk's sector size.
///
/// # Errors
/// The file cannot be opened.
pub fn open_uncached(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.read(true).write(true);
    let direct = OFlags::DIRECT.bits().cast_signed();
    match options.clone().custom_flags(direct).open(path) {
        // This file system does not support `O_DIRECT`.
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => options.open(path),
        opened => opened,
    }
}

/// Reads only what is in the page cache, without waiting for the disk.
///
/// # Errors
/// The first byte is not cached, or the file system cannot tell.
pub fn read_cached_at(file: &File, into: &mut [u8], offset: u64) -> io::Result<usize> {
    let buffers = &mut [io::IoSliceMut::new(into)];
    Ok(rustix::io::preadv2(
        file,
        buffers,
        offset,
        ReadWriteFlags::NOWAIT,
    )?)
}

/// Starts to read a part of a file into the page cache. It is only a hint, so errors are ignored.
pub fn prefetch(file: &File, offset: u64, bytes: u64) {
    if bytes > 0 {
        let _ = rustix::fs::fadvise(file, offset, NonZeroU64::new(bytes), Advice::WillNeed);
    }
}

/// The clock that counts elapsed time, including a suspension.
#[cfg(not(feature = "portable"))]
pub(crate) const ELAPSED_CLOCK: libc::clockid_t = libc::CLOCK_BOOTTIME;

/// Drops the clean pages of a file from the page cache, so that the next read comes from the disk.
pub fn drop_cache(file: &File) {
    // It fails only for a file that has no such pages, such as a pipe.
    let _ = rustix::fs::fadvise(file, 0, None, Advice::DontNeed);
}

/// Allocates disk space for the first bytes of a file, without writing them.
///
/// # Errors
/// The disk is full, or the file system cannot do this.
pub fn allocate(file: &File, bytes: u64) -> io::Result<()> {
    match rustix::fs::fallocate(file, FallocateFlags::empty(), 0, bytes) {
        Err(Errno::OPNOTSUPP) => Err(io::ErrorKind::Unsupported.into()),
        allocated => Ok(allocated?),
    }
}

/// Frees the disk space of a part of a file, which then reads as zeros. Not every file system can.
pub fn deallocate(file: &File, offset: u64, bytes: u64) {
    let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    // After an error the space stays allocated until the file is deleted.
    let _ = rustix::fs::fallocate(file, flags, offset, bytes);
}

/// Returns whether the directory's file system is known to report its free inodes correctly. Network
/// and FUSE file systems may report none although files can be created.
pub fn has_fixed_inode_count(dir: &Path) -> bool {
    /// The magic numbers of ext2 to ext4, XFS, tmpfs and overlayfs.
    const KNOWN: [u64; 4] = [0xEF53, 0x5846_5342, 0x0102_1994, 0x794C_7630];
    let kind = rustix::fs::statfs(dir).ok();
    let kind = kind.and_then(|found| u64::try_from(i128::from(found.f_type)).ok());
    kind.is_some_and(|kind| KNOWN.contains(&kind))
}

/// Returns the size of the directory's file system if that keeps its files in memory, as tmpfs does.
/// It is `u64::MAX` for one without a size.
pub fn memory_volume_bytes(dir: &Path) -> Option<u64> {
    /// The magic numbers of tmpfs and ramfs.
    const IN_MEMORY: [i128; 2] = [0x0102_1994, 0x8584_58F6];
    let kind = i128::from(rustix::fs::statfs(dir).ok()?.f_type);
    let volume = rustix::fs::statvfs(dir).ok()?;
    IN_MEMORY.contains(&kind).then(|| match volume.f_blocks {
        0 => u64::MAX,
        blocks => blocks.saturating_mul(volume.f_frsize),
    })
}

/// Makes everything below the directory durable, including what another process wrote.
///
/// # Errors
/// The directory cannot be opened, or the disk reports an error.
pub fn sync_tree(dir: &Path) -> io::Result<()> {
    Ok(rustix::fs::syncfs(File::open(dir)?)?)
}

/// Lets other threads of this process run before the calling one, where the system supports that.
pub fn lower_thread_priority() {
    // On Linux the nice value is per thread. If this fails, the thread keeps its priority.
    let _ = rustix::process::nice(NICENESS);
}

/// Returns the address of a Unix socket in the abstract namespace.
///
/// # Errors
/// The name is too long, or the system has no abstract namespace.
pub fn abstract_socket_address(name: &[u8]) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(name)
}

/// Returns the resident memory of this process.
pub fn resident_bytes() -> Option<u64> {
    Some(field("/proc/self/status", "VmRSS:")? * 1024)
}

/// Returns the physical memory of the machine.
pub fn total_memory_bytes() -> Option<u64> {
    Some(field("/proc/meminfo", "MemTotal:")? * 1024)
}

/// Returns the memory that this process may use: the machine's, or its control group's limit.
pub fn memory_limit_bytes() -> Option<u64> {
    total_memory_bytes()
        .into_iter()
        .chain(crate::group_memory_limit())
        .min()
}

/// Returns how many file descriptors this process has open.
pub fn open_files() -> Option<u64> {
    // Since Linux 6.2 this is the size of the directory. Listing it costs microseconds per file.
    match fs::metadata("/proc/self/fd").ok()?.len() {
        0 => Some(fs::read_dir("/proc/self/fd").ok()?.count() as u64),
        open => Some(open),
    }
}

/// Returns how many threads this process has, where the system reports that.
pub fn threads() -> Option<u64> {
    field("/proc/self/status", "Threads:")
}

/// Reads the number that follows a label in a file of `/proc`.
fn field(file: &str, label: &str) -> Option<u64> {
    number_after(label, &fs::read_to_string(file).ok()?)
}

fn number_after(label: &str, text: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(label))?;
    line.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_read_by_their_label() {
        let status = "Name:\tx\nVmRSS:\t  1234 kB\nThreads:\t7\n";
        assert_eq!(number_after("VmRSS:", status), Some(1234));
        assert_eq!(number_after("Threads:", status), Some(7));
        assert_eq!(number_after("VmSwap:", status), None);
    }
}
