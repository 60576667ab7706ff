//! `sluicectl`, the command line tool that manages a broker through its HTTP API.
//!
//! It reaches a broker only through the public HTTP API. Of the broker's crates it uses `settings`,
//! to validate policy files and to mask secrets, and the constants of `broker-core` that a
//! migration depends on.
//!
//! `invocation` selects the grammar. `native` defines that of `sluicectl` and `commands` implements
//! it, with one module per group of commands. `rabbitmqctl` and `rabbitmqadmin` emulate RabbitMQ's
//! tools.

mod aliases;
mod arguments;
mod command_context;
mod commands;
mod compatibility;
mod contexts;
mod escape;
mod failure;
mod input;
mod invocation;
mod local_node;
mod native;
mod object_kinds;
mod output;
mod private_file;
mod problems;
mod progress;
mod queue_counts;
mod rabbitmqadmin;
mod rabbitmqctl;
mod redact;
mod terminal;
mod untyped;
mod usage;

use std::process::ExitCode;

use crate::failure::Failure;
use crate::invocation::Invocation;

fn main() -> ExitCode {
    ExitCode::from(terminal::conclude(run()))
}

fn run() -> Result<(), Failure> {
    match invocation::parse_invocation(std::env::args_os()) {
        Invocation::Native(arguments) => {
            let mut arguments = native::parse(arguments);
            arguments.global.is_sluicectl = true;
            native::execute(arguments)
        }
        Invocation::Rabbitmqadmin(arguments) => rabbitmqadmin::run(arguments),
        Invocation::Rabbitmqctl(arguments) => rabbitmqctl::run(arguments),
        Invocation::RabbitmqPlugins(arguments) => rabbitmqctl::plugins::run(&arguments),
    }
}
