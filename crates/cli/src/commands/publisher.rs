//! `sluicectl publisher why`: shows whether a publisher is blocked, and why.

use clap::Subcommand;
use management_api::{PublisherWhy, api_path};

use crate::command_context::CommandContext;
use crate::escape;
use crate::failure::{Failure, Result};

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
        context.print_response(&why, text)
    }
}

fn text(why: &PublisherWhy) -> String {
    let mut lines = vec![format!("{}: {}", why.name, why.text)];
    lines.extend(
        why.reasons
            .iter()
            .map(|reason| format!("  {}", reason.text)),
    );
    lines.iter().map(|line| escape::line(line) + "\n").collect()
}
