//! Counts the bytes that were published but not yet stored, and applies backpressure.
//!
//! Each group has a [`WriteWindow`], which bounds its backlog in time. The node's bound is one of
//! memory. A publisher's connection is not read while it exceeds either. This cannot deadlock,
//! because the journal and commit threads that reduce the backlog never wait for a connection. A flush or
//! a page-out that is behind also limits the publishers' rate.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use broker_core::flow::{
    NodeLoad, PublishVolume, WriteDebt, WriteWindow, WriterCount, journal_rate,
};
use parking_lot::Mutex;
use storage::JournalHeadroom;
use tokio::sync::Notify;

use super::alarm::Alarms;
use super::memory::buffer_share;
use crate::base::limits::STAGED_BYTES_MAX;
use crate::base::wait::until;

/// A step is a quarter of the buffer share, that is, a 32nd of the memory watermark.
const STEPS_PER_SHARE: usize = 4;

/// The bytes per second that the broker publishes while the process is above its watermark. It does not
/// stop, because a deletion waits for its queue's dead letters.
const BROKER_RATE_ABOVE_WATERMARK: f64 = 4e6;

/// The window of one group. Its lock is taken after all others.
pub(crate) type SharedWindow = Arc<Mutex<WriteWindow>>;

#[derive(Debug)]
pub(crate) struct WriteBacklog {
    /// See [`buffer_share`].
    share_bytes: AtomicUsize,
    staged_bytes: AtomicUsize,
    /// The part of the backlog whose groups were stalled at the last tick.
    stalled_bytes: AtomicUsize,
    /// The instant that the times of the windows are relative to.
    epoch: Instant,
    /// Whether the journal exceeds its cap. Its space is then reserved for the records that let it
    /// shrink again.
    is_journal_over_cap: AtomicBool,
    headroom: Arc<JournalHeadroom>,
    alarms: Arc<Alarms>,
    /// The rate of this node, and the lowest of the others. 0 stands for no limit.
    paging_rate: AtomicUsize,
    remote_paging_rate: AtomicUsize,
    /// Its lock is taken after that of a connection's debt.
    writers: Mutex<WriterCount>,
    /// What the broker's own publishing owes to the throttle.
    broker_debt: Mutex<WriteDebt>,
    /// The number of ticks so far.
    period: AtomicU64,
    /// The period from which no publisher counts as quiet.
    quiet_until: AtomicU64,
    drained: Notify,
    /// Held while a large body waits for its reservation, so that large bodies proceed one at a
    /// time.
    large_bodies: tokio::sync::Mutex<()>,
    /// The total of all bytes stored so far. Wraps around.
    stored_bytes: AtomicUsize,
    /// Notified each time another step of bytes has been stored, to trigger a memory check. With a
    /// low watermark, publishers could otherwise use up all memory between two periodic checks.
    pub(crate) step_stored: Arc<Notify>,
}

impl WriteBacklog {
    /// Creates a backlog whose bound suits the memory watermark.
    pub(crate) fn new(alarms: Arc<Alarms>, headroom: Arc<JournalHeadroom>) -> Self {
        Self {
            share_bytes: AtomicUsize::new(buffer_share(alarms.memory_limit()) as usize),
            alarms,
            staged_bytes: AtomicUsize::new(0),
            stalled_bytes: AtomicUsize::new(0),
            epoch: Instant::now(),
            is_journal_over_cap: AtomicBool::new(false),
            headroom,
            paging_rate: AtomicUsize::new(0),
            remote_paging_rate: AtomicUsize::new(0),
            writers: Mutex::default(),
            broker_debt: Mutex::default(),
            period: AtomicU64::new(0),
            quiet_until: AtomicU64::new(0),
            drained: Notify::new(),
            large_bodies: tokio::sync::Mutex::default(),
            stored_bytes: AtomicUsize::new(0),
            step_stored: Arc::default(),
        }
    }

    /// Adapts the bound to the current buffer share.
    pub(crate) fn set_share(&self, bytes: u64) {
        if self.share_bytes.swap(bytes as usize, Ordering::Relaxed) < bytes as usize {
            self.drained.notify_waiters();
        }
    }

    #[inline]
    fn bytes_max(&self) -> usize {
        STAGED_BYTES_MAX.min(self.share_bytes.load(Ordering::Relaxed))
    }

