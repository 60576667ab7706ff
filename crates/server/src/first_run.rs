//! Prepares a broker for its first client: applies the configured defaults and, in a new data
//! directory or a new cluster, creates an administrator and a virtual host.
//!
//! Later starts create no user, so a deleted `guest` does not come back. The exception is a user
//! named in the environment, which is created whenever it is missing.
//!
//! The setup takes several changes. A global parameter exists from the first to the last of them, so
//! that the next start completes a setup that was interrupted.

use std::path::Path;

use auth::{FirstUser, HashedPassword, HashingAlgorithm};
use broker::Broker;
use broker_core::metadata::{ClusterDefaults, Metadata, MetadataChange, initial_changes};
use broker_core::policy_value::PolicyValue;
use broker_core::{Refusal, UserName, VhostName};
use settings::Auth;

/// The maximum number of users listed in the log at startup.
const USERS_LOGGED_MAX: usize = 20;

/// Records that the broker is new, before an import creates virtual hosts in it.
pub(crate) async fn begin(broker: &Broker) -> Result<(), Refusal> {
    let change = beginning(&broker.metadata());
    if let Some(change) = change {
        broker.apply(&change).await?;
    }
    Ok(())
}

/// The parameter names no user yet, because the import may define one with the first user's name.
fn beginning(metadata: &Metadata) -> Option<MetadataChange> {
    (awaits_first_user(metadata) && unfinished_setup(metadata).is_none()).then(|| mark_setup(""))
}

fn mark_setup(user: &str) -> MetadataChange {
    MetadataChange::SetGlobalParameter {
        name: Metadata::UNFINISHED_FIRST_USER.into(),
        value: PolicyValue::text(user),
    }
}

fn unfinished_setup(metadata: &Metadata) -> Option<&PolicyValue> {
    let mut parameters = metadata.global_parameters();
    let (_, user) = parameters.find(|(name, _)| *name == Metadata::UNFINISHED_FIRST_USER)?;
    Some(user)
}

/// Returns whether the broker is new. Data of a release before 0.3.0 does not record that its users
/// were deleted, and is recognized by its virtual hosts.
fn awaits_first_user(metadata: &Metadata) -> bool {
    !metadata.has_had_users()
        && (metadata.vhosts().next().is_none() || unfinished_setup(metadata).is_some())
}

/// Creates the first user and virtual host if the broker is new, or if the environment names a
/// user that is missing. Then logs the existing users and where they came from.
pub(crate) async fn populate(
    broker: &Broker,
    first: &FirstUser,
    rights: &Auth,
    imported: Option<&Path>,
) -> Result<(), Refusal> {
    let missing = missing_changes(&broker.metadata(), first, rights);
    for change in &missing {
        broker.apply(change).await?;
    }
    let made = missing
        .iter()
        .any(|change| matches!(change, MetadataChange::SetPermission { .. }));
    if made {
        tracing::info!(
            user = first.user,
            vhost = first.vhost,
            "created the first user and vhost"
        );
    }
    log_users(broker, first, made, imported);
    Ok(())
}

/// Returns the changes that the setup of the first user still needs, in order. An existing user is
/// never replaced, and gets a permission only if its creation was interrupted.
fn missing_changes(metadata: &Metadata, first: &FirstUser, rights: &Auth) -> Vec<MetadataChange> {
    let name = UserName::new(&first.user);
    let exists = metadata.user(&name).is_some();
    let is_new = !exists && (first.is_explicit || awaits_first_user(metadata));
    let unfinished = unfinished_setup(metadata);
    let lacks_permission = exists
        && unfinished.is_some_and(|user| user.as_text() == Some(name.as_str()))
        && !metadata.permissions().any(|(user, ..)| *user == name);

    let mut missing = Vec::new();
    if is_new || lacks_permission {
        let [vhost, user, permission] = changes(first, rights);
        if is_new {
            missing.push(mark_setup(&first.user));
        }
        if metadata.vhost(&VhostName::new(&first.vhost)).is_err() {
            missing.push(vhost);
        }
        if is_new {
            missing.push(user);
        }
        missing.push(permission);
    }
    if is_new || unfinished.is_some() {
        missing.push(MetadataChange::ClearGlobalParameter {
            name: Metadata::UNFINISHED_FIRST_USER.into(),
        });
    }
    missing
}

fn log_users(broker: &Broker, first: &FirstUser, made: bool, imported: Option<&Path>) {
    let metadata = broker.metadata();
    for (name, record) in metadata.users().take(USERS_LOGGED_MAX) {
        let from = match imported {
            _ if made && name.as_str() == first.user => first.origin().to_owned(),
            Some(path) => format!("the data directory or {}", path.display()),
            None => "the data directory".to_owned(),
        };
        let tags = record.tags.join(",");
        tracing::info!(user = %name, tags, from, "found user");
    }
    let count = metadata.users().count();
    if count > USERS_LOGGED_MAX {
        tracing::info!(users = count, "more users exist than are listed above");
    }
}

