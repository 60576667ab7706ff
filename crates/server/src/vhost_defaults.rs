//! Gives virtual hosts the limits of `limits.vhost_defaults`, unless they have their own.

use broker::Broker;
use broker_core::pattern::Pattern;
use broker_core::policy_value::PolicyValue;
use broker_core::{Metadata, MetadataChange};
use settings::VhostLimits;

/// The configured defaults, and the metadata version that they were last applied to.
pub(crate) struct VhostDefaults {
    rules: Vec<(Pattern, VhostLimits)>,
    checked_version: Option<u64>,
}

impl VhostDefaults {
    pub(crate) fn new(defaults: &[VhostLimits]) -> Self {
        // Settings validation has already compiled each pattern, so none is dropped here.
        let rules = defaults
            .iter()
            .filter_map(|limits| Some((Pattern::compile(&limits.pattern).ok()?, limits.clone())));
        Self {
            rules: rules.collect(),
            checked_version: None,
        }
    }

    /// Sets the limits that are missing, if the metadata has changed since the last call.
    pub(crate) async fn apply(&mut self, broker: &Broker) {
        if self.rules.is_empty() {
            return;
        }
        let changes = {
            let metadata = broker.metadata();
            let version = metadata.version();
            if self.checked_version.replace(version) == Some(version) {
                return;
            }
            self.missing_limits(&metadata)
        };
        for change in changes {
            if let Err(refusal) = broker.apply(&change).await {
                tracing::warn!(%refusal, "failed to set a default limit of a virtual host");
            }
        }
    }

    fn missing_limits(&self, metadata: &Metadata) -> Vec<MetadataChange> {
        let mut changes = Vec::new();
        for vhost in metadata.vhosts() {
            let mut rules = self.rules.iter();
            let rule = rules.find(|(pattern, _)| pattern.matches(vhost.name().as_str()));
            let Some((_, limits)) = rule else { continue };
            for (name, limit) in [
                (
                    "max-connections",
                    limits.max_connections.limit().map(u64::from),
                ),
                ("max-queues", limits.max_queues.limit().map(u64::from)),
                ("max-disk", limits.max_disk.as_bytes()),
            ] {
                if let Some(limit) = limit
                    && !vhost.limits().contains_key(name)
                {
                    changes.push(MetadataChange::SetVhostLimit {
                        vhost: vhost.name().clone(),
                        name: name.into(),
                        value: PolicyValue::Integer(i64::try_from(limit).unwrap_or(i64::MAX)),
                    });
                }
            }
        }
        changes
    }
}
