//! `sluicectl`, the command line tool that manages a broker through its HTTP API.
//!
//! It uses only the public HTTP API and must not depend on the broker's crates. The exception is
//! `settings`, which validates policy files without a broker and provides the rules for secrets.
//!
//! `aliases` selects the grammar. `arguments` defines the native one and `commands` implements it,
//! with one module per group of commands. `rabbitmqctl` and `rabbitmqadmin` emulate RabbitMQ's
//! tools.

mod aliases;
mod arguments;
mod command_context;
mod commands;
mod contexts;
mod failure;
mod local_node;
mod object_kinds;
mod output;
mod problems;
mod progress;
mod queue_counts;
mod rabbitmqadmin;
mod rabbitmqctl;
mod redact;
mod terminal;
mod usage;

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
    match aliases::parse_invocation(std::env::args_os()) {
        Invocation::Native(arguments) => commands::execute(commands::parse(arguments)),
        Invocation::Rabbitmqadmin(arguments) => rabbitmqadmin::run(arguments),
        Invocation::Rabbitmqctl(arguments) => rabbitmqctl::run(arguments),
        Invocation::RabbitmqPlugins(arguments) => rabbitmqctl::plugins::run(&arguments),
    }
}
