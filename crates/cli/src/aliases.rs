//! Finds the verb (the command word) of a command line, and rewrites alternative spellings such as
//! `KIND VERB` to `VERB KIND`.

use clap::ValueEnum;

use crate::object_kinds::ObjectKind;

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
pub(crate) fn verb_first(mut words: Vec<String>) -> Vec<String> {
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
