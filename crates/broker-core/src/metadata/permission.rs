//! Sets and removes permissions and topic permissions. The crate's `permission` module evaluates
//! them.

use super::event::MetadataEvent;
use super::record::{PermissionRecord, TopicPermissionRecord};
use super::{Metadata, UserPermissions};
use crate::names::{ExchangeName, UserName, VhostName, has_wildcard_word};
use crate::pattern::Pattern;
use crate::refusal::{Refusal, Result};

/// The variables that topic permission patterns may contain.
const USERNAME_VARIABLE: &str = "{username}";
const VHOST_VARIABLE: &str = "{vhost}";

impl Metadata {
    /// Returns the permissions of all users, ordered by user, then vhost.
    pub fn permissions(&self) -> impl Iterator<Item = (&UserName, &VhostName, &PermissionRecord)> {
        self.permissions.iter().flat_map(|(user, vhosts)| {
            vhosts
                .iter()
                .filter_map(move |(vhost, held)| Some((user, vhost, held.record.as_ref()?)))
        })
    }

    /// Returns the topic permissions of all users, ordered by user, then vhost, then exchange.
    pub fn topic_permissions(
        &self,
    ) -> impl Iterator<Item = (&UserName, &VhostName, &ExchangeName, &TopicPermissionRecord)> {
        self.permissions.iter().flat_map(|(user, vhosts)| {
            vhosts.iter().flat_map(move |(vhost, held)| {
                held.topics
                    .iter()
                    .map(move |(exchange, record)| (user, vhost, exchange, record))
            })
        })
    }

    /// Returns a user's permissions in a vhost.
    pub fn permission(&self, user: &UserName, vhost: &VhostName) -> Option<&PermissionRecord> {
        self.permissions.get(user)?.get(vhost)?.record.as_ref()
    }

    /// Returns a user's topic permissions for an exchange.
    pub fn topic_permission(
        &self,
        user: &UserName,
        vhost: &VhostName,
        exchange: &str,
    ) -> Option<&TopicPermissionRecord> {
        self.permissions.get(user)?.get(vhost)?.topics.get(exchange)
    }

    pub(super) fn check_user_and_vhost(&self, user: &UserName, vhost: &VhostName) -> Result<()> {
        if self.users.contains_key(user) && self.vhosts.contains_key(vhost) {
            return Ok(());
        }
        Err(Refusal::VhostOrUserNotFound {
            vhost: vhost.clone(),
            user: user.clone(),
        })
    }

    pub(super) fn parse_permission(
        &self,
        user: &UserName,
        vhost: &VhostName,
        configure: &str,
        write: &str,
        read: &str,
    ) -> Result<PermissionRecord> {
        self.check_user_and_vhost(user, vhost)?;
        Ok(PermissionRecord {
            configure: compile(configure)?,
            write: compile(write)?,
            read: compile(read)?,
        })
    }

    pub(super) fn set_permission(
        &mut self,
        user: &UserName,
        vhost: &VhostName,
        record: PermissionRecord,
        events: &mut Vec<MetadataEvent>,
    ) {
        let created = self
            .permissions_mut(user, vhost)
            .record
            .replace(record)
            .is_none();
        events.push(MetadataEvent::PermissionSet {
            user: user.clone(),
            vhost: vhost.clone(),
            created,
        });
    }

    pub(super) fn clear_permission(
        &mut self,
        user: &UserName,
        vhost: &VhostName,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        self.check_user_and_vhost(user, vhost)?;
        let had = self.permissions_mut(user, vhost).record.take().is_some();
        self.drop_empty_permissions(user, vhost);
        if had {
            events.push(MetadataEvent::PermissionCleared {
                user: user.clone(),
                vhost: vhost.clone(),
            });
        }
        Ok(())
    }

    pub(super) fn parse_topic_permission(
        &self,
        user: &UserName,
        vhost: &VhostName,
        write: &str,
        read: &str,
    ) -> Result<TopicPermissionRecord> {
        self.check_user_and_vhost(user, vhost)?;
        let write = compile_topic(write, user, vhost)?;
        let mut keys = compile_topic(read, user, vhost)?;
        // rabbitmq: a name that would be a wildcard in a binding key permits no binding
        let is_wildcard =
            |variable: &str, name: &str| read.contains(variable) && has_wildcard_word(name);
        if is_wildcard(USERNAME_VARIABLE, user.as_str())
            || is_wildcard(VHOST_VARIABLE, vhost.as_str())
        {
            keys = expanded(&keys, "")?;
        }
        Ok(TopicPermissionRecord { write, read: keys })
    }

