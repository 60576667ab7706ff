//! Progress indicators on standard error. They draw nothing unless it is a terminal.

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::escape;

/// Returns a progress bar for a known number of items.
pub(crate) fn bar(total: u64, what: &str, quiet: bool) -> ProgressBar {
    let bar = ProgressBar::with_draw_target(Some(total), target(quiet));
    let style = ProgressStyle::with_template("{msg} {wide_bar} {pos}/{len} {per_sec} eta {eta}");
    if let Ok(style) = style {
        bar.set_style(style);
    }
    bar.set_message(escape::line(what));
    bar
}

/// Returns a progress bar for a transfer of known size.
pub(crate) fn bytes(total: u64, what: &str, quiet: bool) -> ProgressBar {
    let bar = bar(total, what, quiet);
    let template = "{msg} {wide_bar} {bytes}/{total_bytes} {bytes_per_sec} eta {eta}";
    if let Ok(style) = ProgressStyle::with_template(template) {
        bar.set_style(style);
    }
    bar
}

/// Returns a progress bar that shows a percentage of `total` steps, and its message below.
pub(crate) fn share(total: u64, quiet: bool) -> ProgressBar {
    let bar = bar(total, "", quiet);
    if let Ok(style) = ProgressStyle::with_template("{wide_bar} {percent}% {elapsed}\n{wide_msg}") {
        bar.set_style(style);
    }
    bar
}

fn target(quiet: bool) -> ProgressDrawTarget {
    // `indicatif` draws nothing if standard error is not a terminal.
    if quiet {
        ProgressDrawTarget::hidden()
    } else {
        ProgressDrawTarget::stderr()
    }
}

/// Returns a spinner for work of unknown length.
pub(crate) fn spinner(what: &str, quiet: bool) -> ProgressBar {
    let bar = ProgressBar::with_draw_target(None, target(quiet));
    bar.set_message(escape::line(what));
    bar.enable_steady_tick(std::time::Duration::from_millis(100));
    bar
}
