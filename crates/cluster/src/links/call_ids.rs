//! Generates the ids that match replies to requests.

use std::sync::atomic::{AtomicU64, Ordering};

/// Generates ids for requests to other nodes. It starts at a random value, so that a reply to a
/// request from before a restart is not mistaken for the reply to a new one.
#[derive(Debug)]
pub struct CallIds(AtomicU64);

impl Default for CallIds {
    fn default() -> Self {
        Self(AtomicU64::new(rand::random()))
    }
}

impl CallIds {
    /// Returns the next id.
    pub fn next_id(&self) -> u64 {
        self.0.fetch_add(1, Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_incarnations_of_a_node_share_no_call_id() {
        let draw_some = || {
            let numbers = CallIds::default();
            std::array::from_fn::<u64, 1000, _>(|_| numbers.next_id())
        };
        let before = draw_some();
        assert!(draw_some().iter().all(|number| !before.contains(number)));
    }
}
