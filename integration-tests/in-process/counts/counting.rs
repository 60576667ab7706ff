//! Runs this program below valgrind and reads what callgrind counted. Knows nothing of cases but
//! their names.

use std::process::Command;

/// Whose instructions are counted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Threads {
    /// Those that the calling thread spends in [`counted`].
    Caller,
    /// All of the process.
    All,
}

/// The part of a case that is counted. Callgrind finds it by its name, hence one function that is
/// never inlined, with a caller of any shape behind one pointer.
#[inline(never)]
pub(crate) fn counted(work: &mut dyn FnMut()) {
    work();
    std::hint::black_box(());
}

pub(crate) fn is_possible() -> bool {
    let version = Command::new("valgrind").arg("--version").output();
    version.is_ok_and(|output| output.status.success())
}

/// Plays a case in a process of its own.
pub(crate) fn instructions(case: &str, size: u64, threads: Threads) -> u64 {
    let program = std::env::current_exe().expect("this program has a path");
    let mut valgrind = Command::new("valgrind");
    valgrind.args(["--tool=callgrind", "--callgrind-out-file=/dev/null"]);
    if threads == Threads::Caller {
        valgrind.arg("--toggle-collect=*::counting::counted*");
    }
    valgrind
        .arg(program)
        .args(["--run-case", case, &size.to_string()]);
    let output = valgrind.output().expect("valgrind starts");
    let shown = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{case} ends badly:\n{shown}");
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
