//! A seed determines its run.
#![cfg(all(target_os = "linux", target_env = "gnu"))]

use std::collections::BTreeSet;
use std::process::Command;

const SEEDS: usize = 6;

/// Runs the first seeds, and returns their trace hashes. Whether they pass does not matter here.
fn hashes(options: &[&str]) -> Vec<String> {
    let output = Command::new(env!("CARGO_BIN_EXE_sluicemq-simulator"))
        .args(["1", &SEEDS.to_string(), "--verbose"])
        .args(options)
        .output()
        .expect("the simulator starts");
    let text = String::from_utf8_lossy(&output.stdout);
    let summaries = text.lines().filter(|line| line.starts_with("seed "));
    let words = summaries.flat_map(|line| line.split(' '));
    words
        .filter(|word| word.starts_with("hash="))
        .map(str::to_owned)
        .collect()
}

#[test]
fn a_seed_has_the_same_trace_in_every_run_with_or_without_logs() {
    let first = hashes(&[]);
    assert_eq!(BTreeSet::from_iter(&first).len(), SEEDS, "{first:?}");
    assert_eq!(hashes(&["--log", "debug"]), first);
}
