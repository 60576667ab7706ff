//! Emulates `rabbitmqadmin`, in versions 1 and 2.
//!
//! Its global flags, environment variables and configuration file become sluicectl's own global
//! options. A flag overrides the environment, which overrides the file. [`table`] has a row for each
//! command. A line that fits no row is read with the grammar of `sluicectl`.

mod address;
mod checks;
mod command_line;
mod config_file;
mod forward;
mod help;
mod lists;
mod objects;
mod policies;
mod settings;
mod table;
mod version_1;

use std::path::PathBuf;

use clap::error::ErrorKind;
use clap::{Parser, ValueEnum};

use crate::aliases::{verb_first, verb_index};
use crate::arguments::GlobalOptions;
use crate::command_context::CommandContext;
use crate::failure::{Failure, Result};
use crate::native;
use crate::output::TableStyle;

use self::command_line::CommandLine;
use self::settings::{Setting, Settings};

/// Runs a command; the first word is the program's name.
pub(crate) fn run(words: Vec<String>) -> Result<()> {
    let (flags, rest) = take_flags(words)?;
    if let Some(text) = help::requested(&rest) {
        crate::terminal::print(&text);
        return Ok(());
    }
    let parsed = table::find(&rest).map(|(command, name)| CommandLine::parse(command, name, &rest));
    let refusal = match parsed {
        Some(Ok(line)) => return run_command(flags, line),
        Some(Err(refusal)) => Some(refusal),
        None => None,
    };
    let unknown = help::unknown_command(&rest);
    let words = admin_command(rest);
    let mut arguments = match native::Arguments::try_parse_from(&words) {
        Ok(arguments) => arguments,
        Err(error) => {
            let unknown = unknown.filter(|_| error.kind() == ErrorKind::InvalidSubcommand);
            match refusal.or(unknown) {
                Some(refusal) => return Err(refusal),
                None => native::parse(words),
            }
        }
    };
    let settings = merge(flags, &arguments.global)?;
    apply(&settings, &mut arguments.global)?;
    native::execute(arguments)
}

fn run_command(flags: Settings, mut line: CommandLine) -> Result<()> {
    let mut global = line.take_global_options();
    let settings = merge(flags, &global)?;
    apply(&settings, &mut global)?;
    line.is_quiet = settings.has(Setting::Quiet);
    line.is_non_interactive = settings.has(Setting::NonInteractive);
    (line.command.handler)(&CommandContext::new(global)?, &line)
}

/// Separates the global flags from the rest of the command line.
fn take_flags(words: Vec<String>) -> Result<(Settings, Vec<String>)> {
    let mut flags = Settings::default();
    let mut words = words.into_iter();
    let mut rest: Vec<String> = words.next().into_iter().collect();
    while let Some(word) = words.next() {
        if word == "--" {
            rest.push(word);
            break;
        }
        let (flag, attached) = split_flag(&word);
        let setting = Setting::of_flag(flag).filter(|_| !belongs_to_command(flag, &rest));
        let Some(setting) = setting else {
            rest.push(word);
            continue;
        };
        let value = match attached {
            Some(value) => value.to_owned(),
            None if setting.is_switch() => "true".to_owned(),
            None => words
                .next()
                .ok_or_else(|| Failure::usage(format!("option {flag} needs a value")))?,
        };
        flags.set(setting, value, flag)?;
    }
    rest.extend(words);
    Ok((flags, rest))
}

/// Splits `--port=1`, `-P=1` and `-P1` into the flag and its value.
fn split_flag(word: &str) -> (&str, Option<&str>) {
    if word.starts_with("--") {
        return match word.split_once('=') {
            Some((flag, value)) => (flag, Some(value)),
            None => (word, None),
        };
    }
    match word.split_at_checked(2) {
        Some((flag, value)) if !value.is_empty() => (flag, Some(value.trim_prefix('='))),
        _ => (word, None),
    }
}

/// Returns true if the command that `before` names has a flag of its own with this name.
fn belongs_to_command(flag: &str, before: &[String]) -> bool {
    match flag {
        _ if command_line::is_of_command(flag, before) => true,
        "-c" | "-k" => verb_index(before).is_some(),
        "-p" | "--password" => declares_user(before),
        _ => false,
    }
}

