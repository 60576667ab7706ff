//! Locates the workspace's binaries that were built with the tests.

use std::path::{Path, PathBuf};

/// The program of this name, in the profile of the running test.
#[track_caller]
pub fn built(name: &str) -> PathBuf {
    let test = std::env::current_exe().expect("The test binary has a path.");
    let profile = test.parent().and_then(Path::parent);
    let program = profile.expect("Tests are in PROFILE/deps.").join(name);
    let hint = "run `cargo build --workspace` first";
    assert!(program.exists(), "{} is missing: {hint}", program.display());
    program
}
