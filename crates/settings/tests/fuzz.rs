//! Runs the fuzz harness of `rabbitmq.conf`. It changes the working directory, so this binary has no
//! other test.

#[path = "../../fuzz/harnesses/rabbitmq_conf.rs"]
mod harness;
#[path = "../../fuzz/mutation.rs"]
mod mutation;

#[test]
fn mutated_rabbitmq_conf_files_never_panic() {
    mutation::check(harness::run, &harness::seeds(), 200);
}
