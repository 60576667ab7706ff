//! Decides which messages of a queue stay in memory: the first ones, up to the high-water mark.

use super::HIGH_WATER_DEFAULT_PERCENT;

/// Tracks a queue's resident (in-memory) bytes against its memory limit.
///
/// A new message stays in memory if it fits below the high-water mark. Otherwise it is paged: the
/// queue keeps its location on disk and reads it when it is next. Paging does not hold publishers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Paging {
    high_water_bytes: u64,
    resident_bytes: u64,
    paged_messages: u64,
}

impl Paging {
    /// Creates the state for a memory limit in bytes. With `None`, every message stays in memory.
    pub fn new(memory_limit_bytes: Option<u64>) -> Self {
        let mut paging = Self {
            high_water_bytes: u64::MAX,
            resident_bytes: 0,
            paged_messages: 0,
        };
        paging.set_limit(memory_limit_bytes, HIGH_WATER_DEFAULT_PERCENT);
        paging
    }

    /// Sets the limit and the high-water mark for later messages.
    pub fn set_limit(&mut self, memory_limit_bytes: Option<u64>, high_water_percent: u64) {
        self.high_water_bytes = memory_limit_bytes.map_or(u64::MAX, |limit| {
            (u128::from(limit) * u128::from(high_water_percent.min(100)) / 100) as u64
        });
    }

    /// Counts a new message. Returns whether it stays in memory.
    pub fn try_cache(&mut self, bytes: u64) -> bool {
        let kept = self.paged_messages == 0 && self.fits(bytes);
        match kept {
            true => self.resident_bytes += bytes,
            false => self.paged_messages += 1,
        }
        kept
    }

    /// Records that a resident message was delivered, removed or paged out.
    pub fn remove_resident(&mut self, bytes: u64) {
        debug_assert!(self.resident_bytes >= bytes, "more left than was resident");
        self.resident_bytes = self.resident_bytes.saturating_sub(bytes);
    }

    /// Counts the next paged message as resident if it fits, so that it can be read ahead of its
    /// delivery. Returns whether it fits.
    pub fn read_ahead(&mut self, bytes: u64) -> bool {
        let taken = self.paged_messages > 0 && self.fits(bytes);
        if taken {
            self.paged_messages -= 1;
            self.resident_bytes += bytes;
        }
        taken
    }

    /// Records that a paged message was delivered straight from disk, or removed.
    pub fn remove_paged(&mut self) {
        self.paged_messages = self.paged_messages.saturating_sub(1);
    }

    /// Returns the bytes of the messages in memory.
    pub fn resident_bytes(&self) -> u64 {
        self.resident_bytes
    }

    /// Returns the number of messages that are only on disk.
    pub fn paged_messages(&self) -> u64 {
        self.paged_messages
    }

    fn fits(&self, bytes: u64) -> bool {
        self.resident_bytes.saturating_add(bytes) <= self.high_water_bytes
    }
}

/// Estimates how many of a queue's resident bytes belong to unacked messages, and so count towards
/// the consumers' share. Messages are both delivered and paged out from the head, so the
/// non-resident ones are taken to be delivered first.
pub fn unacked_resident_bytes(
    resident_bytes: u64,
    resident_messages: u64,
    messages: u64,
    handed_out: u64,
) -> u64 {
    let elsewhere = messages.saturating_sub(resident_messages);
    let resident = handed_out.saturating_sub(elsewhere).min(resident_messages);
    let part = u128::from(resident_bytes) * u128::from(resident);
    part.checked_div(resident_messages.into()).unwrap_or(0) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_handed_out_is_the_consumers_part() {
        assert_eq!(unacked_resident_bytes(1_000, 10, 10, 4), 400);
        assert_eq!(unacked_resident_bytes(1_000, 10, 10, 10), 1_000);
        // Six are on disk, and they are the first to be delivered.
        assert_eq!(unacked_resident_bytes(400, 4, 10, 6), 0);
        assert_eq!(unacked_resident_bytes(400, 4, 10, 7), 100);
        assert_eq!(unacked_resident_bytes(0, 0, 0, 0), 0);
    }

    #[test]
    fn without_a_limit_everything_is_kept() {
        let mut paging = Paging::new(None);
        assert!(paging.try_cache(u64::MAX / 2));
        assert_eq!(paging.paged_messages(), 0);
    }

    #[test]
    fn nothing_overtakes_what_is_paged_and_what_is_next_is_read_ahead() {
        let mut paging = Paging::new(Some(100));
        assert!(paging.try_cache(60));
        assert!(!paging.try_cache(60));
        // It would fit, but an earlier message is paged.
        assert!(!paging.try_cache(1));
        assert!(!paging.read_ahead(60));
        paging.remove_resident(60);
        assert!(paging.read_ahead(60));
        paging.remove_paged();
        assert_eq!((paging.paged_messages(), paging.resident_bytes()), (0, 60));
    }
}
