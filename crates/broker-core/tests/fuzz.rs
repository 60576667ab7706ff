//! Runs the fuzz harness of definitions.

#[path = "../../fuzz/harnesses/definitions.rs"]
mod harness;

#[test]
fn mutated_definitions_never_panic() {
    test_kit::mutation::check(harness::run, &harness::seeds(), 3_000);
}
