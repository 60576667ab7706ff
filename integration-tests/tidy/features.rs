//! The rule that testing one crate builds no external dependency a second time.

use std::collections::BTreeSet;
use std::process::Command;

use serde_json::Value;

const TEST_DEPENDENCIES: &str = "sluicemq-test-dependencies";

fn cargo(arguments: &[&str]) -> String {
    let mut command = Command::new(env!("CARGO"));
    command.current_dir(crate::repository());
    let output = command.args(arguments).arg("--frozen").output();
    let output = output.expect("cargo can be run");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "cargo {arguments:?}: {errors}");
    String::from_utf8(output.stdout).expect("cargo prints text")
}

/// Returns the external packages that a selection builds, each with its features.
fn external_packages(selection: &str) -> BTreeSet<String> {
    let tree = cargo(&["tree", selection, "--prefix=none", "--format={p} [{f}]"]);
    let lines = tree.lines().map(|line| line.trim_end_matches(" (*)"));
    let external = lines.filter(|line| !line.is_empty() && !line.starts_with("sluice"));
    external.map(str::to_owned).collect()
}

#[test]
fn test_dependencies_enables_every_feature_that_the_workspace_does() {
    let listed = external_packages(&format!("--package={TEST_DEPENDENCIES}"));
    let all = external_packages("--workspace");
    let missing = all.difference(&listed);
    let missing = missing.map(|package| format!("crates/test-dependencies lacks {package}"));
    crate::assert_none(&Vec::from_iter(missing));
}

#[test]
fn every_member_depends_on_test_dependencies() {
    let metadata = cargo(&["metadata", "--no-deps", "--format-version=1"]);
    let metadata: Value = serde_json::from_str(&metadata).expect("cargo prints JSON");
    let mut violations = Vec::new();
    for package in metadata["packages"].as_array().expect("a list") {
        let dependencies = package["dependencies"].as_array().expect("a list");
        let mut names = dependencies.iter().chain([package]).map(|one| &one["name"]);
        if !names.any(|name| name == TEST_DEPENDENCIES) {
            let name = &package["name"];
            violations.push(format!("{name} lacks the dev-dependency test-dependencies"));
        }
    }
    crate::assert_none(&violations);
}
