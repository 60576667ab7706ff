//! Warns about the parts of the configuration and of policies that the broker ignores.

mod weak_secret;

use broker_core::flow::effective_watermark;
use broker_core::policy::{PolicyForm, PolicyScope};
use broker_core::value_checks::{check_federation_keys, max_age_warning};
use broker_core::{Metadata, MetadataChange, Refusal, VhostName};
use settings::{ConfLine, ConfOutcome, LoadedSettings, PolicyFiles, Settings};

use weak_secret::is_weak;

/// Returns a warning if the cluster's secret is easy to guess.
fn of_cluster_secret(secret: &str) -> Option<&'static str> {
    (!secret.is_empty() && is_weak(secret)).then_some(
        "cluster.secret (or RABBITMQ_ERLANG_COOKIE) is short or does not look random, and whoever \
         guesses it can act as a node; set it to the output of `openssl rand -hex 24`, the same on \
         every node",
    )
}

/// Returns a warning about the secrets of a node that is part of a cluster.
pub(crate) fn of_cluster(loaded: &LoadedSettings) -> Option<&'static str> {
    let cluster = &loaded.settings.cluster;
    let of_previous = (!cluster.previous_secret.reveal().is_empty()).then_some(
        "whoever knows cluster.previous_secret can still act as a node; remove it once all nodes \
         run with the new secret",
    );
    of_cluster_secret(cluster.secret.reveal())
        .or(of_previous)
        .filter(|_| !cluster.nodes.is_empty())
}

/// Warns if the watermark is too high for a process that may use `memory_bytes`, and so is replaced.
pub(crate) fn log_replaced_watermark(settings: &Settings, memory_bytes: Option<u64>) {
    let Some(memory_bytes) = memory_bytes else {
        return;
    };
    let wanted_bytes = settings.memory.high_watermark.bytes_of(memory_bytes);
    let watermark_bytes = effective_watermark(wanted_bytes, memory_bytes);
    if watermark_bytes != wanted_bytes {
        tracing::warn!(
            wanted_bytes,
            memory_bytes,
            watermark_bytes,
            "memory.high_watermark is above 90 % of the available memory, so 60 % applies; lower \
             it, or give the node more memory"
        );
    }
}

/// Logs one line for each unused section and unsupported setting, file or plugin, and a summary.
pub(crate) fn log(loaded: &LoadedSettings) {
    for blank in &loaded.blank_files {
        let file = blank.path.display();
        tracing::warn!(%file, "a configuration file sets nothing; restore it if it has lost its contents");
    }
    if let Some(warning) = of_cluster(loaded) {
        tracing::warn!("{warning}");
    }
    for detail in loaded.settings.unused_section_warnings() {
        tracing::warn!(detail, "ignoring the settings of an unused back end");
    }
    let lines = &loaded.rabbitmq_conf;
    for finding in lines.iter().filter_map(ConfLine::finding) {
        let setting = finding.text;
        tracing::warn!(setting, "ignoring unsupported rabbitmq.conf setting");
    }
    for finding in &loaded.other_findings {
        let detail = finding.text.as_str();
        tracing::warn!(detail, "ignoring unsupported RabbitMQ configuration");
    }
    if !lines.is_empty() {
        let taken = lines
            .iter()
            .filter(|line| matches!(line.outcome, ConfOutcome::Applied(_)))
            .count();
        tracing::info!(
            settings = lines.len(),
            taken,
            "read rabbitmq.conf; run `sluicemq check-config` to see how each setting is used"
        );
    }
    for detail in of_compatibility(loaded) {
        tracing::warn!(detail, "a setting differs from RabbitMQ's behaviour");
    }
    if !loaded.unknown_variables.is_empty() {
        let names = loaded.unknown_variables.join(", ");
        tracing::warn!(names, "ignoring unsupported environment variables");
    }
}

/// Returns what applications will notice if the broker has RabbitMQ's configuration, but not
/// `compatibility.rabbitmq`. A key that the operator has changed is left out.
pub(crate) fn of_compatibility(loaded: &LoadedSettings) -> Vec<String> {
    if loaded.rabbitmq_conf.is_empty() || loaded.settings.compatibility.rabbitmq {
        return Vec::new();
    }
    let mut notes = Vec::new();
    for found in settings::rabbitmq_differences(&loaded.settings) {
        if loaded.changed.iter().all(|own| own.key != found.key) {
            notes.push(format!(
                "{}; to behave as RabbitMQ 4.3, set compatibility.rabbitmq to true, or {} to {}",
                found.difference, found.key, found.value
            ));
        }
    }
    notes
}

