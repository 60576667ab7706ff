//! What all nodes of a cluster should have in common.

use crate::broker::Broker;
use crate::replication::gossip::AnnouncedValues;
use crate::replication::gossip::shared_settings::{SettingDifference, SettingValues};

impl Broker {
    /// Returns the id that all nodes of the cluster have, or `None` for a standalone node.
    pub fn cluster_id(&self) -> Option<String> {
        self.node().replication.as_ref()?.membership.cluster_id()
    }

    /// Gives all nodes of the cluster this name. Without one, a cluster keeps its name or gets that
    /// of its first node.
    pub async fn name_cluster(&self, configured: Option<String>) {
        if let Some(replication) = &self.node().replication {
            replication.membership.name_cluster(configured).await;
        }
    }

    /// Sets the values that this node compares with those of the other nodes. They are sent to
    /// those nodes and shown to operators, so they must not contain secrets.
    pub fn set_shared_settings(&self, values: SettingValues) {
        if let Some(replication) = &self.node().replication {
            replication.set_shared_settings(values);
        }
    }

    /// Returns the shared settings in which this node deviates from the reachable nodes.
    pub fn setting_differences(&self) -> Vec<SettingDifference> {
        let replication = self.node().replication.as_ref();
        replication.map_or_else(Vec::new, |replication| {
            replication.gossip.setting_differences()
        })
    }

    /// Returns what this node has announced to its peers, and what it has received from them, so
    /// that a simulation can compare the nodes.
    pub fn announced_values(&self) -> AnnouncedValues {
        match &self.node().replication {
            Some(replication) => replication.gossip.announced_values(replication.local.me()),
            None => AnnouncedValues::new(),
        }
    }
}
