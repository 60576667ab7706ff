//! Runs this program under valgrind and reads callgrind's instruction count.

use std::process::Command;

/// Whose instructions are counted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Threads {
    /// Those that the calling thread spends in [`counted`].
    Caller,
    /// Those that any thread spends in the functions whose names match this pattern.
    Within(&'static str),
    /// All of the process.
    All,
}

/// Marks the counted part of a case. Callgrind finds this function by name, so it is neither
/// inlined nor generic.
#[inline(never)]
pub(crate) fn counted(work: &mut dyn FnMut()) {
    work();
    std::hint::black_box(());
}

pub(crate) fn is_possible() -> bool {
    let version = Command::new("valgrind").arg("--version").output();
    version.is_ok_and(|output| output.status.success())
}

/// Runs a case in a child process and returns its instruction count.
pub(crate) fn instructions(case: &str, size: u64, threads: Threads) -> u64 {
    let program = std::env::current_exe().expect("this program has a path");
    let mut valgrind = Command::new("valgrind");
    valgrind.args(["--tool=callgrind", "--callgrind-out-file=/dev/null"]);
    let functions = match threads {
        Threads::Caller => Some("*::counting::counted*"),
        Threads::Within(pattern) => Some(pattern),
        Threads::All => None,
    };
    valgrind.args(functions.map(|pattern| format!("--toggle-collect={pattern}")));
    valgrind
        .arg(program)
        .args(["--run-case", case, &size.to_string()]);
    let output = valgrind.output().expect("valgrind starts");
    let shown = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{case} failed:\n{shown}");
    collected(&shown).unwrap_or_else(|| panic!("no count of {case}:\n{shown}"))
}

/// The line is `==PID== Collected : COUNT`.
fn collected(shown: &str) -> Option<u64> {
    let line = shown.lines().find(|line| line.contains("Collected :"))?;
    line.rsplit(' ')
        .next()?
        .parse()
        .ok()
        .filter(|count| *count > 0)
}
