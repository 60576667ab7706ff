//! Tracks whether a back end works, from the results of calls and of periodic health checks.

use std::time::Duration;

use tokio::time::Instant;

/// How long a failed call is reported if no other call follows it. A health check that succeeds
/// does not end it, because a server that hangs still accepts connections.
const FAILURE_MEMORY: Duration = Duration::from_secs(300);

/// A back end that does not work at the moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackendFailure {
    /// The back end's name.
    pub backend: &'static str,
    /// The latest error.
    pub error: String,
}

#[derive(Default)]
pub(super) struct Health {
    /// The error of the latest health check.
    check_error: Option<String>,
    /// The latest call, if it failed.
    failed_call: Option<FailedCall>,
}

struct FailedCall {
    error: String,
    at: Instant,
    timed_out: bool,
}

impl Health {
    pub(super) fn record_call(&mut self, error: Option<String>, timed_out: bool) {
        self.failed_call = error.map(|error| FailedCall {
            error,
            at: Instant::now(),
            timed_out,
        });
    }

    pub(super) fn record_check(&mut self, error: Option<String>) {
        let has_recovered = self.check_error.is_some() && error.is_none();
        if has_recovered {
            self.failed_call = None;
        }
        self.check_error = error;
    }

    pub(super) fn error(&self) -> Option<&String> {
        let of_call = self.recent_failure().map(|call| &call.error);
        self.check_error.as_ref().or(of_call)
    }

    /// Returns whether the latest call timed out.
    pub(super) fn is_unresponsive(&self) -> bool {
        self.recent_failure().is_some_and(|call| call.timed_out)
    }

    fn recent_failure(&self) -> Option<&FailedCall> {
        let call = self.failed_call.as_ref();
        call.filter(|call| call.at.elapsed() < FAILURE_MEMORY)
    }
}
