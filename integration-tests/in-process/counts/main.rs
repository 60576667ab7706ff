//! Instruction counts of hot paths, compared with those recorded in `figures.yaml`. Callgrind
//! counts them, so the results do not depend on the machine's load.
//!
//! ```sh
//! integration-tests/run --only counts       # checks all cases
//! integration-tests/run --counts NAME       # checks cases whose name contains NAME
//! integration-tests/run --counts --record   # records an intended change
//! ```
//!
//! This program links the broker's crates and starts no broker process. For each case, it runs
//! itself under valgrind with `--run-case CASE SIZE`.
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
mod runner;

use std::process::ExitCode;

use case::Case;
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
    ]
    .concat()
}

fn main() -> ExitCode {
    if std::env::args().skip(1).eq(["--record"]) {
        return record();
    }
    runner::run(&cases())
}

fn record() -> ExitCode {
    if !figures::is_comparable_build() {
        eprintln!("this build has other settings; use {}", figures::RECORDING);
        return ExitCode::from(2);
    }
    let checked: Vec<Case> = cases()
        .into_iter()
        .filter(|case| !case.is_growth_case())
        .collect();
    let counts = runner::count_all(&checked, |case, count| (case.name.to_owned(), count));
    Figures::now(counts.into_iter().collect()).write();
    println!("written: {}", figures::PATH);
    ExitCode::SUCCESS
}
