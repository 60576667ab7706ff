//! Where the build script takes the commit from, and when Cargo runs it again.

#[allow(dead_code, reason = "only the build script prints the instructions")]
#[path = "../../build/commit.rs"]
mod commit;

use std::fs;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use crate::support::temp_dir;

/// Runs git without the user's configuration, and without the variables that a hook inherits.
fn git(dir: &Path, arguments: &str) -> String {
    let mut command = Command::new("git");
    command.env_clear().current_dir(dir);
    command.env("PATH", std::env::var_os("PATH").unwrap_or_default());
    command.args(["-c", "user.name=test", "-c", "user.email=test@localhost"]);
    let output = command.args(arguments.split(' ')).output();
    let output = output.expect("git can be run");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Returns a checkout with one commit, or `None` if git is not installed.
fn checkout() -> Option<TempDir> {
    if Command::new("git").arg("--version").output().is_err() {
        println!("SKIPPED: the commit of a checkout: git is not installed");
        return None;
    }
    let root = temp_dir();
    git(root.path(), "init");
    git(root.path(), "commit --allow-empty -m first");
    Some(root)
}

fn values(root: &Path, given: &str, prefix: &str) -> Vec<String> {
    let all = commit::instructions(root, "1.2.3", given);
    let values = all.iter().filter_map(|line| line.strip_prefix(prefix));
    values.map(str::to_owned).collect()
}

fn version(root: &Path, given: &str) -> String {
    values(root, given, "rustc-env=BUILD_VERSION=").concat()
}

/// Returns the contents of a file, or of all files below a directory. The path must exist.
fn contents(path: &Path) -> Vec<u8> {
    let Ok(entries) = fs::read_dir(path) else {
        return fs::read(path).expect("a watched file exists");
    };
    let mut paths = Vec::from_iter(entries.map(|entry| entry.expect("an entry").path()));
    paths.sort();
    paths.iter().flat_map(|path| contents(path)).collect()
}

/// Asserts that the version names `HEAD`, and that a further commit changes a watched file.
#[track_caller]
fn assert_follows_head(root: &Path) {
    let head = git(root, "rev-parse HEAD");
    assert_eq!(version(root, ""), format!("1.2.3 ({})", &head[..8]));
    let watched = values(root, "", "rerun-if-changed=");
    let read = || Vec::from_iter(watched.iter().map(|path| contents(Path::new(path))));
    let before = read();
    git(root, "commit --allow-empty -m next");
    assert_ne!(read(), before, "{watched:?}");
}

#[test]
fn the_commit_follows_head_in_every_kind_of_checkout() {
    let Some(root) = checkout() else { return };
    git(root.path(), "worktree add -b topic/one worktree");
    for dir in [root.path().to_owned(), root.path().join("worktree")] {
        assert_follows_head(&dir);
        git(&dir, "pack-refs --all");
        assert_follows_head(&dir);
        git(&dir, "checkout --detach");
        assert_follows_head(&dir);
    }
}

#[test]
fn sources_inside_another_checkout_have_no_commit_and_watch_no_file() {
    let Some(root) = checkout() else { return };
    let sources = root.path().join("vendor");
    fs::create_dir(&sources).expect("a directory");
    assert_eq!(
        commit::instructions(&sources, "1.2.3", ""),
        [
            "rerun-if-env-changed=SLUICEMQ_COMMIT",
            "rustc-env=BUILD_COMMIT=",
            "rustc-env=BUILD_VERSION=1.2.3",
        ]
    );
}

#[test]
fn the_variable_overrides_git_and_an_invalid_one_fails_the_build() {
    let Some(root) = checkout() else { return };
    assert_eq!(version(root.path(), "abc-dirty"), "1.2.3 (abc-dirty)");
    assert!(values(root.path(), "abc", "rerun-if-changed=").is_empty());
    for invalid in ["two words", "two\nlines", "a".repeat(65).as_str()] {
        assert_eq!(values(root.path(), invalid, "error=").len(), 1, "{invalid}");
    }
}
