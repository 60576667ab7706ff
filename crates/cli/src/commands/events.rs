//! `sluicectl events`: prints the broker's stream of server-sent events.

use clap::Args;
use management_api::encoded;
use serde_json::Value;

use crate::command_context::Shell;
use crate::failure::{Failure, Result, UNAVAILABLE};
use crate::output::{Format, cell};
use crate::terminal::print;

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
    pub(crate) fn run(&self, shell: &Shell) -> Result<()> {
        let client = shell.endless_client()?;
        let path = match &self.kind {
            None => "/api/events".to_owned(),
            Some(kind) => format!("/api/events?type={}", encoded(kind)),
        };
        let broken = |error: std::io::Error| {
            Failure::new(UNAVAILABLE, "the event stream was interrupted")
                .why(error.to_string())
                .next("sluicectl wait ready; sluicectl events")
        };
        let mut seen = 0;
        for line in client.lines(&path)? {
            let line = line.map_err(broken)?;
            // Other lines are keep-alives or repeat the event name, which the data also has.
            let Some(data) = line.strip_prefix("data:") else {
                continue;
            };
            show(shell, &serde_json::from_str(data.trim())?)?;
            seen += 1;
            if self.count == Some(seen) {
                break;
            }
        }
        Ok(())
    }
}

fn show(shell: &Shell, event: &Value) -> Result<()> {
    if shell.format() == Format::Json {
        print(&format!("{event}\n"));
        return Ok(());
    }
    shell.answer(event, || {
        let field = |key: &str| cell(event.get(key));
        format!(
            "{}  {:<24} {}\n",
            field("time"),
            field("event"),
            field("about")
        )
    })
}
