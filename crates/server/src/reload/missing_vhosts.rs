//! Separates the policies of virtual hosts that do not exist yet from those that can be applied.

use std::collections::BTreeSet;

use broker_core::Metadata;
use broker_core::desired_state::DesiredState;

/// Returns the state without the virtual hosts that are missing, and a fault for each of those.
///
/// The state is `None` if it no longer names a virtual host that has file policies. The missing one
/// may then be a misspelling of it.
pub(super) fn split(
    state: &DesiredState,
    metadata: &Metadata,
) -> (Option<DesiredState>, Vec<String>) {
    let of_policies = state.policies.iter().map(|own| &own.vhost);
    let mut missing =
        BTreeSet::from_iter(of_policies.chain(state.defaults.iter().map(|own| &own.vhost)));
    missing.retain(|name| metadata.vhost(name).is_err() && !state.creates_vhost(name));
    let may_be_misspelled = !missing.is_empty() && state.omits_vhost_with_policies(metadata);
    let held = if may_be_misspelled {
        "no policy is applied until it is created or its name is corrected"
    } else {
        "its policies will be applied when it is created"
    };
    let faults = missing.iter().map(|vhost| {
        let name = vhost.as_str();
        format!("the policy files refer to virtual host {name:?}, which does not exist; {held}")
    });
    let mut rest = state.clone();
    rest.policies.retain(|own| !missing.contains(&own.vhost));
    rest.defaults.retain(|own| !missing.contains(&own.vhost));
    ((!may_be_misspelled).then_some(rest), faults.collect())
}
