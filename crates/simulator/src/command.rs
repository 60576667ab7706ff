//! The command line. Each seed runs in a child process, because a simulation leaves the threads of
//! killed nodes behind, and because libraries keep state for the whole process.

mod aimed;
mod script;
mod seed;
mod totals;

use std::num::NonZeroUsize;
use std::process::{Command, ExitCode};
use std::sync::mpsc;
use std::time::Instant;

use clap::Parser;
use parking_lot::Mutex;
use tracing_subscriber::filter::Targets;

use self::script::Selection;
use self::seed::Seed;
use self::totals::Totals;
use crate::history::{self, Check};
use crate::plan::Plan;
use crate::plan::aimed::AimedRun;
use crate::plan::script::ScriptRun;
use crate::run::{self, Summary};

/// Run clusters of brokers under faults, each determined by one seed.
#[derive(Parser)]
struct Options {
    /// The first seed, such as 42, or 42.7 for its schedule 7
    #[arg(required_unless_present_any = ["aimed", "script"])]
    first: Option<Seed>,
    /// The number of seeds
    #[arg(default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    count: u64,
    /// Run each seed's plan or each script with this many schedules, instead of one or three
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..), conflicts_with = "aimed")]
    schedules: Option<u32>,
    /// Run aimed faults instead of seeds: all, or those of OPERATION[/MESSAGE[/FAULT]]
    #[arg(long, value_name = "NAME", num_args = 0..=1, default_missing_value = "", conflicts_with_all = ["first", "with", "coverage"])]
    aimed: Option<String>,
    /// Run scripts instead of seeds: all, the one with this name, or NAME.7 for only its schedule 7
    #[arg(long, value_name = "NAME", num_args = 0..=1, default_missing_value = "", value_parser = Selection::parse, conflicts_with_all = ["first", "aimed", "with", "coverage"])]
    script: Option<Selection>,
    /// Give each message one fault instead of all
    #[arg(long, conflicts_with_all = ["first", "script"])]
    quick: bool,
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
    /// Also run the scripts, print how often each feature, rare branch and excuse was reached, and fail if one never was
    #[arg(long)]
    coverage: bool,
    /// Run this seed, aimed run or script in this process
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
        aimed::run(chosen, &options, &mut totals);
    } else if let Some(selection) = &options.script {
        script::run(selection, &options, &mut totals);
    } else if let Some(first) = options.first {
        let schedules = options.schedules.unwrap_or(1);
        let seeds = (0..options.count)
            .map(|offset| first.number.wrapping_add(offset))
            .filter(|number| is_chosen(*number, &options))
            .flat_map(|number| Seed { number, ..first }.schedules(schedules));
        run_all(
            seeds.map(|seed| seed.to_string()),
            &options,
            |name, outcome| totals.add(name, &outcome, &options),
        );
        if options.coverage {
            script::run(&Selection::all(), &options, &mut totals);
        }
    }
    totals.print(&options, started.elapsed().as_secs_f64());
    let is_covered = !options.coverage || totals.print_coverage() & totals.print_excuses();
    if totals.failed == 0 && is_covered {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

fn run_here(name: &str, options: &Options) {
    let (plan, seed) = match plan_of(name, options) {
        Ok(found) => found,
        Err(why) => return println!("{why}"),
    };
    if options.history || options.log.is_some() {
        history::print_events();
    }
    run::run(plan, seed, &options.ignore, options.log.clone());
}

/// Returns the plan of a run, and the seed of its scheduler.
fn plan_of(name: &str, options: &Options) -> Result<(Plan, u64), String> {
    if let Ok(seed) = name.parse::<Seed>() {
        Ok((Plan::of(seed.number), seed.scheduler_seed()))
    } else if options.aimed.is_some() {
        let run: AimedRun = name.parse()?;
        let seed = run.seed;
        Ok((run.into_plan(), seed))
    } else {
        let run: ScriptRun = name.parse()?;
        let seed = run.schedule.into();
        Ok((run.into_plan(), seed))
    }
}

/// Runs each seed, aimed run or script in a child process, several at a time.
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
