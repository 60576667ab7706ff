//! Writes to standard output and standard error, with control characters escaped.

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use crate::escape;
use crate::failure::Result;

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
    eprintln!("{}", escape::line(line));
}

/// Writes message bodies or CSV, which must reach a file or a pipe unchanged.
pub(crate) fn print_data(data: &str) {
    write_stdout(&escape::on_terminal(data, escape::lines));
}

/// Exits successfully if the reader has closed the pipe, as in `sluicectl list queues | head`.
fn write_stdout(text: &str) {
    let mut out = io::stdout().lock();
    let written = out.write_all(text.as_bytes()).and_then(|()| out.flush());
    if written.is_err() {
        std::process::exit(0);
    }
}

/// Calls `show` at an interval until the program is stopped, or once if `every` is `None`.
pub(crate) fn watch(every: Option<Duration>, mut show: impl FnMut() -> Result<()>) -> Result<()> {
    let Some(every) = every else {
        return show();
    };
    loop {
        if io::stdout().is_terminal() {
            // Move the cursor home and clear the screen.
            write_stdout("\x1b[H\x1b[2J");
        }
        show()?;
        std::thread::sleep(every);
        if !io::stdout().is_terminal() {
            print("\n");
        }
    }
}
