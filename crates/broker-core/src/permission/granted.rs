//! The permission checks for a user whose permissions are not stored in the metadata. They give the
//! same refusals as those for stored users.

use super::{Operation, RequiredPermission};
use crate::exchange::ExchangeKind;
use crate::grants::AccessRequest;
use crate::metadata::Metadata;
use crate::names::{UserName, VhostName};
use crate::refusal::{Permission, Refusal, Result};

impl Metadata {
    /// Like [`Metadata::check_access`], with the answers of `allows`.
    ///
    /// # Errors
    /// `AccessRefused`, which names the first missing permission, `DeadLettersRestricted` and `TopicAccessRefused`.
    pub fn check_granted_access(
        &self,
        user: &UserName,
        vhost: &VhostName,
        operation: &Operation<'_>,
        allows: impl Fn(&AccessRequest<'_>) -> bool,
    ) -> Result<()> {
        let reads_every_queue = || allows(&every_queue(vhost));
        Self::check_access_by(user, vhost, operation, reads_every_queue, |need| {
            allows(&request(vhost, need))
        })?;
        operation.dead_letter_route().map_or(Ok(()), |route| {
            self.check_granted_topic_access(user, vhost, route, Permission::Write, &allows)
        })
    }

    /// Returns what [`Metadata::check_granted_access`] may ask, in its order. A passive declaration
    /// needs any of these permissions, and every other operation needs all.
    pub fn access_requests(
        &self,
        vhost: &VhostName,
        operation: &Operation<'_>,
    ) -> Vec<AccessRequest<'static>> {
        let mut requests = Vec::new();
        for need in operation.required_permissions() {
            let alternatives = need.alternatives(operation);
            requests.extend(alternatives.map(|need| request(vhost, need).to_static()));
            if need.covers_every_queue() {
                requests.push(every_queue(vhost).to_static());
            }
        }
        if let Some((exchange, key)) = operation.dead_letter_route() {
            let request = self.topic_request(vhost, exchange, key, Permission::Write);
            requests.extend(request.map(|request| request.to_static()));
        }
        requests
    }

    /// Returns the request for publishing or binding with a key, if the exchange is a topic
    /// exchange. Other exchanges need none.
    pub fn topic_request<'a>(
        &self,
        vhost: &'a VhostName,
        exchange: &'a str,
        key: &'a [u8],
        permission: Permission,
    ) -> Option<AccessRequest<'a>> {
        self.is_topic_exchange(vhost, exchange)
            .then(|| AccessRequest::Topic {
                vhost: vhost.as_str().into(),
                exchange: exchange.into(),
                routing_key: String::from_utf8_lossy(key),
                permission,
            })
    }

    /// Like [`Metadata::check_topic_access`], with the answer of `allows`.
    ///
    /// # Errors
    /// `TopicAccessRefused`.
    pub fn check_granted_topic_access(
        &self,
        user: &UserName,
        vhost: &VhostName,
        (exchange, key): (&str, &[u8]),
        permission: Permission,
        allows: impl Fn(&AccessRequest<'_>) -> bool,
    ) -> Result<()> {
        match self.topic_request(vhost, exchange, key, permission) {
            Some(request) if !allows(&request) => Err(Refusal::TopicAccessRefused {
                permission,
                key: String::from_utf8_lossy(key).into(),
                exchange: exchange.into(),
                vhost: vhost.clone(),
                user: user.clone(),
            }),
            _ => Ok(()),
        }
    }

    /// Returns whether the exchange exists and is a topic exchange.
    pub fn is_topic_exchange(&self, vhost: &VhostName, exchange: &str) -> bool {
        let vhost = self.vhost(vhost).ok();
        let found = vhost.and_then(|vhost| vhost.exchange(exchange));
        found.is_some_and(|found| found.record().kind == ExchangeKind::Topic)
    }
}

fn every_queue(vhost: &VhostName) -> AccessRequest<'_> {
    AccessRequest::EveryQueue {
        vhost: vhost.as_str().into(),
    }
}

fn request<'a>(vhost: &'a VhostName, need: RequiredPermission<'a>) -> AccessRequest<'a> {
    AccessRequest::Resource {
        vhost: vhost.as_str().into(),
        kind: need.kind,
        name: need.name.into(),
        permission: need.permission,
    }
}
