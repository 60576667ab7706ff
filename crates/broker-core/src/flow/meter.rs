//! Memory meters: a tree of byte counters, each with an optional limit.
//!
//! An addition is applied to every meter up to the root, so a parent always shows the sum of its
//! leaves. A leaf without a limit is bounded by the nearest limit above it. The counters are
//! atomic, so any thread that works on a queue can update them without a lock, once per batch.
//! Debug builds can audit the sums of the whole tree while updates are locked out.
// ActiveMQ: MemoryUsage
#![cfg_attr(
    debug_assertions,
    allow(
        clippy::disallowed_types,
        reason = "the count of the whole tree, in debug builds only, needs it to stand still"
    )
)]

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
#[cfg(debug_assertions)]
use std::sync::{Mutex, PoisonError, RwLock, RwLockReadGuard, Weak};

use super::HIGH_WATER_DEFAULT_PERCENT;

/// The limit value of a meter that has no limit of its own.
const UNLIMITED: u64 = 0;

/// One meter in the tree. All sizes are in bytes.
#[derive(Debug)]
pub struct Meter {
    used: AtomicU64,
    limit: AtomicU64,
    high_water_percent: AtomicU64,
    parent: Option<Arc<Meter>>,
    /// Shared by the whole tree. An audit takes it for writing, and updates take it for reading.
    #[cfg(debug_assertions)]
    audit_lock: Arc<RwLock<()>>,
    #[cfg(debug_assertions)]
    children: Mutex<Vec<Weak<Meter>>>,
}

/// An audit failure: a meter whose value differs from the sum of its children.
#[cfg(debug_assertions)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SumMismatch {
    /// The meter's own value.
    pub used: u64,
    /// The sum of its children.
    pub children: u64,
}

impl Meter {
    /// Creates the root of a tree. A limit of 0 means no limit.
    pub fn root(limit: u64) -> Arc<Self> {
        Arc::new(Self::new(limit, None))
    }

    /// Creates a child of this meter. A limit of 0 means that it has no limit of its own.
    pub fn child(self: &Arc<Self>, limit: u64) -> Arc<Self> {
        let child = Arc::new(Self::new(limit, Some(self.clone())));
        #[cfg(debug_assertions)]
        {
            let mut parts = self.children.lock().unwrap_or_else(PoisonError::into_inner);
            // Prune dropped children only occasionally, because there is one child per connection.
            if parts.len() == parts.capacity() {
                parts.retain(|part| part.strong_count() > 0);
                let living = parts.len();
                parts.reserve(living);
            }
            parts.push(Arc::downgrade(&child));
        }
        child
    }

    /// Checks the sums of this subtree while updates are locked out.
    ///
    /// # Errors
    /// Returns the first meter that has children and differs from their sum.
    #[cfg(debug_assertions)]
    pub fn audit(&self) -> Result<(), SumMismatch> {
        let _rest = self
            .audit_lock
            .write()
            .unwrap_or_else(PoisonError::into_inner);
        self.audit_subtree()
    }

    #[cfg(debug_assertions)]
    fn audit_subtree(&self) -> Result<(), SumMismatch> {
        let parts = self.children.lock().unwrap_or_else(PoisonError::into_inner);
        let parts: Vec<Arc<Meter>> = parts.iter().filter_map(Weak::upgrade).collect();
        if parts.is_empty() {
            return Ok(());
        }
        let (used, sum) = (self.used(), parts.iter().map(|part| part.used()).sum());
        if used != sum {
            return Err(SumMismatch {
                used,
                children: sum,
            });
        }
        parts.iter().try_for_each(|part| part.audit_subtree())
    }

    #[cfg(debug_assertions)]
    fn update_guard(&self) -> RwLockReadGuard<'_, ()> {
        self.audit_lock
            .read()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn new(limit: u64, parent: Option<Arc<Meter>>) -> Self {
        Self {
            used: AtomicU64::new(0),
            limit: AtomicU64::new(limit),
            high_water_percent: AtomicU64::new(HIGH_WATER_DEFAULT_PERCENT),
            #[cfg(debug_assertions)]
            audit_lock: match &parent {
                Some(parent) => parent.audit_lock.clone(),
                None => Arc::default(),
            },
            #[cfg(debug_assertions)]
            children: Mutex::default(),
            parent,
        }
    }

    /// Sets the limit. 0 means no limit.
    pub fn set_limit(&self, limit: u64) {
        self.limit.store(limit, Ordering::Relaxed);
    }

