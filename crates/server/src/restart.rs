//! Restarts this program in its own process.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;

/// Replaces this process with a new run of the same command line, and returns only if that fails.
pub(crate) fn restart() -> io::Error {
    match std::env::current_exe() {
        Ok(program) => Command::new(program)
            .args(std::env::args_os().skip(1))
            .exec(),
        Err(error) => error,
    }
}
