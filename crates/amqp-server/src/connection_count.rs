//! Counts the open connections of all listeners of a node, so that they share one limit.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The number of open connections. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct ConnectionCount(Arc<AtomicUsize>);

/// Counts as one connection until it is dropped.
pub(crate) struct ConnectionPermit(ConnectionCount);

impl ConnectionCount {
    pub(crate) fn open(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// Counts one more connection, or returns `None` if `limit` connections are already open.
    pub(crate) fn acquire(&self, limit: usize) -> Option<ConnectionPermit> {
        let one_more = |open| (open < limit).then_some(open + 1);
        let counted = self
            .0
            .try_update(Ordering::Relaxed, Ordering::Relaxed, one_more);
        counted.ok().map(|_| ConnectionPermit(self.clone()))
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listeners_share_the_connection_limit_and_a_close_frees_a_slot() {
        let plain = ConnectionCount::default();
        let tls = plain.clone();
        let first = plain.acquire(1).unwrap();
        assert!(tls.acquire(1).is_none());
        drop(first);
        assert!(tls.acquire(1).is_some());
    }
}
