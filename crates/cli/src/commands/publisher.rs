//! `sluicectl publisher why`: shows whether a publisher is blocked, and why.

use clap::Subcommand;
use management_api::api_path;
use serde_json::Value;

use crate::command_context::CommandContext;
use crate::failure::{Failure, Result};
use crate::output::cell;

/// Diagnose a publisher.
#[derive(Debug, Subcommand)]
pub(crate) enum Publisher {
    /// Show whether a publisher is blocked, and why.
    Why {
        /// Name of a connection or channel, a unique part of that name, or the client's
        /// connection_name. The publisher can be on any node.
        id: String,
    },
}

impl Publisher {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        let Self::Why { id } = self;
        let path = api_path(["publishers", id, "why"]);
        let why = context.client()?.get(&path).map_err(|error| {
            Failure::from(error)
                .while_doing(&format!("inspect publisher '{id}'"))
                .next_step("sluicectl list channels")
        })?;
        context.print_result(&why, || text(&why))
    }
}

fn text(why: &Value) -> String {
    let mut text = format!("{}: {}\n", cell(why.get("name")), cell(why.get("text")));
    for reason in why["reasons"].as_array().into_iter().flatten() {
        text.push_str(&format!("  {}\n", cell(reason.get("text"))));
    }
    text
}
