//! Prepares a broker for its first client: applies the configured defaults and, in a new data
//! directory or a new cluster, creates an administrator and a virtual host.
//!
//! Later starts create no user, so a deleted `guest` does not come back. The exception is a user
//! named in the environment, which is created whenever it is missing.
//!
//! The setup takes several changes. A global parameter exists from the first to the last of them, so
//! that the next start completes a setup that was interrupted.
//!
//! In a new cluster, one node alone may name a user. So a node that would create the default `guest`
//! records its *consent* in another global parameter, and creates it only once all other nodes have
//! consented too. The last node to consent sees all consents, whatever the order of the starts.

use std::path::Path;
use std::time::Duration;

use auth::{FirstUser, HashedPassword, HashingAlgorithm};
use broker::Broker;
use broker_core::metadata::{ClusterDefaults, Metadata, MetadataChange, initial_changes};
use broker_core::policy_value::PolicyValue;
use broker_core::{Refusal, UserName, VhostName};
use settings::Auth;
use tokio::time::{Instant, sleep};

use crate::migrate;
use crate::revisions::{FileRevisions, FileSet, Revision};

/// The maximum number of users listed in the log at startup.
const USERS_LOGGED_MAX: usize = 20;

/// The name and the password of the user that is created if nothing else is configured.
const GUEST: &str = "guest";
/// How long a node of a new cluster waits for the others to consent or to create a user, so that its
/// first client can log in. All nodes run by then, but one may fail before it has done either.
const CONSENT_WAIT_MAX: Duration = Duration::from_secs(10);
const CONSENT_POLL_INTERVAL: Duration = Duration::from_millis(10);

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

/// Returns whether the broker is new.
fn awaits_first_user(metadata: &Metadata) -> bool {
    !metadata.has_had_users()
        && (!migrate::may_have_had_users(metadata) || unfinished_setup(metadata).is_some())
}

fn is_default_guest(first: &FirstUser) -> bool {
    !first.is_explicit && first.user == GUEST && first.password == GUEST
}

/// Returns whether the policy files have a user who replaces the default `guest`, as one of imported
/// definitions does. Files with an error may have one, and stop the start of a new broker.
pub(crate) fn is_left_to_policy_files(
    broker: &Broker,
    first: &FirstUser,
    path: Option<&Path>,
) -> bool {
    let is_replaceable = first.is_fallback || is_default_guest(first);
    let path = path.filter(|_| is_replaceable && awaits_first_user(&broker.metadata()));
    path.is_some_and(|path| match settings::load_policies(path) {
        Ok(mut files) => files.read_passwords().is_err() || files.state.has_login(),
        Err(_) => true,
    })
}

fn consent_prefix() -> String {
    format!("{}.", Metadata::UNFINISHED_FIRST_USER)
}

fn consent(node: u64) -> MetadataChange {
    MetadataChange::SetGlobalParameter {
        name: format!("{}{node}", consent_prefix()).into(),
        value: PolicyValue::text(GUEST),
    }
}

/// Returns the names of the parameters that hold consents, each with its node.
fn consents(metadata: &Metadata) -> Vec<(&str, u64)> {
    let prefix = consent_prefix();
    let mut found = Vec::new();
    for (name, _) in metadata.global_parameters() {
        let node = name.strip_prefix(prefix.as_str());
        if let Some(node) = node.and_then(|node| node.parse::<u64>().ok()) {
            found.push((name, node));
        }
    }
    found
}

/// Returns those of the other nodes whose consent this node needs before it creates its first user.
fn missing_consents(metadata: &Metadata, first: &FirstUser, others: &[u64]) -> Vec<u64> {
    if !is_default_guest(first) || !awaits_first_user(metadata) {
        return Vec::new();
    }
    let given = consents(metadata);
    let mut missing = others.to_vec();
    missing.retain(|other| !given.iter().any(|(_, node)| node == other));
    missing
}

