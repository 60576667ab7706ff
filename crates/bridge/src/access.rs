//! What the author of a link may use: the vhosts of this broker through a URI without a host, and
//! addresses and TLS files through one with a host.

use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::path::{Component, Path, PathBuf};

use amqp_client::ClientOptions;
use broker_core::grants::has_administrator_tag;
use broker_core::metadata::ParameterAuthor;
use broker_core::{Metadata, UserName, VhostName};

/// What the links of authors other than administrators may use to reach a host.
#[derive(Clone, Debug, Default)]
pub struct RemoteAccess {
    /// The addresses that they may connect to.
    pub allowed_addresses: Vec<RangeInclusive<IpAddr>>,
    /// The directory that must hold their TLS files; `None` for any.
    pub tls_directory: Option<PathBuf>,
}

impl RemoteAccess {
    /// Restricts a connection of a link that `author` has defined in the vhost `own`.
    ///
    /// # Errors
    /// It names a TLS file that the author may not use.
    pub(crate) fn restrict(
        &self,
        metadata: &Metadata,
        author: &ParameterAuthor,
        own: &VhostName,
        client: &mut ClientOptions,
    ) -> Result<(), String> {
        let is_trusted = match author {
            ParameterAuthor::Unknown => restricted_authors(metadata, own).next().is_none(),
            _ => is_administrator(metadata, author),
        };
        if is_trusted {
            return Ok(());
        }
        client.is_never_local = true;
        client.tls.is_restricted = true;
        client.allowed_addresses = Some(self.allowed_addresses.clone());
        let Some(directory) = &self.tls_directory else {
            return Ok(());
        };
        let identity = client.tls.identity.iter();
        let identity = identity.flat_map(|(chain, key)| [chain, key]);
        for file in client.tls.authorities.iter().chain(identity) {
            if !is_inside(file, directory) {
                return Err(format!(
                    "the TLS file {} is outside `policymaker_links.tls_directory`; name a file in {}",
                    file.display(),
                    directory.display()
                ));
            }
        }
        Ok(())
    }
}

/// Compares the names only, so a refusal does not reveal which files exist. Symbolic links in the
/// directory are the operator's choice.
fn is_inside(file: &Path, directory: &Path) -> bool {
    file.strip_prefix(directory).is_ok_and(|rest| {
        rest.components()
            .all(|part| matches!(part, Component::Normal(_)))
    })
}

/// Checks that a link which `author` has defined in the vhost `own` may connect to the vhost
/// `target` of this broker.
///
/// # Errors
/// The reason, with RabbitMQ's texts for a user.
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
    restricted_authors(metadata, own).all(|user| metadata.permission(user, target).is_some())
}

/// Returns the users who can set a parameter in `own` and are not administrators.
fn restricted_authors<'a>(
    metadata: &'a Metadata,
    own: &'a VhostName,
) -> impl Iterator<Item = &'a UserName> {
    metadata.users().filter_map(move |(user, record)| {
        let is_restricted =
            record.tags.contains(&"policymaker".into()) && !has_administrator_tag(&record.tags);
        (is_restricted && metadata.permission(user, own).is_some()).then_some(user)
    })
}

/// Returns whether the author has the rights of an administrator. Only then may its links publish
/// messages with the `user_id` of any user.
pub(crate) fn is_administrator(metadata: &Metadata, author: &ParameterAuthor) -> bool {
    match author {
        ParameterAuthor::User(user) => metadata
            .user(user)
            .is_some_and(|record| has_administrator_tag(&record.tags)),
        ParameterAuthor::External(_) => false,
        ParameterAuthor::Unknown
        | ParameterAuthor::Operator
        | ParameterAuthor::File(_)
        | ParameterAuthor::PolicyFiles => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn restricted(author: &ParameterAuthor, key: &str) -> Result<ClientOptions, String> {
        let access = RemoteAccess {
            allowed_addresses: Vec::new(),
            tls_directory: Some("/links".into()),
        };
        let mut client = ClientOptions::new("test");
        client.tls.identity = Some(("/links/own.pem".into(), key.into()));
        access.restrict(
            &Metadata::default(),
            author,
            &VhostName::new("v"),
            &mut client,
        )?;
        Ok(client)
    }

    #[test]
    fn only_the_links_of_administrators_are_local_and_may_use_any_file() {
        let user = UserName::new("u");
        for author in [
            ParameterAuthor::User(user.clone()),
            ParameterAuthor::External(user),
        ] {
            let client = restricted(&author, "/links/a/own.key").unwrap();
            assert!(client.is_never_local && client.tls.is_restricted);
            assert_eq!(client.allowed_addresses, Some(Vec::new()));
            for key in [
                "/node.key",
                "/links/../node.key",
                "/links2/own.key",
                "own.key",
            ] {
                assert!(restricted(&author, key).is_err(), "{key}");
            }
        }
        let client = restricted(&ParameterAuthor::Operator, "/node.key").unwrap();
        assert!(!client.is_never_local && client.allowed_addresses.is_none());
        assert!(!client.tls.is_restricted);
    }
}
