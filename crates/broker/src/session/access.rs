//! Permission and limit checks for a channel's user. The results of recent publish checks are
//! cached until the metadata changes.

use std::collections::HashMap;

use amqp::Properties;
use broker_core::grants::AccessRequest;
use broker_core::metadata::Metadata;
use broker_core::permission::{IMPERSONATOR, Operation, has_monitoring_tag};
use broker_core::refusal::{Permission, Tenant, TenantLimitKind};
use broker_core::router::carbon_copy_keys;
use broker_core::{Refusal, UserName, VhostName};

use super::external::{ExternalPermissions, ExternalUser};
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
    /// The permissions of an external user, which replace those in the metadata.
    external: Option<Box<ExternalPermissions>>,
    /// Whether an external user may set any `user_id`. `None` for a stored user.
    is_impersonator: Option<bool>,
    /// Whether an external user has a monitoring tag. `None` for a stored user.
    is_monitor: Option<bool>,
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
            external: None,
            is_impersonator: None,
            is_monitor: None,
            version: 0,
            publishable: HashMap::new(),
            last: None,
            size_limit: None,
            rate_limits: Vec::new(),
        }
    }

    pub(crate) fn with_external_user(self, user: &ExternalUser) -> Self {
        let permissions = user.permissions.clone().map(ExternalPermissions::new);
        Self {
            external: permissions.map(Box::new),
            is_impersonator: Some(user.tags.iter().any(|tag| &**tag == IMPERSONATOR)),
            is_monitor: Some(has_monitoring_tag(&user.tags)),
            ..self
        }
    }

    /// Returns the user's permissions if they have to be fetched before they are checked.
    fn remote(&self) -> Option<&ExternalPermissions> {
        let external = self.external.as_deref();
        external.filter(|external| external.is_remote())
    }

    /// Checks that the user may perform the operation.
    pub(crate) async fn authorize(
        &self,
        node: &Node,
        operation: &Operation<'_>,
    ) -> Result<(), Refusal> {
        if let Some(remote) = self.remote() {
            let requests = node
                .engine
                .metadata
                .read()
                .access_requests(&self.vhost, operation);
            Box::pin(remote.fetch_for_operation(requests, operation.is_passive())).await;
        }
        self.check(node, operation)
    }

    /// Checks that the user may declare an object that exists. Returns why the user may not create it,
    /// if that is so.
    pub(crate) async fn authorize_declaration(
        &self,
        node: &Node,
        declare: &Operation<'_>,
    ) -> Result<Option<Refusal>, Refusal> {
        let creation_refusal = self.authorize(node, declare).await.err();
        if creation_refusal.is_some() {
            self.authorize(node, &declare.as_redeclaration()).await?;
        }
        Ok(creation_refusal)
    }

    /// Like [`ChannelAccess::authorize`], but refuses what a server has not allowed yet.
    pub(crate) fn check(&self, node: &Node, operation: &Operation<'_>) -> Result<(), Refusal> {
        if self.is_operator {
            return Ok(());
        }
        let (metadata, user, vhost) = (node.engine.metadata.read(), &self.user, &self.vhost);
        match &self.external {
            Some(external) => metadata
                .check_granted_access(user, vhost, operation, |request| external.allows(request)),
            None => metadata.check_access(user, vhost, operation),
        }?;
        if operation.uses_event_exchange()
            && node.context().stats.audit.is_restricted(vhost, &metadata)
            && !self.is_monitor(&metadata)
        {
            return Err(Refusal::EventExchangeRestricted { user: user.clone() });
        }
        Ok(())
    }

    fn is_monitor(&self, metadata: &Metadata) -> bool {
        self.is_monitor.unwrap_or_else(|| {
            let stored = metadata.user(&self.user);
            stored.is_some_and(|stored| has_monitoring_tag(&stored.tags))
        })
    }

    /// Checks the user's topic permission for a binding key on an exchange.
    pub(crate) async fn authorize_binding_key(
        &self,
        node: &Node,
        exchange: &str,
        key: &str,
    ) -> Result<(), Refusal> {
        let key = key.as_bytes();
        if let Some(remote) = self.remote()
            && let Some(request) = self.topic_request(node, exchange, key, Permission::Read)
        {
            Box::pin(remote.fetch_for_operation(vec![request], false)).await;
        }
        self.check_key(
            &node.engine.metadata.read(),
            exchange,
            key,
            Permission::Read,
        )
    }

    fn check_key(
        &self,
        metadata: &Metadata,
        exchange: &str,
        key: &[u8],
        permission: Permission,
    ) -> Result<(), Refusal> {
        let (user, vhost) = (&self.user, &self.vhost);
        match &self.external {
            Some(external) => metadata.check_granted_topic_access(
                user,
                vhost,
                (exchange, key),
                permission,
                |request| external.allows(request),
            ),
            None => metadata.check_topic_access(user, vhost, exchange, key, permission),
        }
    }

    fn topic_request(
        &self,
        node: &Node,
        exchange: &str,
        key: &[u8],
        permission: Permission,
    ) -> Option<AccessRequest<'static>> {
        let metadata = node.engine.metadata.read();
        let request = metadata.topic_request(&self.vhost, exchange, key, permission)?;
        Some(request.to_static())
    }

    /// Fetches what [`ChannelAccess::check_publish`] needs, if the permissions come from a server.
    pub(crate) async fn fetch_for_publish(
        &self,
        node: &Node,
        exchange: &str,
        key: &[u8],
        properties: Properties<'_>,
    ) {
        if let Some(remote) = self.remote() {
            let requests = self.publish_requests(node, exchange, key, properties);
            remote.fetch_for_operation(requests, false).await;
        }
    }

    fn publish_requests(
        &self,
        node: &Node,
        exchange: &str,
        key: &[u8],
        properties: Properties<'_>,
    ) -> Vec<AccessRequest<'static>> {
        let operation = Operation::Publish { exchange };
        let mut requests = node
            .engine
            .metadata
            .read()
            .access_requests(&self.vhost, &operation);
        requests.extend(self.topic_request(node, exchange, key, Permission::Write));
        let headers = properties.headers().ok().flatten().unwrap_or_default();
        for key in carbon_copy_keys(&headers).unwrap_or_default() {
            requests.extend(self.topic_request(node, exchange, key, Permission::Write));
        }
        requests
    }

    /// Returns whether a refusal may only mean that the permission has not been fetched yet.
    pub(crate) fn is_undecided(&self, refusal: &Refusal) -> bool {
        self.remote().is_some()
            && matches!(
                refusal,
                Refusal::AccessRefused { .. } | Refusal::TopicAccessRefused { .. }
            )
    }

    /// Checks that the user may publish a message to this exchange with this key.
    pub(crate) fn check_publish(
        &mut self,
        node: &Node,
        exchange: &str,
        key: &[u8],
        properties: Properties<'_>,
    ) -> Result<(), Refusal> {
        let version = node.engine.metadata.version();
        if self.version != version {
            self.publishable.clear();
            self.last = None;
            self.size_limit = {
                let metadata = node.engine.metadata.read();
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
        if let Some((last, result)) = &self.last
            && is_same_name(&**last, exchange)
        {
            return Ok(*result);
        }
        let result = match self.publishable.get(exchange) {
            Some(result) => *result,
            None => self.look_up_permission(node, exchange)?,
        };
        self.last = Some((exchange.into(), result));
        Ok(result)
    }

    fn look_up_permission(
        &mut self,
        node: &Node,
        exchange: &str,
    ) -> Result<PublishPermission, Refusal> {
        if self.is_operator {
            return Ok(PublishPermission::AnyKey);
        }
        self.check(node, &Operation::Publish { exchange })?;
        let metadata = node.engine.metadata.read();
        let has_topic_permission = if self.external.is_some() {
            metadata.is_topic_exchange(&self.vhost, exchange)
        } else {
            metadata
                .topic_permission(&self.user, &self.vhost, exchange)
                .is_some()
        };
        let result = if has_topic_permission {
            PublishPermission::KeysChecked
        } else {
            PublishPermission::AnyKey
        };
        drop(metadata);
        if self.publishable.len() >= ROUTES_CACHED_MAX {
            self.publishable.clear();
        }
        self.publishable.insert(exchange.into(), result);
        Ok(result)
    }

    fn check_keys(
        &self,
        node: &Node,
        exchange: &str,
        key: &[u8],
        properties: Properties<'_>,
    ) -> Result<(), Refusal> {
        let metadata = node.engine.metadata.read();
        let check = |key: &[u8]| self.check_key(&metadata, exchange, key, Permission::Write);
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
        match self.is_impersonator {
            None => node
                .engine
                .metadata
                .read()
                .check_user_id(&self.user, claimed),
            Some(false) if claimed != self.user.as_str().as_bytes() => {
                Err(Refusal::UserIdMismatch {
                    claimed: String::from_utf8_lossy(claimed).into(),
                    user: self.user.clone(),
                })
            }
            Some(_) => Ok(()),
        }
    }
}
