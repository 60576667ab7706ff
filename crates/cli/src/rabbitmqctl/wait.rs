//! The commands that wait until nodes are ready.

use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};

use crate::command_context::CommandContext;
use crate::commands::wait::{is_ready, wait_until};
use crate::failure::{EX_UNAVAILABLE, Failure, Result};
use crate::output::count_of;
use crate::untyped::elements;

use super::command_line::CommandLine;

pub(super) fn await_startup(context: &CommandContext, _: &CommandLine) -> Result<()> {
    wait_until(context, "the broker is ready", || is_ready(context))
}

/// Waits until the broker is ready, or the process given with `--pid` exits. A PID file is not
/// read: the broker writes none, so an existing one was left by RabbitMQ.
pub(super) fn wait(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let Some(number) = command_line.number::<i32>("pid")? else {
        return await_startup(context, command_line);
    };
    let pid = Some(number)
        .filter(|number| *number > 0)
        .and_then(Pid::from_raw);
    let pid = pid.ok_or_else(|| Failure::usage(format!("'{number}' is not a process ID")))?;
    wait_until(context, "the broker is ready", || {
        if is_ready(context)? {
            return Ok(true);
        }
        if test_kill_process(pid) != Err(Errno::SRCH) {
            return Ok(false);
        }
        let what = format!("process {number} is not running, and the broker is not ready");
        Err(Failure::new(EX_UNAVAILABLE, what).next_step("check the broker's log"))
    })
}

pub(super) fn await_online_nodes(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    let [count] = command_line.exact_arguments(["count"])?;
    let count: usize = count
        .parse()
        .map_err(|_| Failure::usage(format!("'{count}' is not a number")))?;
    command_line.banner(&format!(
        "Will wait for at least {count} nodes to join the cluster ..."
    ));
    wait_until(
        context,
        &format!(
            "the cluster has at least {} online",
            count_of(count, "nodes")
        ),
        || {
            if !is_ready(context)? {
                return Ok(false);
            }
            let nodes = context.client()?.get("/api/nodes")?;
            let nodes = elements(&nodes).iter();
            Ok(nodes.filter(|node| node["running"] == true).count() >= count)
        },
    )
}
