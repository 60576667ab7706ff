//! Reports configuration in Erlang's syntax, which is not applied: `advanced.config`,
//! `rabbitmq.config` and `enabled_plugins`. The exception is [`PREFETCH`], which RabbitMQ accepts only in
//! that syntax.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::environment::Environment;
use super::report::ConfReport;
use super::syntax::ConfEntry;
use super::{erlang_security, erlang_syntax};
use crate::error::{ConfigOrigin, Diagnostic, TextPosition};
use crate::load::{file_origin, read_text};

pub(super) const PREFETCH: &str = "default_consumer_prefetch";

/// Plugins whose function is built in.
const BUILT_IN: &[&str] = &[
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

/// Reports `files`, the files that RabbitMQ would read in `directories`, and the enabled plugins.
/// Returns the settings that are applied.
pub(super) fn report_files(
    files: Vec<PathBuf>,
    directories: &[PathBuf],
    environment: &mut Environment<'_>,
    report: &mut ConfReport,
    errors: &mut Vec<Diagnostic>,
) -> Vec<ConfEntry> {
    let mut existing = |variable: &str, names: &[&str]| -> BTreeSet<PathBuf> {
        let mut found: BTreeSet<PathBuf> = BTreeSet::new();
        found.extend(environment.take(variable).map(PathBuf::from));
        for directory in directories {
            found.extend(names.iter().map(|name| directory.join(name)));
        }
        found.retain(|file| file.is_file());
        found
    };
    let names = ["advanced.config", "rabbitmq.config"];
    let mut configurations = existing("RABBITMQ_ADVANCED_CONFIG_FILE", &names);
    let plugin_lists = existing("RABBITMQ_ENABLED_PLUGINS_FILE", &["enabled_plugins"]);
    configurations.extend(files);
    let mut applied = Vec::new();
    for file in &configurations {
        // A file that cannot be read may name the first user.
        let Some(text) = read_text(file, errors) else {
            continue;
        };
        let mut unread = 0;
        let before = applied.len();
        for setting in erlang_syntax::settings(&text) {
            let (application, key, value) = (&setting.application, &setting.key, &setting.value);
            let origin = ConfigOrigin::File {
                path: file.clone(),
                position: Some(TextPosition {
                    line: setting.line,
                    column: 1,
                }),
            };
            if key == PREFETCH && value.starts_with('{') {
                applied.push(ConfEntry::new(PREFETCH.to_owned(), value.clone(), origin));
                continue;
            }
            unread += 1;
            let protective = erlang_security::protective(&origin, application, key, value);
            report.ignored.extend(protective);
        }
        if applied.len() > before && unread > 0 {
            report_unread(&file_origin(file), "the rest of the file", report);
        } else if applied.len() == before && !atoms(&text).is_empty() {
            report_unread(&file_origin(file), "the file", report);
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
    let text = format!("{what} is not read; move its settings to rabbitmq.conf or broker.yaml");
    report.warn(origin, &text);
}

fn report_plugins(origin: &ConfigOrigin, text: &str, report: &mut ConfReport) {
    for plugin in atoms(text) {
        if !BUILT_IN.contains(&plugin) {
            let text = format!("the plugin {plugin} is not available and does not run");
            report.warn(origin, &text);
        }
    }
}
