//! The cost of refusing a policy file grows no faster than the file.
//!
//! A program of its own because it links `settings`, which the dev profile does not optimise. The
//! linker would use that crate's copies of generic functions and raise the figures of `counts`.
#![allow(clippy::print_stdout, clippy::print_stderr)]

#[allow(dead_code, reason = "only growth cases are used here")]
mod case;
#[allow(dead_code, reason = "only the calling thread is counted here")]
mod counting;
#[allow(dead_code, reason = "no figures are recorded here")]
mod figures;
mod runner;

use std::process::ExitCode;

use crate::case::Case;
use crate::counting::counted;

fn main() -> ExitCode {
    runner::run(&cases())
}

fn cases() -> Vec<Case> {
    vec![
        Case::doubled(
            "growth: YAML, a list aliased once per item",
            1_000,
            |items| {
                let (list, aliases) = ("x,".repeat(items as usize), "*a,".repeat(items as usize));
                refuse(
                    &format!("a: &a [{list}]\nb: [{aliases}]\n"),
                    "aliases expand",
                );
            },
        ),
        Case::doubled("growth: YAML, nested brackets", 4_000, |levels| {
            refuse(
                &format!("vhosts: {}", "[".repeat(levels as usize)),
                "nested deeper",
            );
        }),
        Case::doubled("growth: YAML, policies with a mistyped key", 100, |count| {
            let policy = "      - {name: p, patern: x, definition: {max-length: 1}}\n";
            let policies = policy.repeat(count as usize);
            refuse(
                &format!("vhosts:\n  /:\n    policies:\n{policies}"),
                "unknown key",
            );
        }),
    ]
}

fn refuse(text: &str, expected: &str) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("policies.yaml");
    std::fs::write(&path, text).expect("the directory is writable");
    counted(&mut || {
        let error = settings::load_policies(&path).expect_err("the file is invalid");
        assert!(error.to_string().contains(expected), "{error}");
    });
}
