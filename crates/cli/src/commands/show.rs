//! `sluicectl show`: prints all fields of one object.

use clap::Args;

use crate::arguments::ObjectName;
use crate::command_context::CommandContext;
use crate::failure::{Failure, Result};
use crate::object_kinds::ObjectKind;

/// Shows one object.
#[derive(Args, Debug)]
pub(crate) struct Show {
    /// Kind of object to show.
    #[arg(value_enum)]
    kind: ObjectKind,
    #[command(flatten)]
    named: ObjectName,
}

impl Show {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        let name = self.named.get();
        let Some(path) = self.kind.object_path(context.vhost(), name) else {
            return Err(
                Failure::usage("objects of this kind have no name and can only be listed")
                    .next_step("sluicectl list KIND"),
            );
        };
        let mut shown = context.client()?.get(&path).map_err(|error| {
            Failure::from(error)
                .while_doing(&format!("show '{name}'"))
                .next_step("sluicectl list KIND")
        })?;
        if self.kind == ObjectKind::FederationUpstreams {
            crate::redact::link(&mut shown);
        }
        context.print_object(&shown)
    }
}
