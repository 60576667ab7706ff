//! Shell completions and manual pages, generated from the command line grammar.

use std::io::Write;
use std::path::Path;

use clap::CommandFactory;
use clap_complete::Shell;

use crate::failure::Failure;
use crate::options::Options;

/// Prints the completion script for a shell.
pub(crate) fn print_completions(shell: Shell) {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Options::command(), "sluicemq", &mut script);
    // A reader that closed the pipe, such as `head`, is not an error.
    let _ = std::io::stdout().write_all(&script);
}

/// Writes one manual page for the program and one for each subcommand.
pub(crate) fn write_man_pages(dir: &Path) -> Result<(), Failure> {
    std::fs::create_dir_all(dir)
        .and_then(|()| clap_mangen::generate_to(Options::command(), dir))
        .map_err(|error| Failure::ManPages {
            dir: dir.to_owned(),
            error,
        })
}
