//! Warns about the parts of the configuration and of policies that the broker ignores.

use broker_core::Metadata;
use broker_core::VhostName;
use broker_core::policy::{PolicyForm, PolicyScope};
use broker_core::value_checks::max_age_warning;
use settings::{ConfLine, ConfOutcome, LoadedSettings, PolicyFiles};

/// Logs one line for each unused section and unsupported setting, file or plugin, and a summary.
pub(crate) fn log(loaded: &LoadedSettings) {
    for detail in loaded.settings.unused_section_warnings() {
        tracing::warn!(detail, "ignoring the settings of an unused back end");
    }
    let lines = &loaded.rabbitmq_conf;
    for finding in lines.iter().filter_map(ConfLine::finding) {
        let setting = finding.text;
        match finding.is_error {
            true => tracing::error!(setting, "ignoring unsupported rabbitmq.conf setting"),
            false => tracing::warn!(setting, "ignoring unsupported rabbitmq.conf setting"),
        }
    }
    for finding in &loaded.other_findings {
        let detail = finding.text.as_str();
        match finding.is_error {
            true => tracing::error!(detail, "ignoring unsupported RabbitMQ configuration"),
            false => tracing::warn!(detail, "ignoring unsupported RabbitMQ configuration"),
        }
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
    if !loaded.unknown_variables.is_empty() {
        let names = loaded.unknown_variables.join(", ");
        tracing::warn!(names, "ignoring unsupported environment variables");
    }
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

/// Returns a warning if a policy has a key without effect.
pub(crate) fn of_policy(vhost: &VhostName, policy: &PolicyForm) -> Option<String> {
    let definition = policy.definition.as_ref()?;
    max_age_warning(vhost, Some(&*policy.name), |key| definition.get(key))
}

/// Returns a warning for each key without effect in the policy files.
pub(crate) fn of_policy_files(files: &PolicyFiles) -> Vec<String> {
    let policies = files.policies.iter();
    let policies = policies.filter_map(|own| of_policy(&own.vhost, &own.policy));
    let defaults = files.defaults.iter();
    let defaults =
        defaults.filter_map(|own| max_age_warning(&own.vhost, None, |key| own.definition.get(key)));
    policies.chain(defaults).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_max_age_of_zero_in_a_policy_file_is_a_warning() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("policies.yaml");
        let text = "vhosts:\n  /:\n    defaults: {max-age: 0D}\n    policies:\n      \
                    - {name: zero, pattern: s, definition: {max-age: 0s}}\n      \
                    - {name: week, pattern: t, definition: {max-age: 7D}}\n";
        std::fs::write(&path, text).expect("written");
        let warnings = of_policy_files(&settings::load_policies(&path).expect("valid"));
        assert_eq!(warnings.len(), 2, "{warnings:?}");
        assert!(warnings[0].contains("policy 'zero' of vhost '/' has no effect"));
        assert!(warnings[1].contains("the defaults of vhost '/' has no effect"));
    }
}
