//! Separates the policies of virtual hosts that do not exist yet from those that can be applied.

use std::collections::BTreeSet;

use broker_core::policy::{PolicyOrigin, PolicyScope};
use broker_core::{Metadata, VhostName};
use settings::PolicyFiles;

/// Returns the files without the virtual hosts that are missing, and the names of those.
///
/// The files are `None` if they no longer name a virtual host that has file policies. The missing one
/// may then be a misspelling of it.
pub(super) fn split(
    files: &PolicyFiles,
    metadata: &Metadata,
) -> (Option<PolicyFiles>, BTreeSet<VhostName>) {
    let of_policies = files.policies.iter().map(|own| &own.vhost);
    let named = BTreeSet::from_iter(of_policies.chain(files.defaults.iter().map(|own| &own.vhost)));
    let missing = named.iter().filter(|name| metadata.vhost(name).is_err());
    let missing = BTreeSet::from_iter(missing.map(|name| (*name).clone()));
    let mut unnamed = metadata.vhosts().filter(|own| !named.contains(own.name()));
    let may_be_misspelled = !missing.is_empty()
        && unnamed.any(|vhost| {
            let scopes = [PolicyScope::User, PolicyScope::Operator].into_iter();
            let mut policies = scopes.flat_map(|scope| vhost.policies(scope).iter());
            vhost.defaults_origin() == PolicyOrigin::File
                || policies.any(|policy| policy.origin == PolicyOrigin::File)
        });
    let mut rest = files.clone();
    rest.policies.retain(|own| !missing.contains(&own.vhost));
    rest.defaults.retain(|own| !missing.contains(&own.vhost));
    ((!may_be_misspelled).then_some(rest), missing)
}
