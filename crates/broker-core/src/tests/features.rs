//! The order of the feature flags, and what waits for the one of this release.

use crate::metadata::{Feature, Metadata, MetadataChange};

fn enable(feature: Feature) -> MetadataChange {
    MetadataChange::EnableFeature { feature }
}

/// Returns the metadata that a cluster of release 0.5.0 begins with.
pub(super) fn of_release_0_5_0() -> Metadata {
    let mut metadata = Metadata::default();
    for migration in metadata.due_migrations() {
        if migration != enable(Feature::SafeDefaults) {
            metadata.apply(&migration).unwrap();
        }
    }
    metadata
}

#[test]
fn a_start_needs_the_flag_of_0_6_0_but_not_that_of_this_release() {
    let mut metadata = of_release_0_5_0();
    assert_eq!(metadata.due_migrations(), [enable(Feature::SafeDefaults)]);
    metadata.apply(&enable(Feature::SafeDefaults)).unwrap();
    assert_eq!(metadata.due_migrations(), []);
    assert_eq!(metadata.due_upgrades(), [enable(Feature::ExactRules)]);

    let refusal = metadata.require_feature(Feature::ExactRules, "a novelty");
    assert_eq!(
        refusal.unwrap_err().to_string(),
        "a novelty is not accepted until all nodes of the cluster are upgraded; finish the upgrade"
    );
    let upgraded = metadata.upgraded();
    assert_eq!(upgraded.require_feature(Feature::ExactRules, ""), Ok(()));
}

#[test]
fn the_changes_of_an_upgrade_need_no_flag() {
    let upgrades = Metadata::default().due_upgrades();
    assert_eq!(upgrades.len(), 6);
    for change in upgrades {
        assert_eq!(change.needed_feature(), None, "{change:?}");
    }
}
