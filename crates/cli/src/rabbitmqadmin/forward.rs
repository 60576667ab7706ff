//! Runs a command as the command of `sluicectl` that does the same.

use crate::command_context::CommandContext;
use crate::failure::Result;
use crate::native;

use super::command_line::CommandLine;

/// The options that `sluicectl` spells differently, with the text that precedes their value there.
#[rustfmt::skip]
const SPELLINGS: [(&str, &str); 16] = [
    ("destination-type", "--to"),
    ("password", "--secret"),
    ("expiration", "--arg=x-max-age"),
    ("max-length-bytes", "--arg=x-max-length-bytes"),
    ("stream-max-segment-size-bytes", "--arg=x-stream-max-segment-size-bytes"),
    ("predeclared-source", "--key=src-predeclared"),
    ("predeclared-destination", "--key=dest-predeclared"),
    ("publish-properties", "--key=dest-publish-properties"),
    ("trust-user-id", "--key=trust-user-id"),
    ("consumer-tag", "--key=consumer-tag"),
    ("queue-type", "--key=queue-type"),
    ("bind-using-nowait", "--key=bind-nowait"),
    ("resource-cleanup-mode", "--key=resource-cleanup-mode"),
    ("channel-use-mode", "--key=channel-use-mode"),
    ("ttl", "--key=expires"),
    ("message-ttl", "--key=message-ttl"),
];

/// Runs the command `template` with the options of the line. A word such as `<name>` makes the value
/// of that option a positional argument.
pub(super) fn forward(context: &CommandContext, line: &CommandLine, template: &str) -> Result<()> {
    let mut words = vec!["sluicectl".to_owned()];
    let mut positional = Vec::new();
    for word in template.split(' ') {
        match word.strip_prefix('<') {
            Some(option) => positional.push(option.trim_end_matches('>')),
            None => words.push(word.to_owned()),
        }
    }
    for (option, value) in line.options() {
        let spelling = SPELLINGS.iter().find(|(theirs, _)| *theirs == option);
        // The value is attached, because it may begin with a hyphen.
        words.push(match (option, spelling) {
            _ if positional.contains(&option) => continue,
            ("idempotently", _) if line.is_on(option) => "--if-there".to_owned(),
            ("idempotently", _) => continue,
            (_, Some((_, ours))) => format!("{ours}={value}"),
            (_, None) => format!("--{option}={value}"),
        });
    }
    words.push("--".to_owned());
    words.extend(positional.iter().map(|option| line.text(option).to_owned()));
    let mut arguments = native::parse(words);
    arguments.global = context.global_options().clone();
    native::execute(arguments)
}
