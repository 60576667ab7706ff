//! Makes sure that each check has a test in which it fails.
//!
//! The tests print each violation that they provoke, and one test runs all others and reads that.

use std::process::Command;

use clap::ValueEnum;

use crate::history::{Check, Unmet};

fn line_of(check: Check) -> String {
    format!("<{check} has failed>")
}

/// Notes that a test has made this check fail, and returns the check.
pub(crate) fn witness(check: Check) -> Check {
    println!("{}", line_of(check));
    check
}

/// Returns the check that a result has failed, and notes it.
pub(crate) fn broken<T>(result: Result<T, Unmet>) -> Option<Check> {
    result.err().map(|(check, _)| witness(check))
}

/// Runs some tests of this program in another process, and returns their output.
pub(crate) fn run_tests(arguments: &[&str]) -> String {
    let mut command = Command::new("/proc/self/exe");
    let output = command.arg("--nocapture").args(arguments).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{text}");
    text
}

#[test]
fn each_check_fails_in_some_test() {
    let output = run_tests(&["--skip", "each_check_fails_in_some_test"]);
    let checks = Check::value_variants().iter().copied();
    let untested = checks.filter(|check| !output.contains(&line_of(*check)));
    assert_eq!(
        Vec::from_iter(untested),
        [],
        "add a test in which each of these fails"
    );
}
