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

use crate::aliases::verb_at;
use crate::command_context::Shell;
use crate::failure::{Failure, Result, UNAVAILABLE, USAGE};

use command_line::Asked;

/// The function that implements a verb.
type Verb = fn(&Shell, &Asked) -> Result<()>;
/// Verbs with their handlers.
type Verbs = &'static [(&'static str, Verb)];

const GROUPS: [Verbs; 8] = [
    lists::VERBS,
    replicas::VERBS,
    users::VERBS,
    vhosts::VERBS,
    policies::VERBS,
    objects::VERBS,
    checks::VERBS,
    node::VERBS,
];

/// The RabbitMQ version whose tools are emulated.
const VERSION: &str = "4.3.6";

/// Verbs that have a different meaning in the native grammar.
const OURS: [&str; 2] = ["status", "wait"];

fn find(verb: &str) -> Option<Verb> {
    let wanted = verb.replace('-', "_");
    let mut all = GROUPS.iter().copied().flatten();
    all.find(|(name, _)| *name == wanted).map(|(_, run)| *run)
}

/// Returns whether a word is a verb of RabbitMQ's tools and not a native one.
pub(crate) fn knows(verb: &str) -> bool {
    !OURS.contains(&verb) && find(verb).is_some()
}

/// Runs a command. The first word is the program's name.
pub(crate) fn run(words: Vec<String>) -> Result<()> {
    let mut flags = words.iter().take_while(|word| word.as_str() != "--");
    if flags.any(|word| matches!(word.as_str(), "--help" | "-h")) {
        let verb = verb_at(&words).and_then(|at| words.get(at));
        return help::show(verb.map(String::as_str));
    }
    let asked = Asked::parse(&words)?;
    match asked.verb() {
        "help" | "" => help::show(asked.arguments().first().map(String::as_str)),
        "version" => {
            crate::terminal::print(&format!("{VERSION}\n"));
            Ok(())
        }
        verb => match find(verb) {
            None => Err(unknown_command(verb)),
            Some(run) => {
                options::check(&asked)?;
                let shell = Shell::new(asked.shared()?)?;
                options::check_node(&shell, &asked)?;
                run(&shell, &asked).map_err(in_their_codes)
            }
        },
    }
}

fn unknown_command(verb: &str) -> Failure {
    Failure::new(USAGE, format!("Command '{verb}' not found."))
        .next("sluicectl help; sluicectl list --help")
}

// rabbitmq: its tools exit with the same code for an invalid request as for an unavailable broker
fn in_their_codes(mut failure: Failure) -> Failure {
    if failure.is_refusal {
        failure.code = UNAVAILABLE;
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
        assert!(knows("list_queues") && knows("list-queues") && knows("ping"));
        assert!(!knows("status") && !knows("list") && !knows("declare"));
    }
}
