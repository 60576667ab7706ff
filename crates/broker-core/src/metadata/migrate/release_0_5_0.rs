//! Where a change has another outcome before `Feature::SafeDefaults`, because release 0.5.0 applied it.

use crate::metadata::{ControlExchange, Feature, Metadata};
use crate::policy::Definition;
use crate::refusal::Result;
use crate::setting_table::rows::MAX_WAIT;

impl Metadata {
    /// Refuses a policy or vhost defaults with a key that release 0.5.0 refused.
    pub(in crate::metadata) fn check_keys_are_enabled(
        &self,
        definition: &Definition,
    ) -> Result<()> {
        match definition.get(MAX_WAIT.key) {
            Some(_) => self.check_can_set_max_wait(),
            None => Ok(()),
        }
    }

    pub(in crate::metadata) fn check_can_set_max_wait(&self) -> Result<()> {
        let what = format!("the setting '{}'", MAX_WAIT.key);
        self.require_feature(Feature::SafeDefaults, &what)
    }

    pub(in crate::metadata) fn check_can_convert(&self) -> Result<()> {
        self.require_feature(Feature::SafeDefaults, "the conversion of a queue")
    }

    /// Returns whether new exchanges cannot have its name. Release 0.5.0 accepted `sluicemq.retry-after`.
    pub(in crate::metadata) fn reserves_name_of(&self, control: ControlExchange) -> bool {
        control != ControlExchange::RetryAfter || self.has_feature(Feature::SafeDefaults)
    }

    /// Returns whether a new user may read the passwords that a deleted user of that name has typed.
    pub(in crate::metadata) fn predates_hidden_passwords(&self) -> bool {
        !self.has_feature(Feature::SafeDefaults)
    }

    /// Returns whether a new stream starts at offset 0, whatever its arguments say.
    pub(in crate::metadata) fn predates_initial_offsets(&self) -> bool {
        !self.has_feature(Feature::SafeDefaults)
    }
}
