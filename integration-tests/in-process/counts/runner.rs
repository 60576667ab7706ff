//! The command line of an instruction count program: checks its cases, or runs one under valgrind.

use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::case::{Case, CheckResult};
use crate::counting;
use crate::figures::{self, Figures};

pub(crate) fn run(cases: &[Case]) -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match words[..] {
        ["--run-case", name, size] => run_case(cases, name, size),
        // Test runners pass `--list`, but they cannot run these cases individually.
        _ if words.contains(&"--list") => ExitCode::SUCCESS,
        [] => check(cases, ""),
        [part] if !part.starts_with('-') => check(cases, part),
        _ => {
            eprintln!("give part of a case's name, or no argument to run every case");
            ExitCode::from(2)
        }
    }
}

fn run_case(cases: &[Case], name: &str, size: &str) -> ExitCode {
    let known = cases.iter().find(|case| case.name == name);
    let (Some(case), Ok(size)) = (known, size.parse()) else {
        return ExitCode::from(2);
    };
    (case.run)(size);
    ExitCode::SUCCESS
}

fn check(cases: &[Case], part: &str) -> ExitCode {
    if !counting::is_possible() {
        println!("SKIPPED: instruction counts, which need valgrind");
        return ExitCode::SUCCESS;
    }
    let figures = Figures::recorded();
    if let Some(warning) = figures.warning() {
        println!("{warning}");
    }
    let mut chosen = cases.to_vec();
    chosen.retain(|case| case.name.contains(part));
    if !figures::is_comparable_build() && !chosen.iter().all(Case::is_growth_case) {
        println!("SKIPPED: the recorded counts, which need `integration-tests/run --only counts`");
        chosen.retain(Case::is_growth_case);
    }
    let checked = count_all(&chosen, |case, count| case.check(count, &figures));
    let failures: Vec<&CheckResult> = checked.iter().filter(|checked| checked.failed).collect();
    for checked in &checked {
        println!("{}", checked.text);
    }
    if !failures.is_empty() {
        println!("\nfailures:");
        for failure in &failures {
            println!("{}", failure.text);
        }
        println!("if the growth is intended: {}", figures::RECORDING);
    }
    let outcome = if failures.is_empty() { "ok" } else { "FAILED" };
    let passed = checked.len() - failures.len();
    println!(
        "\ntest result: {outcome}. {passed} passed; {} failed",
        failures.len()
    );
    ExitCode::from(u8::from(!failures.is_empty()))
}

/// Counts the cases, one per core at a time, and returns the results in the order of `cases`.
pub(crate) fn count_all<T: Send>(cases: &[Case], found: impl Fn(&Case, f64) -> T + Sync) -> Vec<T> {
    let next = AtomicUsize::new(0);
    let results = Mutex::new(Vec::new());
    let work = || {
        while let Some(case) = cases.get(next.fetch_add(1, Ordering::Relaxed)) {
            let result = found(case, case.count());
            let at = cases.iter().position(|known| known.name == case.name);
            results.lock().expect("no panic").push((at, result));
        }
    };
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..cores {
            scope.spawn(work);
        }
    });
    let mut results = results.into_inner().expect("no panic");
    results.sort_by_key(|(at, _)| *at);
    results.into_iter().map(|(_, result)| result).collect()
}
