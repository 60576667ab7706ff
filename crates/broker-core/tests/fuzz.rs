//! Runs the fuzz harness of definitions.

#[path = "../../fuzz/harnesses/definitions.rs"]
mod harness;
#[path = "../../fuzz/mutation.rs"]
mod mutation;

#[test]
fn mutated_definitions_never_panic() {
    mutation::check(harness::run, &harness::seeds(), 3_000);
}
