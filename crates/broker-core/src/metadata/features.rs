//! Feature flags: behaviour that starts only when every node of the cluster can take part in it.
//!
//! A flag is enabled by a logged change, so all nodes and all replays switch at the same position,
//! and a node knows it after a restart even while its peers are down. It is never disabled.
//! `needed_feature` names the changes that are refused until then.

use serde::{Deserialize, Serialize};

use super::event::MetadataEvent;
use super::reconfigure::ChangedPolicies;
use super::{DefaultQueueSettings, Metadata, MetadataChange};
use crate::refusal::{Refusal, Result};

/// A feature that an earlier release lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Feature {
    /// Of release 0.3.0. A node that serves has this and the next three, so only `migrate` asks for them.
    MessageAccounting,
    /// Of release 0.4.0.
    CompatibleDeclarations,
    /// Of release 0.5.0.
    DeliveryControls,
    /// Of release 0.6.0.
    SafeDefaults,
    /// Of release 0.7.0. From then on, the cluster refuses a node of 0.6.0.
    ExactRules,
}

impl Metadata {
    /// Returns the metadata of a new broker of this release, before it has a vhost or a user.
    pub fn with_all_features() -> Self {
        Self::default().upgraded()
    }

    /// Returns this metadata with the rules and features of this release.
    #[must_use]
    pub fn upgraded(mut self) -> Self {
        for change in self.due_upgrades() {
            self.apply(&change).expect("an upgrade is never refused");
        }
        self
    }

    /// Returns whether `MetadataChange::EnableFeature` has been applied for this feature.
    pub fn has_feature(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    /// Checks that a feature is enabled. `what` names the request that needs it.
    ///
    /// # Errors
    /// `UpgradeUnfinished`.
    pub fn require_feature(&self, feature: Feature, what: &str) -> Result<()> {
        if self.has_feature(feature) {
            return Ok(());
        }
        Err(Refusal::UpgradeUnfinished { what: what.into() })
    }

    /// Returns the changes that are still needed to reach the rules and features of this release, in
    /// the order in which they must be logged.
    pub fn due_upgrades(&self) -> Vec<MetadataChange> {
        let mut changes = self.due_migrations();
        changes.extend(self.change_to_enable(Feature::ExactRules));
        changes
    }

    /// Returns the change that enables a feature, unless it is enabled.
    pub fn change_to_enable(&self, feature: Feature) -> Option<MetadataChange> {
        (!self.has_feature(feature)).then_some(MetadataChange::EnableFeature { feature })
    }

    pub(super) fn enable_feature(&mut self, feature: Feature, events: &mut Vec<MetadataEvent>) {
        self.convert_before(feature);
        if self.features.insert(feature) {
            self.default_settings = DefaultQueueSettings::of(&self.defaults, &self.features);
            events.push(MetadataEvent::DefaultsChanged);
            self.reconfigure_all(|_| ChangedPolicies::defaults(), events);
        }
    }
}
