//! Generates the JSON Schemas in `config/schemas` and the tables of the policy reference, and tests that
//! the committed ones are current. With `SLUICEMQ_TEST_REGENERATE=1`, the tests write them instead.

mod reference;
mod schemas;

use std::path::{Path, PathBuf};

fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../..")
        .join(path)
}

fn expect_current(path: &str, text: &str) {
    if std::env::var_os("SLUICEMQ_TEST_REGENERATE").is_some() {
        std::fs::write(in_repository(path), text).expect("the file is writable");
    }
    assert!(
        std::fs::read_to_string(in_repository(path)).is_ok_and(|committed| committed == text),
        "{path} is stale; run `SLUICEMQ_TEST_REGENERATE=1 cargo test -p sluicemq-settings generated`"
    );
}

#[test]
fn the_schemas_are_current() {
    for (name, schema) in [
        ("policies", schemas::of_policies()),
        ("broker", schemas::of_broker()),
    ] {
        let text = serde_json::to_string_pretty(&schema).expect("JSON");
        expect_current(
            &format!("config/schemas/{name}.schema.json"),
            &(text + "\n"),
        );
    }
}

#[test]
fn the_policy_reference_is_current() {
    const PAGE: &str = "docs/reference/policies.md";
    let page = std::fs::read_to_string(in_repository(PAGE)).expect("the page exists");
    expect_current(PAGE, &reference::with_tables(&page));
}
