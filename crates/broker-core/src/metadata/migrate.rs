//! The rules from before the *floor*, which is the rules of release 0.6.0. **This module is frozen.**
//!
//! Every log is replayed onto the rules of release 0.1.0, and must give the outcomes that it gave when
//! it was written, or later queues would get other ids. Five logged changes lead from there to the
//! floor. A node serves only after them, so no other module asks for one of them.
//!
//! | Change | What begins with it |
//! |---|---|
//! | `CompatibleDeclarations` (0.4.0) | Epochs. Work queue arguments without effect are accepted, and a work queue feature takes its keys from one layer. Classic queues may ignore delayed retries |
//! | `UpgradeRules` (0.2.0) | See `rule_upgrade` |
//! | `MessageAccounting` (0.3.0) | Work queues and default dead-letter queues. Classic queues may ignore the consumer timeout |
//! | `DeliveryControls` (0.5.0) | A default and a maximum prefetch, the isolation of poison messages, and policies that tighten a work queue |
//! | `SafeDefaults` (0.6.0) | See `release_0_5_0`. Failed deliveries need not count plainly, and a quorum queue can have `reject-publish-dlx` |
//!
//! `CompatibleDeclarations` is logged first, because the others would hide the origin of the `shovels`.
//! `judge` refuses the entries that an earlier release did not know, `declarations` has the earlier checks of
//! queues, and `resolution` the earlier settings.

mod declarations;
mod judge;
mod release_0_5_0;
mod resolution;
mod rule_upgrade;
mod shovels;

pub(super) use resolution::defaults_in_effect;
pub(super) use rule_upgrade::UpgradedRules;
pub(crate) use shovels::has_changed_default;

use super::{Feature, Metadata, MetadataChange};

impl Metadata {
    /// Returns the changes that are still needed to reach the *floor*, the rules of release 0.6.0, in
    /// the order in which they must be logged. A node logs them before it serves.
    pub fn due_migrations(&self) -> Vec<MetadataChange> {
        let changes = [
            self.change_to_enable(Feature::CompatibleDeclarations),
            (!self.has_upgraded_rules()).then_some(MetadataChange::UpgradeRules),
            self.change_to_enable(Feature::MessageAccounting),
            self.change_to_enable(Feature::DeliveryControls),
            self.change_to_enable(Feature::SafeDefaults),
        ];
        changes.into_iter().flatten().collect()
    }

    /// Returns whether the start of a node begins no epoch, as before release 0.4.0.
    pub(super) fn predates_epochs(&self) -> bool {
        !self.has_feature(Feature::CompatibleDeclarations)
    }

    /// Records what would be lost once this feature is enabled.
    pub(super) fn convert_before(&mut self, feature: Feature) {
        if feature == Feature::CompatibleDeclarations {
            self.mark_earlier_shovels();
        }
    }

    fn has_rules_of_0_5_0(&self) -> bool {
        self.has_upgraded_rules()
            && self.has_feature(Feature::CompatibleDeclarations)
            && self.has_feature(Feature::MessageAccounting)
            && self.has_feature(Feature::DeliveryControls)
    }
}
