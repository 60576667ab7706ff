//! Emulates `rabbitmq-plugins`. Built-in features count as enabled plugins, and no others can be
//! added.
//!
//! These commands contact no broker, because they are run while container images are built. The
//! explicitly enabled plugins are stored in a file, so that a tool that lists them later sees what
//! it enabled.
// rabbitmq: rabbitmq-plugins 4.3

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use settings::BUILT_IN_PLUGINS;

use crate::compatibility::RABBITMQ_VERSION;
use crate::failure::{EX_UNAVAILABLE, EX_USAGE, Failure, Result};
use crate::terminal::print;

/// The plugins that count as explicitly enabled if there is no file, as in RabbitMQ's management
/// images.
const ENABLED_BY_DEFAULT: [&str; 2] = ["rabbitmq_management", "rabbitmq_prometheus"];

/// The default file of explicitly enabled plugins.
// rabbitmq: enabled_plugins
const FILE: &str = "/etc/rabbitmq/enabled_plugins";

const HELP: &str = "\
Usage: rabbitmq-plugins COMMAND

SluiceMQ's plugins are built in and always active. Other plugins cannot be loaded.

Commands:
  list [-E] [-m] [PATTERN]  List the plugins (-E: only explicitly enabled ones, -m: only names)
  is_enabled PLUGIN...      Check that the plugins are built in
  enable PLUGIN...          Mark plugins as explicitly enabled
  disable PLUGIN...         Stop marking plugins as explicitly enabled
  set PLUGIN...             Mark only these plugins as explicitly enabled
  directories               Report that there are no plugin directories
";

/// Runs a command; the first word is the program's name.
pub(crate) fn run(words: &[String]) -> Result<()> {
    let file = std::env::var_os("RABBITMQ_ENABLED_PLUGINS_FILE").unwrap_or_else(|| FILE.into());
    print(&execute(words, &PathBuf::from(file))?);
    Ok(())
}

/// The options without a value. Every built-in plugin is active, whether or not the node runs, so
/// `--enabled` selects all of them, and `--online` and `--offline` lead to the same result.
const FLAGS: &str = "-h --help -q --quiet -s --silent -m --minimal -E --explicitly-enabled -e \
                     --enabled --implicitly-enabled --online --offline --all -l --longnames";

/// The options that say how to reach a node. They have a value. Every node has the same plugins.
const NODE_OPTIONS: [&str; 5] = ["-n", "--node", "-t", "--timeout", "--erlang-cookie"];

/// Separates the flags of a command line from its other words.
fn parse(words: &[String]) -> Result<(Vec<&str>, Vec<&str>)> {
    let (mut flags, mut plain) = (Vec::new(), Vec::new());
    let mut rest = words.iter().skip(1).map(String::as_str);
    while let Some(word) = rest.next() {
        let option = word.split('=').next().unwrap_or_default();
        if !word.starts_with('-') {
            plain.push(word);
        } else if FLAGS.split(' ').any(|flag| flag == word) {
            flags.push(word);
        } else if !NODE_OPTIONS.contains(&option) {
            let what = format!("rabbitmq-plugins does not support {option}");
            return Err(Failure::new(EX_USAGE, what).next_step("rabbitmq-plugins help"));
        } else if option == word && rest.next().is_none() {
            return Err(Failure::new(
                EX_USAGE,
                format!("option {word} needs a value"),
            ));
        }
    }
    Ok((flags, plain))
}

fn execute(words: &[String], file: &Path) -> Result<String> {
    let (flags, plain) = parse(words)?;
    let is_set = |names: [&str; 2]| flags.iter().any(|flag| names.contains(flag));
    let mut plain = plain.into_iter();
    let verb = plain.next().unwrap_or("help");
    let verb = if is_set(["-h", "--help"]) {
        "help"
    } else {
        verb
    };
    let mut named: Vec<&str> = plain.collect();
    if flags.contains(&"--all") && matches!(verb, "enable" | "disable") {
        named.extend(BUILT_IN_PLUGINS);
    }
    let quiet = is_set(["-q", "--quiet"]) || is_set(["-s", "--silent"]);
    match verb {
        "list" => {
            let enabled = read_enabled(file);
            let known = BUILT_IN_PLUGINS.into_iter();
            let known: Vec<&str> = if is_set(["-E", "--explicitly-enabled"]) {
                known.filter(|name| enabled.contains(*name)).collect()
            } else {
                known.collect()
            };
            let pattern = named.first().copied().unwrap_or_default();
            Ok(list(&known, pattern, quiet, is_set(["-m", "--minimal"])))
        }
        "is_enabled" => all_built_in(&named).map(|()| status_lines(&named, "enabled")),
        "enable" | "set" => {
            all_built_in(&named)?;
            let before = match verb {
                "set" => BTreeSet::new(),
                _ => read_enabled(file),
            };
            let named_now = named.iter().map(|name| (*name).to_owned());
            write_enabled(file, &before.into_iter().chain(named_now).collect());
            Ok(status_lines(&named, "enabled"))
        }
        "disable" => {
            let mut left = read_enabled(file);
            left.retain(|name| !named.contains(&name.as_str()));
            write_enabled(file, &left);
            Ok(named.iter().map(|name| disable_message(name)).collect())
        }
        "directories" => {
            Ok("Plugins are built in, so there are no plugin directories.\n".to_owned())
        }
        "help" => Ok(HELP.to_owned()),
        other => Err(Failure::new(
            EX_USAGE,
            format!("Command '{other}' not found."),
        )),
    }
}

