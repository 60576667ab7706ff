//! The share of a memory limit that remembered deduplication keys may take. No consumer can free
//! them, so they must never be what blocks publishers.

use crate::shares::max_min_share;

/// The keys may take a limit divided by this.
const SHARE_DIVISOR: u64 = 4;

/// The memory of one key, with the spare capacity of its list and its table.
const KEY_BYTES: u64 = 64;

/// Returns the most keys that one queue may remember under a limit that it shares with others.
/// `remembered` has the present number of each queue. What the smaller ones leave goes to the larger.
pub fn remembered_keys_max(limit_bytes: Option<u64>, remembered: &mut [u64]) -> u64 {
    limit_bytes.map_or(u64::MAX, |bytes| {
        max_min_share(bytes / SHARE_DIVISOR / KEY_BYTES, remembered)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_queues_with_the_most_keys_share_what_the_others_leave() {
        let limit = Some(100 * SHARE_DIVISOR * KEY_BYTES);
        assert_eq!(remembered_keys_max(limit, &mut []), 100);
        assert_eq!(remembered_keys_max(limit, &mut [20, 10]), 90);
        assert_eq!(remembered_keys_max(limit, &mut [500, 10, 60]), 45);
        assert_eq!(remembered_keys_max(None, &mut [500]), u64::MAX);
    }
}
