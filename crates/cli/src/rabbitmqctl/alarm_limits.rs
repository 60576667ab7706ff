//! The commands that set the memory watermark and the free disk space limit.

use serde_json::{Value, json};
use settings::ByteSize;

use crate::command_context::CommandContext;
use crate::commands::list::node_name;
use crate::failure::{EX_USAGE, Failure, Result};

use super::command_line::CommandLine;

pub(super) fn set_vm_memory_high_watermark(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    let limits = match command_line.argument_strs().as_slice() {
        ["absolute", size] => json!({"memory_bytes": bytes(size)?}),
        _ => {
            let [share] = command_line.exact_arguments(["fraction"])?;
            json!({"memory_share": number(share)?})
        }
    };
    command_line.banner(&format!(
        "Setting memory threshold on {} to {} ...",
        node_name(context)?,
        command_line.argument_strs().join(" ")
    ));
    set_alarm_limits(context, &limits)
}

pub(super) fn set_disk_free_limit(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    let limits = match command_line.argument_strs().as_slice() {
        ["mem_relative", share] => json!({"disk_free_memory_share": number(share)?}),
        _ => {
            let [size] = command_line.exact_arguments(["disk_limit"])?;
            json!({"disk_free_bytes": bytes(size)?})
        }
    };
    command_line.banner(&format!(
        "Setting disk free limit on {} to {} ...",
        node_name(context)?,
        command_line.argument_strs().join(" ")
    ));
    set_alarm_limits(context, &limits)
}

pub(super) fn set_alarm_limits(context: &CommandContext, limits: &Value) -> Result<()> {
    let path = management_api::api_path(["nodes", &node_name(context)?, "alarm-limits"]);
    context.client()?.put(&path, limits)?;
    Ok(())
}

fn bytes(text: &str) -> Result<u64> {
    let size = text.parse::<ByteSize>();
    size.map(ByteSize::as_bytes)
        .map_err(|error| Failure::new(EX_USAGE, error.to_string()))
}

fn number(text: &str) -> Result<f64> {
    text.parse().map_err(|_| {
        Failure::new(EX_USAGE, format!("'{text}' is not a number")).next_step(
            "specify a fraction of total memory such as 0.4, or `absolute` and a size \
             such as 2GiB",
        )
    })
}