/// Replaces the stored defaults with the configured ones, which may have changed since the last
/// run.
pub(crate) async fn apply_defaults(
    broker: &Broker,
    defaults: ClusterDefaults,
) -> Result<(), Refusal> {
    let stored = *broker.metadata().defaults();
    if stored == defaults {
        return Ok(());
    }
    broker
        .apply(&MetadataChange::SetDefaults { defaults })
        .await
        .map(|_| ())
}

fn changes(first: &FirstUser, rights: &Auth) -> [MetadataChange; 3] {
    let user = UserName::new(&first.user);
    let vhost = VhostName::new(&first.vhost);
    let algorithm = HashingAlgorithm::default();
    let hash = HashedPassword::new(algorithm, first.password.as_bytes());
    let mut changes = initial_changes(
        &vhost,
        &user,
        hash.to_string().into(),
        algorithm.name().into(),
    );
    for change in &mut changes {
        match change {
            MetadataChange::PutUser { tags, .. } => {
                let wanted = rights.default_user_tags.iter();
                *tags = wanted.map(|tag| tag.as_str().into()).collect();
            }
            MetadataChange::SetPermission {
                configure,
                write,
                read,
                ..
            } => {
                *configure = rights.default_configure_permission.as_str().into();
                *write = rights.default_write_permission.as_str().into();
                *read = rights.default_read_permission.as_str().into();
            }
            _ => {}
        }
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a start that is killed after at most this many changes. Returns how many it had planned.
    fn start(metadata: &mut Metadata, changes_max: usize) -> usize {
        let first = FirstUser {
            user: "ann".to_owned(),
            password: "secret".to_owned(),
            vhost: "shop".to_owned(),
            is_explicit: false,
        };
        let missing = missing_changes(metadata, &first, &Auth::default());
        for change in missing.iter().take(changes_max) {
            metadata.apply(change).unwrap();
        }
        missing.len()
    }

    #[test]
    fn the_next_start_completes_a_setup_that_was_killed_at_any_point() {
        for killed_after in 0..=start(&mut Metadata::default(), 0) {
            let mut metadata = Metadata::default();
            start(&mut metadata, killed_after);
            start(&mut metadata, usize::MAX);
            let permission = metadata.permission(&UserName::new("ann"), &VhostName::new("shop"));
            assert!(permission.is_some(), "killed after {killed_after} changes");
            assert_eq!(metadata.global_parameters().count(), 0);
        }
    }

    fn put_vhost() -> MetadataChange {
        MetadataChange::PutVhost {
            vhost: VhostName::new("imported"),
            record: Default::default(),
        }
    }

    #[test]
    fn a_deleted_first_user_does_not_come_back_even_if_nothing_else_is_left() {
        let mut metadata = Metadata::default();
        start(&mut metadata, usize::MAX);
        let (user, vhost) = (UserName::new("ann"), VhostName::new("shop"));
        for deletion in [
            MetadataChange::DeleteUser { user },
            MetadataChange::DeleteVhost { vhost },
        ] {
            metadata.apply(&deletion).unwrap();
            assert_eq!(start(&mut metadata, 0), 0);
            let stored = serde_json::to_string(&metadata).unwrap();
            let mut restored: Metadata = serde_json::from_str(&stored).unwrap();
            assert_eq!(start(&mut restored, 0), 0);
        }
    }

    #[test]
    fn data_of_an_earlier_release_with_a_vhost_and_no_user_gets_none() {
        let mut metadata = Metadata::default();
        metadata.apply(&put_vhost()).unwrap();
        assert!(beginning(&metadata).is_none());
        assert_eq!(start(&mut metadata, 0), 0);
    }

    #[test]
    fn a_first_import_without_users_is_followed_by_the_first_user() {
        let mut metadata = Metadata::default();
        let begin = beginning(&metadata).unwrap();
        metadata.apply(&begin).unwrap();
        metadata.apply(&put_vhost()).unwrap();
        start(&mut metadata, usize::MAX);
        assert!(metadata.user(&UserName::new("ann")).is_some());
        assert_eq!(metadata.global_parameters().count(), 0);
    }

    #[test]
    fn a_permission_that_an_operator_removed_does_not_come_back() {
        let mut metadata = Metadata::default();
        start(&mut metadata, usize::MAX);
        let clear = MetadataChange::ClearPermission {
            user: UserName::new("ann"),
            vhost: VhostName::new("shop"),
        };
        metadata.apply(&clear).unwrap();
        assert_eq!(start(&mut metadata, 0), 0);
    }
}
