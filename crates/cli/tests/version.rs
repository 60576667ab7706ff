//! The built program. Cargo builds a program for `cargo test` only if its package has a test like this
//! one, and the tests of `integration-tests` need it.

use std::process::Command;

#[test]
fn the_version_is_printed_without_a_broker() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_sluicectl"));
    let output = command.env_clear().arg("--version").output();
    let output = output.expect("it runs");
    assert_eq!(output.status.code(), Some(0));
    let expected = format!("sluicectl {}\n", env!("BUILD_VERSION"));
    assert_eq!(String::from_utf8_lossy(&output.stdout), expected);
}
