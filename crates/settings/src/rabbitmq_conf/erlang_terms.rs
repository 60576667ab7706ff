//! Configuration in Erlang's syntax: `advanced.config`, `rabbitmq.config`, Erlang's command line and
//! `enabled_plugins`. A simple value is treated like a line of `rabbitmq.conf`. Lists and tuples are
//! reported, except for [`PREFETCH`], which RabbitMQ accepts only in that syntax.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::environment::Environment;
use super::files::{SETTINGS_MAX, malformed};
use super::report::ConfReport;
use super::syntax::ConfEntry;
use super::{erlang_security, erlang_syntax};
use crate::error::{ConfigOrigin, Diagnostic, TextPosition};
use crate::load::{file_origin, read_text};

const PREFETCH: &str = "default_consumer_prefetch";

/// The plugins of RabbitMQ whose function is built in.
pub const BUILT_IN_PLUGINS: [&str; 22] = [
    "rabbitmq_auth_backend_cache",
    "rabbitmq_auth_backend_http",
    "rabbitmq_auth_backend_ldap",
    "rabbitmq_auth_backend_oauth2",
    "rabbitmq_auth_mechanism_ssl",
    "rabbitmq_consistent_hash_exchange",
    "rabbitmq_delayed_message_exchange",
    "rabbitmq_event_exchange",
    "rabbitmq_exchange_federation",
    "rabbitmq_federation",
    "rabbitmq_federation_management",
    "rabbitmq_federation_prometheus",
    "rabbitmq_management",
    "rabbitmq_management_agent",
    "rabbitmq_prometheus",
    "rabbitmq_queue_federation",
    "rabbitmq_random_exchange",
    "rabbitmq_recent_history_exchange",
    "rabbitmq_shovel",
    "rabbitmq_shovel_management",
    "rabbitmq_shovel_prometheus",
    "rabbitmq_web_dispatch",
];

/// Reads `files`, the `advanced.config` in `directories`, and the enabled plugins. Returns the
/// settings that are applied, and reports the others.
pub(super) fn read_files(
    files: Vec<PathBuf>,
    directories: &[PathBuf],
    environment: &mut Environment<'_>,
    report: &mut ConfReport,
    errors: &mut Vec<Diagnostic>,
) -> Vec<ConfEntry> {
    let mut existing = |variable: &str, name: &str| -> BTreeSet<PathBuf> {
        // As in RabbitMQ, the variable replaces the default.
        let mut found: BTreeSet<PathBuf> = match environment.take(variable) {
            Some(file) => BTreeSet::from([PathBuf::from(file)]),
            None => directories.iter().map(|path| path.join(name)).collect(),
        };
        found.retain(|file| file.is_file());
        found
    };
    let mut configurations = existing("RABBITMQ_ADVANCED_CONFIG_FILE", "advanced.config");
    let plugin_lists = existing("RABBITMQ_ENABLED_PLUGINS_FILE", "enabled_plugins");
    configurations.extend(files);
    let mut applied = Vec::new();
    for file in &configurations {
        // A file that cannot be read may name the first user.
        let Some(text) = read_text(file, errors) else {
            continue;
        };
        let settings = erlang_syntax::settings(&text);
        if settings.len() > SETTINGS_MAX {
            let why = format!("the file has more than {SETTINGS_MAX} settings; remove some");
            errors.push(malformed(file_origin(file), why));
            continue;
        }
        if settings.is_empty() && !atoms(&text).is_empty() {
            report_unread(&file_origin(file), "the file", report);
        }
        for setting in settings {
            let (application, key, term) = (&setting.application, &setting.key, &setting.value);
            let origin = ConfigOrigin::File {
                path: file.clone(),
                position: Some(TextPosition {
                    line: setting.line,
                    column: 1,
                }),
            };
            // Only `rabbitmq.conf` has substitutions.
            let value = erlang_syntax::unquoted(term).filter(|value| !value.contains("$("));
            match value.and_then(|value| conf_setting(application, key, value)) {
                Some((name, value)) => applied.push(ConfEntry::new(name, value, origin)),
                None => {
                    report_unread(&origin, &format!("{key} of {application}"), report);
                    let protective = erlang_security::protective(&origin, application, key, term);
                    report.ignored.extend(protective);
                }
            }
        }
    }
    for file in &plugin_lists {
        if let Some(text) = text_of(file, report) {
            report_plugins(&file_origin(file), &text, report);
        }
    }
    if let Some(list) = environment.take("RABBITMQ_ENABLED_PLUGINS") {
        let origin = ConfigOrigin::Variable("RABBITMQ_ENABLED_PLUGINS".to_owned());
        report_plugins(&origin, list, report);
    }
    applied
}

/// Returns the key and value that `rabbitmq.conf` has for an application's setting. `value` has no
/// quotes.
pub(super) fn conf_setting(application: &str, key: &str, value: &str) -> Option<(String, String)> {
    if (application, key, value) == ("rabbit", "loopback_users", "[]") {
        return Some((key.to_owned(), "none".to_owned()));
    }
    let is_compound = value.starts_with(['[', '{']) && key != PREFETCH;
    if is_compound || (key, value) == ("load_definitions", "none") {
        return None;
    }
    let name = match (application, key) {
        ("rabbit", "disk_free_limit") => format!("{key}.absolute"),
        ("rabbit", "vm_memory_high_watermark") => format!("{key}.relative"),
        ("rabbit", _) => key.to_owned(),
        ("rabbitmq_management", _) => format!("management.{key}"),
        ("rabbitmq_prometheus", _) => format!("prometheus.{key}"),
        _ => return None,
    };
    Some((name, value.to_owned()))
}

/// Returns the lines without their comments.
fn code_lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines()
        .map(|line| line.split_once('%').map_or(line, |(code, _)| code))
}

/// A list of plugins is not applied, so one that cannot be read does not stop the start.
fn text_of(file: &Path, report: &mut ConfReport) -> Option<String> {
    let text = read_text(file, &mut Vec::new());
    if text.is_none() {
        report.warn(&file_origin(file), "the file is not read and has no effect");
    }
    text
}

/// Returns the names and numbers of an Erlang term, without its comments.
fn atoms(text: &str) -> BTreeSet<&str> {
    code_lines(text)
        .flat_map(|code| code.split(|c: char| !c.is_alphanumeric() && c != '_'))
        .filter(|atom| !atom.is_empty())
        .collect()
}

/// Warns that the settings called `what` are ignored.
pub(super) fn report_unread(origin: &ConfigOrigin, what: &str, report: &mut ConfReport) {
    let text = format!("{what} is not read; move it to rabbitmq.conf or broker.yaml");
    report.warn(origin, &text);
}

fn report_plugins(origin: &ConfigOrigin, text: &str, report: &mut ConfReport) {
    for plugin in atoms(text) {
        if !BUILT_IN_PLUGINS.contains(&plugin) {
            let text = format!("the plugin {plugin} is not available and does not run");
            report.warn(origin, &text);
        }
    }
}
