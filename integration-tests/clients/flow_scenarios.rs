//! Runs a Rust client's flow-control scenario with and without confirms, on separate connections
//! and on a shared one. It is independent of the client library.

use std::fmt::Debug;

use integration_tests::connection::TIMEOUT;

/// Calls `scenario(queue, confirm, shared)` for all four combinations.
pub(crate) fn run_all<Scenario, Error: Debug>(
    name: impl Fn() -> String,
    scenario: impl Fn(String, bool, bool) -> Scenario,
) where
    Scenario: Future<Output = Result<(), Error>>,
{
    let runtime = tokio::runtime::Runtime::new().expect("A runtime needs threads only.");
    runtime.block_on(async {
        for confirm in [true, false] {
            for shared in [true, false] {
                let scenario = scenario(name(), confirm, shared);
                tokio::time::timeout(2 * TIMEOUT, scenario)
                    .await
                    .expect("The scenario must end in time.")
                    .expect("Every AMQP call must succeed.");
            }
        }
    });
}
