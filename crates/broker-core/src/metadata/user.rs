//! Creates, updates and deletes users. Passwords are stored only as hashes.

use super::event::MetadataEvent;
use super::record::{Limits, UserRecord};
use super::size_limits::USERS_MAX;
use super::{Metadata, UserEntry, check_capacity, check_name_length};
use crate::names::UserName;
use crate::refusal::{Refusal, Result};

impl Metadata {
    /// Returns the users, ordered by name.
    pub fn users(&self) -> impl Iterator<Item = (&UserName, &UserRecord)> {
        self.users.iter().map(|(name, user)| (name, &user.record))
    }

    /// Returns the user with this name.
    pub fn user(&self, user: &UserName) -> Option<&UserRecord> {
        self.users.get(user).map(|user| &user.record)
    }

    /// Returns whether a user exists or has existed. Snapshots of releases before 0.3.0 do not
    /// record deleted users.
    pub fn has_had_users(&self) -> bool {
        self.last_user_deleted || !self.users.is_empty()
    }

    /// Returns the limits of a user.
    pub fn user_limits(&self, user: &UserName) -> Option<&Limits> {
        self.users.get(user).map(|user| &user.limits)
    }

    pub(super) fn check_user(&self, user: &UserName) -> Result<()> {
        if self.users.contains_key(user) {
            Ok(())
        } else {
            Err(Refusal::UserNotFound { user: user.clone() })
        }
    }

    pub(super) fn user_mut(&mut self, user: &UserName) -> Result<&mut UserEntry> {
        self.users
            .get_mut(user)
            .ok_or_else(|| Refusal::UserNotFound { user: user.clone() })
    }

    pub(super) fn check_put_user(&self, user: &UserName) -> Result<()> {
        if self.users.contains_key(user) {
            return Ok(());
        }
        check_name_length("user", user.as_str())?;
        check_capacity("user", self.users.len(), USERS_MAX)
    }

    pub(super) fn put_user(
        &mut self,
        user: &UserName,
        record: UserRecord,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        self.check_put_user(user)?;
        let created = !self.users.contains_key(user);
        self.users.entry(user.clone()).or_default().record = record;
        if created {
            self.hide_passwords_from(user);
        }
        record_user_put(user, created, events);
        Ok(())
    }

    pub(super) fn set_password(
        &mut self,
        user: &UserName,
        password_hash: &str,
        hashing_algorithm: &str,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        let record = &mut self.user_mut(user)?.record;
        record.password_hash = password_hash.into();
        record.hashing_algorithm = hashing_algorithm.into();
        record_user_put(user, false, events);
        Ok(())
    }

    pub(super) fn set_user_tags(
        &mut self,
        user: &UserName,
        tags: &[Box<str>],
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        self.user_mut(user)?.record.tags = tags.to_vec();
        record_user_put(user, false, events);
        Ok(())
    }

    pub(super) fn delete_user(&mut self, user: &UserName, events: &mut Vec<MetadataEvent>) {
        if self.users.remove(user).is_none() {
            return;
        }
        self.last_user_deleted |= self.users.is_empty();
        for vhost in self
            .permissions
            .remove(user)
            .unwrap_or_default()
            .into_keys()
        {
            if let Some(own) = self.vhosts.get_mut(&vhost) {
                own.users.remove(user);
            }
        }
        events.push(MetadataEvent::UserDeleted { user: user.clone() });
    }
}

fn record_user_put(user: &UserName, created: bool, events: &mut Vec<MetadataEvent>) {
    events.push(MetadataEvent::UserPut {
        user: user.clone(),
        created,
    });
}
