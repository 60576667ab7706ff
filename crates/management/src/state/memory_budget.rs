//! The memory that all HTTP requests share: request bodies, messages that they read, and responses.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::error::{ApiError, Result};

/// The budget is the memory watermark divided by this, clamped to the two bounds below.
const WATERMARK_DIVISOR: u64 = 4;
const BYTES_MIN: u64 = 40 << 20;
const BYTES_MAX: u64 = 512 << 20;
/// A request this small needs no reservation, so large ones cannot keep it waiting.
const EXEMPT_BYTES: usize = 64 << 10;
const WAIT_MAX: Duration = Duration::from_secs(10);

#[derive(Clone, Debug)]
pub(crate) struct MemoryBudget {
    /// One permit for each byte.
    free: Arc<Semaphore>,
    total_bytes: usize,
}

impl MemoryBudget {
    pub(crate) fn new(watermark_bytes: Option<u64>) -> Self {
        let bytes = watermark_bytes.unwrap_or(u64::MAX) / WATERMARK_DIVISOR;
        let total_bytes = bytes.clamp(BYTES_MIN, BYTES_MAX) as usize;
        let free = Arc::new(Semaphore::new(total_bytes));
        Self { free, total_bytes }
    }

    /// Returns the most memory that one request may use. A request that needs more than the budget
    /// reserves all of it, and so runs alone.
    pub(crate) fn request_bytes_max(&self) -> usize {
        2 * self.total_bytes
    }

    /// Returns the size of messages after which no more are added to a response.
    pub(crate) fn message_bytes_max(&self) -> usize {
        self.total_bytes / 8
    }

    /// Returns an empty reservation.
    pub(crate) fn reservation(&self) -> Reservation {
        Reservation {
            budget: self.clone(),
            permit: Arc::default(),
        }
    }
}

/// One request's share of the budget. It is freed when the last clone is dropped.
#[derive(Clone, Debug)]
pub(crate) struct Reservation {
    budget: MemoryBudget,
    permit: Arc<Mutex<Option<OwnedSemaphorePermit>>>,
}

impl Reservation {
    /// Resizes the reservation to `bytes` without waiting. Returns whether that was possible.
    pub(crate) fn try_resize(&self, bytes: usize) -> bool {
        let mut permit = self.permit.lock();
        let held = permit.as_ref().map_or(0, OwnedSemaphorePermit::num_permits);
        let wanted = self.permits_for(bytes);
        if wanted <= held {
            drop(
                permit
                    .as_mut()
                    .and_then(|permit| permit.split(held - wanted)),
            );
            return true;
        }
        let free = Arc::clone(&self.budget.free);
        let Ok(mut more) = free.try_acquire_many_owned((wanted - held) as u32) else {
            return false;
        };
        if let Some(held) = permit.take() {
            more.merge(held);
        }
        *permit = Some(more);
        true
    }

    /// Like [`Reservation::try_resize`], but keeps a larger reservation.
    pub(crate) fn try_cover(&self, bytes: usize) -> bool {
        let held = self
            .permit
            .lock()
            .as_ref()
            .map_or(0, OwnedSemaphorePermit::num_permits);
        self.try_resize(bytes.max(held))
    }

    /// Resizes the reservation to `bytes`, waiting if necessary. It holds no memory while it waits,
    /// so waiters cannot deadlock.
    pub(crate) async fn resize(&self, bytes: usize) -> Result<()> {
        if self.try_resize(bytes) {
            return Ok(());
        }
        *self.permit.lock() = None;
        let free = Arc::clone(&self.budget.free);
        let acquired = free.acquire_many_owned(self.permits_for(bytes) as u32);
        let Ok(Ok(permit)) = tokio::time::timeout(WAIT_MAX, acquired).await else {
            return Err(self.exhausted());
        };
        *self.permit.lock() = Some(permit);
        Ok(())
    }

    /// Like [`Reservation::resize`], for work on the blocking pool.
    pub(crate) fn resize_blocking(&self, bytes: usize) -> Result<()> {
        if self.try_resize(bytes) {
            return Ok(());
        }
        tokio::runtime::Handle::current().block_on(self.resize(bytes))
    }

    /// Returns the error for a request that cannot get its memory.
    pub(crate) fn exhausted(&self) -> ApiError {
        ApiError::Unavailable(format!(
            "other requests are using the memory limit for HTTP requests ({} bytes); try again later",
            self.budget.total_bytes
        ))
    }

    fn permits_for(&self, bytes: usize) -> usize {
        match bytes {
            ..=EXEMPT_BYTES => 0,
            _ => bytes.min(self.budget.total_bytes),
        }
    }
}

impl<S: AsRef<MemoryBudget> + Sync> FromRequestParts<S> for Reservation {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self> {
        let own = parts.extensions.get().cloned();
        Ok(own.unwrap_or_else(|| state.as_ref().reservation()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_large_request_runs_alone_and_small_ones_pass_it() {
        let budget = MemoryBudget::new(Some(0));
        let (large, other) = (budget.reservation(), budget.reservation());
        assert!(large.try_resize(budget.request_bytes_max()));
        assert!(other.try_resize(EXEMPT_BYTES));
        assert_eq!(other.resize(1 << 20).await, Err(other.exhausted()));
        assert!(large.try_resize(1 << 20));
        assert_eq!(other.resize(1 << 20).await, Ok(()));
        drop((large, other));
        assert_eq!(budget.free.available_permits(), budget.total_bytes);
    }
}
