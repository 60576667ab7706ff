//! Selects the command line grammar and rewrites alternative spellings.
//!
//! The program also runs under the names of RabbitMQ's tools, and accepts their commands.
//! `parse_invocation` picks the grammar from the program name and the verb (the command word), and
//! normalizes `KIND VERB` to `VERB KIND`.

use std::ffi::OsString;
use std::path::Path;

use clap::ValueEnum;

use crate::object_kinds::ObjectKind;
use crate::rabbitmqadmin::version_1;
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

/// Options that take a value, which must be skipped when looking for the verb.
const OPTIONS_WITH_VALUE: [&str; 27] = [
    "--context",
    "--url",
    "-H",
    "--host",
    "-P",
    "--port",
    "-u",
    "--user",
    "--username",
    "--password",
    "--access-token",
    "-p",
    "--vhost",
    "--ca",
    "--timeout",
    "-t",
    "-o",
    "--output",
    "--columns",
    "-n",
    "--node",
    "--formatter",
    "-V",
    "--tls-ca-cert-file",
    "--tls-cert-file",
    "--tls-key-file",
    "--erlang-cookie",
];

/// Returns the index of the verb: the first word that is neither an option nor an option's value.
pub(crate) fn verb_index(words: &[String]) -> Option<usize> {
    let mut at = 1;
    while let Some(word) = words.get(at) {
        if !word.starts_with('-') {
            return Some(at);
        }
        at += if OPTIONS_WITH_VALUE.contains(&word.as_str()) {
            2
        } else {
            1
        };
    }
    None
}

/// Translates a `rabbitmqadmin` command line without its global flags to sluicectl's grammar.
pub(crate) fn admin_command(words: Vec<String>) -> Vec<String> {
    let is_user = declares_user(&words);
    let mut translated = version_1::translate(words);
    for word in translated
        .iter_mut()
        .take_while(|word| word.as_str() != "--")
    {
        let option = word.split('=').next().unwrap_or_default();
        let ours = match option {
            "--destination-type" => "--to",
            "-p" | "--password" if is_user => "--secret",
            _ => continue,
        };
        *word = word.replacen(option, ours, 1);
    }
    verb_first(translated)
}

/// Returns true if the command declares a user, in which case `--password` is the new user's.
pub(crate) fn declares_user(words: &[String]) -> bool {
    let command = verb_index(words).and_then(|at| words.get(at..at + 2));
    let has = |wanted: &str| command.is_some_and(|pair| pair.iter().any(|word| word == wanted));
    has("declare") && (has("user") || has("users"))
}

/// Translates the names that `rabbitmqadmin` has for the commands of shovels and federation.
fn link_command(kind: &str, verb: &str) -> Option<[&'static str; 2]> {
    Some(match (kind, verb.replace('-', "_").as_str()) {
        ("shovels", "list_all") => ["list", "shovels"],
        ("shovels", "declare_amqp091") => ["declare", "shovel"],
        ("federation", "list_all_links") => ["list", "federation-links"],
        ("federation", "list_all_upstreams") => ["list", "federation-upstreams"],
        (
            "federation",
            "declare_upstream" | "declare_upstream_for_queues" | "declare_upstream_for_exchanges",
        ) => ["declare", "federation-upstream"],
        ("federation", "delete_upstream") => ["delete", "federation-upstream"],
        _ => return None,
    })
}

/// Moves the verb before the object kind, so `queues list` becomes `list queues`. Drops a kind that
/// the verb implies, as in `purge queue --name x`.
fn verb_first(mut words: Vec<String>) -> Vec<String> {
    let Some(at) = verb_index(&words) else {
        return words;
    };
    let Some(second) = words.get(at + 1).cloned() else {
        return words;
    };
    let first = words.get(at).cloned().unwrap_or_default();
    if matches!(first.as_str(), "purge" | "publish" | "get")
        && matches!(second.as_str(), "queue" | "message" | "messages")
        && words.get(at + 2).is_some_and(|next| next.starts_with("--"))
    {
        words.remove(at + 1);
        return words;
    }
    if let Some(ours) = link_command(&first, &second) {
        [words[at], words[at + 1]] = ours.map(str::to_owned);
        return words;
    }
    let kind = ObjectKind::from_str(&first, false);
    let verb = match second.as_str() {
        "list" | "ls" => "list",
        "show" => "show",
        "declare" | "create" | "add" | "set" => "declare",
        "delete" | "remove" | "rm" | "clear" => "delete",
        "purge" if kind == Ok(ObjectKind::Queues) => {
            words.remove(at);
            return words;
        }
        "bind" | "unbind" if kind == Ok(ObjectKind::Exchanges) => {
            words.remove(at);
            return words;
        }
        _ => return words,
    };
    if kind.is_ok() {
        verb.clone_into(&mut words[at]);
        words[at + 1] = first;
    }
    words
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
    fn nouns_and_verbs_may_change_places() {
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
    fn verbs_from_memory_are_known_with_hyphens_and_underscores() {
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
