//! The command line. Each seed runs in a child process, because a simulation leaves the threads of
//! killed nodes behind, and because libraries keep state for the whole process.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::process::{Command, ExitCode};
use std::sync::mpsc;
use std::time::Instant;

use clap::Parser;
use parking_lot::Mutex;
use tracing_subscriber::filter::Targets;

use crate::enumeration::Enumeration;
use crate::history::{self, Check};
use crate::plan::aimed::AimedRun;
use crate::plan::{Plan, operations};
use crate::run::{self, Summary};
use crate::{coverage, expected_failures};

/// The number of failed seeds whose history is printed. Later ones get one line for each check.
const HISTORIES_SHOWN: u64 = 3;
/// The number of runs that are listed for each violated check.
const RUNS_SHOWN: usize = 8;

/// Run clusters of brokers under faults, each determined by one seed.
#[derive(Parser)]
struct Options {
    /// The first seed
    #[arg(required_unless_present = "aimed")]
    first: Option<u64>,
    /// The number of seeds
    #[arg(default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    count: u64,
    /// Run aimed faults instead of seeds: all, or those of OPERATION[/MESSAGE[/FAULT]]
    #[arg(long, value_name = "NAME", num_args = 0..=1, default_missing_value = "", conflicts_with_all = ["first", "with", "coverage"])]
    aimed: Option<String>,
    /// Give each message one fault instead of all
    #[arg(long, conflicts_with = "first")]
    quick: bool,
    /// Fail on expected failures too, and print them
    #[arg(long)]
    strict: bool,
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
    /// Run this seed or this aimed run in this process
    #[arg(long, hide = true)]
    child: Option<String>,
}

/// The output of a child, and its summary unless it has crashed.
struct Outcome {
    text: String,
    summary: Option<Summary>,
}

