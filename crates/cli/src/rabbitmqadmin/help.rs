//! The help of `rabbitmqadmin`, which lists the commands of the table.

use crate::aliases::verb_index;
use crate::failure::{EX_USAGE, Failure};

use super::table;

const GLOBAL_FLAGS: &str = "\
Usage: rabbitmqadmin [FLAGS] GROUP COMMAND [OPTIONS]

Flags:
  -H, --host HOST  -P, --port PORT  -U, --base-uri URI  --path-prefix PATH
  -u, --username USER  -p, --password PASSWORD  -V, --vhost VHOST
  -c, --config FILE  -N, --node SECTION  --timeout SECONDS
  --use-tls  -k, --insecure  --tls-ca-cert-file FILE  --tls-cert-file FILE  --tls-key-file FILE
  -q, --quiet  --non-interactive  --table-style STYLE

The commands of sluicectl work too.
";

/// Returns the help that a line asks for, unless it is about a command of `sluicectl`.
pub(super) fn requested(words: &[String]) -> Option<String> {
    let is_flag = |word: &String| matches!(word.as_str(), "--help" | "-h");
    let named = verb_index(words).map_or(&[][..], |at| &words[at..]);
    let topic = match named.split_first() {
        Some((first, topic)) if first == "help" => topic,
        _ if words.len() == 1 || words.last().is_some_and(is_flag) => named,
        _ => return None,
    };
    let topic = topic.iter().take(2);
    let topic = topic.take_while(|word| !word.starts_with('-'));
    let prefix: String = topic.map(|word| format!("{word} ")).collect();
    let usages = table::all().map(|(command, name)| format!("{name} {}", command.usage));
    let mut usages: Vec<String> = usages.filter(|usage| usage.starts_with(&prefix)).collect();
    usages.sort();
    let lines = usages
        .iter()
        .map(|usage| format!("  {}\n", usage.trim_end()));
    let lines: String = lines.collect();
    (!lines.is_empty()).then(|| format!("{GLOBAL_FLAGS}\nCommands:\n{lines}"))
}

/// Returns the refusal for a line that begins with a group of the table, but has none of its commands.
pub(super) fn unknown_command(words: &[String]) -> Option<Failure> {
    let at = verb_index(words)?;
    let group = &words[at];
    table::all().find(|(_, name)| name.split(' ').next() == Some(group.as_str()))?;
    let what = match words.get(at + 1) {
        Some(command) => format!("the command '{group} {command}' is not supported"),
        None => format!("'{group}' needs a command"),
    };
    Some(Failure::new(EX_USAGE, what).next_step(format!("rabbitmqadmin help {group}")))
}
