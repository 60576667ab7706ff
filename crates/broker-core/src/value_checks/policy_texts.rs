//! Limits the texts in the definition of a policy. Every queue and exchange to which the policy applies
//! has its own copy of them, in its settings, in plans and in lists.

use crate::metadata::{Metadata, MetadataChange};
use crate::names::NAME_BYTES_MAX;
use crate::pattern::PATTERN_BYTES_MAX;
use crate::policy_value::PolicyValue;
use crate::refusal::{PolicyError, Refusal, Result};
use crate::setting_table::rows::FEDERATION_UPSTREAM_PATTERN;

/// Refuses a policy that introduces a text which is too long for a name, a routing key or a pattern.
/// A text that the stored policy has may stay.
///
/// # Errors
/// `InvalidPolicy`.
pub fn check_policy_texts(metadata: &Metadata, change: &MetadataChange) -> Result<()> {
    let MetadataChange::SetPolicy {
        vhost,
        scope,
        policy,
    } = change
    else {
        return Ok(());
    };
    let Some(PolicyValue::Map(entries)) = &policy.definition else {
        return Ok(());
    };
    let found = metadata.vhost(vhost).ok();
    let stored = found.and_then(|found| found.policies(*scope).find(&policy.name));
    for (key, value) in entries {
        let limit = if **key == *FEDERATION_UPSTREAM_PATTERN.key {
            PATTERN_BYTES_MAX
        } else {
            NAME_BYTES_MAX
        };
        if value.as_text().is_some_and(|text| text.len() > limit)
            && stored.is_none_or(|stored| stored.definition.get(key) != Some(value))
        {
            let why = format!("the value of {key} is longer than {limit} bytes; shorten it");
            return Err(Refusal::InvalidPolicy {
                policy: policy.name.clone(),
                vhost: vhost.clone(),
                why: PolicyError::Combination(why.into()),
            });
        }
    }
    Ok(())
}
