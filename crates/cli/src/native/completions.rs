//! `sluicectl completions`: generates shell completions from the command line grammar.

use clap::{Args, CommandFactory};
use clap_complete::Shell;

use super::Arguments;

use crate::failure::Result;
use crate::terminal::print;

/// Print a shell completion script.
#[derive(Args, Debug)]
pub(crate) struct Completions {
    /// Shell to generate completions for.
    #[arg(value_enum)]
    shell: Shell,
}

impl Completions {
    pub(crate) fn run(&self) -> Result<()> {
        let mut script = Vec::new();
        clap_complete::generate(
            self.shell,
            &mut Arguments::command(),
            "sluicectl",
            &mut script,
        );
        print(&String::from_utf8_lossy(&script));
        Ok(())
    }
}
