//! A case: what is run, how its instructions become one figure, and when that figure is too
//! high. Knows neither what the cases run nor how the counting is done.

use crate::counting::{self, Threads};
use crate::figures::Figures;

/// Twice the load may take this many times the instructions: a logarithm fits in, a square does not.
const DOUBLED_MAX: f64 = 2.3;

#[derive(Clone, Copy)]
pub(crate) enum Figure {
    /// Instructions of one unit, against the recorded ones. `units` is how many a round has.
    PerUnit { units: u64, threads: Threads },
    /// Instructions of twice the size, by those of the size.
    Doubled,
}

#[derive(Clone, Copy)]
pub(crate) struct Case {
    pub(crate) name: &'static str,
    /// Rounds, or what is doubled.
    pub(crate) size: u64,
    pub(crate) figure: Figure,
    pub(crate) run: fn(u64),
}

/// What became of a case.
pub(crate) struct Judged {
    pub(crate) text: String,
    pub(crate) failed: bool,
}

impl Case {
    /// One that does its work within one thread.
    pub(crate) fn new(name: &'static str, size: u64, units: u64, run: fn(u64)) -> Self {
        Self::counted(name, size, units, Threads::Caller, run)
    }

    /// One whose work goes on in other threads.
    pub(crate) fn across_threads(name: &'static str, size: u64, units: u64, run: fn(u64)) -> Self {
        Self::counted(name, size, units, Threads::All, run)
    }

    /// One that must not grow faster than its load.
    pub(crate) fn doubled(name: &'static str, size: u64, run: fn(u64)) -> Self {
        Self {
            name,
            size,
            figure: Figure::Doubled,
            run,
        }
    }

    fn counted(name: &'static str, size: u64, units: u64, threads: Threads, run: fn(u64)) -> Self {
        Self {
            name,
            size,
            figure: Figure::PerUnit { units, threads },
            run,
        }
    }

    pub(crate) fn grows(&self) -> bool {
        matches!(self.figure, Figure::Doubled)
    }

    pub(crate) fn count(&self) -> f64 {
        let instructions = |size| counting::instructions(self.name, size, Threads::Caller) as f64;
        match self.figure {
            Figure::Doubled => instructions(2 * self.size) / instructions(self.size),
            Figure::PerUnit { units, threads } => {
                let counted = match threads {
                    Threads::Caller => instructions(self.size),
                    // What comes before the rounds falls out of the difference.
                    Threads::All => {
                        let all = |size| counting::instructions(self.name, size, threads) as f64;
                        all(2 * self.size) - all(self.size)
                    }
                };
                counted / (self.size * units) as f64
            }
        }
    }

    pub(crate) fn judge(&self, count: f64, figures: &Figures) -> Judged {
        let name = self.name;
        if self.grows() {
            let failed = count > DOUBLED_MAX;
            let text = format!("{name}: twice the load takes {count:.2} times the instructions");
            return Judged {
                text: format!("{text}{}", if failed { " FAILED" } else { "" }),
                failed,
            };
        }
        let Some(recorded) = figures.of(name) else {
            let text = format!("{name}: {count:.1}, nothing recorded FAILED");
            return Judged { text, failed: true };
        };
        let percent = (count / recorded - 1.0) * 100.0;
        let failed = percent > figures.growth_max();
        let word = match percent {
            _ if failed => " FAILED",
            // Else the next growth could hide below the old figure.
            percent if percent < -figures.growth_max() => " (less: worth recording)",
            _ => "",
        };
        let text = format!(
            "{name}: {count:.1} instructions, recorded {recorded:.1}, {percent:+.1} %{word}"
        );
        Judged { text, failed }
    }
}
