//! Signal handling: SIGTERM and SIGINT stop the broker, and SIGHUP reloads its files.

use std::future::Future;
use std::io;
use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};

/// The process's signal handlers. Signals are caught from the moment this is created.
pub(crate) struct Signals {
    terminate: Signal,
    interrupt: Signal,
    hang_up: Signal,
}

/// The action that a signal requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SignalAction {
    /// Shut down gracefully.
    Stop,
    /// Reload the configuration.
    Reload,
}

impl Signals {
    /// Installs the handlers. Must be called within a Tokio runtime.
    pub(crate) fn install() -> io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hang_up: signal(SignalKind::hangup())?,
        })
    }

    /// Waits for the next signal. This method is cancel safe.
    pub(crate) async fn next(&mut self) -> SignalAction {
        tokio::select! {
            _ = self.terminate.recv() => SignalAction::Stop,
            _ = self.interrupt.recv() => SignalAction::Stop,
            _ = self.hang_up.recv() => SignalAction::Reload,
        }
    }

    /// Waits for a stop signal, ignoring reload signals.
    pub(crate) async fn wait_for_stop(&mut self) {
        while self.next().await != SignalAction::Stop {}
    }
}

/// How a graceful shutdown ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DrainOutcome<T> {
    /// The shutdown finished, with this result.
    Completed(T),
    /// The timeout expired first.
    TimedOut,
    /// A second stop signal arrived first.
    Interrupted,
}

/// Waits until `work` finishes, the timeout expires or `again` completes.
pub(crate) async fn drain<T>(
    work: impl Future<Output = T>,
    again: impl Future<Output = ()>,
    timeout: Duration,
) -> DrainOutcome<T> {
    tokio::select! {
        // Finished work wins, even if the timeout expires at the same moment.
        biased;
        result = work => DrainOutcome::Completed(result),
        () = again => DrainOutcome::Interrupted,
        () = tokio::time::sleep(timeout) => DrainOutcome::TimedOut,
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(30);

    #[tokio::test(start_paused = true)]
    async fn drain_waits_for_work_that_finishes() {
        let work = async {
            tokio::time::sleep(TIMEOUT - Duration::from_millis(1)).await;
            7
        };
        assert_eq!(
            drain(work, pending(), TIMEOUT).await,
            DrainOutcome::Completed(7)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn drain_times_out_on_work_that_hangs() {
        let began = tokio::time::Instant::now();
        assert_eq!(
            drain(pending::<()>(), pending(), TIMEOUT).await,
            DrainOutcome::TimedOut
        );
        assert_eq!(began.elapsed(), TIMEOUT);
    }

    #[tokio::test(start_paused = true)]
    async fn a_second_signal_interrupts_the_drain() {
        let began = tokio::time::Instant::now();
        assert_eq!(
            drain(pending::<()>(), ready(()), TIMEOUT).await,
            DrainOutcome::Interrupted
        );
        assert!(began.elapsed().is_zero());
    }

    #[tokio::test(start_paused = true)]
    async fn finished_work_counts_with_a_drain_timeout_of_zero() {
        assert_eq!(
            drain(ready(1), ready(()), Duration::ZERO).await,
            DrainOutcome::Completed(1)
        );
    }
}
