//! Sets and checks the limits of tenants. A tenant is a vhost or a user.
//!
//! A negative value means unlimited, and 0 allows nothing. A limit is checked when something is
//! created or opened, so lowering it does not affect what already exists.

use std::ops::AddAssign;

use super::Metadata;
use super::event::MetadataEvent;
use super::record::Limits;
use crate::flow::DiskLimit;
use crate::names::{UserName, VhostName};
use crate::policy_value::PolicyValue;
use crate::refusal::{LimitError, Refusal, Result, Tenant, TenantLimitKind};

pub(crate) const MAX_QUEUES: &str = "max-queues";
const MAX_CONNECTIONS: &str = "max-connections";
const MAX_CHANNELS: &str = "max-channels";
const MAX_CONSUMERS: &str = "max-consumers";
const MAX_UNACKED: &str = "max-unacked";
const MAX_MESSAGE_SIZE: &str = "max-message-size";
const MAX_CONNECTION_RATE: &str = "max-connection-rate";
const MAX_PUBLISH_RATE: &str = "max-publish-rate";
const MAX_PUBLISH_BYTES_RATE: &str = "max-publish-bytes-rate";
const MAX_MEMORY: &str = "max-memory";
const MAX_DISK: &str = DiskLimit::Vhost.name();

/// The limits that a vhost can have. All but the first two are SluiceMQ extensions.
pub const VHOST_LIMITS: [&str; 11] = [
    MAX_CONNECTIONS,
    MAX_QUEUES,
    MAX_CHANNELS,
    MAX_CONSUMERS,
    MAX_UNACKED,
    MAX_MESSAGE_SIZE,
    MAX_CONNECTION_RATE,
    MAX_PUBLISH_RATE,
    MAX_PUBLISH_BYTES_RATE,
    MAX_MEMORY,
    MAX_DISK,
];

/// The limits that a user can have. All but the first two are SluiceMQ extensions.
pub const USER_LIMITS: [&str; 9] = [
    MAX_CONNECTIONS,
    MAX_CHANNELS,
    MAX_QUEUES,
    MAX_CONSUMERS,
    MAX_UNACKED,
    MAX_MESSAGE_SIZE,
    MAX_CONNECTION_RATE,
    MAX_PUBLISH_RATE,
    MAX_PUBLISH_BYTES_RATE,
];

/// The limits whose value is in bytes, or in bytes per second.
pub const BYTE_LIMITS: [&str; 4] = [
    MAX_MESSAGE_SIZE,
    MAX_PUBLISH_BYTES_RATE,
    MAX_MEMORY,
    MAX_DISK,
];

/// The current number of connections, channels or consumers, for a check against limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TenantCounts {
    /// The number in the vhost.
    pub in_vhost: u64,
    /// The number that the user has, in all vhosts.
    pub by_user: u64,
}

impl AddAssign for TenantCounts {
    fn add_assign(&mut self, more: Self) {
        self.in_vhost += more.in_vhost;
        self.by_user += more.by_user;
    }
}

/// Returns the value of a limit, or `None` if it is unset or negative.
pub(super) fn limit_value(limits: &Limits, name: &str) -> Option<u64> {
    limits
        .get(name)
        .and_then(|limit| u64::try_from(*limit).ok())
}

pub(super) fn parse_vhost_limits(limits: &PolicyValue) -> Result<Limits> {
    parse_all(limits, &VHOST_LIMITS)
}

pub(super) fn parse_vhost_limit(name: &str, value: &PolicyValue) -> Result<i64> {
    parse_one(name, value, &VHOST_LIMITS)
}

pub(super) fn parse_user_limits(limits: &PolicyValue) -> Result<Limits> {
    parse_all(limits, &USER_LIMITS)
}

pub(super) fn parse_user_limit(name: &str, value: &PolicyValue) -> Result<i64> {
    parse_one(name, value, &USER_LIMITS)
}

/// Parses a map of limits. Older definitions contain an empty list instead of an empty map.
fn parse_all(limits: &PolicyValue, known: &[&str]) -> Result<Limits> {
    let entries: &[(Box<str>, PolicyValue)] = match limits {
        PolicyValue::Map(entries) => entries,
        _ => &[],
    };
    entries
        .iter()
        .map(|(name, value)| Ok((name.clone(), parse_one(name, value, known)?)))
        .collect()
}

