//! The resource usage of this process. Usage that the operating system does not report is 0.

use std::path::Path;

/// A snapshot of the process's resource usage and limits.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ProcessStats {
    pub(crate) resident_bytes: u64,
    pub(crate) memory_total_bytes: u64,
    pub(crate) disk_free_bytes: u64,
    pub(crate) open_files: u64,
    pub(crate) open_files_max: u64,
    pub(crate) threads: u64,
    pub(crate) threads_max: u64,
}

impl ProcessStats {
    /// Reads the current values. Free space is that of the file system that contains `data_dir`.
    pub(crate) fn read(data_dir: &Path) -> Self {
        Self {
            resident_bytes: platform::resident_bytes().unwrap_or_default(),
            memory_total_bytes: platform::total_memory_bytes().unwrap_or_default(),
            disk_free_bytes: disk_free_bytes(data_dir),
            open_files: platform::open_files().unwrap_or_default(),
            open_files_max: as_number(platform::open_files_limit()),
            threads: platform::threads().unwrap_or_default(),
            threads_max: as_number(platform::threads_limit()),
        }
    }
}

fn disk_free_bytes(data_dir: &Path) -> u64 {
    rustix::fs::statvfs(data_dir).map_or(0, |disk| disk.f_bavail.saturating_mul(disk.f_frsize))
}

/// Monitoring tools expect a number, so "unlimited" is reported as a large one.
fn as_number(limit: Option<u64>) -> u64 {
    const UNLIMITED: u64 = u32::MAX as u64;
    limit.map_or(UNLIMITED, |limit| limit.min(UNLIMITED))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_limit_is_reported_as_a_large_number() {
        assert_eq!(as_number(Some(20_000)), 20_000);
        assert_eq!(as_number(None), u64::from(u32::MAX));
    }
}
