//! Emulates `rabbitmqctl`, `rabbitmq-diagnostics` and `rabbitmq-queues` over the HTTP API, with the
//! same messages, columns and exit codes, so that existing scripts keep working.
//!
//! A *verb* is a command name such as `list_queues`. [`table`] has a row for each, and [`run`]
//! dispatches to its handler.
// rabbitmq: cli tools 4.3

mod alarm_limits;
mod checks;
mod cluster_status;
mod command_line;
mod eval;
pub(crate) mod help;
pub(crate) mod import;
mod limits;
mod links;
mod listeners;
mod lists;
mod node;
mod objects;
mod options;
pub(crate) mod plugins;
mod policies;
mod replicas;
mod rows;
mod status;
mod stop;
mod table;
mod target;
mod users;
mod vhosts;
mod wait;

use crate::aliases::verb_index;
use crate::compatibility::RABBITMQ_VERSION;
use crate::failure::{EX_UNAVAILABLE, EX_USAGE, Failure, Result};

use command_line::CommandLine;

/// Verbs that have a different meaning in the native grammar.
const NATIVE_VERBS: [&str; 2] = ["status", "wait"];

/// Returns whether a word is a verb of RabbitMQ's tools and not a native one.
pub(crate) fn is_rabbitmqctl_verb(verb: &str) -> bool {
    !NATIVE_VERBS.contains(&verb)
        && table::find(verb).is_some_and(|command| command.handler.is_some())
}

/// Runs a command. The first word is the program's name.
pub(crate) fn run(words: Vec<String>) -> Result<()> {
    let mut flags = words.iter().take_while(|word| word.as_str() != "--");
    if flags.any(|word| matches!(word.as_str(), "--help" | "-h")) {
        let verb = verb_index(&words).and_then(|at| words.get(at));
        return help::show(verb.map(String::as_str));
    }
    let command_line = CommandLine::parse(&words)?;
    match command_line.verb() {
        "help" | "" => help::show(command_line.arguments().first().map(String::as_str)),
        "version" => {
            crate::terminal::print(&format!("{RABBITMQ_VERSION}\n"));
            Ok(())
        }
        verb => {
            let command = table::find(verb).ok_or_else(|| unknown_command(verb))?;
            let handler = command.handler.ok_or_else(|| unknown_command(verb))?;
            options::check(&command_line, command.options, command.usage)?;
            let context = target::context(&command_line, command.scope)?;
            options::check_node(&context, &command_line, command.scope)?;
            handler(&context, &command_line).map_err(with_rabbitmq_exit_code)
        }
    }
}

fn unknown_command(verb: &str) -> Failure {
    Failure::new(EX_USAGE, format!("Command '{verb}' not found."))
        .next_step("sluicectl help; sluicectl list --help")
}

// rabbitmq: its tools exit with the same code for an invalid request as for an unavailable broker
fn with_rabbitmq_exit_code(mut failure: Failure) -> Failure {
    if failure.is_refusal {
        failure.code = EX_UNAVAILABLE;
    }
    failure
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn native_verbs_are_not_rabbitmqctl_verbs() {
        assert!(
            is_rabbitmqctl_verb("list_queues")
                && is_rabbitmqctl_verb("list-queues")
                && is_rabbitmqctl_verb("ping")
        );
        assert!(
            !is_rabbitmqctl_verb("status")
                && !is_rabbitmqctl_verb("list")
                && !is_rabbitmqctl_verb("declare")
        );
    }
}
