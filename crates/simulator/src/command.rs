//! The command line. Each seed runs in a child process, because a simulation leaves the threads of
//! killed nodes behind, and because libraries keep state for the whole process.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::process::{Command, ExitCode};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::time::Instant;

use clap::Parser;
use tracing_subscriber::filter::Targets;

use crate::coverage;
use crate::history::{self, Check};
use crate::plan::Plan;
use crate::run::{self, Summary};

/// The number of failed seeds whose history is printed. Later ones get one line for each check.
const HISTORIES_SHOWN: u64 = 3;
/// The number of seeds that are listed for each violated check.
const SEEDS_SHOWN: usize = 8;

/// Run clusters of brokers under faults, each determined by one seed.
#[derive(Parser)]
struct Options {
    /// The first seed
    first: u64,
    /// The number of seeds
    #[arg(default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    count: u64,
    /// Run this many seeds at a time
    #[arg(long, short, default_value = "1")]
    jobs: NonZeroUsize,
    /// Count violations of these checks without failing
    #[arg(long, value_name = "CHECK", value_delimiter = ',')]
    ignore: Vec<Check>,
    /// Run only the seeds whose description has one of these words, such as `deduplicated`
    #[arg(long, value_name = "WORD", value_delimiter = ',')]
    with: Vec<String>,
    /// Run each seed twice, and fail if the trace hashes differ
    #[arg(long)]
    twice: bool,
    /// Print the summary of every seed, with its trace hash
    #[arg(long, short)]
    verbose: bool,
    /// Print every event of the clients and every fault
    #[arg(long)]
    history: bool,
    /// Also print the brokers' logs, for example with `info,cluster=debug`
    #[arg(long, value_name = "FILTER")]
    log: Option<Targets>,
    /// Print how many seeds have reached each feature and rare branch, and fail if none has
    #[arg(long)]
    coverage: bool,
    /// Run this seed in this process
    #[arg(long, hide = true)]
    child: Option<u64>,
}

/// The output of a child, and its summary unless it has crashed.
struct Outcome {
    text: String,
    summary: Option<Summary>,
}

