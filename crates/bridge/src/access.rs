//! Who may use which vhost of this broker through a URI without a host.

use broker_core::metadata::{ParameterAuthor, UserRecord};
use broker_core::{Metadata, VhostName};

/// Checks that a link which `author` has defined in the vhost `own` may connect to the vhost
/// `target` of this broker.
///
/// # Errors
/// The reason, in RabbitMQ's words for a user.
pub fn check_local_access(
    metadata: &Metadata,
    author: &ParameterAuthor,
    own: &VhostName,
    target: &VhostName,
) -> Result<(), String> {
    match author {
        ParameterAuthor::User(user) if metadata.permission(user, target).is_none() => Err(format!(
            "user \"{user}\" may not connect to vhost \"{target}\""
        )),
        ParameterAuthor::External(user) => Err(format!(
            "user \"{user}\" may not connect to vhost \"{target}\" without a login, because this \
             broker does not store the user's permissions; use a URI with a host"
        )),
        ParameterAuthor::Unknown if !is_open_to_all_authors(metadata, own, target) => Err(format!(
            "the parameter has no recorded author, and not every policymaker of its vhost may \
             connect to vhost \"{target}\"; set the parameter again"
        )),
        _ => Ok(()),
    }
}

/// Returns whether everyone who can set a parameter in `own` has access to `target`. Release 0.1.0
/// stored parameters without checking them.
fn is_open_to_all_authors(metadata: &Metadata, own: &VhostName, target: &VhostName) -> bool {
    metadata.users().all(|(user, record)| {
        !has_tag(record, "policymaker")
            || has_tag(record, "administrator")
            || metadata.permission(user, own).is_none()
            || metadata.permission(user, target).is_some()
    })
}

/// Returns whether the author has the rights of an administrator. Only then may its links publish
/// messages with the `user_id` of any user.
pub(crate) fn is_administrator(metadata: &Metadata, author: &ParameterAuthor) -> bool {
    match author {
        ParameterAuthor::User(user) => metadata
            .user(user)
            .is_some_and(|record| has_tag(record, "administrator")),
        ParameterAuthor::External(_) => false,
        ParameterAuthor::Unknown | ParameterAuthor::Operator | ParameterAuthor::File(_) => true,
    }
}

fn has_tag(user: &UserRecord, tag: &str) -> bool {
    user.tags.iter().any(|own| &**own == tag)
}
