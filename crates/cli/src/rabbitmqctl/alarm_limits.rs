//! The commands that set the memory watermark and the free disk space limit.

use serde_json::{Value, json};
use settings::ByteSize;

use crate::command_context::Shell;
use crate::commands::list::node;
use crate::failure::{Failure, Result, USAGE};

use super::command_line::Asked;

pub(super) fn set_vm_memory_high_watermark(shell: &Shell, asked: &Asked) -> Result<()> {
    let limits = match asked.words().as_slice() {
        ["absolute", size] => json!({"memory_bytes": bytes(size)?}),
        _ => {
            let [share] = asked.exactly(["fraction"])?;
            json!({"memory_share": number(share)?})
        }
    };
    asked.banner(&format!(
        "Setting memory threshold on {} to {} ...",
        node(shell)?,
        asked.words().join(" ")
    ));
    set_alarm_limits(shell, &limits)
}

pub(super) fn set_disk_free_limit(shell: &Shell, asked: &Asked) -> Result<()> {
    let limits = match asked.words().as_slice() {
        ["mem_relative", share] => json!({"disk_free_memory_share": number(share)?}),
        _ => {
            let [size] = asked.exactly(["disk_limit"])?;
            json!({"disk_free_bytes": bytes(size)?})
        }
    };
    asked.banner(&format!(
        "Setting disk free limit on {} to {} ...",
        node(shell)?,
        asked.words().join(" ")
    ));
    set_alarm_limits(shell, &limits)
}

pub(super) fn set_alarm_limits(shell: &Shell, limits: &Value) -> Result<()> {
    let path = management_api::api_path(["nodes", &node(shell)?, "alarm-limits"]);
    shell.client()?.put(&path, limits)?;
    Ok(())
}

fn bytes(text: &str) -> Result<u64> {
    let size = text.parse::<ByteSize>();
    size.map(ByteSize::as_bytes)
        .map_err(|fault| Failure::new(USAGE, fault.to_string()))
}

fn number(text: &str) -> Result<f64> {
    text.parse().map_err(|_| {
        Failure::new(USAGE, format!("'{text}' is not a number")).next(
            "specify a fraction of total memory such as 0.4, or `absolute` and a size \
             such as 2GiB",
        )
    })
}
