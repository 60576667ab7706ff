//! A benchmark case: what it runs, how its instruction count becomes one figure, and when that
//! figure fails the check.

use crate::counting::{self, Threads};
use crate::figures::Figures;

/// The most that doubling the load may multiply the count by. O(n log n) passes; O(n²) fails.
const DOUBLED_MAX: f64 = 2.3;

#[derive(Clone, Copy)]
pub(crate) enum Figure {
    /// Instructions per unit, compared with the recorded figure. A round has `units` units.
    PerUnit { units: u64 },
    /// The count at twice the size, divided by the count at the size.
    Doubled,
    /// The count, divided by that of another case at the same size. It may be at most `max`.
    Share { of: &'static str, max: f64 },
}

#[derive(Clone, Copy)]
pub(crate) struct Case {
    pub(crate) name: &'static str,
    /// The number of rounds, or the load that is doubled.
    pub(crate) size: u64,
    pub(crate) figure: Figure,
    threads: Threads,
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
            threads: Threads::Caller,
            run,
        }
    }

    /// A case that may cost at most this share of the case named `of`.
    #[allow(dead_code, reason = "only `counts-monitoring` uses it")]
    pub(crate) fn share(
        name: &'static str,
        size: u64,
        of: &'static str,
        max: f64,
        run: fn(u64),
    ) -> Self {
        Self {
            figure: Figure::Share { of, max },
            ..Self::doubled(name, size, run)
        }
    }

    /// Counts the functions whose names match the pattern, on any thread.
    #[allow(dead_code, reason = "only `counts-monitoring` uses it")]
    pub(crate) fn within(self, pattern: &'static str) -> Self {
        Self {
            threads: Threads::Within(pattern),
            ..self
        }
    }

    fn counted(name: &'static str, size: u64, units: u64, threads: Threads, run: fn(u64)) -> Self {
        Self {
            name,
            size,
            figure: Figure::PerUnit { units },
            threads,
            run,
        }
    }

    /// Returns whether the figure is a ratio, which needs no recording.
    pub(crate) fn is_growth_case(&self) -> bool {
        !matches!(self.figure, Figure::PerUnit { .. })
    }

    pub(crate) fn count(&self) -> f64 {
        let of_case = |name, size| counting::instructions(name, size, self.threads) as f64;
        let instructions = |size| of_case(self.name, size);
        match self.figure {
            Figure::Doubled => instructions(2 * self.size) / instructions(self.size),
            Figure::Share { of, .. } => instructions(self.size) / of_case(of, self.size),
            Figure::PerUnit { units } => {
                let counted = match self.threads {
                    Threads::Caller | Threads::Within(_) => instructions(self.size),
                    // The setup cost cancels out in the difference.
                    Threads::All => instructions(2 * self.size) - instructions(self.size),
                };
                counted / (self.size * units) as f64
            }
        }
    }

    pub(crate) fn check(&self, count: f64, figures: &Figures) -> CheckResult {
        let name = self.name;
        let ratio = match self.figure {
            Figure::Doubled => {
                let text =
                    format!("{name}: twice the load takes {count:.2} times the instructions");
                Some((text, DOUBLED_MAX))
            }
            Figure::Share { of, max } => Some((
                format!("{name}: {count:.2} of the instructions of '{of}'"),
                max,
            )),
            Figure::PerUnit { .. } => None,
        };
        if let Some((text, max)) = ratio {
            let failed = count > max;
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
