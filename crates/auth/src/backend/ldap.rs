//! The LDAP back end: a simple bind verifies the password, and the user's groups give tags and
//! permissions.
//!
//! Each login has its own connection, so no connection is ever used with another user's bind.

mod connection;
mod groups;
mod servers;
mod template;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use settings::AuthLdap;
use tokio::sync::Semaphore;

use super::{Authorizer, Backend, BackendError, Identity, Login};
use connection::{Connection, Membership};
use groups::{Group, GroupGrants};
use servers::Servers;

/// The most concurrent logins, and so connections to one server. Further logins wait, within their
/// timeout.
const CONNECTIONS_MAX: usize = 64;

/// The size limit of a user name and of a password. Servers drop the connection of a much larger
/// bind request, which would look like a failure of the server.
const CREDENTIAL_BYTES_MAX: usize = 1024;

/// Asks the directory of `auth_ldap`.
pub struct LdapBackend {
    section: AuthLdap,
    groups: Vec<Group>,
    servers: Servers,
    permits: Semaphore,
    /// For each group, whether the log already says that it cannot be read.
    reported_groups: Vec<AtomicBool>,
}

impl LdapBackend {
    /// The back end's name in `auth.backends`.
    pub const NAME: &'static str = "ldap";

    /// Creates the back end. It opens no connection yet.
    ///
    /// # Errors
    /// The member filter, a pattern, a certificate or a key file cannot be used.
    pub fn new(section: &AuthLdap) -> Result<Self, String> {
        let filter = template::filter(&section.member_filter, "user", "cn=user");
        if ldap3::parse_filter(filter).is_err() {
            return Err(
                "member_filter: expected an LDAP filter, such as (member=${user_dn})".into(),
            );
        }
        let groups = section.groups.iter();
        Ok(Self {
            section: section.clone(),
            groups: groups.clone().map(Group::new).collect::<Result<_, _>>()?,
            servers: Servers::new(section).map_err(|error| error.to_string())?,
            permits: Semaphore::new(CONNECTIONS_MAX),
            reported_groups: groups.map(|_| AtomicBool::new(false)).collect(),
        })
    }

    /// Returns the attribute by which a user's entry is found, and the DN below which it is.
    fn lookup(&self) -> Option<(&str, &str)> {
        let attribute = self.section.lookup_attribute.as_deref()?;
        Some((attribute, self.section.lookup_base.as_deref()?))
    }

    /// Returns the DN and the password of the account that searches.
    fn service_account(&self) -> Option<(&str, &str)> {
        let password = self.section.bind_password.as_ref()?;
        Some((self.section.bind_dn.as_deref()?, password.reveal()))
    }

    /// Identifies a user. Without a password, the user only has to exist.
    async fn identify(&self, user: &str, password: Option<&str>) -> Result<Identity, BackendError> {
        // The semaphore is never closed, so this always holds a permit.
        let _permit = self.permits.acquire().await;
        let work = move |mut connection: Connection| async move {
            let identity = self.identify_on(&mut connection, user, password).await;
            connection.close().await;
            identity
        };
        self.servers.ask(work).await
    }

    async fn identify_on(
        &self,
        connection: &mut Connection,
        user: &str,
        password: Option<&str>,
    ) -> Result<Identity, BackendError> {
        let dn = self.find_and_verify(connection, user, password).await?;
        let mut explanation = vec![format!("{} has the entry {dn:?}", connection.url())];
        if password.is_some() && !self.groups.is_empty() {
            self.bind_service_account(connection).await?;
        }
        let filter = template::filter(&self.section.member_filter, user, &dn);
        let mut memberships = Vec::new();
        for (index, group) in self.groups.iter().enumerate() {
            let dn = group.entry.dn.as_str();
            let membership = connection.membership(dn, &filter).await?;
            explanation.push(match membership {
                Membership::Member => {
                    memberships.push(group.clone());
                    format!("member of {dn}")
                }
                Membership::NotMember => format!("not a member of {dn}"),
                // Groups only add permissions, so the login can continue without this one.
                Membership::Unreadable(answer) => {
                    if !self.reported_groups[index].swap(true, Ordering::Relaxed) {
                        tracing::warn!(
                            group = dn,
                            answer = answer.as_str(),
                            "failed to read an LDAP group, so it gives no permissions; check its \
                             DN in auth_ldap.groups and the directory's access rules",
                        );
                    }
                    format!("group {dn} does not exist or cannot be read: {answer}")
                }
            });
        }
        let grants = GroupGrants(memberships);
        Ok(Identity {
            user: user.to_owned(),
            tags: grants.tags(),
            expires_at_ms: None,
            authorizer: Authorizer::Grants(Arc::new(grants)),
            explanation,
        })
    }

