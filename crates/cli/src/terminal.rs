//! Writes to standard output and standard error, with control characters escaped.
//!
//! After a failed write, further output is dropped and the command goes on, so that no change stops
//! halfway. [`conclude`] then reports the failure. A command that prints without end must stop when
//! [`write_error`] returns one.

use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::sync::OnceLock;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::escape;
use crate::failure::{EX_IOERR, Failure, Result};

/// The name of standard output in error messages.
pub(crate) const STDOUT_NAME: &str = "standard output";

/// The first error of standard output.
static WRITE_ERROR: OnceLock<io::Error> = OnceLock::new();

/// Writes lines to standard output, with control characters escaped. Line breaks and tabs are
/// kept, so names in the text must come from [`crate::output::cell`] or [`escape::line`].
pub(crate) fn print(text: &str) {
    write_stdout(&escape::lines(text));
}

/// Writes one line to standard output, with all control characters escaped.
pub(crate) fn print_line(line: &str) {
    write_stdout(&(escape::line(line) + "\n"));
}

/// Writes one line to standard error, with all control characters escaped.
pub(crate) fn print_error(line: &str) {
    write_stderr(&(escape::line(line) + "\n"));
}

/// Writes message bodies or CSV, which must reach a file or a pipe unchanged.
pub(crate) fn print_data(data: &str) {
    write_stdout(&escape::on_terminal(data, escape::lines));
}

/// Returns standard output as a file. Unlike [`io::stdout`], it has no buffer and hides no error.
pub(crate) fn stdout() -> io::Result<File> {
    io::stdout().as_fd().try_clone_to_owned().map(File::from)
}

fn write_stdout(text: &str) {
    write_with(|| stdout()?.write_all(text.as_bytes()));
}

/// Runs a function that writes to standard output, unless a write has failed, and keeps its error.
pub(crate) fn write_with(write: impl FnOnce() -> io::Result<()>) {
    if write_error().is_none()
        && let Err(error) = write()
    {
        WRITE_ERROR.get_or_init(|| error);
    }
}

/// Writes text to standard error as it is.
pub(crate) fn write_stderr(text: &str) {
    // If this fails, there is nowhere to report it.
    let _ = io::stderr().write_all(text.as_bytes());
}

/// Returns why standard output takes no more, if a write has failed.
pub(crate) fn write_error() -> Option<&'static io::Error> {
    WRITE_ERROR.get()
}

/// Returns false if a write is certain to fail, which then counts as a failed write. It writes
/// nothing, so it cannot foresee a full disk.
pub(crate) fn is_writable() -> bool {
    write_with(|| {
        let mut out = stdout()?;
        let mut polled = [PollFd::new(&out, PollFlags::OUT)];
        poll(&mut polled, Some(&Timespec::default()))?;
        if polled[0]
            .revents()
            .intersects(PollFlags::ERR | PollFlags::HUP)
        {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        out.write(&[]).map(drop)
    });
    write_error().is_none()
}

/// Prints why a command or its output has failed, and returns the exit code. A reader that has closed
/// the pipe, as in `sluicectl list queues | head`, is no failure.
pub(crate) fn conclude(outcome: Result<()>) -> u8 {
    let mut code = 0;
    if let Err(failure) = outcome {
        write_stderr(&failure.to_string());
        code = failure.code;
    }
    match write_error() {
        Some(error) if error.kind() != io::ErrorKind::BrokenPipe && code != EX_IOERR => {
            let failure = Failure::cannot_write(STDOUT_NAME, error).next_step(
                "check the destination and its free space; a change that the command has made stays",
            );
            write_stderr(&failure.to_string());
            EX_IOERR
        }
        _ => code,
    }
}

/// Calls `show` at an interval while its output can be written, or once if `every` is `None`.
pub(crate) fn watch(every: Option<Duration>, mut show: impl FnMut() -> Result<()>) -> Result<()> {
    let Some(every) = every else {
        return show();
    };
    while write_error().is_none() {
        if io::stdout().is_terminal() {
            // Move the cursor home and clear the screen.
            write_stdout("\x1b[H\x1b[2J");
        }
        show()?;
        if write_error().is_some() {
            break;
        }
        std::thread::sleep(every);
        if !io::stdout().is_terminal() {
            print("\n");
        }
    }
    Ok(())
}
