//! [`FairMutex`]: the lock of a queue, which work in slices cannot keep from other threads.
//!
//! `parking_lot` gives a released lock to whoever asks first. A thread that scans or purges a queue
//! asks again at once, long before a waiting thread has woken, so the waiter would miss every gap
//! between two slices. Handing the lock over at every release would cost busy queues a context switch
//! each time. So it is handed over only while some thread *starves*, that is, has waited for a
//! millisecond. Code that works in slices needs to do nothing but release the lock between them.

use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use super::offload;

/// How long a thread competes for a lock before it starves.
const STARVES_AFTER: Duration = Duration::from_millis(1);
/// How long a thread starves before another takes over its other tasks.
const STARVING_TIME_MAX: Duration = Duration::from_millis(19);
const IS_HELD: &str = "only dropping the guard takes the lock out of it";

/// The number of starving threads. All locks share it, so that it takes no memory in a queue. A
/// hand-over costs nothing for a lock that no thread waits for.
static STARVING: AtomicUsize = AtomicUsize::new(0);

pub(crate) struct FairMutex<T>(Mutex<T>);

pub(crate) struct FairGuard<'a, T>(Option<MutexGuard<'a, T>>);

impl<T> FairMutex<T> {
    pub(crate) fn new(value: T) -> Self {
        Self(Mutex::new(value))
    }

    #[inline]
    pub(crate) fn lock(&self) -> FairGuard<'_, T> {
        let guard = self.0.try_lock().unwrap_or_else(|| self.lock_contended());
        FairGuard(Some(guard))
    }

    /// The holder may be restoring many messages, which must not stop this thread's other tasks.
    #[inline(never)]
    fn lock_contended(&self) -> MutexGuard<'_, T> {
        if let Some(guard) = self.0.try_lock_for(STARVES_AFTER) {
            return guard;
        }
        STARVING.fetch_add(1, Ordering::Relaxed);
        let guard = self
            .0
            .try_lock_for(STARVING_TIME_MAX)
            .unwrap_or_else(|| offload::blocking(|| self.0.lock()));
        STARVING.fetch_sub(1, Ordering::Relaxed);
        guard
    }
}

impl<T> FairGuard<'_, T> {
    /// Releases the lock while `work` runs.
    pub(crate) fn unlocked<R>(this: &mut Self, work: impl FnOnce() -> R) -> R {
        MutexGuard::unlocked_fair(this.0.as_mut().expect(IS_HELD), work)
    }
}

impl<T> Deref for FairGuard<'_, T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        self.0.as_deref().expect(IS_HELD)
    }
}

impl<T> DerefMut for FairGuard<'_, T> {
    #[inline]
    fn deref_mut(&mut self) -> &mut T {
        self.0.as_deref_mut().expect(IS_HELD)
    }
}

impl<T> Drop for FairGuard<'_, T> {
    #[inline]
    fn drop(&mut self) {
        if STARVING.load(Ordering::Relaxed) > 0
            && let Some(guard) = self.0.take()
        {
            MutexGuard::unlock_fair(guard);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::hint::black_box;
    use std::thread;

    use super::*;

    #[test]
    fn a_starving_thread_gets_the_lock_between_two_slices() {
        // One is enough, unless the waiter is preempted just before it goes to sleep.
        const SLICES_MAX: usize = 2_000;
        let is_served = FairMutex::new(false);
        thread::scope(|scope| {
            let mut guard = is_served.lock();
            scope.spawn(|| *is_served.lock() = true);
            while STARVING.load(Ordering::Relaxed) == 0 {
                thread::yield_now();
            }
            for _ in 0..SLICES_MAX {
                for message in 0..2_000_000 {
                    black_box(message);
                }
                drop(guard);
                guard = is_served.lock();
                if *guard {
                    return;
                }
            }
            panic!("the waiter was passed over {SLICES_MAX} times");
        });
    }
}
