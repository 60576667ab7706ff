//! Translates the commands of `rabbitmqadmin` version 1 that version 2 lacks, such as
//! `get queue=orders`, to the grammar of `sluicectl`.

use crate::aliases::verb_index;

/// The options whose value often has the form `key=value`.
const OPTIONS_WITH_FREE_TEXT: [&str; 13] = [
    "-p",
    "--password",
    "--password-hash",
    "--name",
    "--payload",
    "--pattern",
    "--routing-key",
    "-a",
    "--arg",
    "-k",
    "--key",
    "--header",
    "--property",
];

/// Translates a command line without global flags. Words of other forms are left as they are.
pub(crate) fn translate(mut words: Vec<String>) -> Vec<String> {
    let Some(at) = verb_index(&words) else {
        return words;
    };
    let verb = words[at].clone();
    let kind = words.get(at + 1).cloned().unwrap_or_default();
    match (verb.as_str(), kind.as_str()) {
        ("export" | "import", _) => words.insert(at, "definitions".to_owned()),
        ("show", "overview") => {
            words.remove(at);
            words[at] = "status".to_owned();
        }
        ("list", _) if !kind.starts_with('-') => name_columns(&mut words, at + 2),
        _ => {}
    }
    translate_pairs(words)
}

/// Turns the words from `first` up to the next option or pair into `--columns`.
fn name_columns(words: &mut [String], first: usize) {
    for word in words.iter_mut().skip(first) {
        if word.starts_with('-') || word.contains('=') {
            break;
        }
        word.insert_str(0, "--columns=");
    }
}

fn translate_pairs(words: Vec<String>) -> Vec<String> {
    let mut translated: Vec<String> = Vec::new();
    for word in words {
        let previous = translated.last().map_or("", String::as_str);
        let is_value = OPTIONS_WITH_FREE_TEXT.contains(&previous);
        match split_pair(&word).filter(|_| !is_value) {
            Some((key, value)) => translated.extend(option(key, value)),
            None => translated.push(word),
        }
    }
    translated
}

/// Splits a word of the form `key=value`.
pub(super) fn split_pair(word: &str) -> Option<(&str, &str)> {
    word.split_once('=').filter(|(key, _)| {
        let is_letter = |c: char| c.is_ascii_lowercase() || matches!(c, '_' | '-');
        key.starts_with(|c: char| c.is_ascii_lowercase()) && key.chars().all(is_letter)
    })
}

/// Returns the option for a pair, or `None` if the pair asks for what happens without one. The value
/// is attached, because it may begin with a hyphen.
fn option(key: &str, value: &str) -> Option<String> {
    Some(match (key, value) {
        ("internal", "false") | ("encoding", "auto") | ("payload_encoding", "string") => {
            return None;
        }
        ("internal", "true") => "--internal".to_owned(),
        ("payload_encoding", "base64") => "--base64".to_owned(),
        ("requeue", "true" | "false") => format!("--ack=ack_requeue_{value}"),
        ("ackmode", _) => format!("--ack={value}"),
        ("queue_type", _) => format!("--type={value}"),
        _ => format!("--{}={value}", key.replace('_', "-")),
    })
}
