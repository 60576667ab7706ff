//! The build script of `sluicemq` and `sluicectl`. It sets two variables for `env!`:
//!
//! - `BUILD_COMMIT` is the commit, or empty if it is unknown.
//! - `BUILD_VERSION` is the version, followed by a known commit in parentheses.
//!
//! Libraries receive the commit as a value, so that a new commit does not rebuild them.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Names the commit for a build without a checkout, and overrides git. Empty counts as not set.
const VARIABLE: &str = "SLUICEMQ_COMMIT";
const VARIABLE_BYTES_MAX: usize = 64;
/// The number of digits that are kept of a commit from git.
const DIGITS: usize = 8;

/// Prints the instructions for Cargo.
pub(crate) fn print_instructions() {
    let package = env::var_os("CARGO_MANIFEST_DIR").expect("Cargo sets it for a build script");
    let version = env::var("CARGO_PKG_VERSION").expect("Cargo sets it for a build script");
    let given = env::var_os(VARIABLE).unwrap_or_default();
    let root = Path::new(&package).join("../..");
    for instruction in instructions(&root, &version, given.to_string_lossy().trim()) {
        println!("cargo::{instruction}");
    }
}

/// Returns the instructions for the workspace at `root`. `given` is the value of [`VARIABLE`].
pub(crate) fn instructions(root: &Path, version: &str, given: &str) -> Vec<String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._+-".contains(&byte);
    if given.len() > VARIABLE_BYTES_MAX || !given.bytes().all(is_allowed) {
        return vec![format!(
            "error={VARIABLE} is {given:?}; set it to at most {VARIABLE_BYTES_MAX} letters, digits \
             and characters of `._+-`"
        )];
    }
    let mut instructions = vec![format!("rerun-if-env-changed={VARIABLE}")];
    let mut commit = given.to_owned();
    if given.is_empty() {
        commit = git(root, &["rev-parse", "--verify", "HEAD"]).unwrap_or_default();
        commit.truncate(DIGITS);
        let files = files_of_head(root).into_iter();
        instructions.extend(files.map(|file| format!("rerun-if-changed={}", file.display())));
    }
    let version = if commit.is_empty() {
        version.to_owned()
    } else {
        format!("{version} ({commit})")
    };
    instructions.push(format!("rustc-env=BUILD_COMMIT={commit}"));
    instructions.push(format!("rustc-env=BUILD_VERSION={version}"));
    instructions
}

/// Returns the files and directories of which one changes when `HEAD` moves. All of them exist,
/// because Cargo runs a script at every build if it watches a missing file.
fn files_of_head(root: &Path) -> Vec<PathBuf> {
    let path_of = |option: &[&str]| {
        let path = git(root, &[&["rev-parse"][..], option].concat())?;
        Some(root.join(path))
    };
    let mut files = Vec::from_iter(path_of(&["--git-path", "HEAD"]));
    let branch = git(root, &["symbolic-ref", "--quiet", "HEAD"]);
    if let Some(loose) = branch.and_then(|branch| path_of(&["--git-path", &branch])) {
        // A packed branch has no file. Its next commit creates one below this directory.
        let nearest = loose.ancestors().find(|path| path.exists());
        files.extend(nearest.map(Path::to_path_buf));
    }
    // A repository in the reftable format has neither `HEAD` nor its branches in those files.
    for directory in ["--git-dir", "--git-common-dir"] {
        files.extend(path_of(&[directory]).map(|path| path.join("reftable")));
    }
    files.retain(|file| file.exists());
    files
}

/// Returns the output of git, or `None` if it is missing or fails. Naming the repository keeps git
/// from finding that of another project around the sources.
fn git(root: &Path, arguments: &[&str]) -> Option<String> {
    let mut command = Command::new("git");
    command.current_dir(root).arg("--git-dir=.git");
    let output = command.args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}
