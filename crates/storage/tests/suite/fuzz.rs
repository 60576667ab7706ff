//! Runs the fuzz harness of the data files, and the cases in which a field has a valid checksum but
//! an impossible value.

#[path = "../../../fuzz/harnesses/data_files/mod.rs"]
mod harness;

#[test]
fn mutated_data_files_never_panic() {
    test_kit::mutation::check(harness::run, &harness::seeds(), 3_000);
}

#[test]
fn no_field_overflows_at_its_largest_value() {
    let mut refused = 0;
    for seed in harness::seeds() {
        // The file begins behind the selector, and its fields are aligned.
        for at in (1..seed.len() - 7).step_by(4) {
            let mut input = seed.clone();
            input[at..at + 8].fill(0xFF);
            refused += usize::from(!harness::run(&input));
        }
    }
    assert!(refused > 0);
}
