//! [`Shared`], the lock for state that several simulated processes use.

use std::sync::{Mutex, TryLockError};

/// State that is never locked while its thread waits or wakes another. Otherwise a thread that is
/// paused or killed at that point would block all other nodes.
#[derive(Debug, Default)]
pub(crate) struct Shared<T>(Mutex<T>);

impl<T> Shared<T> {
    pub(crate) const fn new(state: T) -> Self {
        Self(Mutex::new(state))
    }

    pub(crate) fn with<R>(&self, work: impl FnOnce(&mut T) -> R) -> R {
        match self.0.try_lock() {
            Ok(mut state) => work(&mut state),
            Err(TryLockError::Poisoned(state)) => work(&mut state.into_inner()),
            Err(TryLockError::WouldBlock) => panic!("a thread lost its turn while it held a lock"),
        }
    }
}
