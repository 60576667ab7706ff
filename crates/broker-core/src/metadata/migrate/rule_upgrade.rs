//! Switches the metadata from the rules of release 0.1.0 to the current ones.
//!
//! The same log must produce the same state on every node and in every replay, whichever release
//! reads it. A rule that gives a logged change another result therefore starts at a position in the
//! log, that of `MetadataChange::UpgradeRules`. From there on:
//!
//! - a queue's own argument overrides a vhost default;
//! - file policies count against the limit of their own vhost.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::ids::QueueId;
use crate::metadata::reconfigure::ChangedPolicies;
use crate::metadata::{FilePolicy, Metadata, MetadataEvent};
use crate::policy::DefaultsPrecedence;
use crate::settings::{Overflow, QueueSettings};

/// The state that the upgrade of the rules leaves in the metadata.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::metadata) struct UpgradedRules {
    /// The queues on which a vhost default for `overflow` still overrides the argument. They may be
    /// longer than their limit, and the argument would have made the upgrade drop their messages.
    default_overflow_queues: BTreeSet<QueueId>,
}

impl Metadata {
    /// Returns whether `MetadataChange::UpgradeRules` has been applied.
    pub(super) fn has_upgraded_rules(&self) -> bool {
        self.upgraded_rules.is_some()
    }

    pub(super) fn defaults_precedence(&self, queue: QueueId) -> DefaultsPrecedence {
        match &self.upgraded_rules {
            None => DefaultsPrecedence::LikePolicy,
            Some(rules) if rules.default_overflow_queues.contains(&queue) => {
                DefaultsPrecedence::BelowArgumentsExceptOverflow
            }
            Some(_) => DefaultsPrecedence::BelowArguments,
        }
    }

    /// Returns the one count by which release 0.1.0 limited the file policies of all vhosts, while its
    /// rules apply.
    pub(in crate::metadata) fn earlier_policy_count(
        &self,
        policies: &[FilePolicy],
    ) -> Option<usize> {
        (!self.has_upgraded_rules()).then_some(policies.len())
    }

    pub(in crate::metadata) fn upgrade_rules(&mut self, events: &mut Vec<MetadataEvent>) {
        if self.has_upgraded_rules() {
            return;
        }
        // Enable the rules without exceptions first, to find the queues that need one.
        self.upgraded_rules = Some(UpgradedRules::default());
        let default_overflow_queues = self.queues_that_would_begin_to_drop();
        self.upgraded_rules = Some(UpgradedRules {
            default_overflow_queues,
        });
        events.push(MetadataEvent::DefaultsChanged);
        self.reconfigure_all(|_| ChangedPolicies::defaults(), events);
    }

    /// Returns the queues that drop nothing at a length limit now, but would if their settings were
    /// computed again.
    fn queues_that_would_begin_to_drop(&self) -> BTreeSet<QueueId> {
        let mut queues = BTreeSet::new();
        for vhost in self.vhosts.values() {
            for record in vhost.queues() {
                if !drops_head(&record.settings) && drops_head(&self.settings_of(vhost, record)) {
                    queues.insert(record.id);
                }
            }
        }
        queues
    }
}

fn drops_head(settings: &QueueSettings) -> bool {
    settings.overflow == Overflow::DropHead
        && (settings.max_length.is_some() || settings.max_length_bytes.is_some())
}
