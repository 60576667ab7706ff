//! Feature flags: behaviour that starts only when every node of the cluster can take part in it.
//!
//! A flag is enabled by a logged change, so all nodes and all replays switch at the same position,
//! and a node knows it after a restart even while its peers are down. It is never disabled.

use serde::{Deserialize, Serialize};

use super::event::MetadataEvent;
use super::reconfigure::ChangedPolicies;
use super::{DefaultQueueSettings, Metadata, MetadataChange};

/// A feature that an earlier release lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Feature {
    /// Since 0.3.0: default dead-letter queues, requeues that are marked as caused by the broker,
    /// classic queues that ignore the consumer timeout, work queues, and delivery watermarks in
    /// snapshots.
    MessageAccounting,
    /// Since 0.4.0: work queue arguments without effect are accepted, and the shovels of
    /// 0.2.0 are marked. It precedes the other upgrades, which would hide the origin of the shovels.
    /// It also enables epochs and [`Metadata::has_revised_work_queues`]. A cluster member does not
    /// serve without it.
    CompatibleDeclarations,
    /// Since 0.5.0: a default and a maximum prefetch, the inherited counts of dead letters, the
    /// choice of a moved message's address, delivery intents, the isolation of poison messages, policies
    /// that tighten a work queue's arguments, policy files that adopt objects, additive policies,
    /// changes of a queue's arguments, and sealed queues.
    DeliveryControls,
    /// Since 0.6.0: links between nodes are always encrypted.
    SafeDefaults,
}

impl Metadata {
    /// Returns the metadata of a new broker of this release, before it has a vhost or a user.
    pub fn with_all_features() -> Self {
        let mut metadata = Self::default();
        for change in metadata.due_upgrades() {
            metadata
                .apply(&change)
                .expect("an upgrade is never refused");
        }
        metadata
    }

    /// Returns whether `MetadataChange::EnableFeature` has been applied for this feature.
    pub fn has_feature(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    /// Returns whether all nodes know timestamps as delivery times, `deduplication-keep: update`,
    /// `group-max-length` and the notes in key decisions, and take a feature's keys from one layer.
    pub fn has_revised_work_queues(&self) -> bool {
        self.has_feature(Feature::CompatibleDeclarations)
    }

    /// Returns whether this process has upgraded queues of a release before 0.4.0. It is not stored.
    pub fn is_newly_upgraded(&self) -> bool {
        self.is_newly_upgraded
    }

    /// Returns the changes that are still needed to reach the rules and features of this release, in
    /// the order in which they must be logged.
    pub fn due_upgrades(&self) -> Vec<MetadataChange> {
        let mut changes = self.due_migrations();
        changes.extend(self.change_to_enable(Feature::SafeDefaults));
        changes
    }

    /// Returns the changes that are still needed to reach the *floor*, the rules of release 0.5.0, in
    /// the order in which they must be logged. A node logs them before it serves.
    pub fn due_migrations(&self) -> Vec<MetadataChange> {
        let changes = [
            self.change_to_enable(Feature::CompatibleDeclarations),
            (!self.has_upgraded_rules()).then_some(MetadataChange::UpgradeRules),
            self.change_to_enable(Feature::MessageAccounting),
            self.change_to_enable(Feature::DeliveryControls),
        ];
        changes.into_iter().flatten().collect()
    }

    /// Returns the change that enables a feature, unless it is enabled.
    pub fn change_to_enable(&self, feature: Feature) -> Option<MetadataChange> {
        (!self.has_feature(feature)).then_some(MetadataChange::EnableFeature { feature })
    }

    pub(super) fn enable_feature(&mut self, feature: Feature, events: &mut Vec<MetadataEvent>) {
        if feature == Feature::CompatibleDeclarations {
            self.mark_earlier_shovels();
            self.is_newly_upgraded |= !self.has_feature(feature) && !self.queues.is_empty();
        }
        if self.features.insert(feature) {
            self.default_settings = DefaultQueueSettings::of(&self.defaults, &self.features);
            events.push(MetadataEvent::DefaultsChanged);
            self.reconfigure_all(|_| ChangedPolicies::defaults(), events);
        }
    }
}
