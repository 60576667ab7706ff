//! Counts a process's calls to `fsync`, `fdatasync` and related system calls.
//!
//! `/proc` does not count them, and brokers count them differently or not at all. Kernel tracing
//! counts them in the same way for every broker. This module creates a private tracefs instance
//! with a small ring buffer for the process's threads, and reads only the buffer's statistics, not
//! its events.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// The possible mount points of tracefs.
const TRACING: [&str; 2] = ["/sys/kernel/tracing", "/sys/kernel/debug/tracing"];
/// The system calls that are counted. Optional ones that the kernel lacks are skipped.
const CALLS: [&str; 4] = ["fsync", "fdatasync", "syncfs", "sync_file_range"];
/// The number of leading entries of [`CALLS`] that are required for a meaningful count.
const CALLS_NEEDED: usize = 2;
/// The ring buffer size per CPU. It can be small, because overwritten events are still counted as
/// overruns.
const RING_KIB: &str = "8";

/// Counts the syncs of some processes from the counter's creation. Dropping it removes the tracing
/// instance.
#[derive(Debug)]
pub(crate) struct SyncCounter {
    instance: PathBuf,
}

impl SyncCounter {
    /// Starts counting.
    ///
    /// # Errors
    /// Returns a message that explains why syncs cannot be counted on this system.
    pub(crate) fn start(pids: &[u32]) -> Result<Self, String> {
        let tracing = TRACING.iter().map(Path::new);
        let found = tracing
            .map(|dir| dir.join("instances"))
            .find(|at| at.is_dir());
        let Some(instances) = found else {
            return Err(format!(
                "kernel tracing is not mounted or not accessible (as root: mount -t \
                 tracefs none {})",
                TRACING[0]
            ));
        };
        let mut threads = Vec::new();
        for &pid in pids {
            threads.extend(threads_of(pid).map_err(|why| format!("process {pid}: {why}"))?);
        }
        Self::within(&instances, &threads).map_err(|why| format!("kernel tracing: {why}"))
    }

    fn within(instances: &Path, threads: &[String]) -> io::Result<Self> {
        let name = format!("sluicemq-perf-{}", std::process::id());
        let counter = Self {
            instance: instances.join(name),
        };
        fs::create_dir(&counter.instance)?;
        counter.write("buffer_size_kb", RING_KIB)?;
        counter.write("set_event_pid", &threads.join(" "))?;
        // Also trace the threads that these threads create.
        counter.write("options/event-fork", "1")?;
        for (at, call) in CALLS.iter().enumerate() {
            let enabled = counter.write(&format!("events/syscalls/sys_enter_{call}/enable"), "1");
            if at < CALLS_NEEDED {
                enabled?;
            }
        }
        Ok(counter)
    }

    /// Returns the number of syncs so far; `None` if the statistics can no longer be read.
    pub(crate) fn count(&self) -> Option<u64> {
        let processors = fs::read_dir(self.instance.join("per_cpu")).ok()?;
        let mut count = 0;
        for processor in processors {
            count += events(&fs::read_to_string(processor.ok()?.path().join("stats")).ok()?);
        }
        Some(count)
    }

    fn write(&self, file: &str, text: &str) -> io::Result<()> {
        fs::write(self.instance.join(file), text)
    }
}

impl Drop for SyncCounter {
    fn drop(&mut self) {
        // If disabling fails, removing the instance disables the events anyway.
        let _ = self.write("events/enable", "0");
        let _ = fs::remove_dir(&self.instance);
    }
}

/// Returns the number of events that a ring buffer has seen: buffered, overwritten and dropped.
fn events(stats: &str) -> u64 {
    ["entries:", "overrun:", "dropped events:"]
        .iter()
        .filter_map(|name| stats.lines().find_map(|line| line.strip_prefix(name)))
        .filter_map(|count| count.trim().parse::<u64>().ok())
        .sum()
}

fn threads_of(pid: u32) -> io::Result<Vec<String>> {
    fs::read_dir(format!("/proc/{pid}/task"))?
        .map(|thread| Ok(thread?.file_name().to_string_lossy().into_owned()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_lost_from_the_ring_buffer_are_counted() {
        let stats = "entries: 6\noverrun: 40\ncommit overrun: 7\nbytes: 1\ndropped events: 100\n";
        assert_eq!(events(stats), 146);
        assert_eq!(events(""), 0);
    }

    #[test]
    fn syncs_of_this_process_are_counted_where_the_kernel_reports_them() {
        let counter = match SyncCounter::start(&[std::process::id()]) {
            Ok(counter) => counter,
            // Tracing is not available everywhere. The error must then say so.
            Err(why) => return assert!(why.contains("tracing"), "{why}"),
        };
        let file = tempfile::tempfile().expect("a file");
        for _ in 0..3 {
            file.sync_all().expect("a sync");
            file.sync_data().expect("a sync");
        }
        assert!(counter.count() >= Some(6), "{:?}", counter.count());
        let instance = counter.instance.clone();
        drop(counter);
        assert!(!instance.exists());
    }

    #[test]
    fn missing_process_is_reported_as_the_reason() {
        assert!(SyncCounter::start(&[u32::MAX]).is_err());
    }
}
