//! Runs the fuzz harness of `rabbitmq.conf`. It changes the working directory, so this binary has no
//! other test.

#[path = "../../fuzz/harnesses/rabbitmq_conf.rs"]
mod harness;

#[test]
fn mutated_rabbitmq_conf_files_never_panic() {
    test_kit::mutation::check(harness::run, &harness::seeds(), 200);
}
