//! `sluicectl show`: prints all fields of one object.

use clap::Args;

use crate::arguments::Named;
use crate::command_context::Shell;
use crate::failure::{Failure, Result};
use crate::object_kinds::Kind;

/// Shows one object.
#[derive(Args, Debug)]
pub(crate) struct Show {
    /// Kind of object to show.
    #[arg(value_enum)]
    kind: Kind,
    #[command(flatten)]
    named: Named,
}

impl Show {
    pub(crate) fn run(&self, shell: &Shell) -> Result<()> {
        let name = self.named.get();
        let Some(path) = self.kind.path_of(shell.vhost(), name) else {
            return Err(
                Failure::usage("objects of this kind have no name and can only be listed")
                    .next("sluicectl list KIND"),
            );
        };
        let shown = shell.client()?.get(&path).map_err(|error| {
            Failure::from(error)
                .while_doing(&format!("show '{name}'"))
                .next("sluicectl list KIND")
        })?;
        shell.object(&shown)
    }
}
