//! Logs the parts of the configuration that the broker ignores.

use settings::{ConfLine, ConfOutcome, LoadedSettings};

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
