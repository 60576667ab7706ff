//! A benchmark case: what it runs, how its instruction count becomes one figure, and when that
//! figure fails the check.

use crate::counting::{self, Threads};
use crate::figures::Figures;

/// The most that doubling the load may multiply the count by. O(n log n) passes; O(n²) fails.
const DOUBLED_MAX: f64 = 2.3;

#[derive(Clone, Copy)]
pub(crate) enum Figure {
    /// Instructions per unit, compared with the recorded figure. A round has `units` units.
    PerUnit { units: u64, threads: Threads },
    /// The count at twice the size, divided by the count at the size.
    Doubled,
}

#[derive(Clone, Copy)]
pub(crate) struct Case {
    pub(crate) name: &'static str,
    /// The number of rounds, or the load that is doubled.
    pub(crate) size: u64,
    pub(crate) figure: Figure,
    pub(crate) run: fn(u64),
}

/// The report line of a case, and whether it failed.
pub(crate) struct CheckResult {
    pub(crate) text: String,
    pub(crate) failed: bool,
}

impl Case {
    /// A case that counts only the calling thread.
    pub(crate) fn new(name: &'static str, size: u64, units: u64, run: fn(u64)) -> Self {
        Self::counted(name, size, units, Threads::Caller, run)
    }

    /// A case that counts all threads.
    pub(crate) fn across_threads(name: &'static str, size: u64, units: u64, run: fn(u64)) -> Self {
        Self::counted(name, size, units, Threads::All, run)
    }

    /// A case whose cost must grow about linearly with its load.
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

    pub(crate) fn is_growth_case(&self) -> bool {
        matches!(self.figure, Figure::Doubled)
    }

    pub(crate) fn count(&self) -> f64 {
        let instructions = |size| counting::instructions(self.name, size, Threads::Caller) as f64;
        match self.figure {
            Figure::Doubled => instructions(2 * self.size) / instructions(self.size),
            Figure::PerUnit { units, threads } => {
                let counted = match threads {
                    Threads::Caller => instructions(self.size),
                    // The setup cost cancels out in the difference.
                    Threads::All => {
                        let all = |size| counting::instructions(self.name, size, threads) as f64;
                        all(2 * self.size) - all(self.size)
                    }
                };
                counted / (self.size * units) as f64
            }
        }
    }

    pub(crate) fn check(&self, count: f64, figures: &Figures) -> CheckResult {
        let name = self.name;
        if self.is_growth_case() {
            let failed = count > DOUBLED_MAX;
            let text = format!("{name}: twice the load takes {count:.2} times the instructions");
            return CheckResult {
                text: format!("{text}{}", if failed { " FAILED" } else { "" }),
                failed,
            };
        }
        let Some(recorded) = figures.of(name) else {
            let text = format!("{name}: {count:.1}, nothing recorded FAILED");
            return CheckResult { text, failed: true };
        };
        let percent = (count / recorded - 1.0) * 100.0;
        let failed = percent > figures.growth_max();
        let word = match percent {
            _ if failed => " FAILED",
            // An outdated, higher figure would hide the next regression.
            percent if percent < -figures.growth_max() => " (less: worth recording)",
            _ => "",
        };
        let text = format!(
            "{name}: {count:.1} instructions, recorded {recorded:.1}, {percent:+.1} %{word}"
        );
        CheckResult { text, failed }
    }
}