fn parse_one(name: &str, value: &PolicyValue, known: &[&str]) -> Result<i64> {
    if !known.contains(&name) {
        let why = LimitError::Unknown(vec![(name.into(), value.clone())]);
        return Err(Refusal::InvalidLimit { why });
    }
    value.as_integer().ok_or_else(|| Refusal::InvalidLimit {
        why: LimitError::NotInteger {
            name: name.into(),
            value: value.clone(),
        },
    })
}

impl Metadata {
    pub(super) fn set_vhost_limits(
        &mut self,
        vhost: &VhostName,
        limits: &PolicyValue,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        let current = &mut self.vhost_mut(vhost)?.limits;
        let wanted = parse_vhost_limits(limits)?;
        if *current != wanted {
            *current = wanted;
            events.push(MetadataEvent::VhostLimitsChanged {
                vhost: vhost.clone(),
            });
        }
        Ok(())
    }

    pub(super) fn set_vhost_limit(
        &mut self,
        vhost: &VhostName,
        name: &str,
        value: &PolicyValue,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        let limits = &mut self.vhost_mut(vhost)?.limits;
        limits.insert(name.into(), parse_vhost_limit(name, value)?);
        events.push(MetadataEvent::VhostLimitsChanged {
            vhost: vhost.clone(),
        });
        Ok(())
    }

    pub(super) fn clear_vhost_limit(
        &mut self,
        vhost: &VhostName,
        name: &str,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        if self.vhost_mut(vhost)?.limits.remove(name).is_some() {
            events.push(MetadataEvent::VhostLimitsChanged {
                vhost: vhost.clone(),
            });
        }
        Ok(())
    }

    pub(super) fn set_user_limits(
        &mut self,
        user: &UserName,
        limits: &PolicyValue,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        let current = &mut self.user_mut(user)?.limits;
        let wanted = parse_user_limits(limits)?;
        if *current != wanted {
            *current = wanted;
            events.push(MetadataEvent::UserLimitsChanged { user: user.clone() });
        }
        Ok(())
    }

    pub(super) fn set_user_limit(
        &mut self,
        user: &UserName,
        name: &str,
        value: &PolicyValue,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        let limits = &mut self.user_mut(user)?.limits;
        limits.insert(name.into(), parse_user_limit(name, value)?);
        events.push(MetadataEvent::UserLimitsChanged { user: user.clone() });
        Ok(())
    }

    pub(super) fn clear_user_limit(
        &mut self,
        user: &UserName,
        name: &str,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        if self.user_mut(user)?.limits.remove(name).is_some() {
            events.push(MetadataEvent::UserLimitsChanged { user: user.clone() });
        }
        Ok(())
    }

    /// Checks that a user has access to a vhost.
    ///
    /// # Errors
    /// `VhostAccessRefused`.
    pub fn check_vhost_access(&self, user: &UserName, vhost: &VhostName) -> Result<()> {
        match self.permission(user, vhost) {
            Some(_) => Ok(()),
            None => Err(Refusal::VhostAccessRefused {
                vhost: vhost.clone(),
                user: user.clone(),
            }),
        }
    }

    /// Checks that a user may open another connection to a vhost. `open` counts the open
    /// connections.
    ///
    /// # Errors
    /// `VhostNotFound`, `VhostAccessRefused`, `VhostConnectionLimit` or `UserConnectionLimit`,
    /// checked in this order.
    // rabbitmq: connection.open
    pub fn check_connection(
        &self,
        user: &UserName,
        vhost: &VhostName,
        open: TenantCounts,
    ) -> Result<()> {
        self.vhost(vhost)?;
        self.check_vhost_access(user, vhost)?;
        self.check_connection_limits(user, vhost, open)
    }

