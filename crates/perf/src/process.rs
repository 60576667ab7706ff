//! Measures a process's CPU time, memory and I/O system calls from `/proc`, and a directory's size.
//!
//! No other module reads the broker's data directory. `/proc` has no fsync counts; see
//! `fsync_count`.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use serde::Serialize;

/// The mount point of procfs.
const PROC: &str = "/proc";
/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;
const DIRECTORY_DEPTH_MAX: u32 = 64;

/// A process's resource usage at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct ProcessSample {
    /// User and system time of all its threads so far.
    pub(crate) cpu_seconds: f64,
    pub(crate) rss_bytes: u64,
    /// `None` if the kernel does not permit reading them.
    pub(crate) io: Option<IoCounts>,
}

impl ProcessSample {
    fn plus(self, other: Self) -> Self {
        Self {
            cpu_seconds: self.cpu_seconds + other.cpu_seconds,
            rss_bytes: self.rss_bytes + other.rss_bytes,
            io: self.io.zip(other.io).map(|(own, other)| IoCounts {
                read_calls: own.read_calls + other.read_calls,
                write_calls: own.write_calls + other.write_calls,
                written_bytes: own.written_bytes + other.written_bytes,
            }),
        }
    }
}

/// Cumulative I/O system calls and bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct IoCounts {
    pub(crate) read_calls: u64,
    pub(crate) write_calls: u64,
    /// Bytes sent to storage.
    pub(crate) written_bytes: u64,
}

impl IoCounts {
    pub(crate) fn since(self, earlier: Self) -> Self {
        Self {
            read_calls: self.read_calls.saturating_sub(earlier.read_calls),
            write_calls: self.write_calls.saturating_sub(earlier.write_calls),
            written_bytes: self.written_bytes.saturating_sub(earlier.written_bytes),
        }
    }
}

/// Samples a process.
///
/// # Errors
/// The process does not exist.
pub(crate) fn sample(pid: u32) -> io::Result<ProcessSample> {
    sample_in(&Path::new(PROC).join(pid.to_string()))
}

/// Adds up the samples of several processes, counting each once. Returns `None` if there are none,
/// or if one of them does not exist.
pub(crate) fn sample_all(pids: &[u32]) -> Option<ProcessSample> {
    let distinct: BTreeSet<u32> = pids.iter().copied().collect();
    let samples = distinct.into_iter().map(|pid| sample(pid).ok());
    samples.reduce(|sum, next| Some(sum?.plus(next?)))?
}

/// Samples this process.
pub(crate) fn sample_self() -> io::Result<ProcessSample> {
    sample_in(&Path::new(PROC).join("self"))
}

fn sample_in(dir: &Path) -> io::Result<ProcessSample> {
    let stat = fs::read_to_string(dir.join("stat"))?;
    let status = fs::read_to_string(dir.join("status"))?;
    let io = fs::read_to_string(dir.join("io")).ok();
    let ticks_per_second = rustix::param::clock_ticks_per_second();
    Ok(ProcessSample {
        cpu_seconds: cpu_ticks(&stat).unwrap_or(0) as f64 / ticks_per_second as f64,
        rss_bytes: kilobytes(&status, "VmRSS:"),
        io: io.as_deref().map(io_counts),
    })
}

/// Returns user plus system time. They are fields 14 and 15, and field 2 (the name) may contain
/// spaces and parentheses.
fn cpu_ticks(stat: &str) -> Option<u64> {
    let (_, behind_name) = stat.rsplit_once(')')?;
    let mut fields = behind_name.split_whitespace().skip(11);
    let user: u64 = fields.next()?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    Some(user + system)
}

fn kilobytes(status: &str, name: &str) -> u64 {
    number_after(status, name) * 1_024
}

fn io_counts(io: &str) -> IoCounts {
    IoCounts {
        read_calls: number_after(io, "syscr:"),
        write_calls: number_after(io, "syscw:"),
        written_bytes: number_after(io, "write_bytes:"),
    }
}

