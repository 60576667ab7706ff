//! The write windows that a connection's publishes have exceeded, and what it owes to the throttle.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use broker_core::flow::{PublishVolume, WriteDebt, WriteWindow};
use parking_lot::Mutex;

use crate::resources::write_backlog::{SharedWindow, WriteBacklog};

/// A shorter pause is put off until it has grown, because timers are not finer.
const PAUSE_MIN: Duration = Duration::from_millis(2);
/// A paused connection looks at the current rate after half of its pause, within these bounds. Pauses
/// are long when many connections share the rate.
const PAUSE_STEP_MIN: Duration = Duration::from_millis(10);
const PAUSE_STEP_MAX: Duration = Duration::from_millis(100);
/// About what the declaration of a queue takes in the journal.
const METADATA_CHANGE_BYTES: usize = 512;

#[derive(Default)]
pub(crate) struct WriteHolds {
    /// Each window with the position of the connection's last byte, until that is stored.
    holds: Mutex<Vec<(SharedWindow, u64)>>,
    has_any: AtomicBool,
    debt: Mutex<WriteDebt>,
    has_debt: AtomicBool,
    /// Its lock is taken after that of a window.
    volume: Mutex<PublishVolume>,
}

impl WriteHolds {
    /// Counts published bytes that must be written.
    #[inline]
    pub(crate) fn charge(&self, backlog: &WriteBacklog, bytes: usize) {
        backlog.count_published(&mut self.volume.lock(), bytes);
        self.add_debt(backlog, bytes);
    }

    /// Counts bytes against the throttle, if there is one.
    #[inline]
    fn add_debt(&self, backlog: &WriteBacklog, bytes: usize) {
        if backlog.rate_limit().is_some() {
            let mut debt = self.debt.lock();
            debt.add(bytes as u64, backlog.now());
            self.has_debt.store(true, Ordering::Relaxed);
        }
    }

    /// Returns the pause that the throttle asks for, if it is worth making.
    #[inline]
    fn pause(&self, backlog: &WriteBacklog) -> Option<Duration> {
        if !self.has_debt.load(Ordering::Relaxed) {
            return None;
        }
        let mut debt = self.debt.lock();
        let pause = backlog.pause_for(&mut debt);
        self.has_debt.store(!pause.is_zero(), Ordering::Relaxed);
        (pause >= PAUSE_MIN).then_some(pause)
    }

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
        self.any(|window, position| {
            !backlog.admits(window, position, || self.volume.lock().is_bulk())
        })
    }

    /// Returns whether the connection must not publish now, by a window, the node's bound or the throttle.
    #[inline]
    pub(crate) fn must_wait(&self, backlog: &WriteBacklog) -> bool {
        backlog.is_high() || self.is_held(backlog) || self.pause(backlog).is_some()
    }

    async fn wait_for_throttle(&self, backlog: &WriteBacklog) {
        while let Some(pause) = self.pause(backlog) {
            let step = (pause / 2).clamp(PAUSE_STEP_MIN, PAUSE_STEP_MAX);
            // Boxed, because every connection's task would otherwise have room for a timer.
            Box::pin(tokio::time::sleep(pause.min(step))).await;
        }
    }

    /// Counts a metadata change against the throttle, after the pause for the connection's earlier writes.
    pub(crate) async fn admit_metadata_change(&self, backlog: &WriteBacklog) {
        self.wait_for_throttle(backlog).await;
        self.add_debt(backlog, METADATA_CHANGE_BYTES);
    }

    /// Waits until the connection may publish again. Cancel safe.
    pub(crate) async fn wait(&self, backlog: &WriteBacklog) {
        self.wait_for_throttle(backlog).await;
        backlog.wait_until(|| !self.is_held(backlog)).await;
        if backlog.is_high() {
            backlog.wait_drained().await;
        }
    }

    /// Returns whether the connection must keep within the short windows.
    #[inline]
    pub(crate) fn has_short_turns(&self, backlog: &WriteBacklog) -> bool {
        backlog.has_quiet_publisher() && self.volume.lock().is_bulk()
    }

    /// See [`WriteWindow::is_crowded`].
    #[inline]
    pub(crate) fn is_crowded(&self) -> bool {
        self.any(|window, _| window.is_crowded())
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use super::*;
    use crate::client::flow::{FlowControl, FlowOptions};

    fn backlog() -> WriteBacklog {
        let flow = FlowControl::new(FlowOptions::default(), Default::default());
        WriteBacklog::new(flow.alarms, Arc::default())
    }

    #[tokio::test]
    async fn only_the_first_metadata_change_passes_a_throttle_at_once() {
        let (backlog, holds) = (backlog(), WriteHolds::default());
        let passes = || {
            let admitted = std::pin::pin!(holds.admit_metadata_change(&backlog));
            admitted
                .poll(&mut Context::from_waker(Waker::noop()))
                .is_ready()
        };
        backlog.set_paging_rate(Some(1.0));
        assert_eq!([passes(), passes()], [true, false]);
        backlog.set_paging_rate(None);
        assert_eq!([passes(), passes()], [true, true]);
    }

    #[test]
    fn the_short_window_holds_only_bulk_publishers_and_only_beside_a_quiet_one() {
        let (backlog, window) = (backlog(), SharedWindow::default());
        let [bulk, quiet] = [WriteHolds::default(), WriteHolds::default()];
        let publish = |holds: &WriteHolds, bytes| {
            holds.charge(&backlog, bytes);
            if let Some(position) = backlog.stage(&window, bytes) {
                holds.add(&window, position);
            }
            holds.must_wait(&backlog)
        };
        let tick = || backlog.tick(std::iter::empty(), false);
        bulk.charge(&backlog, 1 << 20);
        assert!(!publish(&quiet, 100) && !publish(&bulk, 100_000));
        assert!(!bulk.has_short_turns(&backlog));
        tick();
        assert!(!publish(&quiet, 100) && publish(&bulk, 100_000));
        assert!(bulk.has_short_turns(&backlog) && !quiet.has_short_turns(&backlog));
        (0..10).for_each(|_| tick());
        assert!(!bulk.must_wait(&backlog), "the quiet publisher has ended");
        assert!(!bulk.has_short_turns(&backlog));
    }

    #[test]
    fn a_full_window_holds_only_its_own_publishers_and_releases_them_in_order() {
        let (backlog, window) = (backlog(), SharedWindow::default());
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
