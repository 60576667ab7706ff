//! Lets the shovels of release 0.2.0 keep unroutable messages, where later ones drop them by default.
//!
//! A parameter does not record its release. But only release 0.2.0 leaves the metadata with upgraded
//! rules and without any feature, so its shovels are marked when this release ends that state.

use crate::metadata::{Metadata, Parameter};
use crate::policy_value::PolicyValue;

/// Returns whether a parameter is a shovel that drops unroutable messages unless it is of 0.2.0.
pub(crate) fn has_changed_default(component: &str, value: &PolicyValue) -> bool {
    let has = |key| value.get(key).is_some();
    component == "shovel" && has("src-exchange") && !has("dest-queue") && !has("dest-mandatory")
}

impl Metadata {
    /// Returns whether a shovel keeps unroutable messages only because release 0.2.0 has stored it.
    pub fn keeps_unroutable(&self, shovel: &Parameter) -> bool {
        (shovel.is_of_release_0_2_0 || self.is_of_release_0_2_0())
            && has_changed_default(&shovel.component, &shovel.value)
    }

    fn is_of_release_0_2_0(&self) -> bool {
        self.has_upgraded_rules() && self.features.is_empty()
    }

    pub(super) fn mark_earlier_shovels(&mut self) {
        if !self.is_of_release_0_2_0() {
            return;
        }
        for vhost in self.vhosts.values_mut() {
            for own in vhost.parameters.values_mut() {
                own.is_of_release_0_2_0 = has_changed_default(&own.component, &own.value);
            }
        }
    }
}