fn number_after(text: &str, name: &str) -> u64 {
    let value = text.lines().find_map(|line| line.strip_prefix(name));
    value
        .and_then(|value| value.split_whitespace().next())
        .and_then(|number| number.parse().ok())
        .unwrap_or(0)
}

/// Returns the bytes that a directory occupies on disk, excluding holes. Files that disappear
/// during the scan are skipped, because a running broker deletes files.
///
/// # Errors
/// The directory itself cannot be read.
pub(crate) fn directory_bytes(dir: &Path) -> io::Result<u64> {
    directory_bytes_within(dir, DIRECTORY_DEPTH_MAX)
}

fn directory_bytes_within(dir: &Path, depth: u32) -> io::Result<u64> {
    let mut bytes = 0;
    for entry in fs::read_dir(dir)? {
        let Ok(entry) = entry else { continue };
        let Ok(metadata) = entry.metadata() else {
            continue;
        };
        let taken = metadata.blocks() * BLOCK_BYTES;
        if !metadata.is_dir() {
            // A broker may hard-link a file temporarily, so each link counts only for its share.
            bytes += taken / metadata.nlink().max(1);
            continue;
        }
        bytes += taken;
        if depth > 0 {
            bytes += directory_bytes_within(&entry.path(), depth - 1).unwrap_or(0);
        }
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_found_behind_a_name_with_brackets() {
        let stat = "7 (a) (b c) S 1 7 7 0 -1 4194304 9 0 0 0 120 34 0 0 20 0 1";
        assert_eq!(cpu_ticks(stat), Some(154));
        assert_eq!(cpu_ticks("7 (short) S 1"), None);
    }

    #[test]
    fn memory_and_system_calls_are_read_by_name() {
        let status = "Name:\tx\nVmRSS:\t    1024 kB\n";
        assert_eq!(kilobytes(status, "VmRSS:"), 1_048_576);
        assert_eq!(kilobytes(status, "VmSwap:"), 0);
        let io = "rchar: 1\nsyscr: 5\nsyscw: 6\nwrite_bytes: 4096\n";
        let counts = io_counts(io);
        assert_eq!((counts.read_calls, counts.write_calls), (5, 6));
        assert_eq!(counts.written_bytes, 4_096);
    }

    #[test]
    fn our_own_process_has_memory_and_a_dead_one_is_an_error() {
        assert!(sample_self().unwrap().rss_bytes > 0);
        assert!(sample(u32::MAX).is_err());
    }

    #[test]
    fn directory_size_counts_the_blocks_of_all_files_below_it() {
        let dir = std::env::temp_dir().join(format!("sluicemq-perf-{}", std::process::id()));
        let inner = dir.join("inner");
        fs::create_dir_all(&inner).unwrap();
        fs::write(dir.join("a"), vec![1; 10_000]).unwrap();
        fs::write(inner.join("b"), vec![1; 10_000]).unwrap();
        let bytes = directory_bytes(&dir);
        fs::remove_dir_all(&dir).unwrap();
        assert!(bytes.unwrap() >= 20_000);
        assert!(directory_bytes(&dir).is_err());
    }

    #[test]
    fn the_processes_of_a_cluster_are_added_up_unless_one_is_missing() {
        let node = |scale: u32| ProcessSample {
            cpu_seconds: f64::from(scale),
            rss_bytes: u64::from(10 * scale),
            io: Some(IoCounts {
                read_calls: u64::from(2 * scale),
                write_calls: u64::from(3 * scale),
                written_bytes: u64::from(4 * scale),
            }),
        };
        assert_eq!(node(1).plus(node(2)), node(3));
        assert!(sample_all(&[std::process::id()]).is_some());
        assert_eq!(sample_all(&[std::process::id(), u32::MAX]), None);
        assert_eq!(sample_all(&[]), None);
    }
}
