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
use cluster::{NodeId, Skill};
use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::client::connection_state::SessionShared;
use crate::replication::Replication;
use crate::replication::protocol::Wire;

/// What a tenant has open on one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Open {
    pub(crate) connections: u64,
    pub(crate) channels: u64,
    pub(crate) consumers: u64,
}

impl Open {
    fn add(&mut self, more: Self) {
        self.connections += more.connections;
        self.channels += more.channels;
        self.consumers += more.consumers;
    }
}

/// The usage on one node of each tenant that has a limit.
pub(crate) type OpenByTenant = Vec<(Tenant, Open)>;

/// The tenant usage that the other nodes have last reported.
#[derive(Default)]
pub(crate) struct Elsewhere {
    nodes: RwLock<BTreeMap<NodeId, OpenByTenant>>,
    /// This node's usage as it was last sent to the other nodes.
    told: Mutex<OpenByTenant>,
}

impl Elsewhere {
    pub(crate) fn hear(&self, node: NodeId, open: OpenByTenant) {
        self.nodes.write().insert(node, open);
    }

    /// Discards the usage of an unreachable node, so that its clients can reconnect to other nodes
    /// without exceeding their limits.
    pub(crate) fn forget(&self, node: NodeId) {
        self.nodes.write().remove(&node);
    }

    fn of(&self, tenant: &Tenant) -> Open {
        let mut sum = Open::default();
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
        thing: impl Fn(Open) -> u64,
    ) -> TenantCounts {
        if self.nodes.read().is_empty() {
            return TenantCounts::default();
        }
        TenantCounts {
            in_vhost: thing(self.of(&Tenant::Vhost(vhost.clone()))),
            by_user: thing(self.of(&Tenant::User(user.clone()))),
        }
    }

    /// Records `now` as sent and returns it, or returns `None` if it is unchanged.
    fn news(&self, now: OpenByTenant) -> Option<OpenByTenant> {
        let mut told = self.told.lock();
        if *told == now {
            return None;
        }
        told.clone_from(&now);
        Some(now)
    }

    /// Makes the next tick send the usage again, for a node that has just connected.
    pub(crate) fn tell_again(&self) {
        self.told.lock().clear();
    }
}

impl Replication {
    /// Returns this node's tenant usage if it has changed since it was last sent.
    fn tenants_news(&self) -> Option<OpenByTenant> {
        let counted = self.metadata.read().counted_tenants();
        let mut open: OpenByTenant = counted
            .into_iter()
            .map(|tenant| (tenant, Open::default()))
            .collect();
        if !open.is_empty() {
            for session in &self.sessions {
                self.count_session(session.value(), &mut open);
            }
        }
        self.elsewhere.news(open)
    }

    fn count_session(&self, session: &SessionShared, open: &mut OpenByTenant) {
        let is_of = |tenant: &Tenant| match tenant {
            Tenant::User(user) => *user == session.options.user,
            Tenant::Vhost(vhost) => *vhost == session.options.vhost,
        };
        if !open.iter().any(|(tenant, _)| is_of(tenant)) {
            return;
        }
        // A separate statement, because counting the consumers takes the same lock.
        let channels = session.channels.lock().len() as u64;
        let has = Open {
            connections: 1,
            channels,
            consumers: self.consumers_of_session(session) as u64,
        };
        for (_, open) in open.iter_mut().filter(|(tenant, _)| is_of(tenant)) {
            open.add(has);
        }
    }

    /// Sends this node's tenant usage to the other nodes if it has changed, at most once per
    /// [`SEND_INTERVAL`].
    pub(in crate::replication) fn tell_tenants(&self) {
        let now = Instant::now();
        {
            let mut told = self.tenants_told.lock();
            if told.is_some_and(|last| now < last + TENANTS_EVERY) {
                return;
            }
            *told = Some(now);
        }
        let Some(open) = self.tenants_news() else {
            return;
        };
        let message = Wire::Open(open);
        for node in self.other_nodes() {
            // An unreachable node receives the usage when it reconnects.
            if self.links.has(node, Skill::Joining) {
                self.say(node, &message);
            }
        }
    }
}

/// The minimum time between two updates of this node's tenant usage.
const TENANTS_EVERY: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_other_nodes_have_is_summed_up_until_they_are_gone() {
        let elsewhere = Elsewhere::default();
        let (user, vhost) = (UserName::new("u"), VhostName::new("v"));
        let has = |channels| Open {
            channels,
            ..Open::default()
        };
        let of_user = |channels| (Tenant::User(user.clone()), has(channels));
        let of_vhost = |channels| (Tenant::Vhost(vhost.clone()), has(channels));
        elsewhere.hear(NodeId(2), vec![of_user(3), of_vhost(5)]);
        elsewhere.hear(NodeId(3), vec![of_user(4)]);
        let channels = || elsewhere.counts(&user, &vhost, |open| open.channels);
        assert_eq!((channels().by_user, channels().in_vhost), (7, 5));
        elsewhere.hear(NodeId(3), vec![of_user(1)]);
        assert_eq!(channels().by_user, 4);
        elsewhere.forget(NodeId(2));
        assert_eq!((channels().by_user, channels().in_vhost), (1, 0));
    }

    #[test]
    fn what_was_told_is_told_again_only_when_it_changes_or_somebody_is_new() {
        let elsewhere = Elsewhere::default();
        let open = vec![(Tenant::User(UserName::new("u")), Open::default())];
        assert!(elsewhere.news(open.clone()).is_some());
        assert!(elsewhere.news(open.clone()).is_none());
        elsewhere.tell_again();
        assert!(elsewhere.news(open).is_some());
        assert!(elsewhere.news(Vec::new()).is_some());
    }
}
