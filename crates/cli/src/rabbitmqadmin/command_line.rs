//! Parses a command of the table. An option is `--name VALUE` in version 2 of `rabbitmqadmin`, and
//! `name=VALUE` in version 1.

use std::collections::BTreeMap;

use crate::aliases::verb_index;
use crate::arguments::GlobalOptions;
use crate::failure::{EX_USAGE, Failure, Result};

use super::split_flag;
use super::table::{self, Command};
use super::version_1::split_pair;

/// The options of every command that are not among the global settings, and version 1's `vhost=`.
const COMMON: &str = "[--url URL] [--context NAME] [--access-token TOKEN] [--vhost VHOST]";

/// How a usage shows the optional positional argument. It is also the key of its value.
pub(super) const FILE: &str = "[FILE]";

/// An option, as a usage describes it.
#[derive(Clone, Copy)]
struct Parameter {
    /// The flags, separated by `|`. The first one gives the option its name.
    flags: &'static str,
    /// What the usage calls the value; `None` for a switch.
    value: Option<&'static str>,
    is_required: bool,
}

impl Parameter {
    fn name(self) -> &'static str {
        let first = self.flags.split('|').next().unwrap_or_default();
        first.trim_start_matches('-')
    }
}

/// Reads a usage such as `--name|-n NAME [--type TYPE] [--idempotently]`.
fn parameters(usage: &'static str) -> Vec<Parameter> {
    let mut found = Vec::new();
    let mut words = usage.split_whitespace().peekable();
    while let Some(word) = words.next() {
        let value = words.next_if(|next| !next.starts_with(['-', '[']));
        if word != FILE {
            found.push(Parameter {
                flags: word.trim_matches(['[', ']']),
                value: value.map(|value| value.trim_end_matches(']')),
                is_required: !word.starts_with('['),
            });
        }
    }
    found
}

fn parameter(command: &Command, flag: &str) -> Option<Parameter> {
    let mut all = [command.usage, COMMON].into_iter().flat_map(parameters);
    all.find(|known| known.flags.split('|').any(|known| known == flag))
}

/// Returns whether `flag`, which follows the words `before`, is an option of their command or the
/// value of one, although a global flag may have the same name.
pub(super) fn is_of_command(flag: &str, before: &[String]) -> bool {
    let Some((command, _)) = table::find(before) else {
        return false;
    };
    let previous = before.last().and_then(|word| parameter(command, word));
    // A command of version 1 has no flags.
    let mut neighbours = before.iter().zip(before.iter().skip(1));
    let is_version_1 =
        neighbours.any(|(first, second)| !first.starts_with('-') && split_pair(second).is_some());
    previous.is_some_and(|option| option.value.is_some())
        || (!is_version_1 && flag != "--vhost" && parameter(command, flag).is_some())
}

/// A command with its options.
#[derive(Clone)]
pub(super) struct CommandLine {
    pub(super) command: &'static Command,
    /// Which of the command's names was used.
    pub(super) name: &'static str,
    /// The values by the name of their option. A switch that is on has the value `true`.
    options: BTreeMap<&'static str, String>,
    /// Whether an option had the form `name=VALUE`.
    pub(super) is_version_1: bool,
    pub(super) is_quiet: bool,
    pub(super) is_non_interactive: bool,
}