    /// Returns whether the staged bytes have used up the node's bound.
    #[inline]
    pub(crate) fn is_at_bound(&self) -> bool {
        self.free_bytes() == 0
    }

    /// Returns whether parked messages may be released. They may exceed the bound a little, so that
    /// publishers that keep the backlog at it cannot starve them.
    pub(crate) fn admits_parked(&self) -> bool {
        (self.staged_bytes() as usize) < self.bytes_max() + self.bytes_max() / 4
    }

    /// Returns whether the broker may load more messages to publish them, as it does for dead letters.
    /// The journal's cap does not stop it, because that may be the only way to free space.
    pub(crate) fn admits_broker(&self) -> bool {
        !self.is_at_bound()
            && self
                .broker_debt
                .lock()
                .pause(self.broker_rate(), self.now())
                .is_zero()
    }

    /// Counts such messages against the throttle, if there is one.
    pub(crate) fn charge_broker(&self, bytes: u64) {
        if self.broker_rate().is_some() {
            self.broker_debt.lock().add(bytes, self.now());
        }
    }

    fn broker_rate(&self) -> Option<f64> {
        let is_above = self.alarms.really_uses_percent(100);
        let rates = [
            self.rate_limit(),
            is_above.then_some(BROKER_RATE_ABOVE_WATERMARK),
        ];
        rates.into_iter().flatten().reduce(f64::min)
    }

    /// Adds bytes that are staged with a group. Returns their position if it is beyond the window.
    #[inline]
    pub(crate) fn stage(&self, window: &SharedWindow, bytes: usize) -> Option<u64> {
        self.add(bytes);
        let mut window = window.lock();
        let position = window.stage(bytes as u64, || self.epoch.elapsed());
        (!self.admits(&window, position, || true)).then_some(position)
    }

    /// Returns whether the publisher of the bytes up to this position may continue.
    #[inline]
    pub(crate) fn admits(
        &self,
        window: &WriteWindow,
        position: u64,
        is_bulk: impl FnOnce() -> bool,
    ) -> bool {
        window.admits(position, self.free_bytes())
            && (window.admits_beside_quiet(position) || !self.has_quiet_publisher() || !is_bulk())
    }

    #[inline]
    pub(crate) fn has_quiet_publisher(&self) -> bool {
        self.period.load(Ordering::Relaxed) < self.quiet_until.load(Ordering::Relaxed)
    }

    /// Adds published bytes to a connection's volume, and notes it if that is a quiet publisher.
    #[inline]
    pub(crate) fn count_published(&self, volume: &mut PublishVolume, bytes: usize) {
        if let Some(until) = volume.add(bytes as u64, self.period.load(Ordering::Relaxed)) {
            self.quiet_until.store(until, Ordering::Relaxed);
        }
    }

    /// Removes staged bytes that have an outcome.
    pub(crate) fn drain(&self, window: &SharedWindow, bytes: usize) {
        window.lock().drain(bytes as u64, || self.epoch.elapsed());
        self.remove(bytes);
    }

    /// Looks for stalled groups. Called periodically, with the windows of all groups.
    pub(crate) fn tick(
        &self,
        windows: impl Iterator<Item = SharedWindow>,
        is_disk_saturated: bool,
    ) {
        self.period.fetch_add(1, Ordering::Relaxed);
        let now = self.epoch.elapsed();
        let node = NodeLoad {
            is_disk_saturated,
            has_quiet_publisher: self.has_quiet_publisher(),
        };
        let stalled = windows.map(|window| window.lock().tick(now, node) as usize);
        self.stalled_bytes
            .store(self.bytes_max().min(stalled.sum()), Ordering::Relaxed);
        self.drained.notify_waiters();
    }

    /// Returns the bytes per second that all connections together may publish, or `None` for no limit.
    #[inline]
    pub(crate) fn rate_limit(&self) -> Option<f64> {
        let of_journal =
            self.headroom
                .while_flush_is_due()
                .and_then(|(left_bytes, headroom_bytes)| {
                    journal_rate(
                        left_bytes.saturating_sub(self.staged_bytes()),
                        headroom_bytes,
                        || self.headroom.expected_flush_time(),
                    )
                });
        let (own, remote) = (
            self.paging_rate(),
            self.remote_paging_rate.load(Ordering::Relaxed),
        );
        if of_journal.is_none() && own.is_none() && remote == 0 {
            return None;
        }
        let rates = [of_journal, own, (remote > 0).then_some(remote as f64)];
        rates.into_iter().flatten().reduce(f64::min)
    }

