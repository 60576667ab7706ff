//! Shares each tenant's number of connections, channels and consumers between nodes. A tenant is a
//! user or a virtual host.
//!
//! Limits on these numbers apply to the whole cluster. Each node sends the usage of the tenants
//! that have such a limit when it has changed, at most four times a second. A tenant that uses
//! several nodes within that time can exceed its limits on channels and consumers. For connections,
//! `connection_limits` asks the other nodes, and uses these numbers only if one does not answer.

use std::time::Duration;

use broker_core::metadata::TenantCounts;
use broker_core::refusal::Tenant;
use broker_core::{UserName, VhostName};
use cluster::NodeId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::Host;
use super::announced::{Announced, OnPeerDown};
use crate::client::connection_state::ConnectionState;
use crate::engine::Engine;
use crate::replication::protocol::Wire;

/// The minimum time between two updates of this node's tenant usage.
const SEND_INTERVAL: Duration = Duration::from_millis(250);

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

/// The tenant usage that each node has last announced.
pub(crate) struct ClusterUsage {
    pub(super) announced: Announced<UsageByTenant>,
    /// When this node last counted its usage.
    counted_at: Mutex<Option<Instant>>,
}

impl Default for ClusterUsage {
    fn default() -> Self {
        Self {
            // The clients of an unreachable node must be able to reconnect within their limits.
            announced: Announced::new(Wire::TenantUsage, OnPeerDown::Forget),
            counted_at: Mutex::default(),
        }
    }
}

impl ClusterUsage {
    fn total_of(&self, tenant: &Tenant) -> TenantUsage {
        let mut sum = TenantUsage::default();
        for (other, open) in self.announced.peers().values().flatten() {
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
        TenantCounts {
            in_vhost: thing(self.total_of(&Tenant::Vhost(vhost.clone()))),
            by_user: thing(self.total_of(&Tenant::User(user.clone()))),
        }
    }

    /// Returns the connections of a user and of a virtual host on one other node.
    pub(in crate::replication) fn connections_on(
        &self,
        node: NodeId,
        user: &UserName,
        vhost: &VhostName,
    ) -> TenantCounts {
        let mut counts = TenantCounts::default();
        let peers = self.announced.peers();
        for (tenant, open) in peers.get(&node).into_iter().flatten() {
            match tenant {
                Tenant::User(name) if name == user => counts.by_user = open.connections,
                Tenant::Vhost(name) if name == vhost => counts.in_vhost = open.connections,
                _ => {}
            }
        }
        counts
    }

    /// Announces this node's usage, at most once per [`SEND_INTERVAL`].
    pub(super) fn tick(&self, host: &impl Host) {
        let now = Instant::now();
        {
            let mut counted_at = self.counted_at.lock();
            if counted_at.is_some_and(|last| now < last + SEND_INTERVAL) {
                return;
            }
            *counted_at = Some(now);
        }
        self.announced.set(host, &local_usage(host.engine()));
    }
}

fn local_usage(engine: &Engine) -> UsageByTenant {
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
    open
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replication::gossip::announced::AnyAnnounced;

    #[test]
    fn remote_usage_is_summed_until_its_node_is_forgotten() {
        let elsewhere = ClusterUsage::default();
        let (user, vhost) = (UserName::new("u"), VhostName::new("v"));
        let has = |channels| TenantUsage {
            channels,
            ..TenantUsage::default()
        };
        let of_user = |channels| (Tenant::User(user.clone()), has(channels));
        let of_vhost = |channels| (Tenant::Vhost(vhost.clone()), has(channels));
        elsewhere
            .announced
            .receive(NodeId(2), vec![of_user(3), of_vhost(5)]);
        elsewhere.announced.receive(NodeId(3), vec![of_user(4)]);
        let channels = || elsewhere.counts(&user, &vhost, |open| open.channels);
        assert_eq!((channels().by_user, channels().in_vhost), (7, 5));
        elsewhere.announced.receive(NodeId(3), vec![of_user(1)]);
        assert_eq!(channels().by_user, 4);
        elsewhere.announced.peer_down(NodeId(2));
        assert_eq!((channels().by_user, channels().in_vhost), (1, 0));
    }

    #[test]
    fn the_connections_on_one_node_are_those_that_it_has_announced() {
        let usage = ClusterUsage::default();
        let (user, vhost) = (UserName::new("u"), VhostName::new("v"));
        let has = |connections| TenantUsage {
            connections,
            ..TenantUsage::default()
        };
        let open = vec![
            (Tenant::User(user.clone()), has(3)),
            (Tenant::User(UserName::new("other")), has(4)),
            (Tenant::Vhost(vhost.clone()), has(5)),
        ];
        usage.announced.receive(NodeId(2), open);
        let on = |node| usage.connections_on(NodeId(node), &user, &vhost);
        assert_eq!((on(2).by_user, on(2).in_vhost), (3, 5));
        assert_eq!(on(3), TenantCounts::default());
    }
}
