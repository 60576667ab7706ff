//! Reads the limits and the usage of this process's control groups, in version 1 or 2. Systems
//! without them have no such files, and so no limits.
//!
//! `sysinfo` does not read `memory.high`. `cgroups-rs` is made for managing groups, and cannot be built
//! without a D-Bus client.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// Version 1 shows a number near 2^63 for a group without a limit.
const UNLIMITED_FROM: u64 = 1 << 62;

static MEMORY_GROUPS: LazyLock<Vec<PathBuf>> = LazyLock::new(|| groups_of_process("memory"));

/// The memory of a control group that has a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupMemory {
    /// Where the kernel begins to throttle or to kill the group's processes.
    pub limit_bytes: u64,
    /// What counts towards the limit, and cannot be freed by dropping cached files.
    pub unreclaimable_bytes: u64,
}

/// Returns the memory of the group that has the least left, among this process's and its ancestors.
pub fn group_memory() -> Option<GroupMemory> {
    let groups = MEMORY_GROUPS.iter().filter_map(|dir| memory_of(dir));
    groups.min_by_key(|group| group.limit_bytes.saturating_sub(group.unreclaimable_bytes))
}

/// Returns the lowest memory limit of those groups.
pub fn group_memory_limit() -> Option<u64> {
    MEMORY_GROUPS.iter().filter_map(|dir| limit_of(dir)).min()
}

/// Returns how many threads and processes those groups may have.
pub fn group_threads_limit() -> Option<u64> {
    let groups = groups_of_process("pids");
    groups
        .iter()
        .filter_map(|dir| number(dir, "pids.max"))
        .min()
}

fn groups_of_process(controller: &str) -> Vec<PathBuf> {
    let listed = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    directories(&listed, controller)
}

/// Lists the directories of the groups in which a controller may limit a process, up to the root.
fn directories(listed: &str, controller: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for line in listed.lines() {
        let mut parts = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(path)) = (parts.next(), parts.next()) else {
            continue;
        };
        let mut root = PathBuf::from("/sys/fs/cgroup");
        if controllers.split(',').any(|one| one == controller) {
            root.push(controller);
        } else if !controllers.is_empty() {
            continue;
        }
        // Inside a container the group's own path does not exist, but the root does.
        let ancestors = Path::new(path.trim_start_matches('/')).ancestors();
        found.extend(ancestors.map(|dir| root.join(dir)));
    }
    found
}

fn number(dir: &Path, file: &str) -> Option<u64> {
    fs::read_to_string(dir.join(file)).ok()?.trim().parse().ok()
}

fn stat_of(dir: &Path) -> String {
    fs::read_to_string(dir.join("memory.stat")).unwrap_or_default()
}

fn limit_of(dir: &Path) -> Option<u64> {
    let files = ["memory.max", "memory.high", "memory.limit_in_bytes"];
    let set_here = files.into_iter().filter_map(|file| number(dir, file));
    let limits = set_here.chain(inherited_limit(dir));
    limits.filter(|bytes| *bytes < UNLIMITED_FROM).min()
}

/// Returns the lowest limit of a group of version 1 and its ancestors, even of those that a container
/// cannot see. Version 2 has no such figure.
fn inherited_limit(dir: &Path) -> Option<u64> {
    // A visible parent reports it too, and together with the usage that it applies to.
    let is_version_1 = |dir: &Path| dir.join("memory.limit_in_bytes").exists();
    if !is_version_1(dir) || dir.parent().is_some_and(is_version_1) {
        return None;
    }
    stat_of(dir).lines().find_map(|line| {
        line.strip_prefix("hierarchical_memory_limit ")?
            .parse()
            .ok()
    })
}

fn memory_of(dir: &Path) -> Option<GroupMemory> {
    let limit_bytes = limit_of(dir)?;
    let stat = stat_of(dir);
    // Version 1 does not charge socket buffers to this limit.
    let counted: &[&str] = if stat.contains("total_rss ") {
        &["total_rss", "total_shmem"]
    } else {
        &[
            "anon",
            "shmem",
            "sock",
            "slab_unreclaimable",
            "kernel_stack",
            "pagetables",
        ]
    };
    let fields = stat.lines().filter_map(|line| line.split_once(' '));
    let sizes = fields.filter(|(name, _)| counted.contains(name));
    Some(GroupMemory {
        limit_bytes,
        unreclaimable_bytes: sizes.filter_map(|(_, size)| size.parse::<u64>().ok()).sum(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn memory_with(files: &[(&str, &str)]) -> Option<(u64, u64)> {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in files {
            fs::write(dir.path().join(name), text).unwrap();
        }
        memory_of(dir.path()).map(|group| (group.limit_bytes, group.unreclaimable_bytes))
    }

    #[test]
    fn both_versions_of_control_groups_are_searched_up_to_the_root() {
        let root = Path::new("/sys/fs/cgroup");
        let expected = ["a/b", "a", ""].map(|dir| root.join(dir));
        assert_eq!(directories("0::/a/b\n", "memory"), expected);
        let expected = ["memory/y", "memory"].map(|dir| root.join(dir));
        assert_eq!(
            directories("5:cpu,cpuacct:/x\n4:memory:/y\n", "memory"),
            expected
        );
    }

    #[test]
    fn version_2_counts_sockets_and_the_lower_of_its_two_limits() {
        let stat = (
            "memory.stat",
            "anon 1\nfile 2\nsock 4\nshmem 8\nanon_thp 16\nslab_reclaimable 32\n",
        );
        let limited = |max, high| memory_with(&[stat, ("memory.max", max), ("memory.high", high)]);
        assert_eq!(limited("900\n", "700\n"), Some((700, 13)));
        assert_eq!(limited("900\n", "max\n"), Some((900, 13)));
        assert_eq!(limited("max\n", "max\n"), None);
    }

    #[test]
    fn version_1_counts_the_totals_of_the_hierarchy() {
        let stat = (
            "memory.stat",
            "rss 1\nshmem 2\ntotal_cache 4\ntotal_rss 8\ntotal_shmem 16\n",
        );
        let limited = |limit| memory_with(&[stat, ("memory.limit_in_bytes", limit)]);
        assert_eq!(limited("500\n"), Some((500, 24)));
        assert_eq!(limited("9223372036854771712\n"), None);
    }

    #[test]
    fn version_1_has_the_limit_of_a_parent_that_is_not_visible() {
        let limited = |limit: &str, inherited: &str| {
            let stat = format!("hierarchical_memory_limit {inherited}\ntotal_rss 8\n");
            memory_with(&[
                ("memory.stat", stat.as_str()),
                ("memory.limit_in_bytes", limit),
            ])
        };
        let none = "9223372036854771712";
        assert_eq!(limited(none, "300"), Some((300, 8)));
        assert_eq!(limited("500", "300"), Some((300, 8)));
        assert_eq!(limited(none, none), None);
    }

    #[test]
    fn version_2_has_the_limit_of_a_visible_ancestor() {
        let root = tempfile::tempdir().unwrap();
        let group = root.path().join("pod/container");
        fs::create_dir_all(&group).unwrap();
        fs::write(group.join("memory.max"), "max\n").unwrap();
        fs::write(root.path().join("pod/memory.max"), "300\n").unwrap();
        assert_eq!(
            group.ancestors().take(3).filter_map(limit_of).min(),
            Some(300)
        );
    }
}
