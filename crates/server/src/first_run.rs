//! Prepares a broker for its first client: applies the configured defaults and, if the broker has
//! no users, creates an administrator and a virtual host.
//!
//! If any user exists, none is created, so a deleted `guest` does not come back. The exception is a
//! user named in the environment, which is created whenever it is missing.

use std::path::Path;

use auth::{FirstUser, HashedPassword, HashingAlgorithm};
use broker::Broker;
use broker_core::metadata::{ClusterDefaults, MetadataChange, initial_changes};
use broker_core::{Refusal, UserName, VhostName};
use settings::Auth;

/// The maximum number of users listed in the log at startup.
const USERS_LOGGED_MAX: usize = 20;

/// Creates the first user and virtual host if there is no user yet, or if the environment names a
/// user that is missing. Then logs the existing users and where they came from.
pub(crate) async fn populate(
    broker: &Broker,
    first: &FirstUser,
    rights: &Auth,
    imported: Option<&Path>,
) -> Result<(), Refusal> {
    let (has_users, has_first) = {
        let metadata = broker.metadata();
        let has_users = metadata.users().next().is_some();
        (
            has_users,
            metadata.user(&UserName::new(&first.user)).is_some(),
        )
    };
    let made = !has_users || (first.is_explicit && !has_first);
    if made {
        let has_vhost = broker
            .metadata()
            .vhost(&VhostName::new(&first.vhost))
            .is_ok();
        let [vhost, user, permission] = changes(first, rights);
        if !has_vhost {
            broker.apply(&vhost).await?;
        }
        // Create the user after the vhost. If the process is killed in between, the next start
        // still finds no user and completes the setup.
        broker.apply(&user).await?;
        broker.apply(&permission).await?;
        tracing::info!(
            user = first.user,
            vhost = first.vhost,
            "created the first user and vhost"
        );
    }
    log_users(broker, first, made, imported);
    Ok(())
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
