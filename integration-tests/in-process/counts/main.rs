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
//! below valgrind (`--run CASE SIZE`), which is this same program. Knows no broker process.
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
    let judged: Vec<Case> = cases().into_iter().filter(|case| !case.grows()).collect();
    let counts = runner::count_all(&judged, |case, count| (case.name.to_owned(), count));
    Figures::now(counts.into_iter().collect()).write();
    println!("written: {}", figures::PATH);
    ExitCode::SUCCESS
}
