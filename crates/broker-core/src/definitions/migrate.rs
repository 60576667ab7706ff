//! Reads the exports of release 0.2.0. **This module is frozen.**
//!
//! Such a file is somebody's backup. Read as a current one, its shovels would drop unroutable messages,
//! and the links of its policymakers would gain all permissions without a warning.

use super::{Definitions, ParameterDefinition, parse_tags};
use crate::metadata::{Metadata, has_changed_default};
use crate::names::VhostName;
use crate::policy_value::PolicyValue;

/// Release 0.2.0 named itself 0.1.0.
fn may_be_of_release_0_2_0(definitions: &Definitions) -> bool {
    let version = definitions.product_version.as_deref();
    matches!(version, Some("0.1.0" | "0.2.0"))
}

/// Gives a shovel of release 0.2.0 the default that it had, unless an equal one is stored.
pub(super) fn keep_unroutable(
    metadata: &Metadata,
    definitions: &Definitions,
    vhost: &VhostName,
    link: &mut ParameterDefinition,
) {
    let stored = metadata.parameter(&link.component, vhost, &link.name);
    if (link.keeps_unroutable || may_be_of_release_0_2_0(definitions))
        && has_changed_default(&link.component, &link.value)
        && stored.is_none_or(|stored| stored.value != link.value)
        && let PolicyValue::Map(keys) = &mut link.value
    {
        keys.push(("dest-mandatory".into(), PolicyValue::Bool(true)));
    }
}

/// Returns whether links of policymakers may be in the definitions without their authors, which release
/// 0.2.0 enforced but did not export.
pub(super) fn may_omit_authors(metadata: &Metadata, definitions: &Definitions) -> bool {
    let stored = metadata.users().map(|(_, record)| record.tags.clone());
    let defined = definitions.users.iter().flatten();
    let defined = defined.filter_map(|user| user.tags.as_ref().map(parse_tags));
    may_be_of_release_0_2_0(definitions)
        && stored.chain(defined).any(|tags| {
            let has = |wanted: &str| tags.iter().any(|tag| &**tag == wanted);
            has("policymaker") && !has("administrator")
        })
}