/// Runs the program.
pub fn main() -> ExitCode {
    let options = Options::parse();
    if let Some(name) = &options.child {
        run_here(name, &options);
        return ExitCode::SUCCESS;
    }
    let (started, mut totals) = (Instant::now(), Totals::default());
    if let Some(chosen) = &options.aimed {
        run_aimed(chosen, &options, &mut totals);
    } else if let Some(first) = options.first {
        let seeds = (0..options.count).map(|number| first.wrapping_add(number));
        let seeds = seeds.filter(|seed| is_chosen(*seed, &options));
        run_all(
            seeds.map(|seed| seed.to_string()),
            &options,
            |name, outcome| totals.add(name, &outcome, &options),
        );
    }
    totals.print(&options, started.elapsed().as_secs_f64());
    let is_covered = !options.coverage || totals.print_coverage();
    if totals.failed == 0 && is_covered {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

fn run_here(name: &str, options: &Options) {
    let (plan, seed) = match (name.parse(), name.parse::<AimedRun>()) {
        (Ok(seed), _) => (Plan::of(seed), seed),
        (_, Ok(aimed)) => (aimed.into_plan(), 0),
        (_, Err(why)) => return println!("{why}"),
    };
    if options.history || options.log.is_some() {
        history::print_events();
    }
    run::run(
        plan,
        seed,
        &options.ignore,
        options.strict,
        options.log.clone(),
    );
}

/// Runs the chosen operations without a fault, and then with each fault at each of their messages.
fn run_aimed(chosen: &str, options: &Options, totals: &mut Totals) {
    if chosen
        .parse::<AimedRun>()
        .is_ok_and(|run| run.aim.is_some())
    {
        return totals.add(chosen, &run_named(chosen, options), options);
    }
    let mut names = Vec::from_iter(
        operations::all()
            .iter()
            .map(|operation| operation.name.to_owned()),
    );
    names.retain(|name| chosen.is_empty() || chosen.split('/').next() == Some(name));
    let mut sent = BTreeMap::new();
    run_all(names.iter().cloned(), options, |name, outcome| {
        totals.add(name, &outcome, options);
        sent.insert(name.to_owned(), outcome.summary.unwrap_or_default().sent);
    });
    let mut enumeration = Enumeration::default();
    let runs = names
        .iter()
        .flat_map(|name| enumeration.runs_of(name, &sent[name], options.quick));
    let must_fail = expected_failures::runs().map(|(name, _)| name.to_owned());
    let is_chosen = |name: &String| {
        name.contains('/') && (chosen.is_empty() || name.starts_with(&format!("{chosen}/")))
    };
    let runs = BTreeSet::from_iter(runs.chain(must_fail).filter(is_chosen));
    if runs.is_empty() {
        totals.fail(&format!(
            "no aimed run is named {chosen}; `--aimed --verbose` lists them"
        ));
    }
    if chosen.is_empty() {
        for kind in enumeration.missing_kinds() {
            totals.fail(&format!(
                "no operation sends {kind}; add one to plan/operations.rs"
            ));
        }
    }
    run_all(runs.into_iter(), options, |name, outcome| {
        totals.add(name, &outcome, options)
    });
}

/// Runs each seed or aimed run in a child process, several at a time.
fn run_all(
    names: impl Iterator<Item = String> + Send,
    options: &Options,
    mut on_outcome: impl FnMut(&str, Outcome),
) {
    let names = &Mutex::new(names);
    std::thread::scope(|scope| {
        let (sender, outcomes) = mpsc::channel();
        for _ in 0..options.jobs.get() {
            let sender = sender.clone();
            scope.spawn(move || {
                let mut names = std::iter::from_fn(|| names.lock().next());
                names.try_for_each(|name| sender.send((run_named(&name, options), name)).ok())
            });
        }
        drop(sender);
        for (outcome, name) in outcomes {
            on_outcome(&name, outcome);
        }
    });
}

fn is_chosen(seed: u64, options: &Options) -> bool {
    let has = |word: &String| Plan::of(seed).to_string().contains(word);
    options.with.is_empty() || options.with.iter().any(has)
}

fn run_named(name: &str, options: &Options) -> Outcome {
    let mut outcome = run_child(name);
    if let (true, Some(first)) = (options.twice, &mut outcome.summary)
        && run_child(name).summary.as_ref() != Some(first)
    {
        outcome.text += "determinism: a second run had another trace hash\n";
        first.violated.insert("determinism".to_owned());
    }
    outcome
}

fn run_child(name: &str) -> Outcome {
    // This still names the running program after a build has replaced its file.
    let mut command = Command::new("/proc/self/exe");
    command
        .arg(format!("--child={name}"))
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
    runs: u64,
    switches: u64,
    failed: u64,
    simulated_ms: u64,
    faults: u64,
    confirmed: u64,
    /// The longest stall of each seed in milliseconds, with the seed.
    stalls: Vec<(u64, String)>,
    /// The runs that violate each check.
    violations: BTreeMap<String, Vec<String>>,
    /// The same for expected failures.
    expected: BTreeMap<String, Vec<String>>,
    /// The number of seeds that have reached each feature and branch.
    reached: BTreeMap<String, u64>,
}

impl Totals {
    /// Counts and prints a failure that belongs to no run.
    fn fail(&mut self, text: &str) {
        self.runs += 1;
        self.failed += 1;
        println!("FAILED: {text}");
    }

    /// Counts and prints the outcome of a run.
    fn add(&mut self, name: &str, outcome: &Outcome, options: &Options) {
        let (noun, flag) = if options.aimed.is_some() {
            ("run", "--aimed ")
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
        if options.verbose || options.count == 1 && options.aimed.is_none() {
            println!("{noun} {name}: {summary}");
        }
        self.simulated_ms += summary.simulated_ms;
        self.faults += summary.faults;
        self.confirmed += summary.confirmed;
        for (_, check) in expected_failures::runs().filter(|(run, _)| *run == name) {
            if !options.strict && !summary.expected.contains(&check.to_string()) {
                self.fail(&format!(
                    "{name} no longer violates {check}; remove it from expected_failures.rs"
                ));
            }
        }
        self.switches += summary.switches;
        self.stalls.extend(
            options
                .first
                .map(|_| (summary.longest_stall_ms, name.to_owned())),
        );
        for check in &summary.expected {
            self.expected
                .entry(check.clone())
                .or_default()
                .push(name.to_owned());
        }
        for name in &summary.reached {
            *self.reached.entry(name.clone()).or_default() += 1;
        }
        for check in &summary.violated {
            self.violations
                .entry(check.clone())
                .or_default()
                .push(name.to_owned());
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
        }
        for (check, runs) in &mut self.expected {
            print_runs(&format!("{check} (expected)"), runs);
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