    /// Like [`Metadata::check_connection`], for a user whose access to the vhost is already known.
    ///
    /// # Errors
    /// `VhostNotFound`, `VhostConnectionLimit` or `UserConnectionLimit`.
    pub fn check_connection_limits(
        &self,
        user: &UserName,
        vhost: &VhostName,
        open: TenantCounts,
    ) -> Result<()> {
        let found = self.vhost(vhost)?;
        if let Some(limit) = limit_value(&found.limits, MAX_CONNECTIONS)
            && open.in_vhost >= limit
        {
            let (vhost, user) = (vhost.clone(), user.clone());
            return Err(Refusal::VhostConnectionLimit { vhost, user, limit });
        }
        match self.user_limit(user, MAX_CONNECTIONS) {
            Some(limit) if open.by_user >= limit => Err(Refusal::UserConnectionLimit {
                user: user.clone(),
                limit,
            }),
            _ => Ok(()),
        }
    }

    /// Checks that a user may open another channel in a vhost. `open` counts the open channels of
    /// all connections.
    ///
    /// # Errors
    /// `UserChannelLimit`, `TenantLimit`.
    pub fn check_channel(
        &self,
        user: &UserName,
        vhost: &VhostName,
        open: TenantCounts,
    ) -> Result<()> {
        if let Some(limit) = self.user_limit(user, MAX_CHANNELS)
            && open.by_user >= limit
        {
            let user = user.clone();
            return Err(Refusal::UserChannelLimit { user, limit });
        }
        match self.vhost_limit(vhost, MAX_CHANNELS) {
            Some(limit) if open.in_vhost >= limit => Err(Refusal::TenantLimit {
                what: TenantLimitKind::Channel,
                holder: Tenant::Vhost(vhost.clone()),
                limit,
            }),
            _ => Ok(()),
        }
    }

    /// Checks that a user may start another consumer in a vhost. `running` counts the existing
    /// consumers.
    ///
    /// # Errors
    /// `TenantLimit`.
    pub fn check_consumer(
        &self,
        user: &UserName,
        vhost: &VhostName,
        running: TenantCounts,
    ) -> Result<()> {
        self.check_tenant(
            TenantLimitKind::Consumer,
            MAX_CONSUMERS,
            user,
            vhost,
            |holder, limit| match holder {
                Tenant::User(_) => running.by_user < limit,
                Tenant::Vhost(_) => running.in_vhost < limit,
            },
        )
    }

    /// Returns the users and vhosts that have a limit on connections, channels or consumers.
    pub fn tenants_with_count_limits(&self) -> Vec<Tenant> {
        let counted = |limits: &Limits| {
            let mut names = [MAX_CONNECTIONS, MAX_CHANNELS, MAX_CONSUMERS].into_iter();
            names.any(|name| limit_value(limits, name).is_some())
        };
        let users = self.users.iter().filter(|(_, user)| counted(&user.limits));
        let users = users.map(|(name, _)| Tenant::User(name.clone()));
        let vhosts = self.vhosts.values().filter(|vhost| counted(&vhost.limits));
        let vhosts = vhosts.map(|vhost| Tenant::Vhost(vhost.name().clone()));
        users.chain(vhosts).collect()
    }

    /// Returns whether the user or the vhost has a consumer limit. If not, their consumers need not
    /// be counted.
    pub fn has_consumer_limit(&self, user: &UserName, vhost: &VhostName) -> bool {
        self.has_limit(MAX_CONSUMERS, user, vhost)
    }

    /// Returns whether the user or the vhost has a channel limit.
    pub fn has_channel_limit(&self, user: &UserName, vhost: &VhostName) -> bool {
        self.has_limit(MAX_CHANNELS, user, vhost)
    }

    /// Returns whether the user or the vhost has a connection limit.
    pub fn has_connection_limit(&self, user: &UserName, vhost: &VhostName) -> bool {
        self.has_limit(MAX_CONNECTIONS, user, vhost)
    }

    fn has_limit(&self, name: &str, user: &UserName, vhost: &VhostName) -> bool {
        self.tenant_limits(name, user, vhost).next().is_some()
    }

    /// Returns the user's and the vhost's limits on unacknowledged deliveries, each with its
    /// tenant.
    pub fn unacked_limits(
        &self,
        user: &UserName,
        vhost: &VhostName,
    ) -> impl Iterator<Item = (Tenant, u64)> {
        self.tenant_limits(MAX_UNACKED, user, vhost)
    }

