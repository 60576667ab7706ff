//! How the settings of a queue were resolved before the floor.

use std::collections::BTreeSet;

use crate::ids::QueueId;
use crate::metadata::{Feature, Metadata};
use crate::policy::Deviations;
use crate::settings::QuorumDefaults;

/// Returns the configured defaults, without those that need a feature that is not enabled.
pub(in crate::metadata) fn defaults_in_effect(
    mut defaults: QuorumDefaults,
    features: &BTreeSet<Feature>,
) -> QuorumDefaults {
    let has_accounting = features.contains(&Feature::MessageAccounting);
    defaults.default_dead_letter_queue &= has_accounting;
    defaults.classic_queues_ignore_timeout &= has_accounting;
    defaults.classic_queues_ignore_retry &= features.contains(&Feature::CompatibleDeclarations);
    defaults.counts_plainly |= !features.contains(&Feature::SafeDefaults);
    if !features.contains(&Feature::DeliveryControls) {
        (defaults.default_prefetch, defaults.max_prefetch) = (None, None);
    }
    defaults
}

impl Metadata {
    /// Returns how the settings of a queue differ from the current rules. Once every feature is
    /// enabled, only the exceptions of `rule_upgrade` remain.
    pub(in crate::metadata) fn deviations_of(&self, queue: QueueId) -> Deviations {
        Deviations {
            precedence: self.defaults_precedence(queue),
            ignores_work_keys: !self.has_feature(Feature::MessageAccounting),
            merges_work_keys: !self.has_feature(Feature::CompatibleDeclarations),
            ignores_tightening: !self.has_feature(Feature::DeliveryControls),
            quorum_lacks_reject_publish_dlx: !self.has_feature(Feature::SafeDefaults),
        }
    }
}
