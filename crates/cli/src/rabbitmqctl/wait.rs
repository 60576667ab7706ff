//! The commands that wait until nodes are ready.

use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};
use serde_json::json;

use crate::command_context::CommandContext;
use crate::commands::wait::{is_ready, wait_until};
use crate::failure::{EX_UNAVAILABLE, Failure, Result};
use crate::output::count_of;

use super::command_line::CommandLine;

pub(super) fn await_startup(shell: &CommandContext, _: &CommandLine) -> Result<()> {
    wait_until(shell, "the broker is ready", || is_ready(shell))
}

/// Waits until the broker is ready, or the process given with `--pid` exits. A PID file is not
/// read: the broker writes none, so an existing one was left by RabbitMQ.
pub(super) fn wait(shell: &CommandContext, asked: &CommandLine) -> Result<()> {
    let Some(number) = asked.number::<i32>("pid")? else {
        return await_startup(shell, asked);
    };
    let pid = Some(number)
        .filter(|number| *number > 0)
        .and_then(Pid::from_raw);
    let pid = pid.ok_or_else(|| Failure::usage(format!("'{number}' is not a process ID")))?;
    wait_until(shell, "the broker is ready", || {
        if is_ready(shell)? {
            return Ok(true);
        }
        if test_kill_process(pid) != Err(Errno::SRCH) {
            return Ok(false);
        }
        let what = format!("process {number} is not running, and the broker is not ready");
        Err(Failure::new(EX_UNAVAILABLE, what).next_step("check the broker's log"))
    })
}

pub(super) fn await_online_nodes(shell: &CommandContext, asked: &CommandLine) -> Result<()> {
    let [count] = asked.exact_arguments(["count"])?;
    let count: usize = count
        .parse()
        .map_err(|_| Failure::usage(format!("'{count}' is not a number")))?;
    asked.banner(&format!(
        "Will wait for at least {count} nodes to join the cluster ..."
    ));
    wait_until(
        shell,
        &format!(
            "the cluster has at least {} online",
            count_of(count, "nodes")
        ),
        || {
            if !is_ready(shell)? {
                return Ok(false);
            }
            let nodes = shell.client()?.get("/api/nodes")?;
            let nodes = nodes.as_array().into_iter().flatten();
            Ok(nodes.filter(|node| node["running"] == json!(true)).count() >= count)
        },
    )
}
