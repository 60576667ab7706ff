//! The `sluicemq-simulator` program. The library has all of its code.

use std::process::ExitCode;

#[cfg(all(target_os = "linux", target_env = "gnu"))]
fn main() -> ExitCode {
    simulator::main()
}

#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
fn main() -> ExitCode {
    eprintln!("SKIPPED: the simulator needs Linux with the GNU C library");
    ExitCode::from(3)
}
