//! Emulates `rabbitmqctl`, `rabbitmq-diagnostics` and `rabbitmq-queues` over the HTTP API, with the
//! same messages, columns and exit codes, so that existing scripts keep working.
//!
//! A *verb* is a command name such as `list_queues`. Modules list their verbs and handlers in a
//! `VERBS` table, and [`run`] dispatches to them.
// rabbitmq: cli tools 4.3

mod alarm_limits;
mod checks;
mod cluster_status;
mod command_line;
mod eval;
pub(crate) mod help;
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
mod users;
mod vhosts;
mod wait;

use crate::aliases::verb_index;
use crate::command_context::CommandContext;
use crate::failure::{EX_UNAVAILABLE, EX_USAGE, Failure, Result};

use command_line::CommandLine;

/// The function that implements a verb.
type Handler = fn(&CommandContext, &CommandLine) -> Result<()>;
/// Verbs with their handlers.
type HandlerTable = &'static [(&'static str, Handler)];

const GROUPS: [HandlerTable; 9] = [
    lists::VERBS,
    replicas::VERBS,
    users::VERBS,
    vhosts::VERBS,
    policies::VERBS,
    links::VERBS,
    objects::VERBS,
    checks::VERBS,
    node::VERBS,
];

/// The RabbitMQ version whose tools are emulated.
const VERSION: &str = "4.3.6";

/// Verbs that have a different meaning in the native grammar.
const NATIVE_VERBS: [&str; 2] = ["status", "wait"];

fn find(verb: &str) -> Option<Handler> {
    let wanted = verb.replace('-', "_");
    let mut all = GROUPS.iter().copied().flatten();
    all.find(|(name, _)| *name == wanted).map(|(_, run)| *run)
}

/// Returns whether a word is a verb of RabbitMQ's tools and not a native one.
pub(crate) fn is_rabbitmqctl_verb(verb: &str) -> bool {
    !NATIVE_VERBS.contains(&verb) && find(verb).is_some()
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
            crate::terminal::print(&format!("{VERSION}\n"));
            Ok(())
        }
        verb => match find(verb) {
            None => Err(unknown_command(verb)),
            Some(run) => {
                options::check(&command_line)?;
                let context = CommandContext::new(command_line.global_options()?)?;
                options::check_node(&context, &command_line)?;
                run(&context, &command_line).map_err(with_rabbitmq_exit_code)
            }
        },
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
    fn a_verb_is_known_once() {
        let mut verbs: Vec<&str> = GROUPS
            .iter()
            .copied()
            .flatten()
            .map(|(verb, _)| *verb)
            .collect();
        let all = verbs.len();
        verbs.sort_unstable();
        verbs.dedup();
        assert_eq!(verbs.len(), all);
    }

    #[test]
    fn our_own_verbs_stay_ours() {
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
