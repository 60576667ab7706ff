//! Compares what a piece of work adds to the queues with what it removes from them.
//!
//! Work that removes at least as much is *disk-neutral*, and no disk limit holds it. The total weight
//! never grows through such work, however often it is repeated.

/// Properties weigh at least this much, so that a worker or a link may add a few headers.
const PROPERTY_BYTES_MIN: u64 = 512;

/// Returns the weight of a message, in bytes.
pub fn message_weight(property_bytes: u64, body_bytes: u64) -> u64 {
    property_bytes.max(PROPERTY_BYTES_MIN) + body_bytes
}

/// The weight of some messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskWeight {
    total: u64,
    /// The part that is written to disk to survive a restart.
    stored: u64,
}

impl DiskWeight {
    /// Returns the weight of one message.
    pub fn of(weight: u64, is_stored: bool) -> Self {
        Self {
            total: weight,
            stored: if is_stored { weight } else { 0 },
        }
    }

    /// Adds other messages.
    pub fn include(&mut self, other: Self) {
        self.total += other.total;
        self.stored += other.stored;
    }

    /// Returns the weight that these messages have if all of them are stored.
    pub fn all_stored(self) -> Self {
        Self::of(self.total, true)
    }

    /// Returns whether removing these messages makes up for adding the others.
    pub fn covers(self, added: Self) -> bool {
        self.total >= added.total && self.stored >= added.stored
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(property_bytes: u64, body_bytes: u64) -> DiskWeight {
        DiskWeight::of(message_weight(property_bytes, body_bytes), true)
    }

    #[test]
    fn only_small_properties_may_grow() {
        assert!(stored(3, 100).covers(stored(512, 100)));
        assert!(!stored(3, 100).covers(stored(513, 100)));
        assert!(!stored(3, 100).covers(stored(3, 101)));
    }

    #[test]
    fn one_message_does_not_cover_two_copies() {
        let mut copies = stored(3, 0);
        copies.include(stored(3, 0));
        assert!(!stored(3, 0).covers(copies));
    }

    #[test]
    fn a_transient_message_does_not_cover_a_stored_one() {
        let transient = DiskWeight::of(1_000, false);
        assert!(!transient.covers(transient.all_stored()));
        assert!(transient.all_stored().covers(transient));
    }
}
