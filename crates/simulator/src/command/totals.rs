//! Prints the outcome of each run, and their sum.

use std::collections::BTreeMap;

use clap::ValueEnum;

use super::seed::Seed;
use super::{Options, Outcome};
use crate::checks::FAILOVER_TIME;
use crate::coverage;
use crate::excuse::Excuse;

/// The number of failed seeds whose history is printed. Later ones get one line for each check.
const HISTORIES_SHOWN: u64 = 3;
/// The number of runs that are listed for each violated check.
const RUNS_SHOWN: usize = 8;
/// With fewer seeds, the 99th percentile says little.
const PERCENTILE_SEEDS_MIN: usize = 300;

#[derive(Default)]
pub(super) struct Totals {
    runs: u64,
    switches: u64,
    pub(super) failed: u64,
    simulated_ms: u64,
    faults: u64,
    confirmed: u64,
    /// The longest stall of each seed in milliseconds, with the seed.
    stalls: Vec<(u64, String)>,
    /// The runs that violate each check.
    violations: BTreeMap<String, Vec<String>>,
    /// The number of seeds that have reached each feature and branch.
    reached: BTreeMap<String, u64>,
    /// How often each excuse has applied, and in how many runs.
    excused: BTreeMap<String, (u64, u64)>,
}

impl Totals {
    /// Counts and prints a failure that belongs to no run.
    pub(super) fn fail(&mut self, text: &str) {
        self.runs += 1;
        self.failed += 1;
        println!("FAILED: {text}");
    }

    /// Counts and prints the outcome of a run.
    pub(super) fn add(&mut self, name: &str, outcome: &Outcome, options: &Options) {
        let (noun, flag) = if options.aimed.is_some() {
            ("run", "--aimed ")
        } else if name.parse::<Seed>().is_err() {
            ("script", "--script ")
        } else {
            ("seed", "")
        };
        self.runs += 1;
        let has_failed = outcome.summary.as_ref().is_none_or(|summary| {
            summary
                .violated
                .iter()
                .any(|check| !is_ignored(check, options))
        });
        if has_failed {
            self.failed += 1;
            println!(
                "{noun} {name} FAILED; replay: cargo run -p sluicemq-simulator -- {flag}{name} --log info"
            );
        }
        let is_short = self.failed > HISTORIES_SHOWN && !options.history && options.log.is_none();
        for line in outcome
            .text
            .lines()
            .filter(|line| !is_short || !line.starts_with(' '))
        {
            println!("  {line}");
        }
        let Some(summary) = &outcome.summary else {
            return;
        };
        let is_only_seed =
            options.first.is_some() && (options.count, options.schedules.unwrap_or(1)) == (1, 1);
        if options.verbose || is_only_seed {
            println!("{noun} {name}: {summary}");
        }
        self.simulated_ms += summary.simulated_ms;
        self.faults += summary.faults;
        self.confirmed += summary.confirmed;
        self.switches += summary.switches;
        if name.parse::<Seed>().is_ok() {
            self.stalls
                .push((summary.longest_stall_ms, name.to_owned()));
            for name in &summary.reached {
                *self.reached.entry(name.clone()).or_default() += 1;
            }
        }
        for (name, count) in &summary.excused {
            let (times, runs) = self.excused.entry(name.clone()).or_default();
            (*times, *runs) = (*times + count, *runs + 1);
        }
        for check in &summary.violated {
            self.violations
                .entry(check.clone())
                .or_default()
                .push(name.to_owned());
        }
    }

    /// Returns whether everything was reached.
    pub(super) fn print_coverage(&self) -> bool {
        let (mut subjects, mut missing) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
        let all = coverage::all();
        for name in &all {
            let (subject, value) = name.split_once(':').unwrap_or_default();
            let seeds = self.reached.get(name).copied().unwrap_or(0);
            subjects
                .entry(subject)
                .or_default()
                .push(format!("{value} {seeds}"));
            missing.extend((seeds == 0).then_some(name.as_str()));
        }
        for (subject, counts) in subjects {
            println!("{subject}: {}", counts.join(", "));
        }
        if !missing.is_empty() {
            println!(
                "NEVER REACHED: {}; run more seeds, or repair the workload",
                missing.join(", ")
            );
        }
        missing.is_empty()
    }

