//! `sluicectl scrub`: verifies the stored data of all nodes, and shows the damage.

use std::time::{Duration, Instant};

use clap::Subcommand;
use serde_json::{Value, json};

use crate::command_context::CommandContext;
use crate::failure::{EX_UNAVAILABLE, Failure, Result};
use crate::object_kinds::Columns;
use crate::progress;
use crate::untyped::{into_elements, string};

const PATH: &str = "/api/scrub";
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long `--wait` waits after the scrub for repairs, and for nodes that do not respond.
const GRACE: Duration = Duration::from_secs(10);

const COLUMNS: Columns = &[
    ("NODE", "node"),
    ("STATE", "state"),
    ("VERIFIED", "verified_bytes"),
    ("TOTAL", "total_bytes"),
    ("FINISHED", "finished_at"),
    ("REPAIRED", "repaired"),
    ("DAMAGED", "damaged_files"),
];

#[derive(Debug, Subcommand)]
pub(crate) enum Scrub {
    /// Start a scrub on every node. One that is running begins anew.
    Start {
        /// Wait for the end, and fail if a damaged file is not repaired.
        #[arg(long)]
        wait: bool,
    },
    /// Show each node's progress and damaged files.
    Status,
}

impl Scrub {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        let Self::Start { wait } = *self else {
            return context.print_rows(&status(context)?, COLUMNS, "node");
        };
        let started = into_elements(context.client()?.post(PATH, &json!({}))?);
        let rows = if wait {
            wait_for_end(context, &started)?
        } else {
            started
        };
        context.print_rows(&rows, COLUMNS, "node")?;
        let failure = |row, what, next| {
            Err(Failure::new(
                EX_UNAVAILABLE,
                format!("node {} {what}", string(row, "node")),
            )
            .next_step(next))
        };
        if let Some(row) = rows.iter().find(|row| row["state"] == "unknown") {
            return failure(row, "did not respond", "check that it runs, and try again");
        }
        match rows.iter().find(|row| wait && row["damaged"] != 0) {
            Some(row) => failure(row, "has damaged files", "run `sluicectl doctor`"),
            None => Ok(()),
        }
    }
}

fn status(context: &CommandContext) -> Result<Vec<Value>> {
    Ok(into_elements(context.client()?.get(PATH)?))
}

fn wait_for_end(context: &CommandContext, started: &[Value]) -> Result<Vec<Value>> {
    let bar = progress::bytes(0, "scrubbing", context.quiet());
    // With a short interval, the next scrub follows at once.
    let is_running = |row: &Value| {
        let is_same =
            |old: &Value| old["node"] == row["node"] && old["finished_at"] == row["finished_at"];
        row["state"] == "running" && started.iter().any(is_same)
    };
    let mut running_at = Instant::now();
    loop {
        std::thread::sleep(POLL_INTERVAL);
        let rows = status(context)?;
        let sum = |field: &str| rows.iter().filter_map(|row| row[field].as_u64()).sum();
        bar.set_length(sum("total_bytes"));
        bar.set_position(sum("verified_bytes"));
        if rows.iter().any(is_running) {
            running_at = Instant::now();
        } else if rows.iter().all(|row| row["damaged"] == 0) || running_at.elapsed() >= GRACE {
            bar.finish_and_clear();
            return Ok(rows);
        }
    }
}