impl CommandLine {
    /// Parses a line without global flags, in which [`table::find`] has found `command` by `name`.
    pub(super) fn parse(
        command: &'static Command,
        name: &'static str,
        words: &[String],
    ) -> Result<Self> {
        let mut line = Self {
            command,
            name,
            options: BTreeMap::new(),
            is_version_1: false,
            is_quiet: false,
            is_non_interactive: false,
        };
        let at = verb_index(words).unwrap_or(1);
        let before = words.iter().take(at).skip(1);
        let mut rest = before.chain(words.iter().skip(at + name.split(' ').count()));
        while let Some(word) = rest.next() {
            let (flag, attached) = if word.starts_with('-') && word != "-" {
                let (flag, attached) = split_flag(word);
                (flag.to_owned(), attached)
            } else if command.usage.contains(FILE) && !line.has(FILE) {
                line.options.insert(FILE, word.clone());
                continue;
            } else if let Some((key, value)) = split_pair(word) {
                line.is_version_1 = true;
                (format!("--{}", key.replace('_', "-")), Some(value))
            } else {
                // The word is not shown, because it may be a part of a password.
                return Err(line.refusal("has an argument that belongs to no option"));
            };
            let Some(option) = parameter(command, &flag) else {
                return Err(line.refusal(&format!("does not support {flag}")));
            };
            let value = match (attached, option.value) {
                (None | Some("true"), None) => "true",
                (Some("false"), None) => "false",
                (Some(_), None) => return Err(line.refusal(&format!("takes no value for {flag}"))),
                (Some(value), Some(_)) => value,
                (None, Some(_)) => match rest.next() {
                    Some(value) => value.as_str(),
                    None => return Err(line.refusal(&format!("needs a value for {flag}"))),
                },
            };
            let is_list = option.value.is_some_and(|shown| shown.ends_with(",..."));
            let value = match line.get(option.name()) {
                None => value.to_owned(),
                Some(earlier) if is_list => format!("{earlier},{value}"),
                Some(_) => return Err(line.refusal(&format!("takes {flag} only once"))),
            };
            line.options.insert(option.name(), value);
        }
        let mut required = parameters(command.usage).into_iter();
        match required.find(|option| option.is_required && !line.has(option.name())) {
            Some(missing) => Err(line.refusal(&format!("needs --{}", missing.name()))),
            None => Ok(line),
        }
    }

    /// Returns a usage error. `problem` continues a sentence whose subject is the command.
    pub(super) fn refusal(&self, problem: &str) -> Failure {
        let usage = format!("rabbitmqadmin {} {}", self.name, self.command.usage);
        Failure::new(EX_USAGE, format!("{} {problem}", self.name)).next_step(usage.trim_end())
    }

    /// Removes the options that every command has, and returns them.
    pub(super) fn take_global_options(&mut self) -> GlobalOptions {
        GlobalOptions {
            url: self.options.remove("url"),
            context: self.options.remove("context"),
            access_token: self.options.remove("access-token"),
            vhost: self.options.remove("vhost"),
            ..GlobalOptions::default()
        }
    }

    pub(super) fn get(&self, option: &str) -> Option<&str> {
        self.options.get(option).map(String::as_str)
    }

    /// Returns the value of a required option, or of one whose default is empty.
    pub(super) fn text(&self, option: &str) -> &str {
        self.get(option).unwrap_or_default()
    }

    pub(super) fn has(&self, option: &str) -> bool {
        self.options.contains_key(option)
    }

    pub(super) fn is_on(&self, switch: &str) -> bool {
        self.get(switch) == Some("true")
    }

    pub(super) fn number<T: std::str::FromStr>(&self, option: &str) -> Result<Option<T>> {
        let invalid = |_| self.refusal(&format!("needs a whole number for --{option}"));
        let number = self.get(option).map(|text| text.parse().map_err(invalid));
        number.transpose()
    }

    /// Returns each option that was given, with its value.
    pub(super) fn options(&self) -> impl Iterator<Item = (&str, &str)> {
        let all = self.options.iter();
        all.map(|(name, value)| (*name, value.as_str()))
    }

    /// Returns a copy in which an option has this value.
    pub(super) fn with(&self, option: &'static str, value: &str) -> Self {
        let mut line = self.clone();
        line.options.insert(option, value.to_owned());
        line
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<CommandLine> {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let (command, name) = table::find(&words).expect("a command");
        CommandLine::parse(command, name, &words)
    }

    #[test]
    fn both_versions_give_the_same_options() {
        for line in [
            "x --url u user_limits declare --user bob --name=a=b --value -1",
            "x declare user_limit value=-1 username=bob name=a=b --url=u",
        ] {
            let parsed = parse(line).expect("a valid line");
            let options: Vec<_> = parsed.options().collect();
            let expected = [
                ("name", "a=b"),
                ("url", "u"),
                ("username", "bob"),
                ("value", "-1"),
            ];
            assert_eq!(options, expected);
        }
    }

    #[test]
    fn a_refusal_names_the_option() {
        for (line, problem) in [
            ("x queues purge --name q --all", "does not support --all"),
            ("x queues purge", "needs --name"),
            ("x queues purge --name", "needs a value for --name"),
            ("x queues purge --name a --name b", "takes --name only once"),
            (
                "x vhosts declare name=v tracing=on",
                "no value for --tracing",
            ),
        ] {
            let failure = parse(line).err().expect("a refusal");
            assert!(failure.summary().ends_with(problem), "{failure}");
        }
    }
}
