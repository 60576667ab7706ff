//! The rule that only `migrate` and the wait at the start consult the flags and revisions of releases up
//! to 0.6.0, and know their exports.

use std::fs;
use std::path::{Path, PathBuf};

use crate::lexer;

/// The modules that may use every name, each with its children. Paths are below `crates/`.
const MIGRATE_MODULES: &[&str] = &[
    "broker-core/src/definitions/migrate",
    "broker-core/src/metadata/migrate",
    "broker/src/migrate",
];

const FEATURES: &str = "broker-core/src/metadata/features.rs";

/// The names, each with the other files that define, store or pass it on.
const OLD_NAMES: &[(&str, &[&str])] = &[
    ("CompatibleDeclarations", &[FEATURES]),
    ("MessageAccounting", &[FEATURES]),
    ("DeliveryControls", &[FEATURES]),
    ("SafeDefaults", &[FEATURES]),
    (
        "UpgradeRules",
        &[
            "broker-core/src/metadata/change.rs",
            "broker-core/src/metadata/apply.rs",
            "broker-core/src/metadata/needed_feature.rs",
            "broker/src/metadata/proposal.rs",
        ],
    ),
    (
        "upgraded_rules",
        &[
            "broker-core/src/metadata.rs",
            "broker-core/src/metadata/snapshot.rs",
        ],
    ),
    (
        "due_migrations",
        &[
            FEATURES,
            "broker/src/log/rule_table.rs",
            "broker/src/replication/membership/rule_upgrade.rs",
        ],
    ),
    ("judge_logged", &[]),
    ("has_changed_default", &["broker-core/src/metadata.rs"]),
];

/// Returns each old name in a file that must not have it. Files of tests may have all.
fn violations(file: &Path, source: &str) -> Vec<String> {
    let module = file.with_extension("");
    let is_test = module
        .iter()
        .any(|part| part.to_string_lossy().ends_with("tests"));
    if is_test || MIGRATE_MODULES.iter().any(|own| module.starts_with(own)) {
        return Vec::new();
    }
    let mut found = Vec::new();
    for token in lexer::tokens(source) {
        if let Some((name, allowed)) = OLD_NAMES.iter().find(|(name, _)| *name == token.text)
            && !allowed.iter().any(|own| file == Path::new(own))
        {
            let (file, line) = (file.display(), token.line);
            found.push(format!("{file}:{line}: `{name}` belongs in `migrate`"));
        }
    }
    found
}

fn add_sources(directory: &Path, files: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(directory).expect("the directory can be listed") {
        let path = entry.expect("the directory can be listed").path();
        if path.is_dir() {
            add_sources(&path, files);
        } else if path.extension().is_some_and(|own| own == "rs") {
            files.push(path);
        }
    }
}

#[test]
fn only_migrate_and_the_wait_at_the_start_consult_an_old_flag() {
    let (crates, mut files) = (crate::repository().join("crates"), Vec::new());
    for entry in fs::read_dir(&crates).expect("`crates` can be listed") {
        let sources = entry.expect("`crates` can be listed").path().join("src");
        if sources.is_dir() {
            add_sources(&sources, &mut files);
        }
    }
    assert!(files.contains(&crates.join(FEATURES)));
    let mut found = Vec::new();
    for file in &files {
        let source = fs::read_to_string(file).expect("a source file is text");
        let file = file.strip_prefix(&crates).expect("it was found there");
        found.extend(violations(file, &source));
    }
    crate::assert_none(&found);
}

#[test]
fn an_old_flag_is_found_outside_of_migrate_tests_and_comments() {
    let code = "// DeliveryControls\nfn f() { has(Feature::DeliveryControls); }";
    assert_eq!(
        violations(Path::new("broker/src/engine.rs"), code),
        ["broker/src/engine.rs:2: `DeliveryControls` belongs in `migrate`"]
    );
    for file in [
        FEATURES,
        "broker/src/migrate.rs",
        "broker/src/migrate/revision.rs",
        "broker/src/broker/cluster_tests.rs",
    ] {
        assert_eq!(violations(Path::new(file), code), [""; 0]);
    }
}
