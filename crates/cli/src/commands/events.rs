//! `sluicectl events`: prints the broker's stream of server-sent events.

use clap::Args;
use management_api::encoded;
use serde_json::Value;

use crate::command_context::CommandContext;
use crate::failure::{EX_UNAVAILABLE, Failure, Result};
use crate::output::{Format, cell};
use crate::terminal::{print, write_error};

/// Stream broker events as they happen.
#[derive(Args, Debug)]
pub(crate) struct Events {
    /// Show only events whose name starts with this prefix: queue, connection, policy, …
    #[arg(long = "type", value_name = "PREFIX")]
    kind: Option<String>,
    /// Exit after this many events.
    #[arg(short, long, value_name = "COUNT")]
    count: Option<usize>,
}

impl Events {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        let client = context.streaming_client()?;
        let path = match &self.kind {
            None => "/api/events".to_owned(),
            Some(kind) => format!("/api/events?type={}", encoded(kind)),
        };
        let broken = |error: std::io::Error| {
            Failure::new(EX_UNAVAILABLE, "the event stream was interrupted")
                .why(error.to_string())
                .next_step("sluicectl wait ready; sluicectl events")
        };
        let mut printed = 0;
        for line in client.lines(&path)? {
            let line = line.map_err(broken)?;
            // Other lines are keep-alives or repeat the event name, which the data also has.
            let Some(data) = line.strip_prefix("data:") else {
                continue;
            };
            show(context, &serde_json::from_str(data.trim())?)?;
            printed += 1;
            if self.count == Some(printed) || write_error().is_some() {
                break;
            }
        }
        Ok(())
    }
}

fn show(context: &CommandContext, event: &Value) -> Result<()> {
    if context.format() == Format::Json {
        print(&format!("{event}\n"));
        return Ok(());
    }
    context.print_result(event, || {
        let field = |key: &str| cell(event.get(key));
        let by = match event.get("user") {
            Some(_) => format!("  by {}", field("user")),
            None => String::new(),
        };
        format!(
            "{}  {:<24} {}{by}\n",
            field("time"),
            field("event"),
            field("about")
        )
    })
}
