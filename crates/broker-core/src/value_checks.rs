//! Checks that a value from a client or an operator can be stored and read back unchanged, and
//! checks the arguments that earlier releases accepted with any value.
//!
//! The checks run before a change is proposed, never when it is applied. Logs hold changes that an
//! earlier release accepted, and every node and every replay must apply those in the same way.

mod policy_texts;

use std::fmt::Display;

use amqp::{SHORT_STRING_BYTES_MAX, TABLE_DEPTH_MAX, Table};

pub use self::policy_texts::check_policy_texts;
use crate::arguments::{MAX_CONSUMERS, MAX_WAIT, check_positive, initial_offset};
use crate::federation;
use crate::metadata::{Metadata, MetadataChange};
use crate::names::VhostName;
use crate::policy::{self, PolicyForm};
use crate::policy_value::PolicyValue;
use crate::refusal::{PolicyError, Refusal, Result};
use crate::time::Millis;

/// Checks every field table and `PolicyValue` in a change.
///
/// # Errors
/// `NestedTooDeep`, `NumberNotFinite`, `InvalidArgument` and `InvalidPolicy`.
pub fn check_change(change: &MetadataChange) -> Result<()> {
    use MetadataChange as C;
    match change {
        C::DeclareQueue(wanted)
        | C::ImportQueue {
            declaration: wanted,
            ..
        } => {
            check_depth(
                wanted.arguments.depth(),
                format_args!("the argument table of queue '{}'", wanted.queue),
            )?;
            initial_offset(&wanted.arguments, &wanted.queue, &wanted.vhost)?;
            [MAX_CONSUMERS, MAX_WAIT].into_iter().try_for_each(|key| {
                check_positive(key, &wanted.arguments, &wanted.queue, &wanted.vhost)
            })
        }
        C::SetQueueArguments {
            queue, arguments, ..
        } => check_depth(
            arguments.depth(),
            format_args!("the argument table of queue '{queue}'"),
        ),
        C::DeclareExchange {
            exchange,
            arguments,
            ..
        } => check_depth(
            arguments.depth(),
            format_args!("the argument table of exchange '{exchange}'"),
        ),
        C::Bind {
            source, arguments, ..
        }
        | C::Unbind {
            source, arguments, ..
        } => check_depth(
            arguments.depth(),
            format_args!("the argument table of a binding of exchange '{source}'"),
        ),
        C::SetParameter { name, value, .. } | C::SetGlobalParameter { name, value } => {
            check_policy_value(value, format_args!("parameter '{name}'"))
        }
        C::SetVhostLimit { name, value, .. } | C::SetUserLimit { name, value, .. } => {
            check_policy_value(value, format_args!("limit '{name}'"))
        }
        C::SetVhostLimits { limits, .. } | C::SetUserLimits { limits, .. } => {
            check_policy_value(limits, "the map of limits")
        }
        C::SetVhostDefaults { definition, .. } => check_policy_value(definition, VHOST_DEFAULTS),
        C::SetPolicy { policy, .. } => check_policy(policy),
        C::ApplyFiles(_) | C::Import { .. } => change.parts().iter().try_for_each(check_change),
        C::ReplaceFilePolicies { policies, defaults } => {
            for file in policies {
                check_policy(&file.policy)?;
            }
            for file in defaults {
                check_policy_value(&file.definition, VHOST_DEFAULTS)?;
            }
            Ok(())
        }
        _ => Ok(()),
    }
}

const VHOST_DEFAULTS: &str = "the map of vhost defaults";

/// Checks a number of levels against the nesting limit. `what` names the value in the refusal.
///
/// # Errors
/// `NestedTooDeep`.
pub fn check_depth(depth: usize, what: impl Display) -> Result<()> {
    if depth > TABLE_DEPTH_MAX {
        return Err(too_deep(what));
    }
    Ok(())
}

/// Returns the refusal for a value that exceeds the nesting limit.
pub fn too_deep(what: impl Display) -> Refusal {
    Refusal::NestedTooDeep {
        what: what.to_string().into(),
    }
}

/// Converts a map to a field table. `what` names the table in the refusal.
///
/// # Errors
/// `NestedTooDeep`, and `NameTooLong` for a key that a field table cannot hold.
pub fn table_of(term: &PolicyValue, what: impl Display) -> Result<Table> {
    check_depth(term.depth(), &what)?;
    if contains(term, has_long_key) {
        return Err(Refusal::NameTooLong {
            what: format!("{what}: a field").into(),
        });
    }
    Ok(term.to_table())
}

/// Checks the fields of a policy.
///
/// # Errors
/// `NestedTooDeep` and `NumberNotFinite`.
pub fn check_policy(policy: &PolicyForm) -> Result<()> {
    let fields = [
        &policy.pattern,
        &policy.apply_to,
        &policy.definition,
        &policy.priority,
    ];
    for field in fields.into_iter().flatten() {
        check_policy_value(field, format_args!("policy '{}'", policy.name))?;
    }
    Ok(())
}

