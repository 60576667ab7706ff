//! What a client in Rust lives through at a queue that holds publishers: with and without confirms,
//! on own connections and on a shared one. Must not know any client library.

use std::fmt::Debug;

use integration_tests::connection::TIMEOUT;

/// Runs the scenario of a queue, of confirms or none, and of one connection or two, in all its forms.
pub(crate) fn run_all<Scenario, Fault: Debug>(
    name: impl Fn() -> String,
    scenario: impl Fn(String, bool, bool) -> Scenario,
) where
    Scenario: Future<Output = Result<(), Fault>>,
{
    let runtime = tokio::runtime::Runtime::new().expect("A runtime needs threads only.");
    runtime.block_on(async {
        for confirm in [true, false] {
            for shared in [true, false] {
                let scenario = scenario(name(), confirm, shared);
                tokio::time::timeout(2 * TIMEOUT, scenario)
                    .await
                    .expect("The scenario must end in time.")
                    .expect("The broker must do as asked.");
            }
        }
    });
}
