//! Runs slow work on Tokio's blocking pool, away from the threads that serve connections.

use crate::error::{ApiError, Result};

/// Each piece of work can build a large response, so only a few run at a time.
static PERMITS: tokio::sync::Semaphore = tokio::sync::Semaphore::const_new(8);

/// Runs `work` on the blocking pool and waits for its result.
pub(crate) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let permit = PERMITS.acquire().await;
    let work = move || {
        let _permit = permit;
        work()
    };
    // Boxed, so that Tokio's code is instantiated once per result type and not once per closure.
    let work: Box<dyn FnOnce() -> Result<T> + Send> = Box::new(work);
    match tokio::task::spawn_blocking(work).await {
        Ok(done) => done,
        Err(error) => Err(ApiError::Internal(format!(
            "failed to process the request: {error}"
        ))),
    }
}