    /// Returns how long the connection with this debt must pause at its share of that rate.
    pub(crate) fn pause_for(&self, debt: &mut WriteDebt) -> Duration {
        let (rate, now) = (self.rate_limit(), self.now());
        let share = rate.map(|rate| self.writers.lock().share(rate, debt, now));
        debt.pause(share, now)
    }

    /// Returns the bytes per second that publishers are held to while paging out is behind.
    #[inline]
    pub(crate) fn paging_rate(&self) -> Option<f64> {
        let rate = self.paging_rate.load(Ordering::Relaxed);
        (rate > 0).then_some(rate as f64)
    }

    pub(crate) fn set_paging_rate(&self, rate: Option<f64>) {
        self.paging_rate
            .store(rate.unwrap_or(0.0) as usize, Ordering::Relaxed);
    }

    pub(crate) fn set_remote_paging_rate(&self, rate: Option<u64>) {
        self.remote_paging_rate
            .store(rate.unwrap_or(0) as usize, Ordering::Relaxed);
    }

    /// Returns the time in which windows and debts count.
    pub(crate) fn now(&self) -> Duration {
        self.epoch.elapsed()
    }

    /// Returns what is left of the node's bound.
    #[inline]
    pub(crate) fn free_bytes(&self) -> u64 {
        // The turn that reaches the bound exceeds it.
        (self.bytes_max() as u64).saturating_sub(self.staged_bytes())
    }

    fn add(&self, bytes: usize) {
        self.staged_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Adds the bytes of a large body. If they do not fit, first waits until the backlog has drained.
    pub(crate) async fn reserve(&self, bytes: usize) {
        let _first_in_line = self.large_bodies.lock().await;
        if self.is_above(self.bytes_max().saturating_sub(bytes)) {
            self.wait_drained().await;
        }
        self.add(bytes);
    }

    pub(crate) fn remove(&self, bytes: usize) {
        self.staged_bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.drained.notify_waiters();
        self.count_stored(bytes);
    }

    /// Counts memory that stored messages have taken towards the next memory check.
    pub(crate) fn count_stored(&self, bytes: usize) {
        let stored = self.stored_bytes.fetch_add(bytes, Ordering::Relaxed);
        let step_bytes = self.step_bytes();
        if stored % step_bytes + bytes >= step_bytes {
            // On a busy node, the monitor may run only after many more steps.
            self.alarms.check_memory();
            self.step_stored.notify_one();
        }
    }

    pub(crate) fn set_journal_over_cap(&self, is_overdrawn: bool) {
        self.is_journal_over_cap
            .store(is_overdrawn, Ordering::Release);
        self.drained.notify_waiters();
    }

    fn is_above(&self, bytes: usize) -> bool {
        self.staged_bytes.load(Ordering::Relaxed) > bytes
            || self.is_journal_over_cap.load(Ordering::Acquire)
    }

    /// Returns the bytes that are on their way to the journal.
    pub(crate) fn staged_bytes(&self) -> u64 {
        self.staged_bytes.load(Ordering::Relaxed) as u64
    }

    /// Returns how many bytes may be stored between two memory checks.
    pub(crate) fn step_bytes(&self) -> usize {
        self.share_bytes.load(Ordering::Relaxed) / STEPS_PER_SHARE
    }

    /// Returns whether all publishers must wait.
    pub(crate) fn is_high(&self) -> bool {
        self.is_above(self.bytes_max())
    }

    /// Waits until the backlog is down to half of what stalled groups leave of its bound, and the
    /// journal is within its cap.
    pub(crate) async fn wait_drained(&self) {
        let stalled_bytes = || {
            self.bytes_max()
                .min(self.stalled_bytes.load(Ordering::Relaxed))
        };
        self.wait_until(|| !self.is_above(self.bytes_max().midpoint(stalled_bytes())))
            .await;
    }

    /// Waits for a condition on the backlog or its windows.
    pub(crate) async fn wait_until(&self, holds: impl Fn() -> bool) {
        until(&self.drained, holds).await;
    }
}
