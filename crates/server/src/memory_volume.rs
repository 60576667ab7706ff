//! Shrinks the files of a node whose data directory is in memory, as on tmpfs.
//!
//! Such files count towards the memory limit. Consuming does not free the journal, the reserve or the
//! dead parts of segments, and only the end of an alarm frees what blocked publishers have on disk. At
//! their usual sizes, these alone would keep the memory alarm of a small container on.

use broker::BrokerOptions;

const MIB: u64 = 1 << 20;

/// Lowers the sizes of those files if the data directory is in memory, of which the process may use
/// `memory_bytes`.
pub(crate) fn fit_files(options: &mut BrokerOptions, memory_bytes: Option<u64>) {
    // The directory may not exist yet.
    let dir = std::path::absolute(&options.data_dir).unwrap_or_default();
    let existing = dir.ancestors().find(|dir| dir.exists());
    let Some(volume_bytes) = existing.and_then(platform::memory_volume_bytes) else {
        return;
    };
    shrink(options, volume_bytes.min(memory_bytes.unwrap_or(u64::MAX)));
    tracing::info!(
        journal_cap_bytes = options.storage.journal_bytes_max,
        journal_file_bytes = options.storage.journal_file_bytes,
        segment_bytes = options.storage.segment_bytes,
        park_disk_total_bytes = options.flow.parked_disk_max_bytes,
        "the data directory is in memory, so its files count as memory and have these limits"
    );
}

/// Keeps the files that hold no queued message within about a third of `room_bytes`.
fn shrink(options: &mut BrokerOptions, room_bytes: u64) {
    let unit = (room_bytes / 32 / MIB).max(1) * MIB;
    let storage = &mut options.storage;
    storage.journal_file_bytes = storage.journal_file_bytes.min(unit);
    storage.journal_bytes_max = storage.journal_bytes_max.min(4 * unit);
    storage.journal_bytes_kept = storage.journal_bytes_kept.min(2 * unit);
    storage.segment_bytes = storage.segment_bytes.min(unit / 2);
    storage.dead_bytes_allowed = storage.dead_bytes_allowed.min(unit);
    storage.reserve_bytes = storage.reserve_bytes.min(unit);
    let parked_bytes = &mut options.flow.parked_disk_max_bytes;
    *parked_bytes = (2 * unit).min(*parked_bytes);
}

#[cfg(test)]
mod tests {
    use settings::Settings;

    use super::*;
    use crate::wiring::broker_options;

    fn fixed_bytes(options: &BrokerOptions) -> u64 {
        let storage = &options.storage;
        storage.journal_bytes_max
            + storage.segment_bytes
            + storage.dead_bytes_allowed
            + storage.reserve_bytes
            + options.flow.parked_disk_max_bytes
    }

    #[test]
    fn the_files_of_an_empty_node_fit_a_small_container() {
        for room_bytes in [64 * MIB, 256 * MIB, 300_000_000, 1_024 * MIB] {
            let mut options = broker_options(&Settings::default());
            shrink(&mut options, room_bytes);
            assert!(fixed_bytes(&options) <= room_bytes / 3, "{room_bytes}");
            let storage = options.storage;
            assert!(storage.journal_bytes_max >= 2 * storage.journal_file_bytes);
            assert!(storage.journal_bytes_kept <= storage.journal_bytes_max / 2);
        }
    }

    #[test]
    fn ample_memory_changes_nothing() {
        let mut options = broker_options(&Settings::default());
        let before = fixed_bytes(&options);
        shrink(&mut options, u64::MAX);
        assert_eq!(fixed_bytes(&options), before);
    }
}
