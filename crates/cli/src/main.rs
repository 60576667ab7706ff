//! The program `sluicectl`: operates a broker over its HTTP API.
//!
//! It speaks HTTP as anybody could; must not know the broker's crates, but for `settings`, which
//! judges policy files where no broker is. One file holds one group of commands; `arguments` is the
//! grammar, `aliases` what people type from memory.

mod aliases;
mod arguments;
mod command_context;
mod commands;
mod contexts;
mod failure;
mod object_kinds;
mod output;
mod progress;
mod rabbitmqadmin;
mod rabbitmqctl;
mod terminal;

use std::process::ExitCode;

use crate::aliases::Invocation;
use crate::failure::Failure;

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            failure.print();
            ExitCode::from(failure.code)
        }
    }
}

fn run() -> Result<(), Failure> {
    match aliases::invocation(std::env::args_os()) {
        Invocation::Native(arguments) => commands::execute(commands::parse(arguments)),
        Invocation::Admin(arguments) => rabbitmqadmin::run(arguments),
        Invocation::Classic(arguments) => rabbitmqctl::run(arguments),
        Invocation::Plugins(arguments) => rabbitmqctl::plugins::run(&arguments),
    }
}
