//! Selects the command line grammar.
//!
//! The program also runs under the names of RabbitMQ's tools, and accepts their commands.
//! `parse_invocation` picks the grammar from the program name and the verb (the command word).

use std::ffi::OsString;
use std::path::Path;

use crate::aliases::{verb_first, verb_index};
use crate::rabbitmqctl;

/// A command line and the grammar that parses it. The first word is the program's name.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Invocation {
    /// The grammar of `sluicectl`.
    Native(Vec<String>),
    /// The grammar of `rabbitmqctl` and `rabbitmq-diagnostics`.
    Rabbitmqctl(Vec<String>),
    /// The grammar of `rabbitmqadmin`.
    Rabbitmqadmin(Vec<String>),
    /// The grammar of `rabbitmq-plugins`.
    RabbitmqPlugins(Vec<String>),
}

/// The tool that the program was invoked as.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Tool {
    Sluicectl,
    /// `rabbitmqctl`, `rabbitmq-diagnostics`, `rabbitmq-queues`, `rabbitmq-upgrade`.
    Rabbitmqctl,
    Rabbitmqadmin,
    RabbitmqPlugins,
}

impl Tool {
    fn of(program: &str) -> Self {
        let name = Path::new(program)
            .file_stem()
            .and_then(|name| name.to_str());
        match name {
            Some(
                "rabbitmqctl" | "rabbitmq-diagnostics" | "rabbitmq-queues" | "rabbitmq-upgrade",
            ) => Self::Rabbitmqctl,
            Some("rabbitmqadmin") => Self::Rabbitmqadmin,
            Some("rabbitmq-plugins") => Self::RabbitmqPlugins,
            _ => Self::Sluicectl,
        }
    }
}

pub(crate) fn parse_invocation(arguments: impl Iterator<Item = OsString>) -> Invocation {
    let mut words: Vec<String> = arguments
        .map(|word| word.to_string_lossy().into_owned())
        .collect();
    let tool = words.first().map_or(Tool::Sluicectl, |name| Tool::of(name));
    if let Some(name) = words.first_mut() {
        "sluicectl".clone_into(name);
    }
    match tool {
        Tool::Rabbitmqctl => return Invocation::Rabbitmqctl(words),
        Tool::RabbitmqPlugins => return Invocation::RabbitmqPlugins(words),
        Tool::Rabbitmqadmin => return Invocation::Rabbitmqadmin(words),
        Tool::Sluicectl if is_rabbitmqctl_command(&words) => return Invocation::Rabbitmqctl(words),
        Tool::Sluicectl => {}
    }
    Invocation::Native(verb_first(words))
}

/// Returns whether the verb exists in `rabbitmqctl` but not in `sluicectl`.
fn is_rabbitmqctl_command(words: &[String]) -> bool {
    // `help VERB` belongs to whichever grammar has the verb.
    let verb = verb_index(words).and_then(|at| match words.get(at)?.as_str() {
        "help" => words.get(at + 1),
        _ => words.get(at),
    });
    verb.is_some_and(|verb| rabbitmqctl::is_rabbitmqctl_verb(verb))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn invoked(line: &str) -> Invocation {
        parse_invocation(line.split(' ').map(OsString::from))
    }

    fn native(line: &str) -> Invocation {
        Invocation::Native(line.split(' ').map(str::to_owned).collect())
    }

    fn rabbitmqctl_line(line: &str) -> Invocation {
        Invocation::Rabbitmqctl(line.split(' ').map(str::to_owned).collect())
    }

    #[test]
    fn object_kind_may_precede_the_verb() {
        assert_eq!(
            invoked("sluicectl queues list"),
            native("sluicectl list queues")
        );
        assert_eq!(
            invoked("sluicectl -p v users add bob"),
            native("sluicectl -p v declare users bob")
        );
        assert_eq!(
            invoked("sluicectl queue why q"),
            native("sluicectl queue why q")
        );
    }

    #[test]
    fn rabbitmqctl_verbs_accept_hyphens_and_underscores() {
        for verb in ["list_queues", "list-queues"] {
            let line = format!("sluicectl -q {verb} name messages");
            assert_eq!(invoked(&line), rabbitmqctl_line(&line));
        }
        assert_eq!(
            invoked("/usr/bin/rabbitmqctl status"),
            rabbitmqctl_line("sluicectl status")
        );
        assert_eq!(invoked("sluicectl status"), native("sluicectl status"));
    }
}