    /// Returns the user's DN. If there is a password, the connection is then bound as that user.
    async fn find_and_verify(
        &self,
        connection: &mut Connection,
        user: &str,
        password: Option<&str>,
    ) -> Result<String, BackendError> {
        let name = template::bind_name(&self.section.user_dn_pattern, user);
        let has_lookup = self.lookup().is_some();
        let searches_first = has_lookup && self.service_account().is_some();
        if let Some(password) = password.filter(|_| !searches_first) {
            connection.bind(&name, password).await?;
            // Active Directory accepts names that are not DNs, and groups list only DNs.
            return Ok(self.look_up(connection, user).await?.unwrap_or(name));
        }
        self.bind_service_account(connection).await?;
        let found = if has_lookup {
            self.look_up(connection, user).await?
        } else {
            let exists = connection.entry_matches(&name, "(objectClass=*)").await?;
            (exists == Some(true)).then_some(name)
        };
        let Some(dn) = found else {
            let why = format!("{} has no entry for user {user:?}", connection.url());
            return Err(BackendError::Refused(why));
        };
        if let Some(password) = password {
            connection.bind(&dn, password).await?;
        }
        Ok(dn)
    }

    /// Searches for the user's DN, if a lookup is configured.
    async fn look_up(
        &self,
        connection: &mut Connection,
        user: &str,
    ) -> Result<Option<String>, BackendError> {
        let Some((attribute, base)) = self.lookup() else {
            return Ok(None);
        };
        let filter = template::lookup_filter(attribute, &self.section.user_dn_pattern, user);
        let mut found = connection.search_below(base, &filter).await?;
        if found.len() > 1 {
            let why = format!("several entries below {base} match {filter:?}");
            return Err(BackendError::Refused(why));
        }
        Ok(found.pop())
    }

    /// Checks that a server accepts a connection, and the service account if there is one.
    async fn check_servers(&self) -> Result<(), BackendError> {
        let work = move |mut connection: Connection| async move {
            let bound = self.bind_service_account(&mut connection).await;
            connection.close().await;
            bound
        };
        self.servers.ask(work).await
    }

    async fn bind_service_account(&self, connection: &mut Connection) -> Result<(), BackendError> {
        let Some((dn, password)) = self.service_account() else {
            return Ok(());
        };
        connection.bind(dn, password).await.map_err(|error| {
            BackendError::Unavailable(format!("cannot bind as auth_ldap.bind_dn: {error}"))
        })
    }
}

#[async_trait]
impl Backend for LdapBackend {
    fn name(&self) -> &'static str {
        Self::NAME
    }

    fn timeout(&self) -> Option<Duration> {
        Some(self.section.timeout.as_duration())
    }

    fn is_cacheable(&self) -> bool {
        true
    }

    async fn login(&self, login: &Login) -> Result<Identity, BackendError> {
        check_name(&login.user)?;
        // A server takes a bind with an empty password for an anonymous one, and accepts it.
        // rfc 4513, section 5.1.2
        login.check_not_empty()?;
        let password = login.secret.as_deref().map(password_text).transpose()?;
        self.identify(&login.user, password).await
    }

    async fn authorize(&self, login: &Login) -> Result<Identity, BackendError> {
        // The secret is that of another back end. Binding with it could lock the account.
        check_name(&login.user)?;
        self.identify(&login.user, None).await
    }

    async fn check_health(&self) -> Result<(), String> {
        self.check_servers()
            .await
            .map_err(|error| error.to_string())
    }
}

/// Refuses names that a directory would take for another name, because it ignores surrounding
/// spaces and control characters.
fn check_name(user: &str) -> Result<(), BackendError> {
    let is_plain = user.trim() == user && !user.contains(char::is_control);
    if is_plain && (1..=CREDENTIAL_BYTES_MAX).contains(&user.len()) {
        return Ok(());
    }
    Err(BackendError::Inapplicable(format!(
        "the user name must have 1 to {CREDENTIAL_BYTES_MAX} bytes, no control characters and no \
         surrounding spaces"
    )))
}

fn password_text(password: &[u8]) -> Result<&str, BackendError> {
    let text = std::str::from_utf8(password).ok();
    text.filter(|text| text.len() <= CREDENTIAL_BYTES_MAX)
        .ok_or_else(|| {
            BackendError::Inapplicable(format!(
                "the password must be UTF-8 of at most {CREDENTIAL_BYTES_MAX} bytes"
            ))
        })
}

#[cfg(test)]
mod tests;
