//! Tells the owner, without a lock, how much the journal can still take while a flush is due.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::options::Options;

/// The space between the point at which a flush becomes due and the cap.
#[derive(Debug, Default)]
pub struct JournalHeadroom {
    /// The cap in whole files.
    usable_bytes: u64,
    /// The sealed bytes from which the oldest file is flushed.
    due_bytes: u64,
    sealed_bytes: AtomicU64,
    active_bytes: AtomicU64,
}

impl JournalHeadroom {
    pub(crate) fn new(options: &Options) -> Self {
        let file_bytes = options.journal_file_bytes;
        Self {
            usable_bytes: options.journal_bytes_max / file_bytes * file_bytes,
            due_bytes: (options.journal_bytes_kept / file_bytes + 1) * file_bytes,
            ..Self::default()
        }
    }

    /// Returns the bytes that are left and those that there are in all, or `None` unless a flush is due.
    /// That flush needs no further writes from publishers, so they may be made to wait for it.
    #[inline]
    pub fn while_flush_is_due(&self) -> Option<(u64, u64)> {
        let sealed_bytes = self.sealed_bytes.load(Ordering::Relaxed);
        (sealed_bytes >= self.due_bytes && self.due_bytes < self.usable_bytes).then(|| {
            let used_bytes = sealed_bytes + self.active_bytes.load(Ordering::Relaxed);
            (
                self.usable_bytes.saturating_sub(used_bytes),
                self.usable_bytes - self.due_bytes,
            )
        })
    }

    pub(crate) fn set_sealed_bytes(&self, bytes: u64) {
        self.sealed_bytes.store(bytes, Ordering::Relaxed);
    }

    pub(crate) fn set_active_bytes(&self, bytes: u64) {
        self.active_bytes.store(bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kept_files_cause_no_pressure_and_a_due_one_does() {
        let file = Options::default().journal_file_bytes;
        let headroom = JournalHeadroom::new(&Options {
            journal_bytes_kept: 2 * file,
            ..Options::default()
        });
        headroom.set_active_bytes(file / 4);
        headroom.set_sealed_bytes(2 * file);
        assert_eq!(headroom.while_flush_is_due(), None);
        headroom.set_sealed_bytes(3 * file);
        assert_eq!(headroom.while_flush_is_due(), Some((file / 4 * 3, file)));
    }
}
