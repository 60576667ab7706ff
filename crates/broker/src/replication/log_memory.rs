//! Seals the journal file early when the logs of the replica groups take too much memory.
//!
//! An entry stays in memory until its file is flushed, even if its messages are consumed or paged out. At a
//! low watermark, an alarm could otherwise block the publishers that would fill that file.

use super::Replication;

/// The logs are measured from this percentage of the watermark on.
const CHECKED_FROM_PERCENT: u64 = 50;
/// They may then take the watermark divided by this, and at least the minimum.
const SHARE_DIVISOR: u64 = 8;
const SHARE_BYTES_MIN: u64 = 8 << 20;

impl Replication {
    pub(super) fn tick_log_memory(&self) {
        let (storage, alarms) = (&self.context().storage, &self.context().flow.alarms);
        if let Some(watermark) = alarms.memory_limit()
            && alarms.uses_percent(CHECKED_FROM_PERCENT)
            && !alarms.is_low_on_disk()
            && !storage.has_sealed_journal_files()
        {
            let bytes: u64 = self.queue_groups().map(|group| group.log_bytes()).sum();
            if bytes >= SHARE_BYTES_MIN.max(watermark / SHARE_DIVISOR) {
                storage.seal_journal_file();
            }
        }
    }
}
