//! Parses a `rabbitmqctl` command line. Options can appear anywhere, with or without an equals
//! sign.

use std::collections::BTreeMap;
use std::str::FromStr;

use crate::arguments::GlobalOptions;
use crate::failure::{EX_USAGE, Failure, Result};

/// Options that take no value.
const FLAGS: [&str; 31] = [
    "quiet",
    "silent",
    "no-table-headers",
    "longnames",
    "global",
    "if-empty",
    "if-unused",
    "online",
    "offline",
    "local",
    "all",
    "hard",
    "dry-run",
    "insecure",
    "table-headers",
    "verbose",
    "per-connection",
    "skip-if-exists",
    "errors-only",
    "only-down",
    "opt-in",
    "pre-hashed-password",
    "skip-if-unchanged",
    "used",
    "across-all-vhosts",
    "experimental",
    "force",
    "accept-loss",
    "idempotent",
    "wait",
    "no-wait",
];

/// Short options with their long names.
const SHORT: [(&str, &str); 9] = [
    ("-p", "vhost"),
    ("-q", "quiet"),
    ("-s", "silent"),
    ("-n", "node"),
    ("-t", "timeout"),
    ("-u", "user"),
    ("-H", "host"),
    ("-P", "port"),
    ("-l", "longnames"),
];

/// A parsed command line: the positional words, starting with the verb, and the options.
#[derive(Debug, Default)]
pub(super) struct CommandLine {
    words: Vec<String>,
    options: BTreeMap<String, String>,
}

impl CommandLine {
    /// Parses a command line whose first word is the program's name.
    pub(super) fn parse(line: &[String]) -> Result<Self> {
        let mut command_line = Self::default();
        let mut rest = line.iter().skip(1);
        let mut only_words = false;
        while let Some(word) = rest.next() {
            let is_option = word.starts_with('-') && word.len() > 1 && word.parse::<f64>().is_err();
            if only_words || !is_option {
                command_line.words.push(word.clone());
                continue;
            }
            if word == "--" {
                only_words = true;
                continue;
            }
            let (name, value) = parse_option(word)?;
            let value = match value {
                Some(value) => value,
                None if FLAGS.contains(&name.as_str()) => "true".into(),
                None => rest
                    .next()
                    .ok_or_else(|| Failure::new(EX_USAGE, format!("option {word} needs a value")))?
                    .clone(),
            };
            command_line.options.insert(name, value);
        }
        Ok(command_line)
    }

    pub(super) fn verb(&self) -> &str {
        self.words.first().map_or("", String::as_str)
    }

    /// Returns the positional arguments after the verb.
    pub(super) fn arguments(&self) -> &[String] {
        self.words.get(1..).unwrap_or_default()
    }

    /// Returns the same arguments as string slices, for pattern matching.
    pub(super) fn argument_strs(&self) -> Vec<&str> {
        self.arguments().iter().map(String::as_str).collect()
    }

    /// Returns exactly `N` arguments, or a usage error that lists `names`.
    pub(super) fn exact_arguments<const N: usize>(&self, names: [&str; N]) -> Result<[&str; N]> {
        <[&str; N]>::try_from(self.argument_strs()).map_err(|words| {
            let verb = self.verb();
            let wanted = names.map(|name| format!("<{name}>")).join(" ");
            let problem = if words.len() < N {
                "not enough args"
            } else {
                "too many args"
            };
            Failure::new(EX_USAGE, format!("Error (argument validation): {problem}."))
                .next_step(format!("{verb} {wanted}"))
        })
    }

    pub(super) fn option(&self, name: &str) -> Option<&str> {
        self.options.get(name).map(String::as_str)
    }

    pub(super) fn option_names(&self) -> impl Iterator<Item = &str> {
        self.options.keys().map(String::as_str)
    }

    /// Returns the value of a numeric option, if it is given.
    pub(super) fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>> {
        let Some(value) = self.option(name) else {
            return Ok(None);
        };
        value.parse::<T>().map(Some).map_err(|_| {
            Failure::new(
                EX_USAGE,
                format!("'{value}' is not a valid number for --{name}"),
            )
        })
    }

    pub(super) fn has(&self, flag: &str) -> bool {
        self.option(flag).is_some_and(|value| value != "false")
    }

    pub(super) fn vhost(&self) -> &str {
        self.option("vhost").unwrap_or("/")
    }

    /// Prints the line with which RabbitMQ's tools announce an action, unless the output is quiet
    /// or not a table.
    pub(super) fn banner(&self, text: &str) {
        let is_table = self
            .option("formatter")
            .is_none_or(|format| format == "table");
        if is_table && !self.has("quiet") && !self.has("silent") {
            crate::terminal::print_line(text);
        }
    }

    /// Converts the connection and login options to the native global options.
    pub(super) fn global_options(&self) -> Result<GlobalOptions> {
        let text = |name: &str| self.option(name).map(str::to_owned);
        // rabbitmq: a timeout of -1 means infinity
        let timeout = self.number::<f64>("timeout")?;
        let timeout = timeout.map(|seconds| {
            if seconds < 0.0 {
                f64::INFINITY
            } else {
                seconds
            }
        });
        Ok(GlobalOptions {
            context: text("context"),
            url: text("url"),
            host: text("host"),
            port: self.number("port")?,
            // For `list_user_limits`, `--user` selects whose limits are listed, not the login.
            user: text("user").filter(|_| self.verb() != "list_user_limits"),
            password: text("password"),
            access_token: text("access-token"),
            vhost: text("vhost"),
            ca: text("ca").map(Into::into),
            tls_cert_file: text("tls-cert-file").map(Into::into),
            tls_key_file: text("tls-key-file").map(Into::into),
            insecure: self.has("insecure"),
            timeout,
            quiet: self.has("quiet") || self.has("silent"),
            ..GlobalOptions::default()
        })
    }
}

fn parse_option(word: &str) -> Result<(String, Option<String>)> {
    if let Some(long) = word.strip_prefix("--") {
        return Ok(match long.split_once('=') {
            Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
            None => (long.to_owned(), None),
        });
    }
    let short = SHORT.iter().find(|(short, _)| *short == word);
    short
        .map(|(_, long)| ((*long).to_owned(), None))
        .ok_or_else(|| Failure::new(EX_USAGE, format!("unknown option {word}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> CommandLine {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        CommandLine::parse(&words).expect("a command line")
    }

    #[test]
    fn options_are_parsed_in_any_position() {
        let command_line = parse("rabbitmqctl -q list_queues -p v name --formatter=json messages");
        assert_eq!(command_line.verb(), "list_queues");
        assert_eq!(command_line.arguments(), ["name", "messages"]);
        assert_eq!(
            (command_line.vhost(), command_line.option("formatter")),
            ("v", Some("json"))
        );
        assert!(command_line.has("quiet"));
    }

    #[test]
    fn double_hyphen_ends_the_options() {
        let command_line = parse("rabbitmqctl set_policy p -- --odd {}");
        assert_eq!(command_line.arguments(), ["p", "--odd", "{}"]);
    }

    #[test]
    fn negative_numbers_are_not_options() {
        assert_eq!(parse("x await_online_nodes -1").arguments(), ["-1"]);
    }
}