    /// Returns one tenant's limit on unacknowledged deliveries.
    pub fn unacked_limit(&self, tenant: &Tenant) -> Option<u64> {
        match tenant {
            Tenant::User(user) => self.user_limit(user, MAX_UNACKED),
            Tenant::Vhost(vhost) => self.vhost_limit(vhost, MAX_UNACKED),
        }
    }

    /// Returns the maximum body size in bytes that a user may publish to a vhost, and the tenant
    /// that sets it.
    pub fn message_size_limit(&self, user: &UserName, vhost: &VhostName) -> Option<(Tenant, u64)> {
        self.tenant_limits(MAX_MESSAGE_SIZE, user, vhost)
            .min_by_key(|(_, limit)| *limit)
    }

    /// Returns the vhost's memory limit: its publishers are blocked while the messages in its
    /// queues use more bytes of memory than this.
    pub fn memory_limit(&self, vhost: &VhostName) -> Option<u64> {
        self.vhost_limit(vhost, MAX_MEMORY)
    }

    /// Returns the vhosts that have a disk limit, each with the bytes that its messages may use on
    /// the disk of one node.
    pub fn disk_limits(&self) -> impl Iterator<Item = (&VhostName, u64)> {
        self.vhosts()
            .filter_map(|vhost| Some((vhost.name(), limit_value(&vhost.limits, MAX_DISK)?)))
    }

    /// Returns the user's and the vhost's limits on new connections per second, each with its
    /// tenant.
    pub fn connection_rates(
        &self,
        user: &UserName,
        vhost: &VhostName,
    ) -> impl Iterator<Item = (Tenant, u64)> {
        self.tenant_limits(MAX_CONNECTION_RATE, user, vhost)
    }

    /// Returns the user's and the vhost's limits on published messages and body bytes per second,
    /// each with its tenant. A publisher that exceeds a limit is throttled. A limit of 0 refuses
    /// the publish.
    pub fn publish_rates(
        &self,
        user: &UserName,
        vhost: &VhostName,
    ) -> impl Iterator<Item = (TenantLimitKind, Tenant, u64)> {
        let limits = [
            (TenantLimitKind::PublishRate, MAX_PUBLISH_RATE),
            (TenantLimitKind::PublishBytesRate, MAX_PUBLISH_BYTES_RATE),
        ];
        limits.into_iter().flat_map(move |(what, name)| {
            let bounds = self.tenant_limits(name, user, vhost);
            bounds.map(move |(holder, limit)| (what, holder, limit))
        })
    }

    fn check_tenant(
        &self,
        what: TenantLimitKind,
        name: &str,
        user: &UserName,
        vhost: &VhostName,
        has_room: impl Fn(&Tenant, u64) -> bool,
    ) -> Result<()> {
        let full = self
            .tenant_limits(name, user, vhost)
            .find(|(holder, limit)| !has_room(holder, *limit));
        full.map_or(Ok(()), |(holder, limit)| {
            Err(Refusal::TenantLimit {
                what,
                holder,
                limit,
            })
        })
    }

    fn tenant_limits(
        &self,
        name: &str,
        user: &UserName,
        vhost: &VhostName,
    ) -> impl Iterator<Item = (Tenant, u64)> {
        let of_user = self.user_limit(user, name);
        let of_vhost = self.vhost_limit(vhost, name);
        let of_user = of_user.map(|limit| (Tenant::User(user.clone()), limit));
        let of_vhost = of_vhost.map(|limit| (Tenant::Vhost(vhost.clone()), limit));
        of_user.into_iter().chain(of_vhost)
    }

    fn vhost_limit(&self, vhost: &VhostName, name: &str) -> Option<u64> {
        self.vhosts
            .get(vhost)
            .and_then(|vhost| limit_value(&vhost.limits, name))
    }

    pub(super) fn user_limit(&self, user: &UserName, name: &str) -> Option<u64> {
        self.users
            .get(user)
            .and_then(|user| limit_value(&user.limits, name))
    }
}
