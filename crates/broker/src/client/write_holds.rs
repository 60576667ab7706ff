//! The write windows that a connection's publishes have exceeded.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use broker_core::flow::WriteWindow;
use parking_lot::Mutex;

use crate::resources::write_backlog::{SharedWindow, WriteBacklog};

#[derive(Default)]
pub(crate) struct WriteHolds {
    /// Each window with the position of the connection's last byte, until that is stored.
    holds: Mutex<Vec<(SharedWindow, u64)>>,
    has_any: AtomicBool,
}

impl WriteHolds {
    #[cold]
    pub(crate) fn add(&self, window: &SharedWindow, position: u64) {
        let mut holds = self.holds.lock();
        holds.retain(|(own, _)| !Arc::ptr_eq(own, window));
        holds.push((window.clone(), position));
        self.has_any.store(true, Ordering::Relaxed);
    }

    #[inline]
    fn any(&self, test: impl Fn(&WriteWindow, u64) -> bool) -> bool {
        if !self.has_any.load(Ordering::Relaxed) {
            return false;
        }
        let mut holds = self.holds.lock();
        holds.retain(|(window, position)| window.lock().bytes_before(*position) > 0);
        self.has_any.store(!holds.is_empty(), Ordering::Relaxed);
        holds
            .iter()
            .any(|(window, position)| test(&window.lock(), *position))
    }

    fn is_held(&self, backlog: &WriteBacklog) -> bool {
        self.any(|window, position| !window.admits(position, backlog.free_bytes()))
    }

    /// Returns whether the connection must not publish now, by a window or by the node's bound.
    #[inline]
    pub(crate) fn must_wait(&self, backlog: &WriteBacklog) -> bool {
        backlog.is_high() || self.is_held(backlog)
    }

    /// Waits until the connection may publish again. Cancel safe.
    pub(crate) async fn wait(&self, backlog: &WriteBacklog) {
        backlog.wait_until(|| !self.is_held(backlog)).await;
        if backlog.is_high() {
            backlog.wait_drained().await;
        }
    }

    /// See [`WriteWindow::is_crowded`].
    #[inline]
    pub(crate) fn is_crowded(&self) -> bool {
        self.any(|window, _| window.is_crowded())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_window_holds_only_its_own_publishers_and_releases_them_in_order() {
        let (backlog, window) = (WriteBacklog::new(None), SharedWindow::default());
        let connections = [1 << 20, 16 << 20].map(|bytes| {
            let holds = WriteHolds::default();
            holds.add(&window, backlog.stage(&window, bytes).expect("it is full"));
            holds
        });
        let waiting = || connections.each_ref().map(|own| own.must_wait(&backlog));
        assert_eq!(waiting(), [true, true]);
        assert_eq!(backlog.stage(&SharedWindow::default(), 1_000), None);
        assert!(!WriteHolds::default().must_wait(&backlog));
        backlog.drain(&window, 1 << 20);
        assert_eq!(waiting(), [false, true]);
    }
}