    pub(super) fn set_topic_permission(
        &mut self,
        user: &UserName,
        vhost: &VhostName,
        exchange: &ExchangeName,
        record: TopicPermissionRecord,
        events: &mut Vec<MetadataEvent>,
    ) {
        let topics = &mut self.permissions_mut(user, vhost).topics;
        let created = topics.insert(exchange.clone(), record).is_none();
        events.push(MetadataEvent::TopicPermissionSet {
            user: user.clone(),
            vhost: vhost.clone(),
            exchange: exchange.clone(),
            created,
        });
    }

    /// Removes all users' topic permissions for a deleted exchange.
    // rabbitmq: a new exchange with the same name starts without them
    pub(super) fn clear_topic_permissions_for(
        &mut self,
        vhost: &VhostName,
        exchange: &ExchangeName,
        events: &mut Vec<MetadataEvent>,
    ) {
        let has_one = |user: &&UserName| {
            let held = self.permissions.get(*user).and_then(|own| own.get(vhost));
            held.is_some_and(|held| held.topics.contains_key(exchange))
        };
        let users = self
            .vhosts
            .get(vhost)
            .into_iter()
            .flat_map(|own| &own.users);
        let users: Vec<UserName> = users.filter(has_one).cloned().collect();
        for user in users {
            // This cannot fail, because both the user and the vhost exist.
            let _ = self.clear_topic_permission(&user, vhost, Some(exchange), events);
        }
    }

    pub(super) fn clear_topic_permission(
        &mut self,
        user: &UserName,
        vhost: &VhostName,
        exchange: Option<&ExchangeName>,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        self.check_user_and_vhost(user, vhost)?;
        let topics = &mut self.permissions_mut(user, vhost).topics;
        let gone: Vec<ExchangeName> = topics
            .keys()
            .filter(|name| exchange.is_none_or(|exchange| exchange == *name))
            .cloned()
            .collect();
        topics.retain(|name, _| !gone.contains(name));
        self.drop_empty_permissions(user, vhost);
        events.extend(
            gone.into_iter()
                .map(|exchange| MetadataEvent::TopicPermissionCleared {
                    user: user.clone(),
                    vhost: vhost.clone(),
                    exchange,
                }),
        );
        Ok(())
    }

    fn permissions_mut(&mut self, user: &UserName, vhost: &VhostName) -> &mut UserPermissions {
        if let Some(own) = self.vhosts.get_mut(vhost) {
            own.users.insert(user.clone());
        }
        self.permissions
            .entry(user.clone())
            .or_default()
            .entry(vhost.clone())
            .or_default()
    }

    fn drop_empty_permissions(&mut self, user: &UserName, vhost: &VhostName) {
        let Some(vhosts) = self.permissions.get_mut(user) else {
            return;
        };
        let is_empty = |held: &UserPermissions| held.record.is_none() && held.topics.is_empty();
        if vhosts.get(vhost).is_some_and(is_empty) {
            vhosts.remove(vhost);
            if let Some(own) = self.vhosts.get_mut(vhost) {
                own.users.remove(user);
            }
        }
        if vhosts.is_empty() {
            self.permissions.remove(user);
        }
    }
}

fn compile(text: &str) -> Result<Pattern> {
    Pattern::compile_permission(text).map_err(|error| Refusal::InvalidPattern {
        pattern: text.into(),
        problem: error.problem,
    })
}

/// Compiles a topic permission pattern, with the variables replaced by the names of the user and
/// the vhost. The names are escaped, so they cannot inject a regular expression.
// rabbitmq docs: access control, topic authorisation variables
fn compile_topic(text: &str, user: &UserName, vhost: &VhostName) -> Result<Pattern> {
    let pattern = compile(text)?;
    if !text.contains(USERNAME_VARIABLE) && !text.contains(VHOST_VARIABLE) {
        return Ok(pattern);
    }
    let replaced = text
        .replace(USERNAME_VARIABLE, &escaped(user.as_str()))
        .replace(VHOST_VARIABLE, &escaped(vhost.as_str()));
    expanded(&pattern, &replaced)
}

/// Returns a pattern that is shown like `pattern`, and matches like `text`.
fn expanded(pattern: &Pattern, text: &str) -> Result<Pattern> {
    pattern
        .with_expanded(text)
        .map_err(|error| Refusal::InvalidPattern {
            pattern: pattern.as_str().into(),
            problem: error.problem,
        })
}

fn escaped(text: &str) -> String {
    // This also escapes braces, so a name cannot form a variable for the next replacement.
    fancy_regex::escape(text).into_owned()
}