/// Checks what only a request is refused for. This is not part of [`check_change`], because files
/// that release 0.1.0 accepted must not keep a node from starting.
///
/// # Errors
/// `InvalidPolicy`.
pub fn check_request(metadata: &Metadata, change: &MetadataChange) -> Result<()> {
    check_policy_texts(metadata, change)?;
    check_new_max_age(metadata, change)?;
    check_federation_keys(change)
}

/// Checks the federation keys of the policies and defaults that a change sets.
///
/// # Errors
/// `InvalidPolicy`.
pub fn check_federation_keys(change: &MetadataChange) -> Result<()> {
    let check = |vhost: &VhostName, name: &str, definition: Option<&PolicyValue>| {
        let checked = definition.map_or(Ok(()), federation::check_definition);
        checked.map_err(|why| Refusal::InvalidPolicy {
            policy: name.into(),
            vhost: vhost.clone(),
            why,
        })
    };
    match change {
        MetadataChange::SetPolicy { vhost, policy, .. } => {
            check(vhost, &policy.name, policy.definition.as_ref())
        }
        MetadataChange::ReplaceFilePolicies { policies, defaults } => {
            for file in policies {
                let form = &file.policy;
                check(&file.vhost, &form.name, form.definition.as_ref())?;
            }
            for file in defaults {
                check(&file.vhost, policy::VHOST_DEFAULTS, Some(&file.definition))?;
            }
            Ok(())
        }
        _ => Ok(()),
    }
}

const MAX_AGE: &str = "max-age";

fn is_no_age(value: &PolicyValue) -> bool {
    *value != PolicyValue::Null && value.as_text().and_then(Millis::parse_age).is_none()
}

/// Refuses a policy that introduces a `max-age` of 0.
fn check_new_max_age(metadata: &Metadata, change: &MetadataChange) -> Result<()> {
    let MetadataChange::SetPolicy {
        vhost,
        scope,
        policy,
    } = change
    else {
        return Ok(());
    };
    let value = policy
        .definition
        .as_ref()
        .and_then(|keys| keys.get(MAX_AGE));
    let Some(value) = value.filter(|value| is_no_age(value)) else {
        return Ok(());
    };
    let found = metadata.vhost(vhost).ok();
    let stored = found.and_then(|found| found.policies(*scope).find(&policy.name));
    if stored.is_some_and(|stored| stored.definition.get(MAX_AGE) == Some(value)) {
        return Ok(());
    }
    Err(Refusal::InvalidPolicy {
        policy: policy.name.clone(),
        vhost: vhost.clone(),
        why: PolicyError::Value {
            key: MAX_AGE.into(),
            value: value.clone(),
            noun: "max age".into(),
        },
    })
}

/// Returns a warning if a valid definition has a `max-age` of 0. `policy` is `None` for the
/// defaults of the vhost, and `get` looks up a key of the definition.
pub fn max_age_warning<'a>(
    vhost: &VhostName,
    policy: Option<&str>,
    get: impl FnOnce(&str) -> Option<&'a PolicyValue>,
) -> Option<String> {
    get(MAX_AGE).filter(|value| is_no_age(value))?;
    let owner = policy.map_or_else(
        || "the defaults".to_owned(),
        |name| format!("policy '{name}'"),
    );
    Some(format!(
        "the max-age of 0 in {owner} of vhost '{vhost}' has no effect; remove the key, or set an \
         age such as 7D"
    ))
}

/// Checks the depth of a value and that its numbers are finite. Values are stored as JSON, which
/// would turn NaN and the infinities into `null`.
fn check_policy_value(term: &PolicyValue, what: impl Display) -> Result<()> {
    check_depth(term.depth(), &what)?;
    if contains(term, is_not_finite) {
        return Err(Refusal::NumberNotFinite {
            what: what.to_string().into(),
        });
    }
    Ok(())
}

fn is_not_finite(term: &PolicyValue) -> bool {
    matches!(term, PolicyValue::Float(number) if !number.is_finite())
}

fn has_long_key(term: &PolicyValue) -> bool {
    let PolicyValue::Map(entries) = term else {
        return false;
    };
    entries
        .iter()
        .any(|(key, _)| key.len() > SHORT_STRING_BYTES_MAX)
}

/// Returns whether `test` holds for the value itself or for any value inside it.
fn contains(term: &PolicyValue, test: fn(&PolicyValue) -> bool) -> bool {
    test(term)
        || match term {
            PolicyValue::List(elements) => elements.iter().any(|element| contains(element, test)),
            PolicyValue::Map(entries) => entries.iter().any(|(_, value)| contains(value, test)),
            _ => false,
        }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy::{ApplyTo, PolicyScope};

    #[test]
    fn two_federation_keys_are_refused_only_in_a_request() {
        let keys = ["federation-upstream", "federation-upstream-set"];
        let entries = keys.map(|key| (Box::from(key), PolicyValue::text("all")));
        let definition = PolicyValue::Map(entries.into_iter().collect());
        let change = MetadataChange::SetPolicy {
            vhost: VhostName::new("/"),
            scope: PolicyScope::User,
            policy: PolicyForm::new("p", "", ApplyTo::All, 0, definition),
        };
        assert!(check_request(&Metadata::default(), &change).is_err());
        assert!(check_change(&change).is_ok());
    }
}