/// Runs the program.
pub fn main() -> ExitCode {
    let options = Options::parse();
    if let Some(seed) = options.child {
        if options.history || options.log.is_some() {
            history::print_events();
        }
        run::run(seed, &options.ignore, options.log);
        return ExitCode::SUCCESS;
    }
    let (started, taken) = (Instant::now(), AtomicU64::new(0));
    let mut totals = Totals::default();
    std::thread::scope(|scope| {
        let (sender, outcomes) = mpsc::channel();
        for _ in 0..options.jobs.get().min(options.count as usize) {
            let (sender, options, taken) = (sender.clone(), &options, &taken);
            scope.spawn(move || {
                let numbers = std::iter::repeat_with(|| taken.fetch_add(1, Ordering::Relaxed));
                let numbers = numbers.take_while(|number| *number < options.count);
                let seeds = numbers.map(|number| options.first.wrapping_add(number));
                let mut seeds = seeds.filter(|seed| is_chosen(*seed, options));
                seeds.try_for_each(|seed| sender.send((seed, run_seed(seed, options))).ok())
            });
        }
        drop(sender);
        for (seed, outcome) in outcomes {
            totals.add(seed, &outcome, &options);
        }
    });
    totals.print(&options, started.elapsed().as_secs_f64());
    let is_covered = !options.coverage || totals.print_coverage();
    if totals.failed == 0 && is_covered {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

fn is_chosen(seed: u64, options: &Options) -> bool {
    let has = |word: &String| Plan::of(seed).to_string().contains(word);
    options.with.is_empty() || options.with.iter().any(has)
}

fn run_seed(seed: u64, options: &Options) -> Outcome {
    let mut outcome = run_child(seed);
    if let (true, Some(first)) = (options.twice, &mut outcome.summary)
        && run_child(seed).summary.as_ref() != Some(first)
    {
        outcome.text += "determinism: a second run had another trace hash\n";
        first.violated.insert("determinism".to_owned());
    }
    outcome
}

fn run_child(seed: u64) -> Outcome {
    // This still names the running program after a build has replaced its file.
    let mut command = Command::new("/proc/self/exe");
    command
        .arg(format!("--child={seed}"))
        .args(std::env::args_os().skip(1));
    // Only one thread runs at a time, so more arenas would only cost page faults.
    let output = match command.env("MALLOC_ARENA_MAX", "1").output() {
        Ok(output) => output,
        Err(error) => {
            let text = format!("failed to start a process: {error}\n");
            return Outcome {
                text,
                summary: None,
            };
        }
    };
    let mut text = String::from_utf8_lossy(&output.stdout).into_owned();
    let last_line = text.trim_end().rfind('\n').map_or(0, |at| at + 1);
    let summary = text[last_line..].trim_end().parse().ok();
    match summary {
        Some(_) => text.truncate(last_line),
        None => {
            text += &String::from_utf8_lossy(&output.stderr);
            text += &format!(
                "the simulation ended without a result ({})\n",
                output.status
            );
        }
    }
    Outcome { text, summary }
}

#[derive(Default)]
struct Totals {
    seeds: u64,
    failed: u64,
    simulated_ms: u64,
    faults: u64,
    confirmed: u64,
    /// The longest stall of each seed in milliseconds, with the seed.
    stalls: Vec<(u64, u64)>,
    /// The seeds that violate each check.
    violations: BTreeMap<String, Vec<u64>>,
    /// The number of seeds that have reached each feature and branch.
    reached: BTreeMap<String, u64>,
}

impl Totals {
    /// Counts and prints the outcome of a seed.
    fn add(&mut self, seed: u64, outcome: &Outcome, options: &Options) {
        self.seeds += 1;
        let has_failed = outcome.summary.as_ref().is_none_or(|summary| {
            summary
                .violated
                .iter()
                .any(|check| !is_ignored(check, options))
        });
        if has_failed {
            self.failed += 1;
            println!(
                "seed {seed} FAILED; replay: cargo run -p sluicemq-simulator -- {seed} --log info"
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
        if options.verbose || options.count == 1 {
            println!("seed {seed}: {summary}");
        }
        self.simulated_ms += summary.simulated_ms;
        self.faults += summary.faults;
        self.confirmed += summary.confirmed;
        self.stalls.push((summary.longest_stall_ms, seed));
        for name in &summary.reached {
            *self.reached.entry(name.clone()).or_default() += 1;
        }
        for check in &summary.violated {
            self.violations.entry(check.clone()).or_default().push(seed);
        }
    }

    /// Returns whether everything was reached.
    fn print_coverage(&self) -> bool {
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

    fn print(&mut self, options: &Options, seconds: f64) {
        println!(
            "{} seeds in {seconds:.1} s ({:.1} per second): {} s simulated, {} faults, {} confirms",
            self.seeds,
            self.seeds as f64 / seconds,
            self.simulated_ms / 1_000,
            self.faults,
            self.confirmed
        );
        self.stalls.sort_unstable();
        if let Some((longest, seed)) = self.stalls.last() {
            let (p99, _) = self.stalls[self.stalls.len() * 99 / 100];
            println!(
                "longest wait for a confirm under a fault of one node: {longest} ms (seed {seed}); \
                 at most {p99} ms in 99 % of the seeds"
            );
        }
        for (check, seeds) in &mut self.violations {
            seeds.sort_unstable();
            let ignored = if is_ignored(check, options) {
                " (ignored)"
            } else {
                ""
            };
            let first = &seeds[..seeds.len().min(SEEDS_SHOWN)];
            println!(
                "{check}{ignored} is violated by {} seeds, first {first:?}",
                seeds.len()
            );
        }
        println!(
            "{} passed, {} failed",
            self.seeds - self.failed,
            self.failed
        );
    }
}

fn is_ignored(check: &str, options: &Options) -> bool {
    options.ignore.iter().any(|own| own.to_string() == check)
}
