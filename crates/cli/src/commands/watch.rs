//! The `--watch` option, which repeats a command's output at an interval.

use std::time::Duration;

use clap::Args;

use crate::failure::Result;
use crate::terminal::watch;

/// Whether and how often a command repeats its output.
#[derive(Args, Debug, Default)]
pub(super) struct WatchOption {
    /// Refresh at this interval (2 seconds if no value is given).
    #[arg(short, long, value_name = "SECONDS", num_args = 0..=1, default_missing_value = "2", value_parser = crate::arguments::seconds)]
    watch: Option<f64>,
}

impl WatchOption {
    /// Calls `show` once, or repeatedly if the option was given.
    pub(super) fn run(&self, show: impl FnMut() -> Result<()>) -> Result<()> {
        watch(self.watch.map(refresh_interval), show)
    }
}

/// Converts seconds to a refresh interval, clamped to between 0.1 seconds and one day.
pub(super) fn refresh_interval(seconds: f64) -> Duration {
    Duration::from_secs_f64(seconds.clamp(0.1, 86_400.0))
}