    /// Sets the high-water mark, as a percentage of the limit.
    pub fn set_high_water_percent(&self, percent: u64) {
        self.high_water_percent
            .store(percent.min(100), Ordering::Relaxed);
    }

    /// Returns the bytes used by this meter and all its descendants.
    pub fn used(&self) -> u64 {
        let used = self.used.load(Ordering::Relaxed);
        // The counter can briefly go below zero if two threads add and subtract in the wrong order.
        if used > u64::MAX / 2 { 0 } else { used }
    }

    /// Returns this meter's own limit, if it has one.
    pub fn limit(&self) -> Option<u64> {
        match self.limit.load(Ordering::Relaxed) {
            UNLIMITED => None,
            limit => Some(limit),
        }
    }

    /// Returns the high-water mark of this meter's own limit, in bytes.
    pub fn high_water(&self) -> Option<u64> {
        let percent = self.high_water_percent.load(Ordering::Relaxed);
        Some((u128::from(self.limit()?) * u128::from(percent) / 100) as u64)
    }

    /// Adds bytes to this meter and all its ancestors.
    pub fn add(&self, bytes: u64) {
        if bytes == 0 {
            return;
        }
        #[cfg(debug_assertions)]
        let _moving = self.update_guard();
        for meter in self.path() {
            meter.used.fetch_add(bytes, Ordering::Relaxed);
        }
    }

    /// Subtracts previously added bytes from this meter and all its ancestors.
    pub fn sub(&self, bytes: u64) {
        if bytes == 0 {
            return;
        }
        #[cfg(debug_assertions)]
        let _moving = self.update_guard();
        for meter in self.path() {
            let before = meter.used.fetch_sub(bytes, Ordering::Relaxed);
            debug_assert!(
                before >= bytes,
                "{bytes} taken off a meter that holds {before}"
            );
        }
    }

    /// Moves bytes from this meter to another. Their common ancestors do not change.
    pub fn move_to(&self, other: &Meter, bytes: u64) {
        if bytes == 0 {
            return;
        }
        #[cfg(debug_assertions)]
        let _moving = self.update_guard();
        let shared = |meter: &Meter, path: &Meter| path.path().any(|m| std::ptr::eq(m, meter));
        for meter in other.path().take_while(|meter| !shared(meter, self)) {
            meter.used.fetch_add(bytes, Ordering::Relaxed);
        }
        for meter in self.path().take_while(|meter| !shared(meter, other)) {
            let before = meter.used.fetch_sub(bytes, Ordering::Relaxed);
            debug_assert!(
                before >= bytes,
                "{bytes} moved from a meter that holds {before}"
            );
        }
    }

    fn path(&self) -> impl Iterator<Item = &Meter> {
        std::iter::successors(Some(self), |meter| meter.parent.as_deref())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sum_reaches_the_root_and_a_move_keeps_what_is_above_both() {
        let main = Meter::root(1_000);
        let producers = main.child(600);
        let consumers = main.child(400);
        let queue = producers.child(0);
        let connection = consumers.child(0);
        queue.add(300);
        assert_eq!([main.used(), producers.used(), queue.used()], [300; 3]);
        queue.move_to(&connection, 100);
        assert_eq!((main.used(), queue.used()), (300, 200));
        assert_eq!((producers.used(), consumers.used()), (200, 100));
        assert_eq!(connection.used(), 100);
        connection.sub(100);
        queue.sub(200);
        let all = [&main, &producers, &consumers, &queue, &connection];
        assert!(all.iter().all(|meter| meter.used() == 0));
    }

    #[test]
    #[cfg(debug_assertions)]
    fn a_count_finds_a_part_that_shows_more_than_its_parts() {
        let main = Meter::root(0);
        let producers = main.child(0);
        let leaf = producers.child(0);
        leaf.add(5);
        assert_eq!(main.audit(), Ok(()));
        // Adding directly to a meter that has children breaks the invariant.
        producers.add(2);
        let wrong = SumMismatch {
            used: 7,
            children: 5,
        };
        assert_eq!(main.audit(), Err(wrong));
        producers.sub(2);
        assert_eq!(main.audit(), Ok(()));
    }

    #[test]
    fn usage_above_the_limit_is_shown_and_is_no_error() {
        let main = Meter::root(100);
        main.add(250);
        assert_eq!((main.used(), main.limit()), (250, Some(100)));
        main.set_limit(0);
        assert_eq!(main.limit(), None);
    }

    #[test]
    #[should_panic(expected = "taken off")]
    fn taking_off_more_than_is_there_is_caught() {
        Meter::root(10).sub(1);
    }
}
