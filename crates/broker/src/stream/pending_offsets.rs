//! The named offsets that this node's consumers have advanced and that are not committed yet.

use std::collections::BTreeMap;

use parking_lot::Mutex;

/// A value stays here until its commit is confirmed, so one that is lost with a leader is logged
/// again.
#[derive(Default)]
pub(crate) struct PendingOffsets(Mutex<Pending>);

#[derive(Default)]
struct Pending {
    offsets: BTreeMap<String, u64>,
    /// The number of attempts to log them that have no outcome yet.
    attempts: usize,
}

impl PendingOffsets {
    pub(super) fn advance(&self, name: &str, offset: u64) {
        let offsets = &mut self.0.lock().offsets;
        if let Some(pending) = offsets.get_mut(name) {
            *pending = offset.max(*pending);
        } else {
            offsets.insert(name.to_owned(), offset);
        }
    }

    pub(crate) fn get(&self, name: &str) -> Option<u64> {
        self.0.lock().offsets.get(name).copied()
    }

    pub(crate) fn remove(&self, name: &str) {
        self.0.lock().offsets.remove(name);
    }

    pub(crate) fn is_being_logged(&self) -> bool {
        self.0.lock().attempts > 0
    }

    /// Returns the values to log, or `None` if there are none. The caller must then call
    /// [`PendingOffsets::end_attempt`].
    pub(crate) fn begin_attempt(&self) -> Option<BTreeMap<String, u64>> {
        let mut pending = self.0.lock();
        if pending.offsets.is_empty() {
            return None;
        }
        pending.attempts += 1;
        Some(pending.offsets.clone())
    }

    /// Ends an attempt that has committed these values.
    pub(crate) fn end_attempt(&self, committed: &BTreeMap<String, u64>) {
        let mut pending = self.0.lock();
        pending.attempts -= 1;
        let is_newer =
            |name: &String, offset: &mut u64| committed.get(name).is_none_or(|own| *own < *offset);
        pending.offsets.retain(is_newer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_stays_until_it_is_committed() {
        let pending = PendingOffsets::default();
        pending.advance("a", 5);
        pending.advance("b", 5);
        assert!(pending.begin_attempt().is_some());
        pending.end_attempt(&BTreeMap::new());

        let sent = pending.begin_attempt().unwrap();
        pending.advance("b", 6);
        pending.end_attempt(&sent);
        assert_eq!((pending.get("a"), pending.get("b")), (None, Some(6)));
        assert!(!pending.is_being_logged());
    }
}
