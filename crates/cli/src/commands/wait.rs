//! `sluicectl wait`: waits until a condition is met, for use in scripts.

use std::time::{Duration, Instant};

use clap::Subcommand;
use management_api::{ClientError, api_path};
use serde_json::Value;

use crate::command_context::CommandContext;
use crate::failure::{EX_TEMPFAIL, EX_USAGE, Failure, Result, optional};
use crate::output::{cell, count_of};
use crate::queue_counts;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Wait until a condition is met, for at most `--timeout` seconds.
#[derive(Debug, Subcommand)]
pub(crate) enum Wait {
    /// Wait until the broker is ready to serve clients.
    Ready,
    /// Wait until a queue exists.
    Queue {
        /// Queue name.
        name: String,
    },
    /// Wait until a queue has no ready or unacknowledged messages.
    Empty {
        /// Queue name.
        queue: String,
    },
    /// Wait until a queue has at least COUNT consumers.
    Consumers {
        /// Queue name.
        queue: String,
        /// Minimum number to wait for.
        #[arg(default_value_t = 1)]
        count: u64,
    },
    /// Wait until a queue has at least COUNT messages.
    Messages {
        /// Queue name.
        queue: String,
        /// Minimum number to wait for.
        #[arg(default_value_t = 1)]
        count: u64,
    },
}

impl Wait {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        let mut unknown = None;
        let outcome = wait_until(context, &self.describe(), || {
            self.is_met(context, &mut unknown)
        });
        outcome.map_err(|failure| match unknown {
            Some(why) => failure.why(why).next_step("sluicectl queue why QUEUE"),
            None => failure,
        })
    }

    fn describe(&self) -> String {
        match self {
            Self::Ready => "the broker is ready".into(),
            Self::Queue { name } => format!("queue '{name}' exists"),
            Self::Empty { queue } => format!("queue '{queue}' is empty"),
            Self::Consumers { queue, count } => format!(
                "queue '{queue}' has at least {}",
                count_of(count, "consumers")
            ),
            Self::Messages { queue, count } => format!(
                "queue '{queue}' has at least {}",
                count_of(count, "messages")
            ),
        }
    }

    /// Returns whether the condition is met. Sets `unknown` to the reason if it depends on a count
    /// that is unknown.
    fn is_met(&self, context: &CommandContext, unknown: &mut Option<String>) -> Result<bool> {
        *unknown = None;
        let mut read = |name: &str, field: &str| -> Result<Option<u64>> {
            let Some(found) = queue(context, name)? else {
                return Ok(None);
            };
            let count = queue_counts::known(&found, field);
            if count.is_none() {
                let (state, node) = (cell(found.get("state")), cell(found.get("node")));
                *unknown = Some(format!(
                    "the queue's counts are unknown (state {state}, node {node})"
                ));
            }
            Ok(count)
        };
        match self {
            Self::Ready => is_ready(context),
            Self::Queue { name } => Ok(queue(context, name)?.is_some()),
            Self::Empty { queue: name } => Ok(read(name, "messages")? == Some(0)),
            Self::Consumers { queue: name, count } => Ok(read(name, "consumers")? >= Some(*count)),
            Self::Messages { queue: name, count } => Ok(read(name, "messages")? >= Some(*count)),
        }
    }
}

fn queue(context: &CommandContext, name: &str) -> Result<Option<Value>> {
    let path = api_path(["queues", context.vhost(), name]);
    optional(context.client()?.get(&path))
}

/// Returns whether the broker serves clients. A broker that is unreachable is not ready.
pub(crate) fn is_ready(context: &CommandContext) -> Result<bool> {
    match context
        .uncached_client()?
        .get("/api/health/checks/ready-to-serve-clients")
    {
        Ok(_) => Ok(true),
        Err(
            ClientError::Unreachable { .. }
            | ClientError::TimedOut { .. }
            | ClientError::Refused { status: 503, .. },
        ) => Ok(false),
        // The login was refused, so use the readiness probe, which needs none.
        Err(ClientError::Refused { status: 401, .. }) => {
            match super::health::probe(&context.health_client()?, "ready") {
                Err(failure) if failure.code == EX_USAGE => Err(failure),
                outcome => Ok(outcome.is_ok()),
            }
        }
        Err(error) => Err(error.into()),
    }
}

/// Polls `is_met` until it returns true or the timeout expires.
pub(crate) fn wait_until(
    context: &CommandContext,
    what: &str,
    mut is_met: impl FnMut() -> Result<bool>,
) -> Result<()> {
    let deadline = Instant::now() + context.timeout();
    let spinner = crate::progress::spinner(&format!("waiting until {what}"), context.quiet());
    while !is_met()? {
        if Instant::now() >= deadline {
            spinner.finish_and_clear();
            let waited = context.timeout().as_secs_f64();
            return Err(
                Failure::new(EX_TEMPFAIL, format!("timed out waiting until {what}"))
                    .why(format!("waited {waited} s"))
                    .next_step("try again with a longer --timeout SECONDS"),
            );
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    spinner.finish_and_clear();
    context.print_status(what);
    Ok(())
}
