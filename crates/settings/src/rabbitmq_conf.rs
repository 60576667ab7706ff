//! RabbitMQ's configuration: `rabbitmq.conf`, the files beside it and the `RABBITMQ_` variables.
//!
//! [`files`] and [`syntax`] turn the files into entries. [`rules`] classifies each key, and
//! [`translation`] turns the supported ones into layers. Every other source overrides these layers,
//! so that a migrated broker can be changed key by key.

mod access;
mod auth_backends;
mod environment;
mod erlang_security;
mod erlang_syntax;
mod erlang_terms;
mod files;
mod listeners;
mod node_tags;
mod oauth2;
mod peers;
mod protection;
mod report;
mod rules;
mod substitution;
mod syntax;
mod tls;
mod translation;
mod values;

use std::path::PathBuf;

use serde_yaml::Value;

use crate::blank_file::BlankFile;
use crate::error::{ConfigOrigin, Diagnostic};
use crate::key_path::KeyPath;
use crate::keys::Keys;
use crate::layer::{Layer, LayerSource};
use crate::load::Sources;
use crate::sections::Settings;
use environment::Environment;
use protection::{Effective, IgnoredSetting, LoginVariables};
use report::ConfReport;
use rules::Rule;
use translation::Translation;

pub use erlang_terms::BUILT_IN_PLUGINS;
pub use protection::Protected;
pub use report::{ConfLine, ConfOutcome, Finding};

/// The result of reading RabbitMQ's configuration.
pub(crate) struct RabbitMqConfig {
    pub(crate) layers: Vec<Layer>,
    pub(crate) files: Vec<PathBuf>,
    pub(crate) blank_files: Vec<BlankFile>,
    pub(crate) lines: Vec<ConfLine>,
    pub(crate) findings: Vec<Finding>,
    pub(crate) has_fallback_login: bool,
    pub(crate) unknown_variables: Vec<String>,
    /// For keys that an entry depends on: the error, in RabbitMQ's terms, if no source sets them.
    pub(crate) required: Vec<(&'static str, Diagnostic)>,
    ignored: Vec<IgnoredSetting>,
    login: LoginVariables,
}

/// Reads RabbitMQ's files and variables. `later` holds the layers that override them.
pub(crate) fn read(
    keys: &Keys,
    sources: &Sources,
    later: &[Layer],
    errors: &mut Vec<Diagnostic>,
) -> RabbitMqConfig {
    let mut environment = Environment::new(&sources.variables, errors);
    let login = environment.login_variables();
    let mut report = ConfReport::default();
    let given = sources.rabbitmq_conf.as_deref();
    let (files, mut entries) = files::read(given, &mut environment, &mut report, errors);
    entries.extend(environment.erlang_arguments(&mut report));
    syntax::mark_overridden(&mut entries);
    substitution::expand(&mut entries, &sources.variables, errors);

    let mut translation = Translation::new(&entries, later, sources.file.is_some());
    listeners::translate(&mut translation);
    tls::translate(&mut translation);
    peers::translate(&mut translation);
    node_tags::translate(&mut translation);
    access::translate(&mut translation);
    oauth2::translate(&mut translation);
    auth_backends::translate(&mut translation);
    oauth2::translate_switches(&mut translation);
    let (mut layers, lines, required) = translation.finish(keys, errors);

    let has_fallback_login = environment.has_fallback_login([layers.as_slice(), later]);
    let unknown_variables =
        environment.finish(keys, has_fallback_login, &mut layers, &mut report, errors);
    RabbitMqConfig {
        layers,
        files,
        blank_files: report.blank_files,
        lines,
        findings: report.findings,
        unknown_variables,
        has_fallback_login,
        required,
        ignored: report.ignored,
        login,
    }
}

impl RabbitMqConfig {
    /// Makes errors of those unsupported security settings whose absence exposes something, given
    /// the merged settings and all their layers. The others are warnings.
    pub(crate) fn judge_protection(&mut self, settings: &Settings, layers: &[Layer]) {
        let effective = Effective {
            settings,
            layers,
            login: self.login,
        };
        for line in &mut self.lines {
            if let ConfOutcome::Unprotected { why, protects } = line.outcome
                && !effective.exposes(protects)
            {
                line.outcome = ConfOutcome::Unsupported(why);
            }
        }
        for text in self.ignored.iter().filter_map(|one| one.error(&effective)) {
            self.findings.push(Finding {
                is_error: true,
                text,
            });
        }
    }

    /// Replaces the error about an unset key by one that names the entry which needs the key.
    pub(crate) fn reword_error(&self, error: Diagnostic) -> Diagnostic {
        let is_unset =
            |key: &str| error.origin == ConfigOrigin::Default && error.key.as_deref() == Some(key);
        match self.required.iter().find(|(key, _)| is_unset(key)) {
            Some((_, restated)) => restated.clone(),
            None => error,
        }
    }
}

/// Returns the key that a key of `rabbitmq.conf` sets, if it sets one.
pub fn key_set_by_rabbitmq_conf(name: &str) -> Option<&'static str> {
    let segments: Vec<String> = name.split('.').map(str::to_owned).collect();
    match rules::rule_for(&segments)? {
        Rule::Value(key, _) | Rule::Path(key) | Rule::Combined(key, _) => Some(key),
        _ => None,
    }
}

/// Returns the value of the last layer that sets the key, with that layer's source.
fn last_value<'a>(layers: &'a [Layer], key: &str) -> Option<(&'a Value, &'a LayerSource)> {
    let path = KeyPath::dotted(key);
    let mut layers = layers.iter().rev();
    layers.find_map(|layer| Some((path.value(&layer.tree)?, &layer.source)))
}

#[cfg(test)]
mod key_table;
#[cfg(test)]
mod tests;
