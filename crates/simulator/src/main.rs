//! Runs a range of seeds: `simulator FIRST COUNT [NODES] [STEPS]`. Every tenth seed is first played
//! with `run_churn` on three nodes. A failure prints its seed.

use std::process::ExitCode;

use simulator::{Faults, run, run_churn};

fn main() -> ExitCode {
    let mut arguments = std::env::args().skip(1).map(|word| word.parse::<u64>());
    let mut next = |default: u64| match arguments.next() {
        Some(Ok(number)) => Some(number),
        None => Some(default),
        Some(Err(_)) => None,
    };
    let (Some(first), Some(count), Some(nodes), Some(steps)) =
        (next(1), next(1000), next(3), next(150))
    else {
        eprintln!("usage: simulator [FIRST] [COUNT] [NODES] [STEPS]");
        return ExitCode::from(2);
    };
    if std::env::var_os("RUST_LOG").is_some() {
        tracing_subscriber::fmt()
            .with_env_filter(tracing_subscriber::EnvFilter::from_default_env())
            .with_writer(std::io::stderr)
            .init();
    }
    let steps = u32::try_from(steps).unwrap_or(u32::MAX);
    let errors = Faults {
        nodes,
        steps,
        ..Faults::default()
    };
    let (mut failed, mut confirmed, mut crashes, mut cuts) = (0, 0, 0, 0);
    for seed in first..first.saturating_add(count) {
        let restless = seed.is_multiple_of(10).then(|| run_churn(seed));
        match restless.transpose().and_then(|_| run(seed, errors)) {
            Ok(outcome) => {
                confirmed += outcome.confirmed;
                crashes += outcome.crashes;
                cuts += outcome.cuts;
            }
            Err(violation) => {
                failed += 1;
                println!("seed {seed}: {violation}");
            }
        }
    }
    println!(
        "{count} seeds: {failed} failed; {confirmed} confirmed proposals, {crashes} crashes, {cuts} cuts"
    );
    match failed {
        0 => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    }
}