fn list(known: &[&str], pattern: &str, quiet: bool, minimal: bool) -> String {
    let mut text = if quiet {
        String::new()
    } else {
        format!("Listing plugins with pattern \"{pattern}\" ...\n")
    };
    let wanted = known.iter().filter(|name| name.contains(pattern));
    for name in wanted {
        // Writing to a string cannot fail.
        let _ = if minimal {
            writeln!(text, "{name}")
        } else {
            writeln!(text, "[E*] {name:<33} {RABBITMQ_VERSION}")
        };
    }
    text
}

fn status_lines(named: &[&str], how: &str) -> String {
    let lines = named.iter().map(|name| format!("Plugin {name} is {how}\n"));
    lines.collect()
}

fn all_built_in(named: &[&str]) -> Result<()> {
    match named.iter().find(|name| !BUILT_IN_PLUGINS.contains(name)) {
        None => Ok(()),
        Some(missing) => Err(Failure::new(
            EX_UNAVAILABLE,
            format!(
                "Plugin {missing} is not enabled: it is not built in, and SluiceMQ cannot \
                 load plugins"
            ),
        )
        .next_step("rabbitmq-plugins list")),
    }
}

/// Returns the message for `disable`. A built-in plugin stays active; only the configuration can
/// turn off its listener.
fn disable_message(name: &str) -> String {
    if BUILT_IN_PLUGINS.contains(&name) {
        format!(
            "Plugin {name} is built in and stays active, but is no longer listed as \
         explicitly enabled\n"
        )
    } else {
        format!("Plugin {name} is disabled\n")
    }
}

fn read_enabled(file: &Path) -> BTreeSet<String> {
    let Ok(text) = std::fs::read_to_string(file) else {
        return ENABLED_BY_DEFAULT.map(str::to_owned).into();
    };
    let names = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let names = names.filter(|name| !name.is_empty());
    names.map(str::to_owned).collect()
}

/// Writes the list as an Erlang term, because other tools may read it. Errors are ignored, since
/// the file does not affect what the broker runs.
fn write_enabled(file: &Path, names: &BTreeSet<String>) {
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    if let Some(dir) = file.parent() {
        let _ = std::fs::create_dir_all(dir);
    }
    let _ = std::fs::write(file, format!("[{}].\n", names.join(",")));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn output_of(line: &str) -> Result<String, String> {
        let dir = tempfile::tempdir().expect("a directory");
        output_with_file(line, &dir.path().join("enabled_plugins"))
    }

    fn output_with_file(line: &str, file: &Path) -> Result<String, String> {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        execute(&words, file).map_err(|failure| failure.to_string())
    }

    #[test]
    fn list_reflects_enable_and_disable() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join("etc/enabled_plugins");
        let listed = || output_with_file("p list -E -m -q", &file).unwrap();
        assert_eq!(listed(), "rabbitmq_management\nrabbitmq_prometheus\n");
        assert!(output_with_file("p disable rabbitmq_prometheus", &file).is_ok());
        assert!(output_with_file("p enable rabbitmq_random_exchange", &file).is_ok());
        assert_eq!(listed(), "rabbitmq_management\nrabbitmq_random_exchange\n");
    }

    #[test]
    fn built_in_plugins_are_enabled() {
        let names = output_of("p list -E -m -q management").unwrap();
        assert_eq!(names, "rabbitmq_management\n");
        let names = output_of("p list -e -m -q rabbitmq_management").unwrap();
        assert_eq!(names, "rabbitmq_management\nrabbitmq_management_agent\n");
        assert_eq!(
            output_of("p enable --offline rabbitmq_management rabbitmq_prometheus").unwrap(),
            "Plugin rabbitmq_management is enabled\nPlugin rabbitmq_prometheus is enabled\n"
        );
        let stays = output_of("p disable rabbitmq_management").unwrap();
        assert!(stays.contains("built in"), "{stays}");
    }

    #[test]
    fn a_node_may_be_named_and_other_options_are_refused() {
        let enabled = output_of("p -n rabbit@mq --timeout=5 enable rabbitmq_shovel").unwrap();
        assert_eq!(enabled, "Plugin rabbitmq_shovel is enabled\n");
        let all = output_of("p enable --all").unwrap();
        assert_eq!(all.lines().count(), BUILT_IN_PLUGINS.len());
        let refused = output_of("p list --formatter json").unwrap_err();
        assert!(refused.contains("support --formatter"), "{refused}");
    }

    #[test]
    fn enabling_an_unknown_plugin_fails() {
        let refused = output_of("p enable rabbitmq_management rabbitmq_stomp").unwrap_err();
        assert!(
            refused.contains("rabbitmq_stomp is not enabled"),
            "{refused}"
        );
        assert!(output_of("p disable rabbitmq_stomp").is_ok());
        assert!(output_of("p frobnicate").is_err());
    }
}