/// Consents to the default `guest` if this node would create it, and waits for the other nodes.
async fn exchange_consents(
    broker: &Broker,
    first: &FirstUser,
    others: &[u64],
) -> Result<(), Refusal> {
    let Some(node) = broker.cluster_node().filter(|_| !others.is_empty()) else {
        return Ok(());
    };
    let would_create = is_default_guest(first) && awaits_first_user(&broker.metadata());
    if !would_create {
        return Ok(());
    }
    broker.apply(&consent(node)).await?;
    let end = Instant::now() + CONSENT_WAIT_MAX;
    loop {
        let missing = missing_consents(&broker.metadata(), first, others);
        if missing.is_empty() {
            return Ok(());
        }
        if Instant::now() >= end {
            tracing::warn!(
                nodes = ?missing,
                "the cluster has no user yet, because these nodes may name the first one and have \
                 not finished their first start; check their logs"
            );
            return Ok(());
        }
        sleep(CONSENT_POLL_INTERVAL).await;
    }
}

/// Creates the first user and virtual host if the broker is new, or if the environment names a
/// user that is missing. Then logs the existing users and where they came from.
pub(crate) async fn populate(
    broker: &Broker,
    first: &FirstUser,
    rights: &Auth,
    imported: Option<&Path>,
) -> Result<(), Refusal> {
    let mut others = Vec::from_iter(broker.cluster_nodes().iter().map(|node| node.node));
    others.retain(|node| Some(*node) != broker.cluster_node());
    exchange_consents(broker, first, &others).await?;
    let missing = missing_changes(&broker.metadata(), first, rights, &others);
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
fn missing_changes(
    metadata: &Metadata,
    first: &FirstUser,
    rights: &Auth,
    others: &[u64],
) -> Vec<MetadataChange> {
    let lacks_vhost = metadata.vhost(&VhostName::new(&first.vhost)).is_err();
    if !missing_consents(metadata, first, others).is_empty() {
        // The policy files and links that this start applies next may need the vhost.
        let [vhost, ..] = changes(first, rights);
        let mut missing = Vec::from_iter(beginning(metadata));
        missing.extend(lacks_vhost.then_some(vhost));
        return missing;
    }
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
        if lacks_vhost {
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
    for (name, _) in consents(metadata) {
        missing.push(MetadataChange::ClearGlobalParameter { name: name.into() });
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
/// run. Returns false if the cluster has later ones.
pub(crate) async fn apply_defaults(
    broker: &Broker,
    revisions: &mut FileRevisions,
    defaults: ClusterDefaults,
) -> Result<bool, Refusal> {
    let revision = Revision::of(&defaults);
    let is_admitted = revisions.admit(FileSet::Defaults, revision).await?;
    let stored = *broker.metadata().defaults();
    if is_admitted && stored != defaults {
        broker
            .apply(&MetadataChange::SetDefaults { defaults })
            .await?;
    }
    Ok(is_admitted)
}

fn changes(first: &FirstUser, rights: &Auth) -> [MetadataChange; 3] {
    let user = UserName::new(&first.user);
    let vhost = VhostName::new(&first.vhost);
    let algorithm = HashingAlgorithm::from(rights.hashing_algorithm);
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
            is_fallback: false,
        };
        let missing = missing_changes(metadata, &first, &Auth::default(), &[]);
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

    /// Runs the start of one of three nodes, without its wait for the others.
    fn start_node(metadata: &mut Metadata, node: u64, user: &str) {
        let first = FirstUser {
            user: user.to_owned(),
            password: GUEST.to_owned(),
            vhost: "/".to_owned(),
            is_explicit: false,
            is_fallback: false,
        };
        if is_default_guest(&first) && awaits_first_user(metadata) {
            metadata.apply(&consent(node)).unwrap();
        }
        let others = Vec::from_iter((1..=3).filter(|other| *other != node));
        for change in missing_changes(metadata, &first, &Auth::default(), &others) {
            metadata.apply(&change).unwrap();
        }
    }

    #[test]
    fn a_cluster_gets_guest_only_if_no_node_names_a_user_in_any_order_of_starts() {
        for order in [[1, 2, 3, 2], [2, 1, 3, 1], [2, 3, 1, 3], [2, 3, 2, 1]] {
            for user_of_node_1 in [GUEST, "shop"] {
                let mut metadata = Metadata::default();
                for node in order {
                    let user = if node == 1 { user_of_node_1 } else { GUEST };
                    start_node(&mut metadata, node, user);
                }
                let users = Vec::from_iter(metadata.users().map(|(name, _)| name.as_str()));
                assert_eq!(users, [user_of_node_1], "{order:?}");
                assert_eq!(metadata.global_parameters().count(), 0, "{order:?}");
            }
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
