//! What the hot functions cost, in instructions: counted by callgrind, so that a busy machine
//! changes nothing, and held against the figures recorded in `figures.yaml`.
//!
//! ```sh
//! cargo test --workspace --test counts                  # judges
//! cargo test --workspace --test counts -- NAME          # the cases whose name has this in it
//! cargo test --workspace --test counts -- --record      # writes new figures, when growth is meant
//! ```
//!
//! The one suite here that is linked with the broker's crates. A case runs in a process of its own
//! below valgrind (`--play CASE SIZE`), which is this same program. Knows no broker process.
#![allow(clippy::print_stdout, clippy::print_stderr)]

mod case;
mod codec;
mod counting;
mod engine;
mod figures;
mod growth;
mod journal;
mod policies;
mod queue;
mod routing;
mod yaml;

use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use case::{Case, Judged};
use figures::Figures;

fn cases() -> Vec<Case> {
    [
        codec::cases(),
        queue::cases(),
        routing::cases(),
        journal::cases(),
        engine::cases(),
        growth::cases(),
        policies::cases(),
        yaml::cases(),
    ]
    .concat()
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match words[..] {
        ["--play", name, size] => play(name, size),
        // What test runners ask: there is nothing here that they could run one by one.
        _ if words.contains(&"--list") => ExitCode::SUCCESS,
        ["--record"] => record(),
        [] => judge(""),
        [part] if !part.starts_with('-') => judge(part),
        _ => {
            eprintln!("counts [--record | PART OF A NAME]");
            ExitCode::from(2)
        }
    }
}

fn play(name: &str, size: &str) -> ExitCode {
    let known = cases().into_iter().find(|case| case.name == name);
    let (Some(case), Ok(size)) = (known, size.parse()) else {
        return ExitCode::from(2);
    };
    (case.play)(size);
    ExitCode::SUCCESS
}

fn judge(part: &str) -> ExitCode {
    if !counting::is_possible() {
        println!("SKIPPED: instruction counts, which need valgrind");
        return ExitCode::SUCCESS;
    }
    let figures = Figures::recorded();
    if let Some(warning) = figures.warning() {
        println!("{warning}");
    }
    let mut chosen = cases();
    chosen.retain(|case| case.name.contains(part));
    let judged = count_all(&chosen, |case, count| case.judge(count, &figures));
    let failures: Vec<&Judged> = judged.iter().filter(|judged| judged.failed).collect();
    for judged in &judged {
        println!("{}", judged.text);
    }
    if !failures.is_empty() {
        println!("\nfailures:");
        for failure in &failures {
            println!("{}", failure.text);
        }
        println!("if the growth is meant: {}", figures::RECORDING);
    }
    let outcome = if failures.is_empty() { "ok" } else { "FAILED" };
    let passed = judged.len() - failures.len();
    println!(
        "\ntest result: {outcome}. {passed} passed; {} failed",
        failures.len()
    );
    ExitCode::from(u8::from(!failures.is_empty()))
}

fn record() -> ExitCode {
    let judged: Vec<Case> = cases().into_iter().filter(|case| !case.grows()).collect();
    let counts = count_all(&judged, |case, count| (case.name.to_owned(), count));
    Figures::now(counts.into_iter().collect()).write();
    println!("written: {}", figures::PATH);
    ExitCode::SUCCESS
}

/// Counts the cases, as many at a time as there are cores, and answers in their order.
fn count_all<T: Send>(cases: &[Case], found: impl Fn(&Case, f64) -> T + Sync) -> Vec<T> {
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
