//! Opens the destination again after a failure, while the link keeps its source and its messages.

use std::future::pending;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::sleep;

use crate::back_off::{report_failure, retry_delay};
use crate::context::LinkContext;
use crate::endpoint::Endpoint;
use crate::error::LinkError;

pub(super) const DESTINATION_FAILED: &str = "the destination failed";

type Connecting<'a> = BoxFuture<'a, Result<Endpoint, LinkError>>;
type Connect<'a> = Box<dyn Fn() -> Connecting<'a> + Send + 'a>;

pub(super) struct Reconnect<'a> {
    connect: Connect<'a>,
    base_delay: Duration,
    failures_in_a_row: u32,
    /// The delay and the attempt after it. Keeping them here makes waiting for them cancel safe.
    attempt: Option<Connecting<'a>>,
}

impl<'a> Reconnect<'a> {
    pub(super) fn new<F>(base_delay: Duration, connect: impl Fn() -> F + Send + 'a) -> Self
    where
        F: Future<Output = Result<Endpoint, LinkError>> + Send + 'a,
    {
        Self {
            connect: Box::new(move || -> Connecting<'a> { Box::pin(connect()) }),
            base_delay,
            failures_in_a_row: 0,
            attempt: None,
        }
    }

    /// Makes the next failure start with the shortest delay.
    pub(super) fn reset_delay(&mut self) {
        self.failures_in_a_row = 0;
    }

    /// Reports a failure and schedules the next attempt.
    pub(super) fn on_failure(&mut self, context: &LinkContext, error: &LinkError) {
        self.failures_in_a_row = self.failures_in_a_row.saturating_add(1);
        let delay = retry_delay(self.base_delay, self.failures_in_a_row);
        report_failure(context.broker(), &context.cell, error, Some(delay));
        let attempt: Connecting<'a> = Box::pin(open_after(delay, (self.connect)()));
        self.attempt = Some(attempt);
    }

    /// Waits until an attempt has succeeded. Cancel safe.
    pub(super) async fn connected(&mut self, context: &LinkContext) -> Endpoint {
        loop {
            let Some(attempt) = self.attempt.as_mut() else {
                return pending().await;
            };
            let opened = attempt.await;
            self.attempt = None;
            match opened {
                Ok(destination) => return destination,
                Err(error) => self.on_failure(context, &error),
            }
        }
    }
}

async fn open_after(delay: Duration, connecting: Connecting<'_>) -> Result<Endpoint, LinkError> {
    sleep(delay).await;
    let mut destination = connecting.await?;
    let selected = destination.select_confirms().await;
    selected.map_err(|error| error.context(DESTINATION_FAILED))?;
    Ok(destination)
}