/// Translates a `rabbitmqadmin` command line without its global flags to sluicectl's grammar.
fn admin_command(words: Vec<String>) -> Vec<String> {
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
fn declares_user(words: &[String]) -> bool {
    let command = verb_index(words).and_then(|at| words.get(at..at + 2));
    let has = |wanted: &str| command.is_some_and(|pair| pair.iter().any(|word| word == wanted));
    has("declare") && (has("user") || has("users"))
}

/// Combines the flags with the environment and the configuration file.
fn merge(flags: Settings, global: &GlobalOptions) -> Result<Settings> {
    if global.url.is_some() && address::is_given(&flags) {
        return Err(Failure::usage(
            "--url cannot be combined with --host, --port, --base-uri, --path-prefix or --use-tls",
        ));
    }
    if flags.has(Setting::BaseUri) && (flags.has(Setting::Host) || flags.has(Setting::Port)) {
        return Err(Failure::usage(
            "--base-uri cannot be combined with --host or --port",
        ));
    }
    // The default settings may belong to another broker, which must not get their password.
    let uses_defaults = global.url.is_none() && global.context.is_none();
    let mut settings = address::expand(flags)?;
    if uses_defaults {
        settings.fall_back_to(address::expand(Settings::from_environment()?)?);
    }
    if uses_defaults || settings.has(Setting::ConfigFile) || settings.has(Setting::Section) {
        let file = config_file::read(
            settings.get(Setting::ConfigFile),
            settings.get(Setting::Section),
        )?;
        settings.fall_back_to(address::expand(file)?);
    }
    Ok(settings)
}

/// Fills the global options that the command line has left open.
fn apply(settings: &Settings, global: &mut GlobalOptions) -> Result<()> {
    let text = |setting| settings.get(setting).map(str::to_owned);
    let path = |setting| settings.get(setting).map(expand_home);
    if global.url.is_none() && address::is_given(settings) {
        global.url = Some(address::url(settings)?);
    }
    global.user = global.user.take().or(text(Setting::User));
    global.password = global.password.take().or(text(Setting::Password));
    global.vhost = global.vhost.take().or(text(Setting::Vhost));
    global.ca = path(Setting::CaFile);
    global.tls_cert_file = path(Setting::CertificateFile);
    global.tls_key_file = path(Setting::KeyFile);
    global.insecure |= settings.has(Setting::Insecure);
    global.quiet |= settings.has(Setting::Quiet) || settings.has(Setting::NonInteractive);
    if let Some(seconds) = settings.get(Setting::Timeout) {
        let invalid = |_| Failure::usage(format!("timeout '{seconds}' is not a number of seconds"));
        global.timeout = Some(seconds.parse().map_err(invalid)?);
    }
    if let Some(style) = settings.get(Setting::TableStyle) {
        global.table_style = Some(TableStyle::from_str(style, true).map_err(|_| {
            Failure::usage(format!("unknown table style '{style}'"))
                .next_step("use modern, borderless, ascii, dots, psql, markdown or sharp")
        })?);
    }
    Ok(())
}

/// Replaces a leading `~/`, which no shell expands in a file or after `--flag=`.
fn expand_home(path: &str) -> PathBuf {
    match (path.strip_prefix("~/"), std::env::var_os("HOME")) {
        (Some(rest), Some(home)) => PathBuf::from(home).join(rest),
        _ => path.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(line: &str) -> (Settings, String) {
        let words = line.split(' ').map(str::to_owned).collect();
        let (flags, rest) = take_flags(words).expect("valid flags");
        (flags, admin_command(rest).join(" "))
    }

    #[test]
    fn global_flags_are_taken_in_every_form() {
        let (flags, rest) = split("x -ubob -p a=b --port=1 -k purge queue --name q -V v1");
        assert_eq!(rest, "x purge --name q");
        for (setting, value) in [
            (Setting::User, "bob"),
            (Setting::Password, "a=b"),
            (Setting::Port, "1"),
            (Setting::Insecure, "true"),
            (Setting::Vhost, "v1"),
        ] {
            assert_eq!(flags.get(setting), Some(value));
        }
    }

    #[test]
    fn a_command_keeps_its_own_flags() {
        let (flags, rest) = split("x --password mine users declare --name bob --password a=b");
        assert_eq!(flags.get(Setting::Password), Some("mine"));
        assert_eq!(rest, "x declare users --name bob --secret a=b");
        let (flags, rest) = split("x -c admin.conf get q -c 2");
        assert_eq!(flags.get(Setting::ConfigFile), Some("admin.conf"));
        assert_eq!(rest, "x get q -c 2");
    }

    #[test]
    fn version_1_arguments_become_options() {
        let (_, rest) = split("x declare binding source=x routing_key=a=b");
        assert_eq!(rest, "x declare binding --source=x --routing-key=a=b");
        let (_, rest) = split("x declare user name=bob password=pw");
        assert_eq!(rest, "x declare user --name=bob --secret=pw");
        let (_, rest) = split("x declare queue name=q --arg x-expires=5");
        assert_eq!(rest, "x declare queue --name=q --arg x-expires=5");
    }
}