/// Logs one line for each key without effect in the stored policies and vhost defaults.
pub(crate) fn log_policies(metadata: &Metadata) {
    for vhost in metadata.vhosts() {
        let scopes = [PolicyScope::User, PolicyScope::Operator].into_iter();
        let policies = scopes.flat_map(|scope| vhost.policies(scope).iter());
        let definitions = policies.map(|policy| (Some(&*policy.name), &policy.definition));
        for (name, definition) in definitions.chain([(None, vhost.defaults())]) {
            if let Some(detail) = max_age_warning(vhost.name(), name, |key| definition.get(key)) {
                tracing::warn!(detail, "ignoring a policy key");
            }
        }
    }
}

fn replacement(files: &PolicyFiles) -> MetadataChange {
    MetadataChange::ReplaceFilePolicies {
        policies: files.state.policies.clone(),
        defaults: files.state.defaults.clone(),
    }
}

/// Returns what is valid in policy files, but probably a mistake.
pub(crate) fn of_policy_files(files: &PolicyFiles) -> Vec<String> {
    let warnings = files.warnings.iter().map(ToString::to_string);
    warnings.chain(of_change(&replacement(files))).collect()
}

/// Logs those of [`of_policy_files`] that [`log_policies`] does not.
pub(crate) fn log_policy_files(files: &PolicyFiles) {
    for warning in &files.warnings {
        tracing::warn!(detail = %warning, "a policy file probably has a mistake");
    }
    if let Some(warning) = of_federation_keys(&replacement(files)) {
        tracing::warn!("{warning}");
    }
}

/// Returns the warnings about the policies and vhost defaults in a change from a file.
pub(crate) fn of_change(change: &MetadataChange) -> Vec<String> {
    let federation = of_federation_keys(change);
    match change {
        MetadataChange::SetPolicy { vhost, policy, .. } => federation
            .into_iter()
            .chain(of_max_age(vhost, policy))
            .collect(),
        MetadataChange::ReplaceFilePolicies { policies, defaults } => {
            let policies = policies.iter();
            let policies = policies.filter_map(|own| of_max_age(&own.vhost, &own.policy));
            let defaults = defaults.iter();
            let defaults = defaults
                .filter_map(|own| max_age_warning(&own.vhost, None, |key| own.definition.get(key)));
            policies.chain(defaults).chain(federation).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns a warning if a change from a file sets federation keys that the HTTP API would refuse.
fn of_federation_keys(change: &MetadataChange) -> Option<String> {
    let Err(Refusal::InvalidPolicy { policy, vhost, why }) = check_federation_keys(change) else {
        return None;
    };
    let why = why.to_string();
    let why = why.trim_start_matches("Validation failed").trim();
    Some(format!(
        "policy '{policy}' in vhost '{vhost}' may not federate as intended: {why}"
    ))
}

fn of_max_age(vhost: &VhostName, policy: &PolicyForm) -> Option<String> {
    let definition = policy.definition.as_ref()?;
    max_age_warning(vhost, Some(&*policy.name), |key| definition.get(key))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_placeholder_for_the_cluster_secret_is_a_warning() {
        assert!(of_cluster_secret("replace-me").is_some());
        assert_eq!(of_cluster_secret("5f0c1d9e7a3b48c2a6e4d8b0"), None);
    }

    #[test]
    fn a_max_age_of_zero_in_a_policy_file_is_a_warning() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("policies.yaml");
        let text = "vhosts:\n  /:\n    defaults: {max-age: 0D}\n    policies:\n      \
                    - {name: zero, pattern: s, definition: {max-age: 0s}}\n      \
                    - {name: week, pattern: t, definition: {max-age: 7D}}\n";
        std::fs::write(&path, text).expect("written");
        let files = settings::load_policies(&path).expect("valid");
        let warnings = of_policy_files(&files);
        assert_eq!(warnings.len(), 2, "{warnings:?}");
        assert!(warnings[0].contains("policy 'zero' of vhost '/' has no effect"));
        assert!(warnings[1].contains("the defaults of vhost '/' has no effect"));
    }
}
