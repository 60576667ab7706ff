//! Permission and limit checks for a channel's user. The results of recent publish checks are
//! cached until the metadata changes.

use std::collections::HashMap;

use amqp::Properties;
use broker_core::permission::Operation;
use broker_core::refusal::{Permission, Tenant, TenantLimitKind};
use broker_core::router::carbon_copy_keys;
use broker_core::{Refusal, UserName, VhostName};

use super::node::Node;
use crate::base::limits::ROUTES_CACHED_MAX;
use crate::base::names::is_same_name;
use crate::client::connection_state::{ConnectionState, SessionOptions};
use crate::client::rate_limit::{self, PublishLimit};

pub(crate) struct ChannelAccess {
    user: UserName,
    vhost: VhostName,
    /// Permissions do not apply to the operator.
    is_operator: bool,
    version: u64,
    /// The exchanges that the user may publish to. Clients choose the names, so the map uses the
    /// standard hasher, which resists hash flooding.
    publishable: HashMap<Box<str>, PublishPermission>,
    last: Option<(Box<str>, PublishPermission)>,
    /// The largest body that the user may publish in this vhost, and the tenant that has this
    /// limit.
    size_limit: Option<(Tenant, u64)>,
    /// The rate limits that publishes are charged to.
    rate_limits: Vec<PublishLimit>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum PublishPermission {
    /// Any routing key is allowed.
    AnyKey,
    /// The user has a topic permission, so each routing key must be checked.
    KeysChecked,
}

impl ChannelAccess {
    pub(crate) fn new(options: &SessionOptions) -> Self {
        Self {
            user: options.user.clone(),
            vhost: options.vhost.clone(),
            is_operator: options.is_operator(),
            version: 0,
            publishable: HashMap::new(),
            last: None,
            size_limit: None,
            rate_limits: Vec::new(),
        }
    }

    /// Checks that the user may perform the operation.
    pub(crate) fn check(&self, node: &Node, operation: &Operation<'_>) -> Result<(), Refusal> {
        if self.is_operator {
            return Ok(());
        }
        node.metadata
            .read()
            .check_access(&self.user, &self.vhost, operation)
    }

    /// Checks the user's topic permission for a binding key on an exchange.
    pub(crate) fn check_binding_key(
        &self,
        node: &Node,
        exchange: &str,
        key: &str,
    ) -> Result<(), Refusal> {
        let metadata = node.metadata.read();
        let key = key.as_bytes();
        metadata.check_topic_access(&self.user, &self.vhost, exchange, key, Permission::Read)
    }

    /// Checks that the user may publish a message to this exchange with this key.
    pub(crate) fn check_publish(
        &mut self,
        node: &Node,
        exchange: &str,
        key: &[u8],
        properties: Properties<'_>,
    ) -> Result<(), Refusal> {
        let version = node.metadata.version();
        if self.version != version {
            self.publishable.clear();
            self.last = None;
            self.size_limit = {
                let metadata = node.metadata.read();
                metadata.message_size_limit(&self.user, &self.vhost)
            };
            self.rate_limits = node.publish_rate_limits(&self.user, &self.vhost)?;
            // Set last, so that a rate limit of 0 refuses every publish and not only the first.
            self.version = version;
        }
        match self.publishable(node, exchange)? {
            PublishPermission::AnyKey => Ok(()),
            PublishPermission::KeysChecked => self.check_keys(node, exchange, key, properties),
        }
    }

    /// Checks a body size against the tenant limit. Call [`ChannelAccess::check_publish`] first,
    /// which loads that limit.
    #[inline]
    pub(crate) fn check_size(&self, bytes: usize) -> Result<(), Refusal> {
        match &self.size_limit {
            Some((holder, limit)) if bytes as u64 > *limit => Err(Refusal::TenantLimit {
                what: TenantLimitKind::MessageSize,
                holder: holder.clone(),
                limit: *limit,
            }),
            _ => Ok(()),
        }
    }

    /// Charges a publish to the rate limits of its user and vhost.
    #[inline]
    pub(crate) fn charge(&self, session: &ConnectionState, body_bytes: usize) {
        if !self.rate_limits.is_empty() {
            rate_limit::charge(&self.rate_limits, session, body_bytes);
        }
    }

    fn publishable(&mut self, node: &Node, exchange: &str) -> Result<PublishPermission, Refusal> {
        if let Some((last, verdict)) = &self.last
            && is_same_name(&**last, exchange)
        {
            return Ok(*verdict);
        }
        let verdict = match self.publishable.get(exchange) {
            Some(verdict) => *verdict,
            None => self.look_up_permission(node, exchange)?,
        };
        self.last = Some((exchange.into(), verdict));
        Ok(verdict)
    }

    fn look_up_permission(
        &mut self,
        node: &Node,
        exchange: &str,
    ) -> Result<PublishPermission, Refusal> {
        if self.is_operator {
            return Ok(PublishPermission::AnyKey);
        }
        let metadata = node.metadata.read();
        metadata.check_access(&self.user, &self.vhost, &Operation::Publish { exchange })?;
        let verdict = match metadata.topic_permission(&self.user, &self.vhost, exchange) {
            Some(_) => PublishPermission::KeysChecked,
            None => PublishPermission::AnyKey,
        };
        drop(metadata);
        if self.publishable.len() >= ROUTES_CACHED_MAX {
            self.publishable.clear();
        }
        self.publishable.insert(exchange.into(), verdict);
        Ok(verdict)
    }

    fn check_keys(
        &self,
        node: &Node,
        exchange: &str,
        key: &[u8],
        properties: Properties<'_>,
    ) -> Result<(), Refusal> {
        let metadata = node.metadata.read();
        let check = |key: &[u8]| {
            metadata.check_topic_access(&self.user, &self.vhost, exchange, key, Permission::Write)
        };
        check(key)?;
        let headers = properties.headers().ok().flatten().unwrap_or_default();
        // The router refuses a header that is not an array.
        let copies = carbon_copy_keys(&headers).unwrap_or_default();
        copies.into_iter().try_for_each(check)
    }

    /// Checks that the user may set the `user_id` property to `claimed`.
    pub(crate) fn check_user_id(&self, node: &Node, claimed: &[u8]) -> Result<(), Refusal> {
        if self.is_operator {
            return Ok(());
        }
        node.metadata.read().check_user_id(&self.user, claimed)
    }
}
