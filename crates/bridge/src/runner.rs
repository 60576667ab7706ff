//! The task of one link: runs it, and runs it again after a failure.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::TaskTracker;

use crate::back_off::{DELAY_MIN, report_failure, retry_delay};
use crate::context::{LinkContext, StopReason, wait_for_stop};
use crate::error::LinkError;
use crate::events;
use crate::link::Link;
use crate::node::LinkNode;
use crate::status::{LinkState, StatusCell};

/// How long a running link may take to settle its messages after it is asked to stop.
const STOP_GRACE: Duration = Duration::from_secs(3);
const CLEAN_UP_MAX: Duration = Duration::from_secs(10);
/// A link that has been running for this long starts again with the shortest delay.
const HEALTHY_AFTER: Duration = Duration::from_secs(10);

pub(crate) struct Runner<L> {
    pub(crate) link: Arc<L>,
    pub(crate) node: Arc<LinkNode>,
    pub(crate) cell: Arc<StatusCell>,
    pub(crate) stop: watch::Receiver<Option<StopReason>>,
    /// The count of metadata changes that the supervisor has acted on.
    pub(crate) reconciled: watch::Receiver<u64>,
}

enum AttemptEnd {
    Finished,
    Failed(LinkError),
    Stopped(StopReason),
}

impl<L: Link> Runner<L> {
    /// Runs the link until the supervisor stops it.
    pub(crate) async fn run(mut self) {
        let mut started_at = Instant::now();
        let mut failures_in_a_row = 0;
        let reason = loop {
            if let Some(reason) = *self.stop.borrow() {
                break reason;
            }
            let (began, settled) = (Instant::now(), self.cell.settled());
            let interruption = match self.attempt(started_at, failures_in_a_row > 0).await {
                AttemptEnd::Stopped(reason) => Some(reason),
                AttemptEnd::Finished => {
                    let reason = self.wait_for_supervisor().await;
                    self.cell.reset_counts();
                    (started_at, failures_in_a_row) = (Instant::now(), 0);
                    reason
                }
                AttemptEnd::Failed(error) => {
                    let was_running = self.cell.state() == LinkState::Running;
                    let has_worked =
                        self.cell.settled() > settled || began.elapsed() >= HEALTHY_AFTER;
                    if was_running && has_worked {
                        failures_in_a_row = 0;
                    }
                    failures_in_a_row += 1;
                    self.back_off(&error, failures_in_a_row).await
                }
            };
            match interruption {
                None => {}
                Some(StopReason::Restart) => failures_in_a_row = 0,
                Some(reason) => break reason,
            }
        };
        if reason == StopReason::Removed {
            self.clean_up(started_at).await;
        }
    }

    async fn attempt(&mut self, started_at: Instant, is_retry: bool) -> AttemptEnd {
        self.cell.set_state(LinkState::Starting);
        events::publish_status(&self.node.broker, &self.cell);
        let (stop, context) = self.context(started_at, is_retry);
        let link = self.link.clone();
        let end = {
            // Boxed, like the clean-up, so that a link needs little memory between attempts.
            let mut run = Box::pin(AssertUnwindSafe(link.run(&context)).catch_unwind());
            tokio::select! {
                result = &mut run => match result {
                    Ok(Ok(())) => AttemptEnd::Finished,
                    Ok(Err(error)) => AttemptEnd::Failed(error),
                    Err(_panic) => AttemptEnd::Failed(LinkError::new(
                        "task panicked; this is a bug, please report it",
                    )),
                },
                reason = self.interrupted() => {
                    stop.send_replace(Some(reason));
                    if context.cell.state() == LinkState::Running {
                        // The source requeues whatever is not settled in time.
                        let _ = timeout(STOP_GRACE, &mut run).await;
                    }
                    AttemptEnd::Stopped(reason)
                }
            }
        };
        context.wait_for_close().await;
        end
    }

    fn context(
        &self,
        started_at: Instant,
        is_retry: bool,
    ) -> (watch::Sender<Option<StopReason>>, LinkContext) {
        let (sender, stop) = watch::channel(None);
        let context = LinkContext {
            node: self.node.clone(),
            cell: self.cell.clone(),
            stop,
            endpoint_tasks: TaskTracker::new(),
            started_at,
            is_retry,
            is_at_risk: watch::Sender::new(false),
        };
        (sender, context)
    }

    async fn interrupted(&mut self) -> StopReason {
        tokio::select! {
            biased;
            reason = wait_for_stop(&mut self.stop) => reason,
            () = self.cell.restart.notified() => StopReason::Restart,
        }
    }

    /// Waits until the supervisor has seen the current metadata. A link that has deleted its own
    /// definition is then stopped, unless the same definition has been set again.
    async fn wait_for_supervisor(&mut self) -> Option<StopReason> {
        let current = *self.node.broker.watch_metadata().borrow();
        let mut reconciled = self.reconciled.clone();
        let seen = async move {
            sleep(DELAY_MIN).await;
            reconciled.wait_for(|seen| *seen >= current).await.is_ok()
        };
        tokio::select! {
            biased;
            reason = wait_for_stop(&mut self.stop) => Some(reason),
            is_alive = seen => (!is_alive).then_some(StopReason::Shutdown),
        }
    }

    /// Reports a failure and waits for the next attempt.
    async fn back_off(&mut self, error: &LinkError, failures: u32) -> Option<StopReason> {
        let delay = self.link.reconnect_delay().filter(|_| !error.is_final());
        let delay = delay.map(|base| retry_delay(base, failures));
        report_failure(&self.node.broker, &self.cell, error, delay);
        tokio::select! {
            reason = self.interrupted() => Some(reason),
            () = sleep(delay.unwrap_or_default()), if delay.is_some() => None,
        }
    }

    async fn clean_up(&self, started_at: Instant) {
        let (_stop, context) = self.context(started_at, false);
        let cleaning = timeout(CLEAN_UP_MAX, Box::pin(self.link.clean_up(&context)));
        // A link that has nothing to delete succeeds even if the node is stopping.
        let cleaned = tokio::select! {
            biased;
            cleaned = cleaning => Some(cleaned),
            () = self.node.shutdown.cancelled() => None,
        };
        context.wait_for_close().await;
        let error = match cleaned {
            Some(Ok(Ok(()))) => return,
            Some(Ok(Err(error))) => error,
            Some(Err(_)) | None => LinkError::new("it did not finish in time"),
        };
        let status = self.cell.status.lock();
        tracing::warn!(
            vhost = %status.id.vhost, link = status.title, %error,
            "failed to delete what a removed link had declared on the other broker"
        );
    }
}
