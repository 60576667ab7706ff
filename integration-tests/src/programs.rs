//! Locates the workspace's binaries that were built with the tests.

use std::path::PathBuf;

/// The program of this name, in the profile of the running test.
#[track_caller]
pub fn built(name: &str) -> PathBuf {
    let test = std::env::current_exe().expect("The test binary has a path.");
    // Tests are somewhere below the profile's directory. How deep is up to Cargo.
    let mut candidates = test.ancestors().map(|dir| dir.join(name));
    let Some(program) = candidates.find(|program| program.is_file()) else {
        let hint = "run `cargo build --workspace` first";
        panic!("no directory above {} has {name}: {hint}", test.display());
    };
    program
}
