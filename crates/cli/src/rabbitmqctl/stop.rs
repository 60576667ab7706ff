//! `stop` and `shutdown`.
//!
//! The node is asked through its HTTP API, because a process ID can mean another process in another
//! container. It obeys only the holder of its operator key, as RabbitMQ obeys that of its cookie.

use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use management_api::{ClientError, KEY_FILE_ROUTE, KeyFileLocation, api_path};
use serde_json::json;

use crate::command_context::CommandContext;
use crate::commands::wait::wait_until;
use crate::failure::{EX_UNAVAILABLE, EX_USAGE, Failure, Result};
use crate::terminal::print_line;
use crate::untyped::string;

use super::command_line::CommandLine;
use super::target::is_same_node;

/// The file in the data directory that a node keeps locked until it has stopped.
const LOCK_FILE_NAME: &str = "lock";

/// A PID file is not read: the broker writes none, and this waits for the node without one.
pub(super) fn stop(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    if !command_line.arguments().is_empty() {
        command_line.exact_arguments(["pidfile"])?;
    }
    stop_node(context, command_line)
}

pub(super) fn shutdown(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    command_line.exact_arguments([])?;
    stop_node(context, command_line)
}

fn stop_node(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let client = context.client()?;
    let overview = match client.get("/api/overview") {
        Err(ClientError::Unreachable { url, .. }) if command_line.has("idempotent") => {
            print_line(&format!("Node at {url} is no longer running"));
            return Ok(());
        }
        Err(ClientError::Refused { status: 401, .. }) => return Err(needs_operator_key()),
        other => other?,
    };
    let node = string(&overview, "node");
    if let Some(wanted) = command_line.option("node")
        && !is_same_node(wanted, node)
    {
        return Err(Failure::new(EX_USAGE, format!("cannot stop node {wanted}"))
            .why(format!("the HTTP API in use belongs to node {node}"))
            .next_step("correct --node, or select the node with --url"));
    }
    let location = client.get_as::<KeyFileLocation>(&format!("/api{KEY_FILE_ROUTE}"));
    let key_file = location.map_err(|_| needs_operator_key())?.path;
    let run = Run::of(key_file)?;
    let waits = !command_line.has("no-wait") && command_line.option("wait") != Some("false");
    command_line.banner(&format!("Stopping and halting node {node} ..."));
    let path = api_path(["nodes", node, "actions"]);
    match client.post(&path, &json!({"action": "stop"})) {
        Ok(_) => {}
        // The node may close its listener before the response has arrived.
        Err(ClientError::Unreachable { .. }) if waits => {}
        Err(ClientError::Refused { status: 401, .. }) => return Err(needs_operator_key()),
        Err(error) => return Err(error.into()),
    }
    if !waits {
        return Ok(());
    }
    let what = format!("node {node} has stopped");
    wait_until(context, &what, || run.has_ended())
}

fn needs_operator_key() -> Failure {
    Failure::new(EX_UNAVAILABLE, "stopping a node needs its operator key").next_step(
        "run the command on the node's machine, as root or the broker's user and without a login",
    )
}

/// One run of a node, as its data directory shows it.
struct Run {
    lock: File,
    key_file: PathBuf,
    /// A supervisor may start the node again between two looks at the lock. It then has a new key.
    key_written: Option<SystemTime>,
}

impl Run {
    fn of(key_file: PathBuf) -> Result<Self> {
        let path = key_file.with_file_name(LOCK_FILE_NAME);
        let lock = File::open(&path).map_err(|error| {
            needs_operator_key().why(format!("cannot open {}: {error}", path.display()))
        })?;
        Ok(Self {
            lock,
            key_written: modified(&key_file),
            key_file,
        })
    }

    /// Returns whether the node has stored everything and has released its data directory.
    fn has_ended(&self) -> Result<bool> {
        match self.lock.try_lock_shared() {
            Ok(()) => {
                self.lock.unlock()?;
                Ok(true)
            }
            Err(TryLockError::WouldBlock) => Ok(modified(&self.key_file) != self.key_written),
            Err(TryLockError::Error(error)) => Err(error.into()),
        }
    }
}

fn modified(path: &Path) -> Option<SystemTime> {
    fs::metadata(path).and_then(|found| found.modified()).ok()
}
