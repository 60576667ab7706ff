//! Shares each tenant's number of connections, channels and consumers between nodes. A tenant is a
//! user or a virtual host.
//!
//! Limits on these numbers apply to the whole cluster. Each node sends the usage of the tenants
//! that have such a limit when it has changed, at most four times a second. A tenant that connects
//! to two nodes at the same moment may therefore exceed its limit by one, as in RabbitMQ.

use std::collections::BTreeMap;
use std::time::Duration;

use broker_core::metadata::TenantCounts;
use broker_core::refusal::Tenant;
use broker_core::{UserName, VhostName};
use cluster::NodeId;
use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::client::connection_state::ConnectionState;
use crate::engine::Engine;
use crate::replication::Replication;
use crate::replication::protocol::Wire;

/// What a tenant has open on one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TenantUsage {
    pub(crate) connections: u64,
    pub(crate) channels: u64,
    pub(crate) consumers: u64,
}

impl TenantUsage {
    fn add(&mut self, more: Self) {
        self.connections += more.connections;
        self.channels += more.channels;
        self.consumers += more.consumers;
    }
}

/// The usage on one node of each tenant that has a limit.
pub(crate) type UsageByTenant = Vec<(Tenant, TenantUsage)>;

/// The tenant usage that the other nodes have last reported.
#[derive(Default)]
pub(crate) struct RemoteUsage {
    nodes: RwLock<BTreeMap<NodeId, UsageByTenant>>,
    /// This node's usage as it was last sent to the other nodes.
    last_sent: Mutex<UsageByTenant>,
    /// When this node last checked whether to send its usage.
    checked_at: Mutex<Option<Instant>>,
}

impl RemoteUsage {
    pub(crate) fn receive(&self, node: NodeId, open: UsageByTenant) {
        self.nodes.write().insert(node, open);
    }

    /// Discards the usage of an unreachable node, so that its clients can reconnect to other nodes
    /// without exceeding their limits.
    pub(crate) fn forget(&self, node: NodeId) {
        self.nodes.write().remove(&node);
    }

    fn total_of(&self, tenant: &Tenant) -> TenantUsage {
        let mut sum = TenantUsage::default();
        for (other, open) in self.nodes.read().values().flatten() {
            if other == tenant {
                sum.add(*open);
            }
        }
        sum
    }

    /// Returns the totals of a user and of a virtual host on the other nodes, for the count that
    /// `thing` selects.
    pub(crate) fn counts(
        &self,
        user: &UserName,
        vhost: &VhostName,
        thing: impl Fn(TenantUsage) -> u64,
    ) -> TenantCounts {
        if self.nodes.read().is_empty() {
            return TenantCounts::default();
        }
        TenantCounts {
            in_vhost: thing(self.total_of(&Tenant::Vhost(vhost.clone()))),
            by_user: thing(self.total_of(&Tenant::User(user.clone()))),
        }
    }

    /// Records `now` as sent and returns it, or returns `None` if it is unchanged.
    fn take_changed(&self, now: UsageByTenant) -> Option<UsageByTenant> {
        let mut last_sent = self.last_sent.lock();
        if *last_sent == now {
            return None;
        }
        last_sent.clone_from(&now);
        Some(now)
    }

    /// Makes the next tick send the usage again, for a node that has just connected.
    pub(crate) fn resend_all(&self) {
        self.last_sent.lock().clear();
    }

    /// Returns this node's tenant usage if it has changed since it was last sent.
    fn changed_local_usage(&self, engine: &Engine) -> Option<UsageByTenant> {
        let counted = engine.metadata.read().tenants_with_count_limits();
        let mut open: UsageByTenant = counted
            .into_iter()
            .map(|tenant| (tenant, TenantUsage::default()))
            .collect();
        if !open.is_empty() {
            for session in &engine.context.connections {
                count_session(engine, session.value(), &mut open);
            }
        }
        self.take_changed(open)
    }
}

fn count_session(engine: &Engine, session: &ConnectionState, open: &mut UsageByTenant) {
    let is_of = |tenant: &Tenant| match tenant {
        Tenant::User(user) => *user == session.options.user,
        Tenant::Vhost(vhost) => *vhost == session.options.vhost,
    };
    if !open.iter().any(|(tenant, _)| is_of(tenant)) {
        return;
    }
    // A separate statement, because counting the consumers takes the same lock.
    let channels = session.channels.lock().len() as u64;
    let has = TenantUsage {
        connections: 1,
        channels,
        consumers: engine.session_consumer_count(session) as u64,
    };
    for (_, open) in open.iter_mut().filter(|(tenant, _)| is_of(tenant)) {
        open.add(has);
    }
}

impl Replication {
    /// Sends this node's tenant usage to the other nodes if it has changed, at most once per
    /// [`SEND_INTERVAL`].
    pub(in crate::replication) fn tick_tenant_usage(&self) {
        let now = Instant::now();
        {
            let mut last_sent = self.remote_usage.checked_at.lock();
            if last_sent.is_some_and(|last| now < last + SEND_INTERVAL) {
                return;
            }
            *last_sent = Some(now);
        }
        let Some(open) = self.remote_usage.changed_local_usage(&self.engine) else {
            return;
        };
        let message = Wire::TenantUsage(open);
        for node in self.other_nodes() {
            // An unreachable node receives the usage when it reconnects.
            self.send_to(node, &message);
        }
    }
}

/// The minimum time between two updates of this node's tenant usage.
const SEND_INTERVAL: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remote_usage_is_summed_until_its_node_is_forgotten() {
        let elsewhere = RemoteUsage::default();
        let (user, vhost) = (UserName::new("u"), VhostName::new("v"));
        let has = |channels| TenantUsage {
            channels,
            ..TenantUsage::default()
        };
        let of_user = |channels| (Tenant::User(user.clone()), has(channels));
        let of_vhost = |channels| (Tenant::Vhost(vhost.clone()), has(channels));
        elsewhere.receive(NodeId(2), vec![of_user(3), of_vhost(5)]);
        elsewhere.receive(NodeId(3), vec![of_user(4)]);
        let channels = || elsewhere.counts(&user, &vhost, |open| open.channels);
        assert_eq!((channels().by_user, channels().in_vhost), (7, 5));
        elsewhere.receive(NodeId(3), vec![of_user(1)]);
        assert_eq!(channels().by_user, 4);
        elsewhere.forget(NodeId(2));
        assert_eq!((channels().by_user, channels().in_vhost), (1, 0));
    }

    #[test]
    fn usage_is_resent_only_after_a_change_or_a_new_link() {
        let elsewhere = RemoteUsage::default();
        let open = vec![(Tenant::User(UserName::new("u")), TenantUsage::default())];
        assert!(elsewhere.take_changed(open.clone()).is_some());
        assert!(elsewhere.take_changed(open.clone()).is_none());
        elsewhere.resend_all();
        assert!(elsewhere.take_changed(open).is_some());
        assert!(elsewhere.take_changed(Vec::new()).is_some());
    }
}