    /// Returns a line for each excuse, and the names of those that have never applied.
    fn excuse_counts(&self) -> (Vec<String>, Vec<String>) {
        let (mut lines, mut unused) = (Vec::new(), Vec::new());
        for name in Excuse::value_variants().iter().map(Excuse::to_string) {
            let (times, runs) = self.excused.get(&name).copied().unwrap_or_default();
            lines.push(format!("excuse {name}: {times} times in {runs} runs"));
            unused.extend((times == 0).then_some(name));
        }
        (lines, unused)
    }

    /// Returns whether every excuse has applied.
    pub(super) fn print_excuses(&self) -> bool {
        let (lines, unused) = self.excuse_counts();
        println!("{}", lines.join("\n"));
        if !unused.is_empty() {
            println!(
                "NEVER APPLIED: {}; delete each, or add a script that needs it",
                unused.join(", ")
            );
        }
        unused.is_empty()
    }

    pub(super) fn print(&mut self, options: &Options, seconds: f64) {
        println!(
            "{} runs in {seconds:.1} s ({:.1} per second): {} s simulated, {} faults, {} confirms, \
             {} thread switches",
            self.runs,
            self.runs as f64 / seconds,
            self.simulated_ms / 1_000,
            self.faults,
            self.confirmed,
            self.switches
        );
        self.stalls.sort_unstable();
        if let Some((longest, seed)) = self.stalls.last() {
            let (p99, _) = self.stalls[self.stalls.len() * 99 / 100];
            println!(
                "longest wait for a confirm under a fault of one node: {longest} ms (seed {seed}); \
                 at most {p99} ms in 99 % of the seeds"
            );
            if self.stalls.len() >= PERCENTILE_SEEDS_MIN
                && u128::from(p99) > FAILOVER_TIME.as_millis()
            {
                self.fail(&format!(
                    "more than 1 % of the seeds wait over {FAILOVER_TIME:?} for a confirm"
                ));
            }
        }
        for (check, runs) in &mut self.violations {
            let ignored = if is_ignored(check, options) {
                " (ignored)"
            } else {
                ""
            };
            print_runs(&format!("{check}{ignored}"), runs);
        }
        println!("{} passed, {} failed", self.runs - self.failed, self.failed);
    }
}

fn print_runs(check: &str, runs: &mut [String]) {
    runs.sort_by_cached_key(|name| (name.len(), name.clone()));
    let first = runs[..runs.len().min(RUNS_SHOWN)].join(", ");
    println!(
        "{check} is violated by {} runs, such as {first}",
        runs.len()
    );
}

fn is_ignored(check: &str, options: &Options) -> bool {
    options.ignore.iter().any(|own| own.to_string() == check)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::run::Summary;

    #[test]
    fn excuses_are_summed_over_the_runs_and_an_unused_one_fails_the_coverage() {
        let (mut totals, options) = (
            Totals::default(),
            Options::parse_from(["simulator", "1", "2"]),
        );
        let mut add = |excuses: &[Excuse]| {
            let excused = excuses
                .iter()
                .map(|excuse| (excuse.to_string(), 3))
                .collect();
            let line = Summary {
                excused,
                ..Summary::default()
            }
            .to_string();
            let outcome = Outcome {
                text: String::new(),
                summary: line.parse().ok(),
            };
            totals.add("1", &outcome, &options);
            (totals.excuse_counts(), totals.print_excuses())
        };
        let (first, others) = Excuse::value_variants().split_first().unwrap();
        let ((_, unused), is_covered) = add(others);
        assert_eq!((unused, is_covered), (vec![first.to_string()], false));
        let ((lines, _), is_covered) = add(Excuse::value_variants());
        assert!(is_covered);
        assert_eq!(lines[1], format!("excuse {}: 6 times in 2 runs", others[0]));
    }
}
